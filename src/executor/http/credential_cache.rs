//! Turns an endpoint's stored credentials into what a request needs, and caches the result: secret
//! headers, an access token, and a connection pool with the client certificate.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, StatusCode};
use tokio::time::Instant;

use super::oauth2::OAuth2TokenSource;
use super::token_request::{TokenRequest, secret_header};
use super::{Pools, Transport};
use crate::executor::credentials::{
    Credentials, CredentialsError, SecretCipher, parse_client_certificate,
};
use crate::executor::delivery::{DeliveryRequest, DeliveryResult, FailureKind};
use crate::executor::signing::MasterKeys;
use crate::model::NormalizedUrl;
use crate::state::ActiveEndpoint;

/// How long an attempt is deferred if its endpoint's credentials cannot be decrypted. Only an
/// operator can fix that.
const UNUSABLE_DELAY: Duration = Duration::from_secs(5);
/// The credentials of an endpoint without deliveries for this long are dropped, so that those of
/// deleted endpoints do not accumulate.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60 * 60);

const AMBIGUOUS_PATH_ERROR: &str = "not sent: the URL's path has dot segments, backslashes or \
    encoded slashes, so it could carry its endpoint's credentials outside the endpoint";

/// The decrypted credentials of the endpoints that this node has recently delivered to.
#[derive(Default)]
pub(super) struct CredentialCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// By application and endpoint name.
    by_name: HashMap<(Arc<str>, Arc<str>), Entry>,
    last_sweep: Option<Instant>,
}

struct Entry {
    /// The source of `decrypted`.
    source: (Arc<ActiveEndpoint>, Arc<MasterKeys>),
    decrypted: Result<RequestCredentials, CredentialsError>,
    last_used: Instant,
}

/// The credentials for one request.
#[derive(Clone, Default)]
pub(super) struct RequestCredentials {
    /// They replace the task's headers of the same name.
    pub headers: HeaderMap,
    /// The endpoint's own connection pool, if it has a client certificate.
    pub pools: Option<Arc<Pools>>,
    tokens: Option<Arc<OAuth2TokenSource>>,
}

impl Entry {
    /// Returns whether `endpoint` has the same credentials, for example because it was only paused.
    fn matches(&self, endpoint: &Arc<ActiveEndpoint>) -> bool {
        let known = &self.source.0;
        Arc::ptr_eq(known, endpoint) || known.policy.credentials == endpoint.policy.credentials
    }
}

impl CredentialCache {
    /// Returns the credentials for a request, or `None` if it needs none.
    ///
    /// # Errors
    /// The request must not be sent, and this is its result.
    pub fn resolve(
        &self,
        call: &DeliveryRequest,
        transport: &Transport,
    ) -> Result<Option<RequestCredentials>, DeliveryResult> {
        let endpoint = call.endpoint.as_ref();
        let Some(endpoint) = endpoint.filter(|e| e.policy.credentials.is_some()) else {
            return Ok(None);
        };
        if NormalizedUrl::parse(&call.http.url).is_ambiguous() {
            let kind = FailureKind::AmbiguousPath;
            return Err(DeliveryResult::failed(kind, AMBIGUOUS_PATH_ERROR));
        }
        let decrypted = self.decrypted(&call.key.app, endpoint, transport);
        let mut credentials = decrypted.map_err(|e| deferred(UNUSABLE_DELAY, e.to_string()))?;
        if let Some(tokens) = &credentials.tokens {
            let authorization = tokens.authorization().map_err(|missing| {
                let pending = || "an OAuth2 token is being fetched".to_owned();
                deferred(missing.retry_in, missing.error.unwrap_or_else(pending))
            })?;
            credentials.headers.insert(AUTHORIZATION, authorization);
        }
        Ok(Some(credentials))
    }

    /// Returns why this node last failed to use the endpoint's current credentials.
    pub fn error(&self, app: &str, endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        let entries = self.lock();
        let entry = entries.by_name.get(&(app.into(), endpoint.name.clone()));
        match &entry.filter(|entry| entry.matches(endpoint))?.decrypted {
            Ok(credentials) => credentials.tokens.as_ref()?.error(),
            Err(error) => Some(error.to_string()),
        }
    }

