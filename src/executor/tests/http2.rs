//! Tests of HTTP/2 refused streams, GOAWAY and dead connections, against a server that writes raw
//! frames.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::tls::{acceptor, call, trusting_client};
use crate::executor::*;
use crate::model::Span;

const PREFACE: usize = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len();
// Frame types, flags and an error code from RFC 9113.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_HEADERS_AND_STREAM: u8 = 0x5;
const REFUSED_STREAM: u32 = 7;
/// `:status: 200` in the static table of RFC 7541.
const STATUS_200: u8 = 0x88;

/// How the server treats a request.
#[derive(Clone, Copy)]
enum ServerBehaviour {
    Respond,
    RefuseStream,
    /// Sends a GOAWAY that marks the request as unprocessed.
    GoAway,
    /// Stops responding to requests and pings.
    Hang,
}

struct Server {
    address: SocketAddr,
    requests: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
}

impl Server {
    /// Starts a server. `behaviour` receives the request's number, counted across all connections.
    async fn start(behaviour: fn(usize) -> ServerBehaviour) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Server {
            address: listener.local_addr().unwrap(),
            requests: Arc::default(),
            connections: Arc::default(),
        };
        let requests = server.requests.clone();
        let connections = server.connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let requests = requests.clone();
                connections.fetch_add(1, SeqCst);
                tokio::spawn(async move {
                    let stream = acceptor(&["h2"]).accept(stream).await.unwrap();
                    // An error just means that the connection closed.
                    let _ = serve(stream, &requests, behaviour).await;
                });
            }
        });
        server
    }

    fn call(&self, timeout: Span) -> DeliveryRequest {
        let url = format!("https://localhost:{}/", self.address.port());
        DeliveryRequest {
            work: 0,
            timeout,
            ..call(&url)
        }
    }

    fn counts(&self) -> (usize, usize) {
        (self.requests.load(SeqCst), self.connections.load(SeqCst))
    }
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    requests: &AtomicUsize,
    behaviour: fn(usize) -> ServerBehaviour,
) -> std::io::Result<()> {
    stream.read_exact(&mut [0; PREFACE]).await?;
    stream.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let id = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        stream.read_exact(&mut vec![0; length as usize]).await?;
        if head[3] != HEADERS {
            continue;
        }
        let reply = match behaviour(requests.fetch_add(1, SeqCst)) {
            ServerBehaviour::Respond => frame(HEADERS, END_HEADERS_AND_STREAM, id, &[STATUS_200]),
            ServerBehaviour::RefuseStream => {
                frame(RST_STREAM, 0, id, &REFUSED_STREAM.to_be_bytes())
            }
            ServerBehaviour::GoAway => {
                let last = (id - 1).to_be_bytes();
                let no_error = [0; 4];
                frame(GOAWAY, 0, 0, &[last, no_error].concat())
            }
            ServerBehaviour::Hang => std::future::pending().await,
        };
        stream.write_all(&reply).await?;
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [&head[..], payload].concat()
}

#[tokio::test]
async fn resends_unprocessed_request_on_new_connection() {
    let server = Server::start(|n| match n {
        1 => ServerBehaviour::RefuseStream,
        2 => ServerBehaviour::GoAway,
        _ => ServerBehaviour::Respond,
    })
    .await;
    let delivery = trusting_client();
    for _ in 0..2 {
        let delivered = delivery.deliver(server.call(Span::seconds(10))).await;
        assert_eq!((delivered.status, delivered.failure), (200, None));
    }
    assert_eq!(server.counts(), (4, 3));
}

#[tokio::test]
async fn resends_are_bounded() {
    let server = Server::start(|_| ServerBehaviour::RefuseStream).await;
    let delivered = trusting_client()
        .deliver(server.call(Span::seconds(10)))
        .await;
    let failure = delivered.failure.unwrap();
    assert_eq!(failure.kind, FailureKind::Broken, "{failure:?}");
    assert!(failure.text.contains("refused"), "{failure:?}");
    assert_eq!(server.counts(), (4, 4));
}

#[tokio::test]
async fn connection_is_not_reused_after_timeout() {
    let server = Server::start(|n| match n {
        1 => ServerBehaviour::Hang,
        _ => ServerBehaviour::Respond,
    })
    .await;
    let delivery = trusting_client();
    for (timeout, status) in [(10_000, 200), (60, 0), (10_000, 200)] {
        let delivered = delivery.deliver(server.call(Span::millis(timeout))).await;
        assert_eq!(delivered.status, status, "{delivered:?}");
    }
    assert_eq!(server.counts(), (3, 2));
}

#[tokio::test]
async fn keep_alive_detects_dead_connection() {
    let server = Server::start(|n| match n {
        0 => ServerBehaviour::Respond,
        _ => ServerBehaviour::Hang,
    })
    .await;
    let delivery = trusting_client();
    let first = delivery.deliver(server.call(Span::seconds(10))).await;
    assert_eq!(first.status, 200);
    // From here on, time auto-advances whenever all tasks are idle.
    tokio::time::pause();
    let started = Instant::now();
    let delivered = delivery.deliver(server.call(Span::hours(1))).await;
    let failure = delivered.failure.unwrap();
    assert_eq!(failure.kind, FailureKind::Broken, "{failure:?}");
    assert!(started.elapsed() < Duration::from_secs(60), "{failure:?}");
}

/// Starts a server that allows `streams` requests per connection, and responds once it has `batch`.
async fn server_with_stream_limit(streams: u32, batch: usize) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server {
        address: listener.local_addr().unwrap(),
        requests: Arc::default(),
        connections: Arc::default(),
    };
    let barrier = Arc::new(tokio::sync::Barrier::new(batch));

    let serve = move |socket, barrier: Arc<tokio::sync::Barrier>| async move {
        let socket = acceptor(&["h2"]).accept(socket).await.ok()?;
        let handshake = h2::server::Builder::new()
            .max_concurrent_streams(streams)
            .handshake::<_, bytes::Bytes>(socket);
        let mut connection = handshake.await.ok()?;
        while let Some(Ok((_, mut respond))) = connection.accept().await {
            let barrier = barrier.clone();
            tokio::spawn(async move {
                barrier.wait().await;
                respond
                    .send_response(::http::Response::new(()), true)
                    .map(drop)
            });
        }
        Some(())
    };
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, barrier.clone()));
        }
    });
    server
}

#[tokio::test]
async fn opens_more_connections_when_streams_run_out() {
    for (streams, batch) in [(1, 3), (4, 30), (128, 130)] {
        let server = server_with_stream_limit(streams, batch).await;
        let delivery = trusting_client();

        // The limit is unknown in the first round.
        for _ in 0..2 {
            let calls = (0..batch).map(|_| delivery.deliver(server.call(Span::seconds(60))));
            for delivered in futures::future::join_all(calls).await {
                assert_eq!((delivered.status, delivered.failure), (200, None));
            }
        }
    }
}
