//! The HTTP client for webhook deliveries: builds the request, sends it and reads the response.
//!
//! Redirects are not followed, because only URLs that a client submitted may be called. If the
//! connection breaks mid-request, the attempt counts as failed, since the receiver may have acted
//! on it. The exceptions are requests that were certainly not processed or are idempotent, which
//! may be resent immediately (`resend.rs`). Requests are signed if the application has signing keys
//! (`signing/`), and carry their endpoint's credentials (`credential_cache.rs`).

mod connector;
mod credential_cache;
mod dns;
mod non_public_addresses;
mod oauth2;
mod proxy;
mod resend;
mod resource_exhaustion;
mod response_reader;
mod ssrf_guard;
mod token_request;
mod trust_store;

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{
    CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT,
};
use http::{Method, StatusCode};
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper_util::client::legacy::connect::{Connected, capture_connection};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::sign::CertifiedKey;
use tokio::time::{Instant, timeout_at};

use super::Settings;
use super::delivery_trait::{
    Delivery, DeliveryFailure, DeliveryRequest, DeliveryResult, FailureKind,
};
use super::signing::Keyring;
use crate::model::{Body, Time};
use crate::state::ActiveEndpoint;
use connector::{ConnectError, find_cause};
use credential_cache::{CredentialCache, RequestCredentials};
use resend::Resends;
use response_reader::read_response;

pub(crate) use connector::Connector;
pub use proxy::Proxy;
pub use ssrf_guard::{Guard, Rule};
pub(crate) use trust_store::TrustStore;

/// Idle timeout for pooled connections. Below the five seconds after which common servers close an
/// idle connection, because a request that races with that close fails the attempt.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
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
    client: HttpClient,
    builder: Builder,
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
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .http2_keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .pool_max_idle_per_host(settings.per_target);
        let connector = Connector::new(settings.guard.clone(), trust.clone(), proxy.clone());
        let transport = Arc::new(Transport {
            client: builder.build(connector.clone()),
            builder,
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
    pub fn load_ca_certificates(&self) -> Result<(), String> {
        self.trust.reload().map_err(|e| e.to_string())
    }
}

impl Delivery for HttpDelivery {
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult> {
        let transport = self.transport.clone();
        Box::pin(async move {
            match transport.credentials.resolve(&call, &transport) {
                Ok(None) => transport.send(&call, None).await,
                Ok(Some(credentials)) => {
                    let result = transport.send(&call, Some(&credentials)).await;
                    credentials.on_response(&call, result)
                }
                Err(unsent) => unsent,
            }
        })
    }

    fn credentials_error(&self, app: &str, endpoint: &Arc<ActiveEndpoint>) -> Option<String> {
        self.transport.credentials.error(app, endpoint)
    }
}

impl Transport {
    /// Builds a client with a connection pool of its own, so that no other request can use a
    /// connection that was authenticated with this certificate.
    fn client_with_certificate(&self, identity: CertifiedKey) -> HttpClient {
        self.builder
            .build(self.connector.with_client_certificate(identity))
    }

    async fn send(
        &self,
        call: &DeliveryRequest,
        credentials: Option<&RequestCredentials>,
    ) -> DeliveryResult {
        let own_client = credentials.and_then(|credentials| credentials.client.as_ref());
        let (client, proxy) = (own_client.unwrap_or(&self.client), self.proxy.as_deref());
        let secrets = credentials
            .map(RequestCredentials::secrets)
            .unwrap_or_default();
        let deadline = Instant::now() + call.timeout.std();
        let timed_out = || DeliveryFailure {
            kind: FailureKind::Timeout,
            text: format!("timed out after {}", call.timeout),
        };
        let mut resends = Resends::default();
        let message = match SignedPayload::new(call, &self.keyring) {
            Ok(message) => message,
            Err(reason) => {
                return DeliveryResult::failed(FailureKind::ResourceExhausted, reason);
            }
        };
        loop {
            let request = build_request(call, &message, self.user_agent.clone(), proxy);
            let mut request = match request {
                Ok(request) => request,
                Err(error) => {
                    let text = format!("the request cannot be written: {error}");
                    return DeliveryResult::failed(FailureKind::Broken, text);
                }
            };
            if let Some(credentials) = credentials {
                request.headers_mut().extend(credentials.headers.clone());
            }
            let method = request.method().clone();
            let (captured, sent_at) = (capture_connection(&mut request), Instant::now());
            let delivered = match timeout_at(deadline, client.request(request)).await {
                Err(_) => DeliveryResult {
                    failure: Some(timed_out()),
                    ..DeliveryResult::default()
                },
                Ok(Err(error)) if resends.should_resend(&error, &method, sent_at.elapsed()) => {
                    continue;
                }
                Ok(Err(error)) => {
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
            if let Some(connection) = &*captured.connection_metadata() {
                return check_connection(delivered, connection, proxy);
            }
            return delivered;
        }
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
        let (kind, text) = (
            FailureKind::Connect,
            proxy.auth_required_error().to_string(),
        );
        delivered.failure = Some(DeliveryFailure { kind, text });
    }
    delivered
}

/// A request body that gives no size hint when empty, so that the method alone decides whether
/// `Content-Length: 0` is sent, also over HTTP/2.
struct RequestBody(Full<Bytes>);

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.0.is_end_stream() {
            true => SizeHint::default(),
            false => self.0.size_hint(),
        }
    }
}

/// Returns whether an empty request with this method omits `Content-Length` (RFC 9110, 8.6). Some
/// servers reject the header there.
fn omits_content_length(method: &Method) -> bool {
    [
        Method::GET,
        Method::HEAD,
        Method::DELETE,
        Method::OPTIONS,
        Method::TRACE,
    ]
    .contains(method)
}

/// The signed parts of a request, and their signatures.
struct SignedPayload {
    id: String,
    timestamp: String,
    body: Bytes,
    signatures: Option<String>,
}

impl SignedPayload {
    /// Builds and signs the payload.
    ///
    /// # Errors
    /// Fails if the application has signing keys that this node cannot use.
    fn new(call: &DeliveryRequest, keyring: &Keyring) -> Result<SignedPayload, String> {
        let Time(started) = call.started;
        let (id, timestamp) = (webhook_id(call), (started / 1000).to_string());
        let body = match &call.http.body {
            Body::Empty => Bytes::new(),
            Body::Text(text) | Body::Json(text) => Bytes::copy_from_slice(text.as_bytes()),
            Body::Bytes(bytes) => Bytes::copy_from_slice(bytes),
        };
        let (app, signed) = (&call.key.app, (&*id, &*timestamp));
        let signatures = keyring.sign(app, call.started, signed, &body)?;
        Ok(SignedPayload {
            id,
            timestamp,
            body,
            signatures,
        })
    }
}

/// Builds the HTTP request from the task's target and adds horolog's own headers.
fn build_request(
    call: &DeliveryRequest,
    message: &SignedPayload,
    user_agent: Option<HeaderValue>,
    proxy: Option<&Proxy>,
) -> Result<http::Request<RequestBody>, http::Error> {
    let (target, bytes) = (&call.http, &message.body);
    let mut request = http::Request::builder()
        .method(target.method())
        .uri(&*target.called_url())
        .body(RequestBody(Full::new(bytes.clone())))?;
    let send_length = !bytes.is_empty() || !omits_content_length(request.method());
    let authorization = proxy.and_then(|proxy| proxy.authorization_for(request.uri()));
    let headers = request.headers_mut();
    for (name, value) in &target.headers {
        let name = HeaderName::from_bytes(name.as_bytes())?;
        headers.append(name, HeaderValue::from_str(value)?);
    }
    if matches!(target.body, Body::Json(_)) {
        let json = HeaderValue::from_static("application/json");
        headers.entry(CONTENT_TYPE).or_insert(json);
    }
    if let Some(user_agent) = user_agent {
        headers.entry(USER_AGENT).or_insert(user_agent);
    }
    if send_length {
        headers.insert(CONTENT_LENGTH, bytes.len().into());
    }
    if let Some(authorization) = authorization {
        headers.insert(PROXY_AUTHORIZATION, authorization);
    }
    for (name, value) in horolog_headers(call, message) {
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_str(&value)?,
        );
    }
    Ok(request)
}

