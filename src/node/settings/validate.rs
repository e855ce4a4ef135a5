//! Validation of the settings. Each error names the setting to change.

use std::net::{SocketAddr, ToSocketAddrs};

use super::Settings;
use super::error::InvalidSetting;
use crate::api::is_loopback;
use crate::model::Span;
use crate::model::limits::{LABEL_BYTES_MAX, LABELS_MAX};
use crate::node::secret_files::is_credential;
use crate::raft::SCRUB_BYTES_PER_SECOND_MIN;

impl Settings {
    /// Validates the settings. The error names the setting to change.
    pub fn check(&self) -> Result<(), String> {
        self.node.id()?;
        self.node.dir()?;
        self.check_cluster()?;
        self.check_bounds()?;
        self.compat.check()?;
        Ok(self.check_loopback()?)
    }

    fn check_cluster(&self) -> Result<(), InvalidSetting> {
        let nodes = &self.cluster.nodes;
        if !nodes.is_empty() && self.cluster.join.is_some() {
            return Err(InvalidSetting::NodesAndJoin);
        }
        self.cluster.tls.resolve_files()?;
        self.cluster.resolve_level()?;
        match self.node.id {
            Some(id) if !nodes.is_empty() && !nodes.contains_key(&id) => {
                Err(InvalidSetting::UnlistedNode(id))
            }
            _ => Ok(()),
        }
    }

    fn check_bounds(&self) -> Result<(), InvalidSetting> {
        for (key, is_zero) in [
            ("callbacks.per_target", self.callbacks.per_target == 0),
            ("callbacks.total", self.callbacks.total == 0),
            ("callbacks.max_bytes", self.callbacks.max_bytes == 0),
            (
                "callbacks.breaker.window",
                self.callbacks.breaker.window == Span::ZERO,
            ),
            (
                "callbacks.breaker.probes",
                self.callbacks.breaker.probes == 0,
            ),
            ("raft.snapshot_entries", self.raft.snapshot_entries == 0),
            ("store.checkpoint_tasks", self.store.checkpoint_tasks == 0),
            ("store.checkpoint_bytes", self.store.checkpoint_bytes == 0),
            (
                "store.checkpoint_age",
                self.store.checkpoint_age == Span::ZERO,
            ),
            ("store.load_period", self.store.load_period == Span::ZERO),
            ("backup.every", self.backup.every == Span::ZERO),
            ("backup.keep", self.backup.keep == 0),
            ("retention.period", self.retention.period == Span::ZERO),
            ("watchdog.period", self.watchdog.period == Span::ZERO),
            ("node.timeout", self.node.timeout == Span::ZERO),
            ("limits.connections", self.limits.connections == 0),
            (
                "limits.head_timeout",
                self.limits.head_timeout == Span::ZERO,
            ),
            (
                "limits.body_timeout",
                self.limits.body_timeout == Span::ZERO,
            ),
        ] {
            if is_zero {
                return Err(InvalidSetting::Zero { key });
            }
        }
        self.placement.resolve_placement()?;
        self.backup.backups()?;
        if !(self.placement.threshold > 0.0 && self.placement.threshold <= 1.0) {
            return Err(InvalidSetting::PlacementThreshold);
        }
        let fits = |text: &String| (1..=LABEL_BYTES_MAX).contains(&text.len());
        let labels = &self.node.labels;
        if labels.len() > LABELS_MAX || !labels.iter().all(|(n, v)| fits(n) && fits(v)) {
            return Err(InvalidSetting::Labels);
        }
        if self.callbacks.breaker.percent > 100 {
            return Err(InvalidSetting::BreakerPercent);
        }
        self.disk.watermark()?;
        if self.scrub.bytes_per_second < SCRUB_BYTES_PER_SECOND_MIN {
            return Err(InvalidSetting::ScrubRate);
        }
        if self.limits.idle_timeout <= self.api.wait_max {
            let wait_max = self.api.wait_max;
            return Err(InvalidSetting::IdleTimeout { wait_max });
        }
        for (key, secret) in [
            ("cluster.secret", &self.cluster.secret),
            ("api.token", &self.api.token),
            ("api.internal_token", &self.api.internal_token),
            ("api.metrics_token", &self.api.metrics_token),
            ("callbacks.master_key", &self.callbacks.master_key),
        ] {
            if secret.as_ref().is_some_and(|s| !is_credential(&s.0)) {
                return Err(InvalidSetting::CredentialFormat { key });
            }
        }
        self.api.tls.resolve_files()?;
        self.callbacks.resolve_proxy()?;
        self.telemetry.otlp.check()?;
        Ok(self.callbacks.check_master_key()?)
    }

