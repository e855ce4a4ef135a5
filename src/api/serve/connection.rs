//! Serves one connection: the optional TLS handshake, then HTTP until the client disconnects, the
//! connection goes idle, or the server shuts down.

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, Version, header};
use axum::response::{IntoResponse, Response};
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper::body::{Body as _, Bytes, Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use super::idle_timeout::{IdleBody, IdleStream};
use super::limiter::{ConnectionLimiter, ConnectionPermit};
use super::tls::{AcceptedStream, ServerTls};
use crate::api::serve::Limits;
use crate::api::types::problem::{Kind, Problem};
use crate::rpc::Duplex;

/// How long a connection may stay open if it was accepted for health checks only, because the
/// connection limit was reached. Also how long a client gets to react to a graceful close.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Request extension with the client's address.
#[derive(Clone, Copy, Debug)]
pub struct RemoteAddr(pub SocketAddr);

/// State shared by all connections of one listener.
pub struct ConnectionServer {
    pub router: Router,
    pub limits: Limits,
    pub builder: Builder<TokioExecutor>,
    pub limiter: Arc<ConnectionLimiter>,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<ServerTls>>,
}

/// Handles the requests of one connection.
#[derive(Clone)]
struct RequestHandler {
    router: Router,
    remote: SocketAddr,
    body_timeout: Duration,
    restriction: Option<Restriction>,
    slot: Arc<ConnectionSlot>,
}

/// Holds a connection's permit under the connection limit. A connection accepted beyond the limit
/// has a permit for health checks only. If it sends any other request, it waits briefly for a
/// regular permit.
struct ConnectionSlot {
    limiter: Arc<ConnectionLimiter>,
    client_ip: IpAddr,
    permit: Mutex<ConnectionPermit>,
}

impl ConnectionSlot {
    fn is_overflow(&self) -> bool {
        let permit = self.permit.lock().unwrap_or_else(PoisonError::into_inner);
        permit.is_overflow()
    }

    /// Returns whether the connection may serve all requests. One that was accepted beyond the
    /// connection limit, for health checks only, first waits briefly for a regular permit.
    async fn try_upgrade(&self) -> bool {
        if self.is_overflow()
            && let Some(regular) = self.limiter.acquire_regular(self.client_ip).await
        {
            *self.permit.lock().unwrap_or_else(PoisonError::into_inner) = regular;
        }
        !self.is_overflow()
    }
}

/// Why a connection's requests are restricted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Restriction {
    /// The connection limit was reached, so only health checks are allowed.
    OverLimit,
    /// The client speaks plain HTTP to a TLS port.
    PlainHttp,
}

impl ConnectionServer {
    /// Serves a connection until it closes.
    pub async fn serve(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
        permit: ConnectionPermit,
        stop: CancellationToken,
    ) {
        let mut restriction = permit.is_overflow().then_some(Restriction::OverLimit);
        let stream: Box<dyn Duplex> = match &self.tls {
            None => Box::new(stream),
            // Failed handshakes, like broken connections, are not the server's problem and are
            // ignored.
            Some(tls) => match self.tls_handshake(tls, stream, &permit, &stop).await {
                Some(AcceptedStream::Tls(stream)) => stream,
                Some(AcceptedStream::Plain(stream)) => {
                    restriction = Some(Restriction::PlainHttp);
                    Box::new(stream)
                }
                None => return,
            },
        };
        let slot = Arc::new(ConnectionSlot {
            limiter: Arc::clone(&self.limiter),
            client_ip: remote.ip(),
            permit: Mutex::new(permit),
        });
        let handler = RequestHandler {
            router: self.router.clone(),
            remote,
            body_timeout: self.limits.body,
            restriction,
            slot: Arc::clone(&slot),
        };
        let mut serving = pin!(self.serve_http(stream, handler, stop));
        // A restricted connection (over the limit, or plain HTTP on a TLS port) is closed after a
        // short time, unless it has obtained a regular permit.
        let ended = restriction.is_some()
            && tokio::time::timeout(SHORT_TIMEOUT, serving.as_mut())
                .await
                .is_ok();
        if !ended && restriction != Some(Restriction::PlainHttp) && !slot.is_overflow() {
            serving.await;
        }
    }

