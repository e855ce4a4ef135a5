//! Tests of deliveries through a minimal proxy that tunnels every CONNECT to one test server.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::fixture::settings;
use super::tls::{call, trusted_server};
use crate::executor::*;

/// An address reserved for documentation (RFC 5737). The SSRF guard treats it as public, but it can
/// only be reached through the test proxy.
const PUBLIC_ADDRESS: &str = "203.0.113.7";
const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

type Heads = Arc<Mutex<Vec<String>>>;

/// Reads one request. A `CONNECT` request ends with its headers; any other ends with the test body,
/// `hello`.
async fn head(stream: &mut (impl AsyncReadExt + Unpin)) -> Option<String> {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let complete = text.contains("\r\n\r\n");
        if complete && (text.starts_with("CONNECT ") || text.ends_with("hello")) {
            return Some(text);
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    }
}

/// Starts an HTTP proxy that tunnels `CONNECT` requests to `server` and answers all other requests
/// itself. If `server` is `None`, it responds 407 to everything.
async fn proxy(server: Option<SocketAddr>) -> (SocketAddr, Heads) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let heads = Heads::default();
    let seen = heads.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let seen = seen.clone();
            tokio::spawn(async move {
                while let Some(head) = head(&mut stream).await {
                    let connects = head.starts_with("CONNECT ");
                    seen.lock().unwrap().push(head);
                    let Some(server) = server else {
                        let no = b"HTTP/1.1 407 Who?\r\ncontent-length: 0\r\n\r\n";
                        return stream.write_all(no).await.unwrap_or_default();
                    };
                    if !connects {
                        stream.write_all(OK).await.unwrap();
                        continue;
                    }
                    let mut server = TcpStream::connect(server).await.unwrap();
                    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                    // Ignore errors, because either side may close the tunnel.
                    let _ = copy_bidirectional(&mut stream, &mut server).await;
                    return;
                }
            });
        }
    });
    (address, heads)
}

fn settings_with_proxy(proxy: SocketAddr, resolves: bool) -> Settings {
    let url = format!("http://me:s3cret@{proxy}");
    Settings {
        proxy: Some(Proxy::parse(&url, &[], resolves).unwrap()),
        ..settings()
    }
}

/// Starts a TLS server that responds 200.
async fn tls_server(acceptor: TlsAcceptor) -> (SocketAddr, Heads) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let heads = Heads::default();
    let seen = heads.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = acceptor.accept(stream).await.unwrap();
            while let Some(head) = head(&mut stream).await {
                seen.lock().unwrap().push(head);
                stream.write_all(OK).await.unwrap();
            }
        }
    });
    (address, heads)
}

#[tokio::test]
async fn forwards_http_and_tunnels_https() {
    let name = "hooks.example.org";
    let (acceptor, ca) = trusted_server(name);
    let (server, received) = tls_server(acceptor).await;
    let (proxy, proxied) = proxy(Some(server)).await;
    let delivery = HttpDelivery::new(&Settings {
        ca_file: Some(ca.path().into()),
        ..settings_with_proxy(proxy, true)
    });
    let credentials = "Basic bWU6czNjcmV0";
    for (url, line) in [
        (
            format!("http://{PUBLIC_ADDRESS}:81/a"),
            format!("POST http://{PUBLIC_ADDRESS}:81/a HTTP/1.1"),
        ),
        (
            format!("https://{name}/b"),
            format!("CONNECT {name}:443 HTTP/1.1"),
        ),
    ] {
        let delivered = delivery.deliver(call(&url)).await;
        assert_eq!((delivered.status, delivered.failure), (200, None), "{url}");
        let head = proxied.lock().unwrap().pop().unwrap();
        assert!(head.starts_with(&line), "{head}");
        assert!(head.contains(credentials), "{head}");
    }
    let head = received.lock().unwrap().pop().unwrap();
    assert!(head.starts_with("POST /b HTTP/1.1\r\n"), "{head}");
    assert!(!head.contains(credentials), "{head}");
    // Loopback targets bypass the proxy and receive no proxy credentials.
    let direct = delivery.deliver(call(&format!("http://{proxy}/c"))).await;
    assert_eq!(direct.status, 200);
    let head = proxied.lock().unwrap().pop().unwrap();
    assert!(
        head.starts_with("POST /c ") && !head.contains(credentials),
        "{head}"
    );
}

#[tokio::test]
async fn guard_applies_before_proxy() {
    let (proxy, proxied) = proxy(None).await;
    for resolves in [false, true] {
        let delivery = HttpDelivery::new(&Settings {
            guard: Guard::default(),
            ..settings_with_proxy(proxy, resolves)
        });
        for url in [
            "http://10.0.0.1/",
            "https://0xa9fea9fe/",
            "http://[fd00::1]/",
        ] {
            let failure = delivery.deliver(call(url)).await.failure.unwrap();
            assert_eq!(failure.kind, FailureKind::Denied, "{url}: {failure:?}");
        }
    }
    assert!(proxied.lock().unwrap().is_empty());
}

#[tokio::test]
async fn proxy_407_is_a_connect_failure() {
    let (proxy, _) = proxy(None).await;
    let delivery = HttpDelivery::new(&settings_with_proxy(proxy, false));
    for scheme in ["http", "https"] {
        let url = format!("{scheme}://{PUBLIC_ADDRESS}/");
        let failure = delivery.deliver(call(&url)).await.failure.unwrap();
        assert_eq!(failure.kind, FailureKind::Connect, "{failure:?}");
        let is_expected =
            failure.text.contains("callbacks.proxy") && !failure.text.contains("s3cret");
        assert!(is_expected, "{failure:?}");
    }
}
