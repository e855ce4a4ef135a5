//! The HTTP client for webhook deliveries: builds the request, sends it and reads the response.
//!
//! Redirects are not followed, because only URLs that a client submitted may be called. If the
//! connection breaks mid-request, the attempt counts as failed, since the receiver may have acted
//! on it. The exceptions are requests that were certainly not processed or are idempotent, which
//! may be resent immediately (`resend.rs`). Requests are signed if the application has signing keys
//! (`signing/`), and carry their endpoint's credentials (`credential_cache.rs`).

mod ack_deadline;
mod address_kind;
mod cause;
mod connection;
mod connection_state;
mod connector;
mod credential_cache;
mod dns;
mod guard;
mod keep_alive;
mod lookup_slots;
mod notifications;
mod oauth2;
mod pools;
mod proxy;
mod request;
mod resend;
mod response;
mod send_queue;
mod stream_limit;
mod token_request;
mod trust_store;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::HeaderValue;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::sign::CertifiedKey;
use tokio::time::{Instant, timeout_at};

use super::Settings;
use super::credentials::CredentialsError;
use super::delivery::{
    ConnectionAge, Delivery, DeliveryFailure, DeliveryRequest, DeliveryResult, FailureKind,
    RouteError,
};
use super::signing::Keyring;
use crate::state::ActiveEndpoint;
use ack_deadline::{is_unacknowledged, withdraw_if_unacknowledged};
use connector::ConnectError;
use credential_cache::{CredentialCache, RequestCredentials};
use keep_alive::{IDLE_TIMEOUT_MAX, KeepAlive, has_responded};
use pools::Pools;
use request::{RequestBody, RequestContent};
use resend::{Resends, is_early_close, is_reset_at_once};
use response::read_response;

use cause::find_cause;
pub use connector::Connector;
pub use guard::{Guard, Rule};
pub(crate) use proxy::InvalidProxy;
pub use proxy::Proxy;
use trust_store::TrustError;
pub use trust_store::TrustStore;

/// The most header lines in an HTTP/1.1 response.
const RESPONSE_HEADERS_MAX: usize = 1_000;
/// The most bytes of headers in an HTTP/2 response, about what hyper allows over HTTP/1.1.
const RESPONSE_HEADER_BYTES_MAX: u32 = 400 << 10;
/// Interval of HTTP/2 keep-alive pings while a response is pending.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Timeout for a keep-alive ping, after which all deliveries on the connection fail. Generous,
/// because a single-threaded receiver cannot respond while it is busy.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(30);

type HttpClient = Client<Connector, RequestBody>;

/// The production `Delivery`, with a connection pool per target.
pub struct HttpDelivery {
    transport: Arc<Transport>,
    trust: Arc<TrustStore>,
}

/// State shared by all requests.
struct Transport {
    pools: Pools,
    keep_alive: KeepAlive,
    connector: Connector,
    user_agent: Option<HeaderValue>,
    proxy: Option<Arc<Proxy>>,
    keyring: Arc<Keyring>,
    credentials: CredentialCache,
}

impl HttpDelivery {
    /// Creates a client with the configured SSRF guard, user agent, CA file and proxy.
    pub fn new(settings: &Settings) -> HttpDelivery {
        let trust = Arc::new(TrustStore::new(
            "callbacks.ca_file",
            settings.ca_file.clone(),
        ));
        let proxy = settings.proxy.clone().map(Arc::new);
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true)
            .http1_max_headers(RESPONSE_HEADERS_MAX)
            .http2_max_header_list_size(RESPONSE_HEADER_BYTES_MAX)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .http2_keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT_MAX)
            .pool_max_idle_per_host(settings.per_target);
        let connector = Connector::new(settings.guard.clone(), trust.clone(), proxy.clone())
            .with_idle_timeout();
        let transport = Arc::new(Transport {
            pools: Pools::new(builder, connector.clone()),
            keep_alive: KeepAlive::default(),
            connector,
            user_agent: HeaderValue::from_str(&settings.user_agent).ok(),
            proxy,
            keyring: settings.keyring.clone(),
            credentials: CredentialCache::default(),
        });
        HttpDelivery { transport, trust }
    }

    /// Loads or reloads the CA certificates used to verify https receivers.
    ///
    /// # Errors
    /// The error names the setting, the file and the problem. The previous certificates stay in
    /// use.
    pub(crate) fn load_ca_certificates(&self) -> Result<(), TrustError> {
        self.trust.reload()
    }
}

