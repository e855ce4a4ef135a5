//! Tests of mutual TLS between peers and its error messages, with real sockets and certificates.

use bytes::Bytes;
use rustls::pki_types::pem::PemObject;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use tokio_util::sync::CancellationToken;

use super::super::PeerListener;
use super::*;
use crate::rpc::{
    CallError, ClusterSecret, ConnectionClass, Hello, NodeIdentity, PeerClient, PeerRejection,
    ResponseFuture, RpcHandler, Tcp, serve,
};

const NOW: Time = Time(1_800_000_000_000);
const YEAR: Span = Span::days(365);
const TIMEOUT: Duration = Duration::from_secs(20);

fn me(node: NodeId) -> NodeIdentity {
    NodeIdentity {
        cluster: 1,
        node,
        incarnation: 1,
    }
}

/// Responds to every request with its body.
struct Echo;

impl RpcHandler for Echo {
    fn me(&self) -> NodeIdentity {
        me(1)
    }
    fn admit(&self, _: &Hello) -> Result<(), PeerRejection> {
        Ok(())
    }
    fn handle(self: Arc<Self>, _: Arc<Hello>, _: u8, body: Bytes) -> ResponseFuture {
        Box::pin(async { Ok(body) })
    }
}

/// A CA and a temporary directory for its files.
struct TestCa {
    dir: tempfile::TempDir,
    issuer: CertificateAuthority,
}

impl TestCa {
    fn new() -> TestCa {
        let dir = tempfile::tempdir().unwrap();
        // Issue the certificate at the real time, because the TLS handshake checks it against the
        // system clock.
        let (issuer, issued) = CertificateAuthority::new(real_now(), YEAR).unwrap();
        std::fs::write(dir.path().join("ca.pem"), issued.cert).unwrap();
        TestCa { dir, issuer }
    }

    /// Issues a node certificate and writes its files.
    fn files(&self, node: NodeId, from: Time, lifetime: Span) -> TlsFiles {
        let issued = self.issuer.issue(node, from, lifetime).unwrap();
        let file = |name: String, text: &str| {
            let path = self.dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
            path
        };
        TlsFiles {
            ca: self.dir.path().join("ca.pem"),
            cert: file(format!("{node}.pem"), &issued.cert),
            key: file(format!("{node}-key.pem"), &issued.key),
        }
    }

    fn tls(&self, node: NodeId) -> Arc<PeerTls> {
        let files = self.files(node, real_now(), YEAR);
        Arc::new(PeerTls::load(files, node, real_now()).unwrap())
    }
}

fn real_now() -> Time {
    Time(UnixTime::now().as_secs() * 1000)
}

/// Starts node 1 with `acceptor`, calls it as node `from` expecting node `to`, and returns the
/// result.
async fn connect(
    network: Arc<dyn Network>,
    acceptor: Arc<dyn TransportAcceptor>,
    (from, to): (NodeId, NodeId),
) -> Result<Bytes, CallError> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let stop = CancellationToken::new();
    let secret = ClusterSecret::new(Some("s"));
    let port = Box::new(PeerListener { listener, acceptor });
    let server = tokio::spawn(serve(port, Arc::new(Echo), secret, stop.clone()));
    let peers = PeerClient::new(me(from), ClusterSecret::new(Some("s")), network);
    let body = Bytes::from_static(b"hello");
    let result = peers
        .call((to, &address), ConnectionClass::Append, 9, body, TIMEOUT)
        .await;
    stop.cancel();
    server.await.unwrap();
    result
}

#[track_caller]
fn assert_rejected(result: Result<Bytes, CallError>, parts: &[&str]) {
    let Err(CallError::Rejected { reason, .. }) = result else {
        panic!("{result:?}");
    };
    for part in parts {
        assert!(reason.contains(part), "{part:?} is not in {reason:?}");
    }
}

#[tokio::test]
async fn nodes_with_same_ca_connect() {
    let ca = TestCa::new();
    let result = connect(ca.tls(2), ca.tls(1), (2, 1)).await;
    assert_eq!(result.unwrap(), "hello");
    let any_node = connect(ca.tls(2), ca.tls(1), (2, 0)).await;
    assert_eq!(any_node.unwrap(), "hello");
}