fn horolog_headers(
    call: &DeliveryRequest,
    message: &SignedPayload,
) -> impl Iterator<Item = (&'static str, String)> {
    let signatures = message.signatures.clone();
    let signatures = signatures.map(|signatures| ("webhook-signature", signatures));
    let group = call.group.map(|group| ("horolog-group", group.to_string()));
    let always = [
        ("webhook-id", message.id.clone()),
        ("webhook-timestamp", message.timestamp.clone()),
        ("horolog-app", call.key.app.to_string()),
        ("horolog-task", call.key.id.to_string()),
        ("horolog-attempt", call.fence.attempt.to_string()),
        ("horolog-due", call.due.to_string()),
        ("horolog-fence", call.fence.number().to_string()),
        ("horolog-node", call.node.to_string()),
    ];
    always.into_iter().chain(signatures).chain(group)
}

/// Returns the value of the `webhook-id` header, which receivers use as an idempotency key. It is
/// the same for all attempts of a task and differs between tasks, even across clusters. It contains
/// no dot, because the signature format uses dots as separators.
fn webhook_id(call: &DeliveryRequest) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(call.key.app.as_bytes())
        .update(&[0])
        .update(call.key.id.as_bytes());
    let hash = hasher.finalize().to_hex();
    format!("task_{}_{}", &hash[..16], call.seq.0)
}

/// Converts a client error into a short failure description.
fn describe_error(error: &hyper_util::client::legacy::Error) -> DeliveryFailure {
    if let Some(connect) = find_cause::<ConnectError>(error) {
        let (kind, text) = (connect.kind, connect.text.clone());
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
