//! Tests of when an HTTP/1.1 connection is reused, and how it is closed.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::fixture::*;
use super::http1::{Reply, Server, call, http, read_request, response};
use super::tls::{acceptor, trusting_client};
use crate::executor::*;

#[tokio::test]
async fn reuses_connections() {
    let server = Server::start(|_| response("200 OK", "x")).await;
    let delivery = HttpDelivery::new(&settings());
    for _ in 0..5 {
        assert_eq!(
            delivery.deliver(call(http(&server.url("/")))).await.status,
            200
        );
        tokio::task::yield_now().await;
    }
    assert_eq!(*server.connections.lock().unwrap(), 1);
}

#[tokio::test]
async fn replaces_closed_pooled_connection() {
    let server = Server::start(|_| {
        Reply::BytesThenClose(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\nx".into())
    })
    .await;
    let delivery = HttpDelivery::new(&settings());
    for n in 1..5 {
        let delivered = delivery.deliver(call(http(&server.url("/")))).await;
        assert_eq!((delivered.status, delivered.failure), (200, None), "{n}");
        until(|| *server.connections.lock().unwrap() == n).await;
        // Give the client time to see the server close the connection, which happens with the
        // response or shortly after it.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// If the server closes an idle connection just as the next request is sent on it, the request is
/// resent only if its method is idempotent.
#[tokio::test]
async fn resends_only_idempotent_request_after_close_race() {
    for (method, status, requests) in [("PUT", 200, 3), ("POST", 0, 2)] {
        let count = AtomicUsize::new(0);
        let server = Server::start(move |_| match count.fetch_add(1, SeqCst) {
            1 => Reply::BytesThenClose(Vec::new()),
            _ => response("200 OK", ""),
        })
        .await;
        let delivery = HttpDelivery::new(&settings());
        let mut target = http(&server.url("/"));
        target.method = Some(method.into());
        assert_eq!(delivery.deliver(call(target.clone())).await.status, 200);
        // Let the connection return to the pool.
        tokio::task::yield_now().await;
        let second = delivery.deliver(call(target)).await;
        assert_eq!(second.status, status, "{method}: {second:?}");
        assert_eq!(server.requests.lock().unwrap().len(), requests, "{method}");
    }
}

#[tokio::test]
async fn connection_is_not_reused_when_the_server_may_be_closing_it() {
    for (head, seconds) in [("200 OK", 2), ("200 OK\r\nkeep-alive: timeout=1, max=9", 1)] {
        let server = Server::start(move |_| response(head, "")).await;
        let delivery = HttpDelivery::new(&settings());
        for _ in 0..2 {
            delivery.deliver(call(http(&server.url("/")))).await;
        }
        let before = *server.connections.lock().unwrap();

        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!(
            delivery.deliver(call(http(&server.url("/")))).await.status,
            200
        );
        assert_eq!(*server.connections.lock().unwrap(), before + 1);
        assert_eq!(server.requests.lock().unwrap().len(), 3);
    }
}

#[tokio::test]
async fn promised_keep_alive_reuses_the_first_connection() {
    let server = Server::start(|_| response("200 OK\r\nkeep-alive: timeout=5", "")).await;
    let client = HttpDelivery::new(&settings());

    for _ in 0..2 {
        assert_eq!(
            client.deliver(call(http(&server.url("/")))).await.status,
            200
        );
        tokio::time::pause();
        tokio::time::sleep(Duration::from_millis(1_600)).await;
        tokio::time::resume();
    }
    assert_eq!(*server.connections.lock().unwrap(), 1);
}

#[tokio::test]
async fn expired_tls_connection_is_closed_cleanly() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let answer_once = async || {
        let (socket, _) = listener.accept().await.unwrap();
        let mut stream = acceptor(&[]).accept(socket).await.unwrap();
        read_request(&mut stream).await.unwrap();
        stream
            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            .await
            .unwrap();
        stream
    };
    let client = trusting_client();

    let exchange = async {
        let (mut first, _) = tokio::join!(answer_once(), client.deliver(call(http(&url))));
        tokio::time::sleep(Duration::from_secs(2)).await;
        let (_, second) = tokio::join!(answer_once(), client.deliver(call(http(&url))));
        assert_eq!(second.status, 204, "{second:?}");

        // Without `close_notify`, rustls would report an unexpected end of file.
        assert_eq!(first.read(&mut [0]).await.unwrap(), 0);
    };
    tokio::time::timeout(Duration::from_secs(60), exchange)
        .await
        .unwrap();
}

#[tokio::test]
async fn result_says_whether_the_connection_was_new() {
    let server = Server::start(|request| {
        if request.contains("/hang") {
            Reply::Hang
        } else {
            response("200 OK", "")
        }
    })
    .await;
    let delivery = HttpDelivery::new(&settings());

    for (path, expected) in [
        ("/", ConnectionAge::New),
        ("/", ConnectionAge::Reused),
        ("/hang", ConnectionAge::Reused),
        ("/hang", ConnectionAge::New),
    ] {
        let mut request = call(http(&server.url(path)));
        if path == "/hang" {
            request.timeout = Duration::from_millis(200).into();
        }
        assert_eq!(
            delivery.deliver(request).await.connection,
            expected,
            "{path}"
        );

        // Let the connection return to the pool.
        tokio::task::yield_now().await;
    }
}
