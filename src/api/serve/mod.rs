//! The HTTP server's accept loop: HTTP/1.1 and HTTP/2 on one listener, with timeouts and connection
//! limits.
//!
//! * Four timeouts guard against slow clients: for the first byte, the request head, the body, and
//!   the whole connection (which also covers a client that never reads the response).
//! * A connection that sends no requests is closed even if it sends other traffic (`connection`).
//! * No client can take all connection slots (`limiter`).
//! * At shutdown the listener closes, and requests in flight get a grace period.

mod connection;
mod idle_timeout;
mod limiter;
pub(crate) mod tls;

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::connection::ConnectionServer;
pub(crate) use self::connection::RemoteAddr;
use self::tls::ServerTls;
use limiter::{ConnectionLimiter, ConnectionPermit};

/// A listening socket and its TLS configuration.
pub struct HttpListener {
    pub listener: TcpListener,
    /// `None` for plain HTTP.
    pub tls: Option<Arc<ServerTls>>,
}

impl From<TcpListener> for HttpListener {
    fn from(listener: TcpListener) -> HttpListener {
        HttpListener {
            listener,
            tls: None,
        }
    }
}

/// Connection limits and timeouts of the HTTP server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum concurrent connections. Further connections may only make health checks.
    pub connections: usize,
    /// Maximum concurrent connections per client address; 0 means three quarters of the total.
    pub connections_per_address: usize,
    /// Timeout for the first byte and for a request head, and also the keep-alive timeout. It
    /// should exceed the 60 s idle timeout of common load balancers: if the server closes a
    /// connection just as a load balancer reuses it, the request is lost.
    pub head: Duration,
    /// Maximum gap between two chunks of a request body.
    pub body: Duration,
    /// Maximum time without traffic in either direction. Longer than any request may wait for a
    /// task with `?wait=`.
    pub idle: Duration,
    /// How long requests in flight may take to finish at shutdown.
    pub grace: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: 4_096,
            connections_per_address: 0,
            head: Duration::from_secs(75),
            body: Duration::from_secs(30),
            idle: Duration::from_secs(180),
            grace: Duration::from_secs(5),
        }
    }
}

impl Limits {
    fn per_address_limit(&self) -> usize {
        match self.connections_per_address {
            0 => self.connections - self.connections / 4,
            limit => limit,
        }
    }
}

/// Maximum size of an HTTP/1 request head or an HTTP/2 header list.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// Delay after a failed accept, for example when out of file descriptors, so that the loop does not
/// spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves requests until `stop` completes, then shuts down gracefully.
pub async fn serve(
    port: impl Into<HttpListener>,
    router: Router,
    limits: Limits,
    stop: impl Future<Output = ()>,
) {
    let HttpListener { listener, tls } = port.into();
    let limiter = ConnectionLimiter::new(limits.connections, limits.per_address_limit());
    let server = Arc::new(ConnectionServer {
        router,
        limits,
        builder: builder(&limits),
        limiter: Arc::clone(&limiter),
        tls,
    });
    let stopping = CancellationToken::new();
    let mut connections = JoinSet::new();
    let mut stop = std::pin::pin!(stop);
    loop {
        let accepted = tokio::select! {
            () = &mut stop => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = accept(&listener, &limiter) => accepted,
        };
        let Some((stream, remote, permit)) = accepted else {
            accept_backoff().await;
            continue;
        };
        // Give each connection a child token, because polling a shared one contends on its lock.
        let server = Arc::clone(&server);
        let stopping = stopping.child_token();
        connections.spawn(async move { server.serve(stream, remote, permit, stopping).await });
    }
    drop(listener);
    stopping.cancel();
    let finished = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits.grace, finished).await.is_err() {
        tracing::warn!(
            "shutdown grace period expired; closing connections with requests still in flight"
        );
    }
    connections.shutdown().await;
}

/// Sleeps after a failed accept. There is no event to wait for when a file descriptor becomes free.
#[allow(clippy::disallowed_methods)] // Sleeps, because nothing signals when a file descriptor becomes free.
async fn accept_backoff() {
    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
}

async fn accept(
    listener: &TcpListener,
    limiter: &Arc<ConnectionLimiter>,
) -> Option<(TcpStream, SocketAddr, ConnectionPermit)> {
    let spare = limiter.reserve().await?;
    match listener.accept().await {
        Ok((stream, remote)) => {
            // Responses are small and latency-sensitive, so disable Nagle's algorithm.
            let _ = stream.set_nodelay(true);
            Some((stream, remote, limiter.admit(remote.ip(), spare)))
        }
        Err(error) => {
            tracing::warn!(%error, "cannot accept a connection");
            None
        }
    }
}

fn builder(limits: &Limits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head)
        .max_buf_size(HEAD_BYTES_MAX * 2);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .keep_alive_interval(limits.head)
        .keep_alive_timeout(limits.head);
    builder
}