    /// Requires both `cluster.secret` and `api.token` if the node listens on an address that other
    /// machines can reach. They have no defaults, so that a default credential cannot be left in
    /// use.
    fn check_loopback(&self) -> Result<(), InvalidSetting> {
        if self.listens_only_on_loopback()? {
            return Ok(());
        }
        let missing: Vec<&str> = [
            ("cluster.secret", self.cluster.secret.is_none()),
            ("api.token", self.api.token.is_none()),
        ]
        .into_iter()
        .filter_map(|(key, missing)| missing.then_some(key))
        .collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(InvalidSetting::MissingCredentials {
            missing,
            http: self.http.clone(),
            peer: self.peer.clone(),
        })
    }

    /// Returns whether deliveries may go to loopback and private addresses. By default they may not
    /// if an API token is set: that implies remote clients even if all listeners are on loopback,
    /// for example behind a TLS proxy.
    pub fn calls_private(&self) -> Result<bool, String> {
        Ok(self.allows_private_targets()?)
    }

    /// Like [`Settings::calls_private`], with a typed error.
    pub(in crate::node) fn allows_private_targets(&self) -> Result<bool, InvalidSetting> {
        match self.callbacks.private {
            Some(private) => Ok(private),
            None => Ok(self.listens_only_on_loopback()? && self.api.token.is_none()),
        }
    }

    /// Returns whether every listener is reachable only from this machine.
    pub fn is_loopback(&self) -> Result<bool, String> {
        Ok(self.listens_only_on_loopback()?)
    }

    /// Like [`Settings::is_loopback`], with a typed error.
    fn listens_only_on_loopback(&self) -> Result<bool, InvalidSetting> {
        let mut all = listen_addresses("http", &self.http)?;
        all.extend(listen_addresses("peer", &self.peer)?);
        Ok(all.iter().all(|address| is_loopback(address.ip())))
    }
}

