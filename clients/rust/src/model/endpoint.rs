//! Endpoints: limits, status rules and credentials for the tasks under a URL prefix.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{Secret, Update, wire};

type SecretHeaders = BTreeMap<String, Secret>;

/// A stored endpoint.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Endpoint {
    /// The application.
    pub app: String,
    /// The name within the application.
    pub name: String,
    /// The settings, which can be changed and put back.
    pub settings: EndpointSettings,
    /// Changes with the settings and the pause.
    pub version: u64,
    /// Set while deliveries are held back.
    pub paused: Option<Pause>,
    /// The number of due tasks that have not finished an attempt.
    pub backlog: u64,
    /// When the oldest of them was due.
    #[serde(default, with = "wire")]
    pub oldest_at: Option<SystemTime>,
    /// Finished attempts per second, recently.
    pub drain_rate: f64,
    /// The tasks that have yet to be matched with the endpoints. Until then, `backlog` may be low.
    pub reindexing: u64,
    /// Why a node cannot use the credentials.
    pub credentials_error: Option<String>,
    /// Whether the secrets, if there are any, are encrypted with the current master key.
    pub encrypted: Option<bool>,
    /// What about the endpoint is unlikely to work as intended.
    pub warning: Option<String>,
}

impl Endpoint {
    /// Identifies this version, for [`if_match`](crate::Call::if_match).
    pub fn etag(&self) -> String {
        format!("\"{}\"", self.version)
    }
}

/// The pause of an endpoint.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Pause {
    /// Who asked for it.
    pub by: String,
    /// When it began.
    #[serde(with = "wire")]
    pub since: SystemTime,
    /// The reason that was given.
    pub reason: Option<String>,
}

settings! {
    /// The settings of an endpoint.
    pub struct EndpointSettings {
        required {
            /// The URL prefix. It matches whole path segments, and the longest match applies.
            url: String,
        }
        optional {
            /// The rate limit across the cluster, such as `500/s` or `30/m`.
            rate: Option<String>,
            /// How many requests may start at once after an idle period. It needs `rate`.
            burst: Option<u32>,
            /// The most requests in flight across the cluster.
            concurrency: Option<u32>,
            /// Limits for each value of a label.
            per_key: Option<KeyLimits>,
            /// Overrides what a response's status means.
            statuses: Option<Statuses>,
            /// What is added to each request. By default the stored credentials are kept.
            credentials: Update<Credentials>,
        }
    }
}

settings! {
    /// An endpoint's limits for each value of a label.
    pub struct KeyLimits {
        required {
            /// The label whose value is the key.
            label: String,
        }
        optional {
            /// The rate limit of one key, such as `1/s`.
            rate: Option<String>,
            /// The most requests in flight for one key.
            concurrency: Option<u32>,
            /// Whether a key's tasks are delivered one at a time and in order.
            ordered: bool,
            /// Whether a dead task blocks its ordered key.
            block_on_dead: bool,
        }
    }
}

settings! {
    /// What the statuses of an endpoint's responses mean.
    #[derive(Default)]
    pub struct Statuses {
        optional {
            /// The task is done.
            success: Vec<u16>,
            /// The task is dead, without a retry.
            permanent: Vec<u16>,
            /// The task is retried, and the attempt does not count.
            retry_uncounted: Vec<u16>,
        }
    }
}

settings! {
    /// The credentials of an endpoint. By default each stored kind is kept.
    #[derive(Default)]
    pub struct Credentials {
        optional {
            /// Secret headers. Stored ones that are not listed are removed.
            headers: Update<SecretHeaders>,
            /// The source of a bearer token.
            oauth2: Update<OAuth2>,
            /// The TLS client certificate.
            client_certificate: Update<ClientCertificate>,
        }
    }
}

settings! {
    /// A client for the OAuth2 client credentials grant.
    pub struct OAuth2 {
        required {
            /// Where tokens are requested.
            token_url: String,
            /// The client's id.
            client_id: String,
        }
        optional {
            /// The client's secret. By default the stored one is kept.
            client_secret: Option<Secret>,
            /// How the id and the secret are sent.
            client_auth: Option<ClientAuth>,
            /// The scopes to request.
            scopes: Vec<String>,
            /// Further parameters of the token request, such as `audience`.
            params: BTreeMap<String, String>,
            /// Whether one node makes all deliveries, so that the cluster uses one token.
            single_token: Option<bool>,
        }
    }
}

/// How an OAuth2 client sends its id and secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClientAuth {
    /// In the `Authorization` header.
    Basic,
    /// In the request's body.
    Body,
}

settings! {
    /// A TLS client certificate.
    pub struct ClientCertificate {
        required {
            /// The certificate in PEM, followed by any intermediate ones.
            certificate: String,
        }
        optional {
            /// The unencrypted private key in PEM. By default the stored one is kept.
            key: Option<Secret>,
        }
    }
}