    async fn tls_handshake(
        &self,
        tls: &ServerTls,
        stream: TcpStream,
        permit: &ConnectionPermit,
        stop: &CancellationToken,
    ) -> Option<AcceptedStream> {
        let time_limit = if permit.is_overflow() {
            SHORT_TIMEOUT
        } else {
            self.limits.head
        };
        tokio::select! {
            () = stop.cancelled() => None,
            opened = tokio::time::timeout(time_limit, tls.accept(stream)) => opened.ok()?.ok(),
        }
    }

    async fn serve_http(
        &self,
        stream: Box<dyn Duplex>,
        handler: RequestHandler,
        stop: CancellationToken,
    ) {
        let activity = Arc::new(RequestActivity::default());
        let service = service_fn(|request| {
            let guard = InFlightGuard::begin(&activity);
            let handler = handler.clone();
            async move {
                let response = handler.handle(request).await;
                Ok::<_, Infallible>(response.map(|body| TrackedBody {
                    body,
                    _guard: guard,
                }))
            }
        });
        let io = TokioIo::new(IdleStream::new(stream, self.limits.head, self.limits.idle));
        let mut connection = pin!(self.builder.serve_connection(io, service));
        // The set polls its future only when that was woken, instead of twice per request.
        let mut should_close = FuturesUnordered::new();
        should_close.push(stop.run_until_cancelled(activity.wait_until_idle(self.limits.head)));
        // Any error of the connection is ignored.
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            _ = should_close.next() => connection.as_mut().graceful_shutdown(),
        }
        tokio::select! {
            biased;
            _ = connection => {}
            () = activity.wait_until_idle(SHORT_TIMEOUT) => {}
        }
    }
}

impl RequestHandler {
    async fn handle(self, request: Request<Incoming>) -> Response {
        let version = request.version();
        let is_health_check = matches!(request.uri().path(), "/livez" | "/readyz");
        let problem = match self.restriction {
            Some(Restriction::PlainHttp) => Some(Problem::malformed(
                "this port requires HTTPS; use https:// instead of http://",
            )),
            Some(Restriction::OverLimit) if !is_health_check && !self.slot.try_upgrade().await => {
                Some(Problem {
                    retry_after: Some(1),
                    ..Problem::new(
                        Kind::Connections,
                        "the connection limit has been reached, so only health checks are \
                         served; see limits.connections and limits.connections_per_address",
                    )
                })
            }
            _ => None,
        };
        let is_restricted = self.restriction.is_some();
        let mut response = match problem {
            Some(problem) => problem.into_response(),
            None => self.route(request).await,
        };
        // Tell the client to close a restricted connection (over the connection limit, or plain
        // HTTP on a TLS port). HTTP/2 has no `Connection: close` header, so such a connection is
        // closed after `SHORT_TIMEOUT` instead.
        if is_restricted && version < Version::HTTP_2 {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        response
    }

    async fn route(self, request: Request<Incoming>) -> Response {
        let idle = self.body_timeout;
        let mut request = request.map(|body| {
            if body.is_end_stream() {
                Body::empty()
            } else {
                Body::new(IdleBody::new(body, idle))
            }
        });
        request.extensions_mut().insert(RemoteAddr(self.remote));
        match self.router.oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }
}

/// Tracks a connection's requests, to detect when it is idle. Watching for traffic is not enough,
/// because a client can answer HTTP/2 pings forever without sending a request.
#[derive(Default)]
struct RequestActivity {
    started: AtomicU64,
    in_flight: AtomicU64,
}

impl RequestActivity {
    /// Completes once no request has been active for `limit`. Detection can take up to twice that.
    #[allow(clippy::disallowed_methods)] // Sleep and poll, because no event signals idleness.
    async fn wait_until_idle(&self, limit: Duration) {
        loop {
            let started = self.started.load(Ordering::Relaxed);
            tokio::time::sleep(limit).await;
            let no_new_requests = self.started.load(Ordering::Relaxed) == started;
            if no_new_requests && self.in_flight.load(Ordering::Relaxed) == 0 {
                return;
            }
        }
    }
}

/// Counts a request as in flight until its response is sent or dropped.
struct InFlightGuard(Arc<RequestActivity>);

impl InFlightGuard {
    fn begin(activity: &Arc<RequestActivity>) -> InFlightGuard {
        activity.started.fetch_add(1, Ordering::Relaxed);
        activity.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(Arc::clone(activity))
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A response body that keeps its request counted as in flight.
struct TrackedBody {
    body: Body,
    _guard: InFlightGuard,
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