#[allow(clippy::disallowed_methods)] // reason: these tests use real sockets and real time
#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn limits() -> Limits {
        Limits {
            connections: 8,
            connections_per_address: 0,
            head: Duration::from_millis(150),
            body: Duration::from_millis(150),
            idle: Duration::from_secs(60),
            grace: Duration::from_secs(5),
        }
    }

    type TestServer = (
        SocketAddr,
        tokio::sync::oneshot::Sender<()>,
        tokio::task::JoinHandle<()>,
    );

    /// Starts a server on a free port. Returns its address, shutdown trigger and task handle.
    async fn start() -> TestServer {
        start_with(limits()).await
    }

    async fn start_with(limits: Limits) -> TestServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let slow = get(|| async {
            SLOW_REQUEST_STARTED.notify_one();
            tokio::time::sleep(Duration::from_millis(200)).await;
            "slow"
        });
        let read = post(|body: Body| async {
            crate::api::types::body::read(body, 100)
                .await
                .map(|bytes| bytes.len().to_string())
        });
        let router = Router::new().route("/slow", slow).route("/read", read);
        let nap = get(|| async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            "slept"
        });
        let router = router.route("/livez", get(|| async { "alive" }));
        let router = router.route("/nap", nap);
        let beyond_head = limits.head * 4 / 3;
        let outlast = get(move || async move {
            tokio::time::sleep(beyond_head).await;
            "outlasted"
        });
        let router = router.route("/outlast", outlast);
        let server = tokio::spawn(serve(listener, router, limits, async {
            let _ = stopped.await;
        }));
        (address, stop, server)
    }

    async fn send(address: SocketAddr, text: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response).await;
        response
    }

    /// Notified when the slow request reaches its handler.
    static SLOW_REQUEST_STARTED: tokio::sync::Notify = tokio::sync::Notify::const_new();

    #[tokio::test]
    async fn shutdown_completes_requests_in_flight() {
        let (address, stop, server) = start_with(Limits {
            head: Duration::from_secs(60),
            ..limits()
        })
        .await;
        let request =
            tokio::spawn(
                async move { send(address, "GET /slow HTTP/1.1\r\nhost: a\r\n\r\n").await },
            );
        SLOW_REQUEST_STARTED.notified().await;
        stop.send(()).unwrap();
        assert!(request.await.unwrap().ends_with("slow"));
        server.await.unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn closes_slow_connections() {
        // Tokio's paused clock jumps to the next timer even while I/O is pending. Keep a short
        // timer running, so that time advances in small steps.
        tokio::spawn(async {
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });

        let (address, _stop, _server) = start().await;
        // The server must close a connection whose client goes silent after sending nothing, part
        // of the HTTP/2 preface, or part of a request head.
        for text in ["", "P", "PRI * HT", "GET /slow HT"] {
            let response = tokio::time::timeout(Duration::from_secs(5), send(address, text));
            let response = response.await.expect("the connection should be closed");
            assert!(
                response.is_empty() || response.starts_with("HTTP/1.1 408"),
                "{response}"
            );
        }
        let stuck = send(
            address,
            "POST /read HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\nab",
        )
        .await;
        assert!(stuck.starts_with("HTTP/1.1 408"), "{stuck}");
    }

    #[tokio::test]
    async fn closes_connection_that_only_answers_pings() {
        // Use a generous `head` timeout: it also limits the handshake and each ping, and this test
        // runs on the real clock.
        let (address, _stop, _server) = start_with(Limits {
            head: Duration::from_secs(2),
            ..limits()
        })
        .await;
        let stream = TcpStream::connect(address).await.unwrap();
        let io = hyper_util::rt::TokioIo::new(stream);
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io)
                .await
                .unwrap();
        let connection = tokio::spawn(connection);
        let request = hyper::Request::get("http://a/outlast").body(String::new());
        let response = sender.send_request(request.unwrap()).await.unwrap();
        assert_eq!(
            response.status(),
            200,
            "a request may outlast the keep-alive timeout"
        );
        let finished = tokio::time::timeout(Duration::from_secs(60), connection).await;
        assert!(
            finished.is_ok(),
            "a connection that only answers pings must be closed"
        );
        drop(sender);
    }

    #[tokio::test]
    async fn serves_health_checks_at_connection_limit() {
        let (address, _stop, _server) = start_with(Limits {
            head: Duration::from_secs(60),
            ..limits()
        })
        .await;
        let mut held = Vec::new();
        for _ in 0..limits().per_address_limit() {
            held.push(TcpStream::connect(address).await.unwrap());
        }
        let response = send(address, "GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await;
        assert!(response.ends_with("alive"), "{response}");
        let response = send(address, "GET /nap HTTP/1.1\r\nhost: a\r\n\r\n").await;
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        assert!(response.contains("limits.connections"), "{response}");
        drop(held);
        let request = "GET /nap HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        let retried = async { while !send(address, request).await.ends_with("slept") {} };
        let retried = tokio::time::timeout(Duration::from_secs(20), retried).await;
        assert!(retried.is_ok(), "connection slots must be released");
    }

    #[tokio::test]
    async fn drains_oversized_body_before_413() {
        let never = Duration::from_secs(3_600);
        let (address, _stop, _server) = start_with(Limits {
            head: never,
            body: never,
            ..limits()
        })
        .await;
        let body = "x".repeat(4 << 20);
        let head = format!(
            "POST /read HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let response = send(address, &(head + &body)).await;
        assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    }
}