impl Delivery for HttpDelivery {
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult> {
        let delivery = self.transport.clone().deliver(call, None);
        Box::pin(delivery.unwrap_or_else(DeliveryResult::from))
    }

    fn deliver_or_give_up(
        &self,
        call: DeliveryRequest,
        connect_timeout: Duration,
    ) -> BoxFuture<'static, Result<DeliveryResult, RouteError>> {
        let transport = self.transport.clone();
        transport.connector.enable_ack_deadline();
        Box::pin(transport.deliver(call, Some(connect_timeout)))
    }

    fn credentials_error(&self, app: &str, endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        self.transport.credentials.error(app, endpoint)
    }
}

impl Transport {
    /// Builds separate connection pools, so that no other request can use a connection that was
    /// authenticated with this certificate.
    fn pools_with_certificate(&self, identity: CertifiedKey) -> Arc<Pools> {
        Arc::new(
            self.pools
                .with_connector(self.connector.with_client_certificate(identity)),
        )
    }

    async fn deliver(
        self: Arc<Self>,
        mut call: DeliveryRequest,
        connect_timeout: Option<Duration>,
    ) -> Result<DeliveryResult, RouteError> {
        let is_notification = call
            .http
            .headers
            .contains_key(crate::model::NOTIFICATION_HEADER);
        let credentials = if is_notification {
            let applied = notifications::apply_secrets(&mut call, self.keyring.seal());
            let unsent = |error: CredentialsError| {
                DeliveryResult::failed(FailureKind::Denied, error.to_string())
            };
            applied.map(Some).map_err(unsent)
        } else {
            self.credentials.resolve(&call, &self)
        };
        let credentials = match credentials {
            Ok(credentials) => credentials,
            Err(unsent) => return Ok(unsent),
        };
        let result = self
            .send(&call, credentials.as_ref(), connect_timeout)
            .await?;
        Ok(match credentials {
            _ if is_notification => notifications::check_response(result),
            Some(credentials) => credentials.on_response(&call, result),
            None => result,
        })
    }

    async fn send(
        &self,
        call: &DeliveryRequest,
        credentials: Option<&RequestCredentials>,
        connect_timeout: Option<Duration>,
    ) -> Result<DeliveryResult, RouteError> {
        let own_pools = credentials.and_then(|credentials| credentials.pools.as_deref());
        let pools = own_pools.unwrap_or(&self.pools);
        let proxy = self.proxy.as_deref();
        let secrets = credentials
            .map(RequestCredentials::secrets)
            .unwrap_or_default();
        let deadline = Instant::now() + call.timeout.std();
        let timed_out = || DeliveryFailure {
            kind: FailureKind::Timeout,
            text: format!("timed out after {}", call.timeout),
        };
        let mut resends = Resends::default();
        let content = match RequestContent::signed(call, self.user_agent.as_ref(), &self.keyring) {
            Ok(content) => content,
            Err(error) => {
                return Ok(DeliveryResult::failed(
                    FailureKind::ResourceExhausted,
                    error.to_string(),
                ));
            }
        };
        loop {
            let mut request = match content.to_request(call, proxy) {
                Ok(request) => request,
                Err(error) => {
                    let text = format!("the request cannot be written: {error}");
                    return Ok(DeliveryResult::failed(FailureKind::Broken, text));
                }
            };
            if let Some(credentials) = credentials {
                request.headers_mut().extend(credentials.headers.clone());
            }
            let method = request.method().clone();
            let uri = request.uri().clone();
            let captured = capture_connection(&mut request);

            // A server that has refused a stream may take only one request per connection.
            let client = if resends.was_refused() {
                pools.exclusive_client()
            } else {
                pools.client_for(&uri)
            };
            let sent_at = Instant::now();
            let mut exchange = client.request(request);
            let connect_by =
                connect_timeout.map_or(deadline, |limit| deadline.min(sent_at + limit));
            let mut response = timeout_at(connect_by, &mut exchange).await;
            if response.is_err() && connect_timeout.is_some() {
                if captured.connection_metadata().is_none() {
                    return Err(RouteError::ConnectTimeout);
                }
                response = timeout_at(deadline, &mut exchange).await;
            }

            let connection = match &response {
                Ok(Ok(response)) => self.keep_alive.on_response(&uri, response),
                Ok(Err(error)) => {
                    if is_early_close(error) {
                        self.keep_alive.on_early_close(&uri);
                    }
                    ConnectionAge::Unknown
                }
                Err(_) => on_timeout(captured.connection_metadata().as_ref()),
            };

            let mut delivered = match response {
                Ok(Err(error)) if is_unacknowledged(&error) => {
                    let is_new = !error.connect_info().is_some_and(has_responded);
                    if connect_timeout.is_none() && is_new {
                        return Ok(DeliveryResult {
                            connection: ConnectionAge::Unaccepted,
                            ..RouteError::Unacknowledged.into()
                        });
                    }
                    return Err(RouteError::Unacknowledged);
                }
                Err(_) if connection == ConnectionAge::Unaccepted => {
                    // A short timeout has come before the deadline for acknowledgements.
                    if connect_timeout.is_some() {
                        return Err(RouteError::Unacknowledged);
                    }
                    let text = format!("timed out after {} while connecting", call.timeout);
                    DeliveryResult::failed(FailureKind::Timeout, text)
                }
                Err(_) => DeliveryResult {
                    failure: Some(timed_out()),
                    ..DeliveryResult::default()
                },
                Ok(Err(error)) if resends.should_resend(&error, &method, sent_at.elapsed()) => {
                    continue;
                }
                Ok(Err(error)) => {
                    // A receiver that resets one request accepts further connections. A firewall
                    // does not.
                    if connect_timeout.is_some() && is_reset_at_once(&error, sent_at.elapsed()) {
                        let probe = Box::pin(timeout_at(connect_by, self.connector.probe(&uri)));
                        if !matches!(probe.await, Ok(Ok(()))) {
                            return Err(RouteError::Severed);
                        }
                    }
                    let mut failure = describe_error(&error);
                    if resends.may_have_been_processed()
                        && failure.kind == FailureKind::ResourceExhausted
                    {
                        // Running out of local resources normally means that the attempt never
                        // started. But this was a resend, and the receiver may have processed
                        // the earlier request, so report a failed attempt instead.
                        failure.kind = FailureKind::Connect;
                    }
                    DeliveryResult {
                        failure: Some(failure),
                        ..DeliveryResult::default()
                    }
                }
                Ok(Ok(response)) => read_response(response, &secrets, deadline, timed_out).await,
            };
            delivered.connection = connection;

            let needs_check = delivered.failure.is_some() || proxy.is_some();
            if needs_check && let Some(connection) = &*captured.connection_metadata() {
                return Ok(check_connection(delivered, connection, proxy));
            }
            return Ok(delivered);
        }
    }
}

