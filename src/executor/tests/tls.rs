//! Tests of TLS deliveries: HTTP/2 negotiation and certificate verification.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::fixture::*;
use crate::executor::*;
use crate::model::*;
use crate::rpc::CertificateAuthority;

/// Returns a client that trusts the test CA.
pub fn trusting_client() -> HttpDelivery {
    let ca = concat!(env!("CARGO_MANIFEST_DIR"), "/src/executor/tests/tls/ca.pem");
    HttpDelivery::new(&Settings {
        ca_file: Some(ca.into()),
        ..settings()
    })
}

pub fn acceptor(alpn: &[&str]) -> TlsAcceptor {
    let leaf = include_bytes!("tls/leaf.pem");
    let key = include_bytes!("tls/leaf.key.pem");
    acceptor_with(leaf, key, alpn)
}

/// Returns a TLS acceptor for `name`, and a file with its CA certificate.
pub fn trusted_server(name: &str) -> (TlsAcceptor, tempfile::NamedTempFile) {
    let now = Time(UnixTime::now().as_secs() * 1000);
    let lifetime = Span::days(1);
    let (authority, own) = CertificateAuthority::new(now, lifetime).unwrap();
    let issued = authority
        .issue_server(&[name.into()], now, lifetime)
        .unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), own.cert).unwrap();
    let acceptor = acceptor_with(issued.cert.as_bytes(), issued.key.as_bytes(), &[]);
    (acceptor, file)
}

fn acceptor_with(leaf: &[u8], key: &[u8], alpn: &[&str]) -> TlsAcceptor {
    let leaf = CertificateDer::from_pem_slice(leaf).unwrap();
    let key = PrivateKeyDer::from_pem_slice(key).unwrap();
    let ring = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(ring)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![leaf], key)
        .unwrap();
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    TlsAcceptor::from(Arc::new(config))
}

/// Starts a server that echoes each request's HTTP version, length and fencing token, and counts
/// connections.
async fn server(alpn: &[&str]) -> (SocketAddr, Arc<AtomicUsize>) {
    // Listen on all local addresses, including some that the certificate does not cover.
    let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = acceptor(alpn);
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            let count = count.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(stream).await else {
                    return;
                };
                count.fetch_add(1, SeqCst);
                let _ = auto::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service_fn(echo))
                    .await;
            });
        }
    });
    (address, connections)
}

async fn echo(
    request: ::http::Request<Incoming>,
) -> Result<::http::Response<Full<bytes::Bytes>>, hyper::Error> {
    let get = |name| {
        request
            .headers()
            .get(name)
            .map_or("", |v| v.to_str().unwrap())
            .to_owned()
    };
    let length = get("content-length");
    let fence = get("horolog-fence");
    let version = request.version();
    let body = request.into_body().collect().await?.to_bytes();
    assert_eq!(body.len(), length.parse().unwrap_or(0));
    let text = format!("{version:?} {length} {fence}");
    Ok(::http::Response::new(Full::new(text.into())))
}

pub fn call(url: &str) -> DeliveryRequest {
    DeliveryRequest {
        work: 0,
        node: 7,
        seq: Seq(1),
        fence: fence(0, 1),
        key: Key::new("shop", "order-1").unwrap(),
        due: START,
        group: None,
        endpoint: None,
        started: START,
        http: Http {
            url: url.into(),
            body: Body::Text("hello".into()),
            ..Http::default()
        },
        timeout: Span::seconds(10),
    }
}

#[tokio::test]
async fn negotiates_http2_and_reuses_connection() {
    for (alpn, version) in [
        (vec!["h2", "http/1.1"], "HTTP/2.0"),
        (vec!["http/1.1"], "HTTP/1.1"),
    ] {
        let (address, connections) = server(&alpn).await;
        let delivery = trusting_client();
        for host in ["localhost", "127.0.0.1"] {
            let url = format!("https://{host}:{}/", address.port());
            for _ in 0..3 {
                let delivered = delivery.deliver(call(&url)).await;
                assert_eq!(delivered.failure, None);
                assert_eq!(delivered.body.as_deref(), Some(&*format!("{version} 5 1")));
            }
        }
        assert_eq!(connections.load(SeqCst), 2, "one for each name");
    }
}

#[tokio::test]
async fn rejects_unknown_ca_and_wrong_host_name() {
    let (address, _) = server(&["h2"]).await;
    let port = address.port();
    let without_ca = HttpDelivery::new(&settings());
    let with_ca = trusting_client();
    for (delivery, host, expected) in [
        (&without_ca, "localhost", "callbacks.ca_file"),
        (&with_ca, "127.0.0.2", "only valid for"),
    ] {
        let delivered = delivery
            .deliver(call(&format!("https://{host}:{port}/")))
            .await;
        let failure = delivered.failure.expect("no connection");
        assert_eq!(failure.kind, FailureKind::Connect, "{failure:?}");
        assert!(failure.text.contains(expected), "{failure:?}");
    }
}

#[tokio::test]
async fn empty_body_content_length_depends_on_method_over_http2() {
    let (address, _) = server(&["h2"]).await;
    let delivery = trusting_client();
    for (method, length) in [
        ("GET", ""),
        ("DELETE", ""),
        ("OPTIONS", ""),
        ("POST", "0"),
        ("PUT", "0"),
        ("PATCH", "0"),
    ] {
        let mut call = call(&format!("https://localhost:{}/", address.port()));
        call.http.method = Some(method.into());
        call.http.body = Body::Empty;
        let delivered = delivery.deliver(call).await;
        let expected = format!("HTTP/2.0 {length} 1");
        assert_eq!(delivered.body.as_deref(), Some(&*expected), "{method}");
    }
}

#[tokio::test]
async fn missing_close_notify_fails_only_a_response_that_is_too_short() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    for (header, is_complete) in [("", true), ("content-length: 9\r\n", false)] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!(
            "https://localhost:{}/",
            listener.local_addr().unwrap().port()
        );
        tokio::spawn(async move {
            let (socket, _) = listener.accept().await.unwrap();
            let mut stream = acceptor(&["http/1.1"]).accept(socket).await.unwrap();
            stream.read_u8().await.unwrap();
            stream
                .write_all(format!("HTTP/1.0 200 OK\r\n{header}\r\nok").as_bytes())
                .await
                .unwrap();
            stream.flush().await.unwrap();

            let (mut socket, _) = stream.into_inner();
            socket.shutdown().await.unwrap();
            let _ = socket.read_to_end(&mut Vec::new()).await;
        });

        let delivered = trusting_client().deliver(call(&url)).await;
        assert_eq!(
            (delivered.status, delivered.failure.is_none()),
            (200, is_complete),
            "{delivered:?}"
        );
    }
}
