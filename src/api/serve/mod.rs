//! The accept loop: HTTP/1.1 and HTTP/2 on one listener, with a bound on everything.
//!
//! A client can be slow in four places, and each has its clock: the first byte, the request head,
//! the body, and the connection as a whole (which also covers a client that reads no answer). One
//! that asks for nothing is let go, whatever else it sends (`connection`), and none can take all
//! places (`places`). At shutdown nothing new is accepted, and what runs gets a grace to finish.

mod connection;
mod idle;
mod places;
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

use self::connection::Door;
pub(crate) use self::connection::Remote;
use self::places::{Place, Places};
use self::tls::ServerTls;

/// Where clients connect, and what is spoken there.
pub struct Port {
    pub listener: TcpListener,
    /// None: plain HTTP.
    pub tls: Option<Arc<ServerTls>>,
}

impl From<TcpListener> for Port {
    fn from(listener: TcpListener) -> Port {
        Port {
            listener,
            tls: None,
        }
    }
}

/// The bounds of the accept loop.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Connections at once; the next ones are answered nothing but their health checks.
    pub connections: usize,
    /// The same for one address; 0: three quarters of all.
    pub connections_per_address: usize,
    /// For the first byte and for a request's head; also how long a kept connection may rest.
    /// Longer than the minute for which common load balancers keep theirs: one that is closed while
    /// a request is on its way costs that request.
    pub head: Duration,
    /// Between two pieces of a body.
    pub body: Duration,
    /// Without a byte in either direction. Longer than any `?wait=`.
    pub idle: Duration,
    /// For what runs when the stop signal comes.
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
    fn each(&self) -> usize {
        match self.connections_per_address {
            0 => self.connections - self.connections / 4,
            each => each,
        }
    }
}

/// Largest request head over HTTP/1, and header list over HTTP/2.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Requests at once on one HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// After a failed accept (too many open files), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves until `stop` is done, then finishes what runs, up to the grace.
pub async fn serve(
    port: impl Into<Port>,
    router: Router,
    limits: Limits,
    stop: impl Future<Output = ()>,
) {
    let Port { listener, tls } = port.into();
    let places = Places::new(limits.connections, limits.each());
    let door = Arc::new(Door {
        router,
        limits,
        builder: builder(&limits),
        places: Arc::clone(&places),
        tls,
    });
    let stopping = CancellationToken::new();
    let mut connections = JoinSet::new();
    let mut stop = std::pin::pin!(stop);
    loop {
        let accepted = tokio::select! {
            () = &mut stop => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = accept(&listener, &places) => accepted,
        };
        let Some((stream, remote, place)) = accepted else {
            pause().await;
            continue;
        };
        // A token of its own: looking at a shared one takes a lock that all want.
        let (door, stopping) = (Arc::clone(&door), stopping.child_token());
        connections.spawn(async move { door.attend(stream, remote, place, stopping).await });
    }
    drop(listener);
    stopping.cancel();
    let ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits.grace, ended).await.is_err() {
        tracing::warn!("requests were still running after the grace; their connections are closed");
    }
    connections.shutdown().await;
}

/// There is nothing to wait for but that somebody else closes a file.
#[allow(clippy::disallowed_methods)] // reason: see above
async fn pause() {
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn accept(
    listener: &TcpListener,
    places: &Arc<Places>,
) -> Option<(TcpStream, SocketAddr, Place)> {
    let spare = places.any().await?;
    match listener.accept().await {
        Ok((stream, remote)) => {
            // Answers are small and awaited: Nagle's delay would be all of their latency.
            let _ = stream.set_nodelay(true);
            Some((stream, remote, places.seat(remote.ip(), spare)))
        }
        Err(error) => {
            tracing::warn!(%error, "a connection could not be accepted");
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

#[allow(clippy::disallowed_methods)] // reason: sockets keep real time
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

    type Started = (
        SocketAddr,
        tokio::sync::oneshot::Sender<()>,
        tokio::task::JoinHandle<()>,
    );

    /// A server on a free port, and the way to stop it.
    async fn start() -> Started {
        start_with(limits()).await
    }

    async fn start_with(limits: Limits) -> Started {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let slow = get(|| async {
            BEGUN.notify_one();
            tokio::time::sleep(Duration::from_millis(200)).await;
            "slow"
        });
        let read = post(|body: Body| async {
            crate::api::base::body::read(body, 100)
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
        let mut answer = String::new();
        let _ = stream.read_to_string(&mut answer).await;
        answer
    }

    /// The slow request has reached its handler.
    static BEGUN: tokio::sync::Notify = tokio::sync::Notify::const_new();

    #[tokio::test]
    async fn what_runs_at_shutdown_is_finished() {
        let (address, stop, server) = start_with(Limits {
            head: Duration::from_secs(60),
            ..limits()
        })
        .await;
        let request =
            tokio::spawn(
                async move { send(address, "GET /slow HTTP/1.1\r\nhost: a\r\n\r\n").await },
            );
        BEGUN.notified().await;
        stop.send(()).unwrap();
        assert!(request.await.unwrap().ends_with("slow"));
        server.await.unwrap();
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_are_let_go() {
        // A paused clock jumps to the next timer even while I/O is pending: keep its steps small.
        tokio::spawn(async {
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });

        let (address, _stop, _server) = start().await;
        // No byte at all, half a version, half a head: closed.
        for text in ["", "P", "PRI * HT", "GET /slow HT"] {
            let answer = tokio::time::timeout(Duration::from_secs(5), send(address, text));
            let answer = answer.await.expect("the connection's end");
            assert!(
                answer.is_empty() || answer.starts_with("HTTP/1.1 408"),
                "{answer}"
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
    async fn who_only_answers_pings_is_let_go() {
        // This limit also bounds the handshake and each ping, on the real clock.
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
        let answer = sender.send_request(request.unwrap()).await.unwrap();
        assert_eq!(answer.status(), 200, "it takes longer than one may rest");
        let ended = tokio::time::timeout(Duration::from_secs(60), connection).await;
        assert!(
            ended.is_ok(),
            "it answers pings, and has its place for ever"
        );
        drop(sender);
    }

    #[tokio::test]
    async fn health_is_answered_whoever_holds_the_places() {
        let (address, _stop, _server) = start_with(Limits {
            head: Duration::from_secs(60),
            ..limits()
        })
        .await;
        let mut held = Vec::new();
        for _ in 0..limits().each() {
            held.push(TcpStream::connect(address).await.unwrap());
        }
        let answer = send(address, "GET /livez HTTP/1.1\r\nhost: a\r\n\r\n").await;
        assert!(answer.ends_with("alive"), "{answer}");
        let answer = send(address, "GET /nap HTTP/1.1\r\nhost: a\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
        assert!(answer.contains("limits.connections"), "{answer}");
        drop(held);
        let request = "GET /nap HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        let again = async { while !send(address, request).await.ends_with("slept") {} };
        let again = tokio::time::timeout(Duration::from_secs(20), again).await;
        assert!(again.is_ok(), "places are given back");
    }

    #[tokio::test]
    async fn an_oversized_body_is_read_so_that_the_answer_is_seen() {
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
        let answer = send(address, &(head + &body)).await;
        assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
    }
}
