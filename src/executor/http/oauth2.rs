//! Fetches and caches an endpoint's OAuth2 access token (client credentials grant, RFC 6749, 4.4).
//!
//! A delivery never waits for the token server. If there is no valid token, one fetch starts in the
//! background and the attempt is deferred. It therefore holds no permit meanwhile, and passes the
//! dispatch lease and the endpoint's limits again when it is finally sent. The resend after a 401
//! works the same way.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::token_request::{IssuedToken, TokenError, TokenRequest};
use crate::executor::AttemptId;

/// Bounds of the delay after a failed fetch. It doubles with each failure.
const FAILURE_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// Bounds of how long an attempt is deferred while a fetch is in flight. Within them the delay
/// equals the age of the fetch, so a slow one causes few extra starts.
const PENDING_DELAY: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));
/// A fetch that takes this long is reported, and other nodes are asked to deliver meanwhile.
const SLOW_FETCH: Duration = Duration::from_secs(2);
/// A token is used for at least this long after it arrives, whatever its `expires_in`. Exceeds
/// `PENDING_DELAY`, so that deferred attempts find it valid.
const LIFETIME_MIN: Duration = Duration::from_secs(2);
/// A token is not used in the last tenth of its lifetime, up to this long, because it could expire
/// in transit.
const EXPIRY_MARGIN_MAX: Duration = Duration::from_secs(30);
/// A 401 discards the token at most this often, in case the receiver rejects every token.
const DISCARD_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of attempts that are remembered as resent. The set is cleared when it is full,
/// because attempts that are cancelled before their resend stay in it.
const RESENT_MAX: usize = 16_384;

/// The access token of one endpoint on this node.
pub(super) struct OAuth2TokenSource {
    /// `app/name`, for the log.
    endpoint: String,
    request: TokenRequest,
    state: Mutex<TokenState>,
}

/// There is no valid token now.
pub(super) struct NoOAuth2Token {
    pub retry_in: Duration,
    /// Why the last fetch failed, if it did.
    pub error: Option<String>,
}

struct CachedToken {
    authorization: HeaderValue,
    refresh_at: Instant,
    expires_at: Instant,
}

struct FetchFailure {
    error: String,
    at: Instant,
    backoff: Duration,
}

#[derive(Default)]
struct TokenState {
    token: Option<CachedToken>,
    /// The fetch in flight, and when it started.
    fetch: Option<(AbortOnDropHandle<()>, Instant)>,
    failure: Option<FetchFailure>,
    last_discard: Option<Instant>,
    /// The attempts that have had a 401 and await their one resend.
    resent: BTreeSet<AttemptId>,
}

impl OAuth2TokenSource {
    pub fn new(endpoint: String, request: TokenRequest) -> Arc<OAuth2TokenSource> {
        Arc::new(OAuth2TokenSource {
            endpoint,
            request,
            state: Mutex::default(),
        })
    }

    /// Returns the value of the `Authorization` header. Starts a fetch if the token is missing or
    /// will expire soon.
    pub fn authorization(self: &Arc<Self>) -> Result<HeaderValue, NoOAuth2Token> {
        let mut state = self.lock();
        let now = Instant::now();
        let is_fresh = (state.token.as_ref()).is_some_and(|token| now < token.refresh_at);
        let is_backing_off = (state.failure.as_ref()).is_some_and(|f| now < f.at + f.backoff);
        if !is_fresh && !is_backing_off && state.fetch.is_none() {
            state.fetch = Some((self.spawn_fetch(now), now));
        }
        if let Some(token) = state.token.as_ref().filter(|token| now < token.expires_at) {
            return Ok(token.authorization.clone());
        }
        let fetch_age = (state.fetch.as_ref()).map_or(Duration::ZERO, |(_, since)| now - *since);
        let pending_delay = fetch_age.clamp(PENDING_DELAY.0, PENDING_DELAY.1);
        let failure = state.failure.as_ref();
        Err(NoOAuth2Token {
            retry_in: failure.map_or(pending_delay, |f| f.backoff.min(FAILURE_BACKOFF.1)),
            error: failure.map(|failure| failure.error.clone()),
        })
    }

    /// Records the result of a request that carried the token `sent`. If the attempt should be sent
    /// again with a new token, returns after how long.
    pub fn on_response(
        self: &Arc<Self>,
        attempt: AttemptId,
        sent: &HeaderValue,
        is_unauthorized: bool,
    ) -> Option<Duration> {
        let mut state = self.lock();
        let now = Instant::now();
        if state.resent.remove(&attempt) || !is_unauthorized {
            return None;
        }
        if (state.token.as_ref()).is_some_and(|token| token.authorization == sent) {
            if (state.last_discard).is_some_and(|at| now < at + DISCARD_INTERVAL) {
                return None;
            }
            state.token = None;
            state.last_discard = Some(now);
        }
        if state.resent.len() >= RESENT_MAX {
            state.resent.clear();
        }
        state.resent.insert(attempt);
        drop(state);
        let missing = self.authorization().err();
        Some(missing.map_or(Duration::ZERO, |missing| missing.retry_in))
    }

    /// Returns why the last fetch failed, or that this one is slow, unless a valid token remains.
    pub fn error(&self) -> Option<String> {
        let state = self.lock();
        let now = Instant::now();
        let has_token = (state.token.as_ref()).is_some_and(|token| now < token.expires_at);
        let is_slow = state
            .fetch
            .as_ref()
            .is_some_and(|(_, since)| now >= *since + SLOW_FETCH);
        let failure = state.failure.as_ref().map(|failure| failure.error.clone());
        failure
            .or_else(|| {
                is_slow
                    .then(|| format!("the OAuth2 token URL has not responded for {SLOW_FETCH:?}"))
            })
            .filter(|_| !has_token)
    }

    /// The task is aborted when this source is dropped.
    fn spawn_fetch(self: &Arc<Self>, started: Instant) -> AbortOnDropHandle<()> {
        let source = Arc::downgrade(self);
        let request = self.request.clone();
        AbortOnDropHandle::new(tokio::spawn(async move {
            let result = request.send().await;
            if let Some(source) = source.upgrade() {
                source.on_fetched(result, started);
            }
        }))
    }

    fn on_fetched(&self, result: Result<IssuedToken, TokenError>, started: Instant) {
        let mut state = self.lock();
        let now = Instant::now();
        state.fetch = None;
        let previous = state.failure.take();
        match result {
            Ok(token) => {
                let lifetime = token.lifetime;
                let earliest = now + LIFETIME_MIN;
                let margin = EXPIRY_MARGIN_MAX.min(lifetime / 10);
                state.token = Some(CachedToken {
                    authorization: token.authorization,
                    refresh_at: earliest.max(started + lifetime * 3 / 4),
                    expires_at: earliest.max(started + lifetime - margin),
                });
            }
            Err(error) => {
                let requested = match error {
                    TokenError::Throttled(_, delay) => delay,
                    _ => Duration::ZERO,
                };
                let error = format!("cannot fetch an OAuth2 token: {error}");
                if previous.as_ref().is_none_or(|last| last.error != error) {
                    tracing::warn!(endpoint = self.endpoint, "{error}");
                }
                let backoff = previous.map_or(FAILURE_BACKOFF.0, |last| last.backoff * 2);
                state.failure = Some(FetchFailure {
                    error,
                    at: now,
                    backoff: backoff.min(FAILURE_BACKOFF.1).max(requested),
                });
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, TokenState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