    fn decrypted(
        &self,
        app: &Arc<str>,
        endpoint: &Arc<ActiveEndpoint>,
        transport: &Transport,
    ) -> Result<RequestCredentials, CredentialsError> {
        let master_keys = transport.keyring.seal();
        let now = Instant::now();
        let name = (app.clone(), endpoint.name.clone());
        // Decrypt under the lock, so that concurrent deliveries share one token and one pool.
        let mut entries = self.lock();
        if (entries.last_sweep).is_none_or(|last| now >= last + IDLE_TIMEOUT) {
            entries.last_sweep = Some(now);
            (entries.by_name).retain(|_, entry| now < entry.last_used + IDLE_TIMEOUT);
        }
        if let Some(entry) = entries.by_name.get_mut(&name)
            && entry.matches(endpoint)
            && Arc::ptr_eq(&entry.source.1, &master_keys)
        {
            entry.source.0 = endpoint.clone();
            entry.last_used = now;
            return entry.decrypted.clone();
        }
        let label = format!("{app}/{}", endpoint.name);
        let cipher = SecretCipher::new(master_keys.clone(), app, &endpoint.name);
        let decrypted = Credentials::of(&endpoint.policy)
            .and_then(|stored| RequestCredentials::new(&label, &stored, &cipher, transport));
        if let Err(error) = &decrypted {
            tracing::warn!(endpoint = label, "deliveries are delayed: {error}");
        }
        let entry = Entry {
            source: (endpoint.clone(), master_keys),
            decrypted: decrypted.clone(),
            last_used: now,
        };
        entries.by_name.insert(name, entry);
        decrypted
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RequestCredentials {
    fn new(
        label: &str,
        stored: &Credentials,
        cipher: &SecretCipher,
        transport: &Transport,
    ) -> Result<RequestCredentials, CredentialsError> {
        let mut credentials = RequestCredentials::default();
        for (name, value) in &stored.headers {
            let name = HeaderName::from_bytes(name.as_bytes()).ok();
            let header = name.zip(secret_header(&cipher.decrypt(value)?));
            let (name, value) = header.ok_or(CredentialsError::Format)?;
            credentials.headers.insert(name, value);
        }
        if let Some(oauth2) = &stored.oauth2 {
            let secret = cipher.decrypt(&oauth2.client_secret)?;
            let request = TokenRequest::new(transport, oauth2, &secret)?;
            credentials.tokens = Some(OAuth2TokenSource::new(label.to_owned(), request));
        }
        if let Some(client) = &stored.client_certificate {
            let key = cipher.decrypt(&client.key)?;
            let identity = parse_client_certificate(&client.certificate, &key)?;
            credentials.pools = Some(transport.pools_with_certificate(identity));
        }
        Ok(credentials)
    }

    /// Returns the byte strings to mask in a response: each header value, also without a scheme such
    /// as `Bearer`.
    pub fn secrets(&self) -> Vec<&[u8]> {
        let values = || self.headers.values().map(|value| value.as_bytes());
        let last_words = values().filter_map(|value| {
            let space = value.iter().rposition(|byte| *byte == b' ')?;
            Some(&value[space + 1..])
        });
        values().chain(last_words).collect()
    }

    /// Replaces a 401 with a deferral if the attempt should be sent again with a new access token.
    pub fn on_response(&self, call: &DeliveryRequest, result: DeliveryResult) -> DeliveryResult {
        let (Some(tokens), Some(sent)) = (&self.tokens, self.headers.get(AUTHORIZATION)) else {
            return result;
        };
        let is_unauthorized = result.status == StatusCode::UNAUTHORIZED;
        match tokens.on_response((call.seq, call.fence), sent, is_unauthorized) {
            None => result,
            Some(retry_in) => {
                let was_sent = true;
                let kind = FailureKind::AwaitingCredentials { retry_in, was_sent };
                DeliveryResult::failed(kind, "the receiver rejected the OAuth2 token")
            }
        }
    }
}

fn deferred(retry_in: Duration, reason: String) -> DeliveryResult {
    let was_sent = false;
    let kind = FailureKind::AwaitingCredentials { retry_in, was_sent };
    DeliveryResult::failed(kind, reason)
}
