//! Secret headers and client certificates of endpoints, and how secrets are stored.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use super::task_helpers::{task, with};
use super::webhook_signatures::is_in_files;
use crate::support::endpoint_helpers::quick_retry;
use crate::support::mock_webhook_receiver::{Arrival, Receiver, Reply};
use crate::support::node_process::{Node, cli, shared};
use crate::support::wait_for;

const SECRET: &str = "hunter2-hunter2";

fn with_header(url: &str) -> Value {
    let headers = json!({ "Authorization": format!("Token {SECRET}") });
    json!({ "url": url, "credentials": { "headers": headers } })
}

/// Submits a task with an `authorization` header of its own, and returns its delivery.
#[track_caller]
fn deliver(node: &Node, receiver: &Receiver, app: &str, path: &str) -> Arrival {
    let id = format!("t{}", receiver.count());
    let mut sent = task(app, &id, &receiver.url(path));
    sent["target"]["http"]["headers"] = json!({ "authorization": "own" });
    node.submit(&sent);
    node.wait_stage(app, &id, "done");
    receiver.arrivals().pop().unwrap()
}

#[test]
fn secret_header_is_sent_only_under_the_prefix() {
    let node = shared();
    let app = "s-prefix";
    let receiver = Receiver::start();
    node.put_endpoint(app, &with_header(&receiver.url("/api")))
        .expect(200);
    let secret = format!("Token {SECRET}");
    for (app, path, expected) in [
        (app, "/api/a?b=c", &*secret),
        (app, "/api2", "own"),
        (app, "/api/../admin", "own"),
        ("s-prefix2", "/api/a", "own"),
    ] {
        let seen = deliver(node, &receiver, app, path);
        let values = seen
            .headers
            .iter()
            .filter(|(name, _)| name == "authorization");
        assert!(values.map(|(_, value)| value).eq([expected]), "{seen:?}");
    }
    let ambiguous = ["/api/..%2Fadmin", "/x/../api/a", "/api/..;/admin"];
    for path in ambiguous {
        let rejected = node.post("/v1/tasks", &task(app, "a", &receiver.url(path)));
        assert!(rejected.problem(422).contains("dot segments"));
    }
    // Tasks from before the endpoint are stopped when they are due.
    let app = "s-prefix3";
    for (id, path) in ["a", "b", "c"].into_iter().zip(ambiguous) {
        node.submit(&with(
            task(app, id, &receiver.url(path)),
            json!({ "delay": "1h" }),
        ));
    }
    node.put_endpoint(app, &with_header(&receiver.url("/api")))
        .expect(200);
    for id in ["a", "b", "c"] {
        node.post(&format!("/v1/tasks/{app}/{id}/run"), &json!({}))
            .expect(200);
        let dead = node.wait_stage(app, id, "dead");
        assert_eq!(dead["attempt"], 1);
        assert!(
            dead["error"].as_str().unwrap().contains("dot segments"),
            "{dead}"
        );
    }
    assert_eq!(receiver.count(), 4);
}

#[test]
fn secrets_are_kept_until_removed_or_the_url_changes() {
    let node = shared();
    let app = "s-keep";
    let receiver = Receiver::start();
    let url = receiver.url("/api");
    let moved = receiver.url("/");
    let sends_secret = || deliver(node, &receiver, app, "/api").header("authorization") != "own";
    let shown = node
        .put_endpoint(app, &with_header(&url))
        .expect(200)
        .json()["settings"]
        .clone();
    assert_eq!(
        shown["credentials"],
        json!({ "headers": { "authorization": "***" } })
    );
    for settings in [
        json!({ "url": url, "concurrency": 2 }),
        json!({ "url": url, "credentials": {} }),
        shown,
    ] {
        node.put_endpoint(app, &settings).expect(200);
        assert!(sends_secret(), "{settings}");
        let refused = node.put_endpoint(app, &with(settings, json!({ "url": moved })));
        assert!(refused.problem(422).contains("`url` has changed"));
    }
    for removal in [
        Value::Null,
        json!({ "headers": null }),
        json!({ "headers": {} }),
    ] {
        node.put_endpoint(app, &with_header(&moved)).expect(200);
        assert!(sends_secret());
        let removed = node.put_endpoint(app, &json!({ "url": url, "credentials": removal }));
        assert_eq!(
            removed.expect(200).json()["settings"],
            json!({ "url": url })
        );
        assert!(!sends_secret(), "{removal}");
    }
}

