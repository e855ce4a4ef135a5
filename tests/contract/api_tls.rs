//! The API over TLS, tested with a plain rustls client and with the CLI.

use rustix::process::Signal;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use super::task_helpers::{task, with};
use crate::support::http_client::{connect, read};
use crate::support::node_process::{Node, cli, shared};
use crate::support::ports::free_address;
use crate::support::wait_for;

fn certs(dir: &Path, extra: &[&str]) -> String {
    let dir = dir.to_str().unwrap();
    let args = ["cluster", "certs", "--dir", dir, "--nodes", "1"];
    let api_names = ["--api", "localhost,127.0.0.1"];
    let output = cli(&[&args[..], &api_names[..], extra].concat(), &[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

/// Opens a TLS connection that offers one ALPN protocol.
fn open(node: &Node, ca: &Path, protocol: &str) -> StreamOwned<ClientConnection, TcpStream> {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(ca).unwrap())
        .unwrap();
    let ring = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(ring)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    let name = ServerName::try_from("localhost").unwrap();
    let client = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = StreamOwned::new(client, connect(node.http));
    stream.conn.complete_io(&mut stream.sock).unwrap();
    assert_eq!(stream.conn.alpn_protocol(), Some(protocol.as_bytes()));
    stream
}

#[test]
fn serves_https_and_reloads_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let settings = certs(dir.path(), &[]);
    assert!(settings.contains("[api.tls]"), "{settings}");
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let ca = path("ca.pem");
    let cert = path("api.pem");
    let key = path("api-key.pem");
    let node = Node::single(&[
        ("HOROLOG_API_TLS_CERT", &cert),
        ("HOROLOG_API_TLS_KEY", &key),
        ("HOROLOG_CA", &ca),
        ("HOROLOG_CALLBACKS_CA_FILE", &ca),
        // These environment variables must not break the node: those that Kubernetes sets for a
        // service named horolog, and a proxy meant for other tools.
        ("HOROLOG_PORT", "tcp://10.0.0.7:7400"),
        ("HOROLOG_SERVICE_HOST", "10.0.0.7"),
        ("HTTPS_PROXY", &format!("http://{}", free_address())),
    ]);

    let request = b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    // The CLI's readiness check can pass before the shards have owners.
    wait_for("a node that is ready", || {
        let mut stream = open(&node, ca.as_ref(), "http/1.1");
        stream.write_all(request).unwrap();
        let response = read(&mut stream).unwrap();
        (response.status == 200).then_some(())
    });
    let server_cert = |node: &Node| {
        let stream = open(node, ca.as_ref(), "h2");
        stream.conn.peer_certificates().unwrap()[0].to_vec()
    };
    let first = server_cert(&node);

    // Run the CLI three ways: with the CA certificate, without it, and with the wrong URL scheme.
    let stats = node.cli(&["task", "list", "--json"]);
    assert_eq!(stats.code, Some(0), "{stats:?}");
    let url = node.url();
    let without_ca = cli(&["cluster", "status"], &[("HOROLOG_SERVER", &url)]);
    assert_eq!(without_ca.code, Some(1));
    assert!(without_ca.stderr.contains("--ca"), "{without_ca:?}");
    let plain = url.replace("https", "http");
    let plain = cli(&["cluster", "status", "--server", &plain], &[]);
    assert!(plain.stderr.contains("use https://"), "{plain:?}");
    node.get("/v1/cluster").problem(400);
    let other = shared().url().replace("http", "https");
    let other = cli(&["cluster", "status", "--server", &other], &[]);
    assert!(other.stderr.contains("uses TLS"), "{other:?}");

    // Have the node deliver a webhook to its own HTTPS port, which acts as a receiver with a
    // private CA. First check that it ignores `HTTPS_PROXY`, so the delivery is direct.
    assert!(node.logs().contains("HTTPS_PROXY is set but ignored"));
    let own = format!("{url}/livez");
    let submit = [
        "task", "submit", "--app", "c-tls", "--id", "own", "--method", "GET",
    ];
    let created = node.cli(&[&submit[..], &["--url", &own, "--delay", "1h"]].concat());
    assert_eq!(created.code, Some(0), "{created:?}");
    let output = node.cli(&["task", "run", "c-tls", "own", "--wait", "30s"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let once = json!({ "retry": { "attempts": 1 } });
    shared().submit(&with(task("c-tls", "own", &own), once));
    let dead = shared().wait_stage("c-tls", "own", "dead");
    let error = dead["error"].as_str().unwrap();
    assert!(error.contains("callbacks.ca_file"), "{error}");

    certs(dir.path(), &["--renew"]);
    node.signal(Signal::HUP);
    wait_for("the new certificate", || {
        (server_cert(&node) != first).then_some(())
    });
    std::fs::write(&key, "nonsense").unwrap();
    node.signal(Signal::HUP);
    wait_for("the invalid key to be logged", || {
        node.logs().contains("api.tls.key: ").then_some(())
    });
    assert_ne!(server_cert(&node), first);
    // The first SIGHUP also reloaded the CA certificates that the node trusts for webhook
    // receivers.
    wait_for("the CA certificates to be reloaded", || {
        node.logs()
            .contains("reloaded the CA certificates for https receivers")
            .then_some(())
    });
}

#[test]
fn system_store_follows_ssl_cert_variables() {
    let dir = tempfile::tempdir().unwrap();
    certs(dir.path(), &[]);
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let ca = path("ca.pem");
    let missing = path("missing");
    let store = path("store");
    let bundle = path("store/bundle.pem");
    let malformed = "-----BEGIN CERTIFICATE-----\n?\n-----END CERTIFICATE-----\n";
    let pem = std::fs::read_to_string(&ca).unwrap();
    std::fs::create_dir(&store).unwrap();
    std::fs::write(&bundle, format!("# Own\n{malformed}{pem}")).unwrap();
    let node = Node::single(&[
        ("HOROLOG_API_TLS_CERT", &path("api.pem")),
        ("HOROLOG_API_TLS_KEY", &path("api-key.pem")),
        ("HOROLOG_CA", &ca),
        ("SSL_CERT_FILE", &bundle),
    ]);
    let url = node.url();

    // Check that deliveries trust the CA bundle in `SSL_CERT_FILE`: use the node's own HTTPS port
    // as the webhook target, without setting `callbacks.ca_file`.
    let own = format!("{url}/livez");
    let submit = [
        "task", "submit", "--app", "c-tls", "--id", "own", "--method", "GET",
    ];
    let created = node.cli(&[&submit[..], &["--url", &own, "--delay", "1h"]].concat());
    assert_eq!(created.code, Some(0), "{created:?}");
    let output = node.cli(&["task", "run", "c-tls", "own", "--wait", "30s"]);
    assert_eq!(output.code, Some(0), "{output:?}");

    let status = |file: &str, dir: &str, extra: &[&str]| {
        let args = [&["cluster", "status", "--server", &url], extra].concat();
        cli(&args, &[("SSL_CERT_FILE", file), ("SSL_CERT_DIR", dir)])
    };
    for output in [
        status(&bundle, &missing, &[]),
        status(&missing, &store, &[]),
        // A CA given with `--ca` is still trusted if the system's certificate store is missing or
        // unreadable.
        status(&missing, &missing, &["--ca", &ca]),
        status(&store, &bundle, &["--ca", &ca]),
    ] {
        assert_eq!(output.code, Some(0), "{output:?}");
    }
    let untrusted = status(&missing, &missing, &[]);
    assert_eq!(untrusted.code, Some(1), "{untrusted:?}");
    assert!(untrusted.stderr.contains("--ca"), "{untrusted:?}");
}
