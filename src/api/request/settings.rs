//! The API's startup configuration.

use super::compat::Compat;
use super::credential::Credential;
use crate::model::Span;

/// API settings. `docs/reference/settings.md` lists their keys and defaults.
#[derive(Clone)]
pub struct ApiSettings {
    /// If set, clients must present this token.
    pub token: Option<Credential>,
    /// The cluster secret. Required on internal routes if `internal_token` is not set.
    pub secret: Option<Credential>,
    /// If set, required on internal routes.
    pub internal_token: Option<Credential>,
    /// A token that only grants access to `/metrics`.
    pub metrics_token: Option<Credential>,
    /// Host names that are accepted on requests without a credential.
    pub hosts: Vec<String>,
    /// The longest that a request may wait for a task to finish, with `?wait=` or with synchronous
    /// execution.
    pub wait_max: Span,
    /// Settings for the legacy routes.
    pub compat: Compat,
}

impl Default for ApiSettings {
    fn default() -> ApiSettings {
        ApiSettings {
            token: None,
            secret: None,
            internal_token: None,
            metrics_token: None,
            hosts: Vec::new(),
            wait_max: Span::minutes(1),
            compat: Compat::default(),
        }
    }
}
