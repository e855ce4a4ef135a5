//! Settings for deliveries: allowed destinations, proxy, concurrency limits, circuit breaker and
//! placement.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

use super::Hidden;
use super::error::InvalidSetting;
use crate::executor::signing::Keyring;
use crate::executor::{BreakerSettings, Proxy};
use crate::model::{Placement, Span};
use crate::node::secret_files::{SecretFileError, check_master_keys};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Callbacks {
    /// Whether deliveries may go to loopback and private networks. If unset,
    /// [`Settings::calls_private`] decides.
    ///
    /// [`Settings::calls_private`]: super::Settings::calls_private
    pub private: Option<bool>,
    pub allow: Vec<String>,
    pub deny: Vec<String>,
    pub ca_file: Option<PathBuf>,
    pub master_key: Option<Hidden>,
    pub master_key_file: Option<PathBuf>,
    /// The proxy URL. Redacted, because it may contain a password.
    pub proxy: Option<Hidden>,
    pub no_proxy: Vec<String>,
    pub proxy_resolves: bool,
    pub per_target: u32,
    pub total: u32,
    pub max_bytes: u64,
    pub breaker: Breaker,
}

impl Default for Callbacks {
    fn default() -> Callbacks {
        Callbacks {
            private: None,
            allow: vec![],
            deny: vec![],
            ca_file: None,
            master_key: None,
            master_key_file: None,
            proxy: None,
            no_proxy: vec![],
            proxy_resolves: false,
            per_target: 64,
            total: 4096,
            max_bytes: 256 << 20,
            breaker: Breaker::default(),
        }
    }
}

impl Callbacks {
    /// Returns the outbound proxy, if one is configured.
    ///
    /// # Errors
    /// The error names the setting and the expected format.
    pub fn proxy(&self) -> Result<Option<Proxy>, String> {
        Ok(self.resolve_proxy()?)
    }

    /// Like [`Callbacks::proxy`], with a typed error.
    pub(super) fn resolve_proxy(&self) -> Result<Option<Proxy>, InvalidSetting> {
        let url = self.proxy.as_ref().filter(|url| !url.0.is_empty());
        let parse = |url: &Hidden| Proxy::new(&url.0, &self.no_proxy, self.proxy_resolves);
        Ok(url.map(parse).transpose()?)
    }

    /// Creates the keyring for webhook signing keys, with the configured master keys.
    pub fn keyring(&self) -> Keyring {
        let keyring = Keyring::default();
        if let Some(Hidden(masters)) = &self.master_key {
            keyring.renew(masters);
        }
        keyring
    }

    /// Validates the master keys that encrypt webhook signing keys.
    ///
    /// # Errors
    /// Fails if a master key is too short.
    pub(super) fn check_master_key(&self) -> Result<(), SecretFileError> {
        match &self.master_key {
            Some(Hidden(masters)) => check_master_keys(masters),
            None => Ok(()),
        }
    }
}

/// Circuit breaker settings: when deliveries to a failing target are suspended, and for how long.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Breaker {
    pub percent: u32,
    pub calls: u32,
    pub window: Span,
    pub open: Span,
    pub open_max: Span,
    pub probes: u32,
}

impl Default for Breaker {
    fn default() -> Breaker {
        let breaker = BreakerSettings::default();
        Breaker {
            percent: breaker.percent,
            calls: breaker.least,
            window: breaker.window.into(),
            open: breaker.open.into(),
            open_max: breaker.open_max.into(),
            probes: breaker.probes,
        }
    }
}

impl Breaker {
    /// Converts these settings into the executor's form.
    pub fn settings(&self) -> BreakerSettings {
        BreakerSettings {
            percent: self.percent,
            least: self.calls,
            window: self.window.std(),
            open: self.open.std(),
            open_max: self.open_max.std(),
            probes: self.probes,
        }
    }
}

/// Settings that decide which node executes an attempt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PlacementSettings {
    pub default: String,
    pub threshold: f64,
}

impl PlacementSettings {
    /// Returns the default rule for which node executes a task, for tasks that specify none.
    ///
    /// # Errors
    /// Fails if the setting is invalid. The error lists the valid forms.
    pub fn placement(&self) -> Result<Placement, String> {
        Ok(self.resolve_placement()?)
    }

    /// Like [`PlacementSettings::placement`], with a typed error.
    pub(super) fn resolve_placement(&self) -> Result<Placement, InvalidSetting> {
        Ok(self.default.parse()?)
    }
}

impl Default for PlacementSettings {
    fn default() -> PlacementSettings {
        PlacementSettings {
            default: Placement::Owner.to_string(),
            threshold: 0.8,
        }
    }
}