#[tokio::test]
async fn tls_mismatch_is_reported_on_both_sides() {
    let ca = TestCa::new();
    let tls = ca.tls(2);
    let plain = Arc::new(Tcp);
    assert_rejected(
        connect(plain.clone(), ca.tls(1), (2, 1)).await,
        &["speaks TLS", "cluster.tls"],
    );
    assert_rejected(
        connect(tls, plain, (2, 1)).await,
        &["does not speak TLS", "cluster.tls"],
    );
}

#[tokio::test]
async fn rejects_certificate_from_other_ca() {
    let ca = TestCa::new();
    let other = TestCa::new();
    // The nodes have certificates from two different CAs that share a name. The connecting node
    // checks first, so it is the one that rejects the other's certificate.
    let result = connect(other.tls(2), ca.tls(1), (2, 1)).await;
    assert_rejected(result, &["the peer's certificate", "CA"]);
    // A dialer that trusts both CAs is rejected by the acceptor, which trusts one.
    let mut files = other.files(2, real_now(), YEAR);
    let both = [&ca, &other].map(|s| std::fs::read_to_string(s.dir.path().join("ca.pem")));
    let path = other.dir.path().join("both.pem");
    std::fs::write(&path, both.map(Result::unwrap).concat()).unwrap();
    files.ca = path;
    let trusting = Arc::new(PeerTls::load(files, 2, real_now()).unwrap());
    let result = connect(trusting, ca.tls(1), (2, 1)).await;
    assert_rejected(result, &["rejects this node's certificate", "CA"]);
}

#[tokio::test]
async fn rejects_certificate_of_other_node() {
    let ca = TestCa::new();
    let result = connect(ca.tls(3), ca.tls(1), (2, 1)).await;
    assert_rejected(result, &["node 2 presented the certificate of node 3"]);
    let result = connect(ca.tls(2), ca.tls(3), (2, 1)).await;
    assert_rejected(
        result,
        &["expected node 1, but the peer presented the certificate of node 3"],
    );
    let result = connect(ca.tls(2), ca.tls(3), (2, 0)).await;
    assert_rejected(result, &["node 1 presented the certificate of node 3"]);
}

#[tokio::test]
async fn rejects_expired_peer_certificate() {
    let ca = TestCa::new();
    let then = Time(real_now().0 - Span::days(10).0);
    let files = ca.files(2, then, Span::days(5));
    let stale = Arc::new(PeerTls::load(files, 2, then).unwrap());
    let result = connect(stale.clone(), ca.tls(1), (2, 1)).await;
    assert_rejected(result, &["rejects this node's certificate", "expired"]);
    let result = connect(ca.tls(1), stale, (1, 2)).await;
    assert_rejected(result, &["the peer's certificate expired at"]);
}

#[tokio::test]
async fn reload_applies_to_new_connections() {
    let old = TestCa::new();
    let new = TestCa::new();
    let files = old.files(1, real_now(), YEAR);
    let tls = Arc::new(PeerTls::load(files.clone(), 1, real_now()).unwrap());
    assert!(connect(new.tls(2), tls.clone(), (2, 1)).await.is_err());
    let copy = |from: &Path, to: &Path| {
        std::fs::copy(from, to).unwrap();
    };
    let fresh = new.files(1, real_now(), Span::days(9));
    copy(&fresh.cert, &files.cert);
    let half = tls.reload(real_now()).unwrap_err().to_string();
    assert!(half.contains("cluster.tls"), "{half}");
    assert!(
        connect(old.tls(2), tls.clone(), (2, 1)).await.is_ok(),
        "the previous certificates stay in use"
    );
    copy(&fresh.key, &files.key);
    copy(&fresh.ca, &files.ca);
    let ends_at = tls.reload(real_now()).unwrap();
    assert!(ends_at < real_now().plus(Span::days(10)) && ends_at == tls.expires_at());
    assert!(connect(new.tls(2), tls, (2, 1)).await.is_ok());
}