#[test]
fn secret_is_in_no_output() {
    let mut node = Node::single(&[("HOROLOG_FEED_KEEP", "1h")]);
    let receiver = Receiver::start();
    // The second copy straddles the end of the part that is stored.
    let echo = format!("{SECRET}{}{SECRET}", ".".repeat(1_000));
    let url = receiver.on("/echo", move |_| Reply::Body(200, echo.clone().into()));
    let created = node.put_endpoint("shop", &with_header(&url)).expect(200);
    assert_eq!(created.json()["encrypted"], false);
    assert!(
        created.json()["warning"]
            .as_str()
            .unwrap()
            .contains("callbacks.master_key")
    );
    deliver(&node, &receiver, "shop", "/echo");
    let attempts = node.subresource("shop", "t0", "attempts");
    assert_eq!(
        attempts[0]["answer"],
        format!("***{}***", ".".repeat(1_000))
    );

    let mut outputs = vec![created.text(), node.logs()];
    for path in [
        "/v1/apps/shop/endpoints",
        "/v1/tasks/shop/t0",
        "/v1/feed?from=oldest&follow=false&payload=true",
    ] {
        outputs.push(node.get(path).expect(200).text());
    }
    let dir = node.crash();
    let export = cli(
        &["log", "export", dir.to_str().unwrap(), "--with-payloads"],
        &[],
    );
    assert!(export.stdout.contains("shop/hooks"), "{export:?}");
    outputs.push(export.stdout);
    for output in outputs {
        assert!(!output.contains("hunter2"), "{output}");
    }
}

#[test]
fn master_key_encrypts_credentials_and_can_be_rotated() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let old = "o".repeat(32);
    let new = "n".repeat(32);
    fs::write(&file, &old).unwrap();
    let setting = (
        "HOROLOG_CALLBACKS_MASTER_KEY_FILE",
        file.path().to_str().unwrap(),
    );
    let mut node = Node::single(&[setting]);
    let receiver = Receiver::start();
    let created = node
        .put_endpoint("shop", &with_header(&receiver.url))
        .expect(200)
        .json();
    assert!(
        created["encrypted"] == true && created["warning"].is_null(),
        "{created}"
    );

    fs::write(&file, &new).unwrap();
    node.crash_and_restart();
    node.submit(&with(task("shop", "a", &receiver.url), quick_retry(1)));
    node.wait_credentials_error("shop", "callbacks.master_key");
    wait_for("the delivery to be deferred", || {
        node.explanation("shop", "a")
            .contains("callbacks.master_key")
            .then_some(())
    });
    assert_eq!(receiver.count(), 0);
    assert!(node.endpoint("shop")["encrypted"].is_null());
    fs::write(&file, format!("{new}\n{old}")).unwrap();
    node.signal(rustix::process::Signal::HUP);
    node.wait_stage("shop", "a", "done");

    assert_eq!(node.endpoint("shop")["encrypted"], false);
    let rewritten = node.put_endpoint("shop", &json!({ "url": receiver.url }));
    assert_eq!(rewritten.expect(200).json()["encrypted"], true);
    fs::write(&file, &new).unwrap();
    node.crash_and_restart();
    deliver(&node, &receiver, "shop", "/");
    assert!(
        receiver
            .arrivals()
            .iter()
            .all(|a| a.header("authorization").contains(SECRET))
    );
    node.post("/v1/lifecycle/checkpoint", &json!({}))
        .expect(200);
    assert!(!is_in_files(&node.crash(), SECRET));
}

/// Starts an HTTPS server that responds with the name of the client's certificate in `dir`, or
/// with `anonymous`. It keeps connections open and resumes sessions. Returns its URL.
fn start_tls_server(dir: &Path) -> String {
    let load = |name: &str| CertificateDer::from_pem_file(dir.join(format!("{name}.pem"))).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(load("ca")).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let key = PrivateKeyDer::from_pem_file(dir.join("api-key.pem")).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
        .with_single_cert(vec![load("api")], key);
    let config = Arc::new(config.unwrap());
    let clients = ["node-1", "node-2"].map(|name| (name, load(name)));
    let serve = move |socket: TcpStream| -> Option<()> {
        let connection = ServerConnection::new(config).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(connection, socket));
        loop {
            while !(&mut stream).lines().next()?.ok()?.is_empty() {}
            let presented = stream
                .get_ref()
                .conn
                .peer_certificates()
                .map(|chain| &chain[0]);
            let client = clients.iter().find(|(_, known)| Some(known) == presented);
            let name = client.map_or("anonymous", |(name, _)| name);
            let response = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{name}",
                name.len()
            );
            stream.get_mut().write_all(response.as_bytes()).ok()?;
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(socket));
        }
    });
    url
}