/// Returns how far the connection of a request that has timed out had got, and withdraws the request if
/// none of it has arrived.
fn on_timeout(connection: Option<&Connected>) -> ConnectionAge {
    let Some(connection) = connection else {
        return ConnectionAge::Unaccepted;
    };

    // With SYN cookies, a full listen queue completes the handshake and then drops the request.
    if has_responded(connection) {
        ConnectionAge::Reused
    } else if withdraw_if_unacknowledged(connection) {
        ConnectionAge::Unaccepted
    } else {
        ConnectionAge::New
    }
}

/// Drops a connection that timed out from the pool, and reports a proxy's 407 as a connection
/// failure.
fn check_connection(
    mut delivered: DeliveryResult,
    connection: &Connected,
    proxy: Option<&Proxy>,
) -> DeliveryResult {
    let kind = delivered.failure.as_ref().map(|failure| failure.kind);
    if kind == Some(FailureKind::Timeout) {
        // The peer may be dead, so the next delivery must use a new connection.
        connection.poison();
    }
    // Status 407 can only come from the proxy, so report it as a connection failure. The proxy's
    // other responses cannot be told apart from the receiver's.
    let auth_required = delivered.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED;
    if let Some(proxy) = proxy.filter(|_| auth_required && connection.is_proxied()) {
        let kind = FailureKind::Connect;
        let text = proxy.auth_required_error().to_string();
        delivered.failure = Some(DeliveryFailure { kind, text });
    }
    delivered
}

/// Converts a client error into a short failure description.
fn describe_error(error: &hyper_util::client::legacy::Error) -> DeliveryFailure {
    if let Some(connect) = find_cause::<ConnectError>(error) {
        let kind = connect.kind;
        let text = connect.text.clone();
        return DeliveryFailure { kind, text };
    }
    DeliveryFailure {
        kind: if error.is_connect() {
            FailureKind::Connect
        } else {
            FailureKind::Broken
        },
        text: format!("the exchange broke off: {}", root_cause(error)),
    }
}

/// Returns the message of the innermost cause, which is the informative one.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut root = error;
    while let Some(cause) = root.source() {
        root = cause;
    }
    root.to_string()
}