#[test]
fn load_errors_name_setting_and_file() {
    type Mutation = fn(&TestCa, &mut TlsFiles);
    let cases: [(&str, Mutation); 12] = [
        ("cluster.tls.ca: .*cannot be read", |_, f| {
            f.ca = "/nowhere".into()
        }),
        ("cluster.tls.ca: .*holds no certificate", |_, f| {
            f.ca = f.key.clone()
        }),
        ("cluster.tls.cert: .*holds no certificate", |_, f| {
            f.cert = f.key.clone()
        }),
        ("cluster.tls.key: .*holds no private key", |_, f| {
            f.key = f.cert.clone()
        }),
        ("cluster.tls.ca: .*is UTF-16", |_, f| {
            std::fs::write(&f.ca, b"\xff\xfe-\0-\0").unwrap()
        }),
        ("cluster.tls.cert: .*it is binary.*openssl x509", |_, f| {
            let der = CertificateDer::from_pem_file(&f.cert).unwrap();
            std::fs::write(&f.cert, der).unwrap();
        }),
        ("cluster.tls.key: .*is encrypted.*openssl pkey", |_, f| {
            let key = std::fs::read_to_string(&f.key).unwrap();
            std::fs::write(&f.key, key.replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
        }),
        ("key.pem: is not the key of the certificate", |s, f| {
            f.key = s.files(2, NOW, YEAR).key;
        }),
        ("cluster.tls.key: .*mode 640.*chmod 600", |_, f| {
            std::fs::set_permissions(&f.key, PermissionsExt::from_mode(0o640)).unwrap();
            if std::fs::metadata(&f.key).unwrap().uid() == 0 {
                // Give the key file an owner other than root, because `check_key_permissions`
                // allows a key owned by root to be group-readable.
                std::os::unix::fs::chown(&f.key, Some(12_345), None).unwrap();
            }
        }),
        (
            "cluster.tls.cert: .*belongs to node 2, but this is node 1",
            |s, f| {
                f.cert = s.files(2, NOW, YEAR).cert;
            },
        ),
        ("cluster.tls.cert: .*expired at 2027", |s, f| {
            *f = s.files(1, Time(NOW.0 - Span::days(9).0), Span::days(8));
        }),
        ("cluster.tls.cert: .*the CA in cluster.tls.ca", |_, f| {
            let other = TestCa::new();
            std::fs::copy(other.dir.path().join("ca.pem"), &f.ca).unwrap();
        }),
    ];
    for (pattern, mutate) in cases {
        let ca = TestCa::new();
        let mut files = ca.files(1, NOW, YEAR);
        mutate(&ca, &mut files);
        let Err(reason) = PeerTls::load(files, 1, NOW) else {
            panic!("{pattern}: it was loaded");
        };
        let reason = reason.to_string();
        let mut rest = reason.as_str();
        for part in pattern.split(".*") {
            let at = rest.find(part);
            rest = &rest
                [at.unwrap_or_else(|| panic!("{pattern:?} is not in {reason:?}")) + part.len()..];
        }
    }
}

#[test]
fn accepts_common_pem_variations() {
    let ca = TestCa::new();
    let files = ca.files(1, NOW, YEAR);
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let cert = read(&files.cert);
    let ca_pem = read(&files.ca);
    for (how, text) in [
        ("with a byte order mark", format!("\u{feff}{cert}")),
        ("on Windows", cert.replace('\n', "\r\n")),
        ("with its description", format!("Issuer: O=Größe\n{cert}")),
        ("indented", cert.replace('\n', "\n    ")),
        ("after its CA certificate", format!("{ca_pem}{cert}")),
    ] {
        std::fs::write(&files.cert, text).unwrap();
        let loaded = PeerTls::load(files.clone(), 1, NOW);
        assert!(loaded.is_ok(), "{how}: {:?}", loaded.err());
    }
}

#[test]
fn ca_can_be_reloaded_from_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let (_, issued) = CertificateAuthority::new(NOW, YEAR).unwrap();
    std::fs::write(dir.path().join("ca.pem"), &issued.cert).unwrap();
    let issuer = CertificateAuthority::from_key(&issued.key).unwrap();
    let ca = TestCa { dir, issuer };
    let tls = PeerTls::load(ca.files(7, NOW, YEAR), 7, NOW).unwrap();
    assert_eq!(tls.expires_at(), NOW.plus(YEAR));
    assert!(CertificateAuthority::from_key("nonsense").is_err());
}

#[test]
fn node_id_requires_one_canonical_name() {
    assert_eq!(dns_name(3), "node-3.horolog");
    for (names, node) in [
        (&["node-3.horolog", "example.org"][..], Some(3)),
        (&["node-03.horolog"], None),
        (&["node-0.horolog"], None),
        (&["node-3.horolog.example.org"], None),
        (&["node-1.horolog", "node-2.horolog"], None),
        (&[], None),
    ] {
        let key = rcgen::KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
        let certificate = rcgen::CertificateParams::new(names.clone()).unwrap();
        let certificate = certificate.self_signed(&key).unwrap();
        assert_eq!(node_id_of(certificate.der()).ok(), node, "{names:?}");
    }
}