#[test]
fn client_certificate_is_presented_only_for_its_endpoint() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| format!("{}/{name}.pem", dir.path().display());
    let pem = |name: &str| fs::read_to_string(path(name)).unwrap();
    let args = [
        "cluster",
        "certs",
        "--nodes",
        "2",
        "--api",
        "127.0.0.1",
        "--dir",
        dir.path().to_str().unwrap(),
    ];
    assert_eq!(cli(&args, &[]).code, Some(0));
    let server = start_tls_server(dir.path());
    let node = Node::single(&[("HOROLOG_CALLBACKS_CA_FILE", &path("ca"))]);
    let url = format!("{server}/api");
    let put = |app: &str, url: &str, certificate: String, key: String| {
        let client = json!({ "client_certificate": { "certificate": certificate, "key": key } });
        node.put_endpoint(app, &json!({ "url": url, "credentials": client }))
    };

    let certificate = pem("node-1");
    let key = pem("node-1-key");
    for (url, certificate, key, expected) in [
        (&*url, "junk", &*key, "PEM certificates"),
        (&url, &(certificate.clone() + &key), &key, "nothing else"),
        (&url, &certificate, "junk", "private key"),
        (&url, &certificate, &pem("node-2-key"), "does not belong"),
        (
            &url.replace("https", "http"),
            &certificate,
            &key,
            "https://",
        ),
    ] {
        let detail = put("shop", url, certificate.into(), key.into()).problem(422);
        assert!(detail.contains(expected), "{detail}");
    }
    let created = put("shop", &url, certificate, key).expect(200);
    assert!(!created.text().contains("PRIVATE KEY"));
    put("shop", &url, pem("node-2"), "***".into()).problem(422);
    let use_second = |app: &str| {
        let certificate = path("node-2");
        let key = path("node-2-key");
        let args = [
            "endpoint",
            "set",
            app,
            "hooks",
            "--url",
            &url,
            "--client-cert",
            &certificate,
            "--client-key",
            &key,
        ];
        assert_eq!(node.cli(&args).code, Some(0));
    };
    use_second("bank");

    let mut count = 0;
    let mut identity = |app: &str, path: &str| {
        count += 1;
        let id = format!("t{count}");
        node.submit(&task(app, &id, &format!("{server}{path}")));
        node.wait_stage(app, &id, "done");
        node.subresource(app, &id, "attempts")[0]["answer"].clone()
    };
    for _ in 0..2 {
        assert_eq!(identity("shop", "/api"), "node-1");
        assert_eq!(identity("shop", "/other"), "anonymous");
        assert_eq!(identity("bank", "/api"), "node-2");
        assert_eq!(identity("guest", "/api"), "anonymous");
    }
    use_second("shop");
    assert_eq!(identity("shop", "/api"), "node-2");
}

#[test]
fn unusable_client_certificate_is_rejected_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let openssl = |args: &str| {
        let mut command = std::process::Command::new("openssl");
        command
            .args(args.split(' '))
            .current_dir(&dir)
            .output()
            .ok()
    };
    if openssl("genpkey -algorithm ed25519 -out key").is_none() {
        return crate::support::skip("openssl", "apt-get install openssl");
    }
    openssl("req -new -key key -subj /CN=a -out request");
    fs::write(dir.path().join("extension"), "keyUsage=digitalSignature").unwrap();
    let mut cases = vec![("-days 0 -extfile extension", "expired at")];
    if openssl("version").is_some_and(|output| output.stdout.starts_with(b"OpenSSL 3.0.")) {
        cases.push(("-days 1", "version 3"));
    }
    for (flags, expected) in cases {
        let issued = openssl(&format!("x509 -req -in request -key key {flags}")).unwrap();
        let client = json!({
            "certificate": String::from_utf8(issued.stdout).unwrap(),
            "key": fs::read_to_string(dir.path().join("key")).unwrap(),
        });
        let credentials = json!({ "client_certificate": client });
        let settings = json!({ "url": "https://127.0.0.1:1/", "credentials": credentials });
        let detail = shared().put_endpoint("s-unusable", &settings).problem(422);
        assert!(detail.contains(expected), "{detail}");
    }
}
