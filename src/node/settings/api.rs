//! Settings for API clients: tokens, TLS, and connection and rate limits.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

use super::error::InvalidSetting;
use super::{Hidden, Settings};
use crate::api::{ApiSettings, Credential, ServerTlsFiles, serve};
use crate::model::Span;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Api {
    pub token: Option<Hidden>,
    pub token_file: Option<PathBuf>,
    pub internal_token: Option<Hidden>,
    pub internal_token_file: Option<PathBuf>,
    pub metrics_token: Option<Hidden>,
    pub metrics_token_file: Option<PathBuf>,
    pub tls: ApiTls,
    pub hosts: Vec<String>,
    pub wait_max: Span,
}

impl Default for Api {
    fn default() -> Api {
        Api {
            token: None,
            token_file: None,
            internal_token: None,
            internal_token_file: None,
            metrics_token: None,
            metrics_token_file: None,
            tls: ApiTls::default(),
            hosts: Vec::new(),
            wait_max: Span::minutes(1),
        }
    }
}

/// The API's TLS certificate and private key. Set both or neither.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApiTls {
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl ApiTls {
    /// Returns the certificate and key paths, if TLS is configured.
    ///
    /// # Errors
    /// Fails if only one is set, and names the missing one.
    pub fn files(&self) -> Result<Option<ServerTlsFiles>, String> {
        Ok(self.resolve_files()?)
    }

    /// Like [`ApiTls::files`], with a typed error.
    pub(super) fn resolve_files(&self) -> Result<Option<ServerTlsFiles>, InvalidSetting> {
        let missing = match (&self.cert, &self.key) {
            (None, None) => return Ok(None),
            (Some(cert), Some(key)) => {
                let cert = cert.clone();
                let key = key.clone();
                return Ok(Some(ServerTlsFiles { cert, key }));
            }
            (None, _) => "api.tls.cert",
            (_, None) => "api.tls.key",
        };
        Err(InvalidSetting::IncompleteApiTls { missing })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    pub connections: usize,
    pub connections_per_address: usize,
    pub head_timeout: Span,
    pub body_timeout: Span,
    pub idle_timeout: Span,
    pub shutdown_grace: Span,
    pub app_submits_per_second: u32,
}

impl Default for Limits {
    fn default() -> Limits {
        let limits = serve::Limits::default();
        Limits {
            connections: limits.connections,
            connections_per_address: limits.connections_per_address,
            head_timeout: limits.head.into(),
            body_timeout: limits.body.into(),
            idle_timeout: limits.idle.into(),
            shutdown_grace: limits.grace.into(),
            app_submits_per_second: 0,
        }
    }
}

impl Settings {
    /// Builds the configuration of the API layer.
    pub fn api_settings(&self) -> ApiSettings {
        let credential = |hidden: &Option<Hidden>| hidden.as_ref().map(|h| Credential::new(&h.0));
        ApiSettings {
            token: credential(&self.api.token),
            secret: credential(&self.cluster.secret),
            internal_token: credential(&self.api.internal_token),
            metrics_token: credential(&self.api.metrics_token),
            hosts: self.host_names(),
            wait_max: self.api.wait_max,
            compat: self.compat.clone(),
        }
    }

    /// Returns the host names that this node accepts: `api.hosts`, the listen address and the
    /// machine's host name.
    fn host_names(&self) -> Vec<String> {
        let listen_host = self.http.rsplit_once(':').map(|(name, _)| name.to_owned());
        let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").ok();
        let machine = machine.map(|name| name.trim().to_owned());
        let configured = self.api.hosts.iter().cloned();
        configured.chain(listen_host).chain(machine).collect()
    }

    /// Builds the connection limits and timeouts of the HTTP server.
    pub fn serve_limits(&self) -> serve::Limits {
        serve::Limits {
            connections: self.limits.connections,
            connections_per_address: self.limits.connections_per_address,
            head: self.limits.head_timeout.std(),
            body: self.limits.body_timeout.std(),
            idle: self.limits.idle_timeout.std(),
            grace: self.limits.shutdown_grace.std(),
        }
    }
}