/// Resolves a listen address setting to at least one socket address.
pub(in crate::node) fn listen_addresses(
    key: &'static str,
    text: &str,
) -> Result<Vec<SocketAddr>, InvalidSetting> {
    let text = text.to_owned();
    match text.to_socket_addrs().map(Vec::from_iter) {
        Ok(found) if found.is_empty() => Err(InvalidSetting::UnresolvedListenAddress { key, text }),
        Ok(found) => Ok(found),
        Err(source) => Err(InvalidSetting::ListenAddress { key, text, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::settings::Hidden;

    fn settings(http: &str, peer: &str, secret: bool, token: bool) -> Settings {
        let hidden = |set: bool| set.then(|| Hidden("s3cret".into()));
        let mut settings = Settings {
            http: http.into(),
            peer: peer.into(),
            ..Settings::default()
        };
        settings.node.id = Some(1);
        settings.node.dir = Some("data".into());
        settings.cluster.secret = hidden(secret);
        settings.api.token = hidden(token);
        settings
    }

    #[test]
    fn public_listener_requires_credentials() {
        for (http, peer, secret, token, expected) in [
            ("127.0.0.1:1", "127.0.0.1:2", false, false, None),
            ("[::1]:1", "127.0.0.1:2", false, false, None),
            (
                "0.0.0.0:1",
                "127.0.0.1:2",
                false,
                false,
                Some("cluster.secret and api.token"),
            ),
            (
                "127.0.0.1:1",
                "0.0.0.0:2",
                false,
                true,
                Some("cluster.secret"),
            ),
            ("[::]:1", "127.0.0.1:2", true, false, Some("api.token")),
            ("0.0.0.0:1", "0.0.0.0:2", true, true, None),
            ("nonsense", "127.0.0.1:2", true, true, Some("http")),
        ] {
            match (settings(http, peer, secret, token).check(), expected) {
                (Ok(()), None) => {}
                (Err(error), Some(expected)) => assert!(error.starts_with(expected), "{error}"),
                (result, _) => panic!("{http} {peer}: {result:?}"),
            }
        }
    }

    #[test]
    fn private_targets_allowed_by_default_only_for_local_node() {
        let allows_private = |http: &str, token: bool, private: Option<bool>| {
            let mut settings = settings(http, "127.0.0.1:2", true, token);
            settings.callbacks.private = private;
            settings.calls_private().unwrap()
        };
        assert!(allows_private("127.0.0.1:1", false, None));
        assert!(
            !allows_private("127.0.0.1:1", true, None),
            "it may be behind a reverse proxy"
        );
        assert!(!allows_private("0.0.0.0:1", true, None));
        assert!(allows_private("0.0.0.0:1", true, Some(true)));
        assert!(!allows_private("127.0.0.1:1", false, Some(false)));
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        type Change = fn(&mut Settings);
        let cases: [(&str, Change); 25] = [
            ("callbacks.total", |s| s.callbacks.total = 0),
            ("placement.default", |s| {
                s.placement.default = "master".into()
            }),
            ("placement.threshold", |s| s.placement.threshold = f64::NAN),
            ("placement.threshold", |s| s.placement.threshold = 1.1),
            ("node.labels", |s| {
                s.node.labels = [("gpu".into(), String::new())].into()
            }),
            ("disk.refuse_below", |s| s.disk.refuse_below = "much".into()),
            ("callbacks.breaker.percent", |s| {
                s.callbacks.breaker.percent = 101
            }),
            ("cluster.feature_level", |s| s.cluster.feature_level = 999),
            ("cluster.tls.ca and cluster.tls.key", |s| {
                s.cluster.tls.cert = Some("c".into())
            }),
            ("scrub.bytes_per_second", |s| s.scrub.bytes_per_second = 0),
            ("node.id", |s| s.node.id = None),
            ("node.dir", |s| s.node.dir = None),
            ("cluster.nodes", |s| {
                s.cluster.nodes = [(2, "a:1".into())].into()
            }),
            ("callbacks.per_target", |s| s.callbacks.per_target = 0),
            ("watchdog.period", |s| s.watchdog.period = Span(0)),
            ("node.timeout", |s| s.node.timeout = Span(0)),
            ("retention.period", |s| s.retention.period = Span(0)),
            ("store.load_period", |s| s.store.load_period = Span(0)),
            ("limits.idle_timeout", |s| s.limits.idle_timeout = Span(1)),
            ("api.token", |s| s.api.token = Some(Hidden("ä".into()))),
            ("api.token", |s| s.api.token = Some(Hidden(" ".into()))),
            ("api.tls.key", |s| s.api.tls.cert = Some("c".into())),
            ("callbacks.proxy", |s| {
                s.callbacks.proxy = Some(Hidden("proxy".into()))
            }),
            ("callbacks.master_key", |s| {
                s.callbacks.master_key = Some(Hidden("short".into()))
            }),
            ("compat.fields", |s| {
                s.compat.fields = [("x".into(), "y".into())].into()
            }),
        ];
        for (key, change) in cases {
            let mut settings = settings("127.0.0.1:1", "127.0.0.1:2", false, false);
            change(&mut settings);
            assert!(settings.check().unwrap_err().starts_with(key), "{key}");
        }
    }

    #[test]
    fn debug_output_redacts_secrets() {
        let text = format!("{:?}", settings("127.0.0.1:1", "127.0.0.1:2", true, true));
        assert!(!text.contains("s3cret"));
    }
}
