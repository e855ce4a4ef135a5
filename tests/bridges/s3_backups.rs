//! Tests of backups in an object store, against moto (a mock S3 server).

use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Output, Stdio};

use super::external_servers::{self, Server};
use crate::support::child_process::SpawnGuarded;
use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, binary, cli};
use crate::support::task_helpers::{metric, read, submit_until_acked, task};
use crate::support::{now_ms, wait_for};

/// A size in bytes that needs more than one part of a multipart upload.
const LARGE: usize = 18 << 20;
const PAYLOAD: usize = 900_000;

/// Returns the standard AWS environment variables that point at the test server.
fn aws_env(store: &Server) -> [(&'static str, String); 4] {
    [
        ("AWS_ACCESS_KEY_ID", "test".into()),
        ("AWS_SECRET_ACCESS_KEY", "test".into()),
        (
            "AWS_ENDPOINT_URL",
            format!("http://127.0.0.1:{}", store.port),
        ),
        ("AWS_REGION", "us-east-1".into()),
    ]
}

fn backup(store: &Server, args: &[&str]) -> Command {
    let mut command = binary();
    command.arg("backup").args(args).envs(aws_env(store));
    command
}

#[track_caller]
fn run_ok(command: &mut Command) -> String {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().unwrap();
    let output = String::from_utf8_lossy(&stdout).into_owned();
    assert!(
        status.success(),
        "{output}{}",
        String::from_utf8_lossy(&stderr)
    );
    output
}

/// Starts an object store with a bucket named `backups`.
fn bucket() -> Option<(Server, Client)> {
    let store = external_servers::s3()?;
    let mut client = Client::new(SocketAddr::from(([127, 0, 0, 1], store.port)));
    let created = client.send("PUT", "/backups", "", b"").unwrap();
    assert!(created.is_ok(), "{}", created.text());
    Some((store, client))
}

/// Returns pseudo-random text that compresses poorly.
fn noise(seed: u64) -> String {
    let mut state = seed;
    let letter = |_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        char::from(b'0' + (state >> 58) as u8)
    };
    (0..PAYLOAD).map(letter).collect()
}

#[test]
fn saves_checks_and_restores_through_s3() {
    let Some((store, mut objects)) = bucket() else {
        return;
    };
    let mut old = Cluster::new(1).set("HOROLOG_BACKUP_DIR", "s3://backups/nightly");
    for (name, value) in aws_env(&store) {
        old = old.set(name, value);
    }
    let mut old = old.start();
    let mut client = old.client(1);
    let one = task(
        "one",
        now_ms() + 3_600_000,
        crate::support::ports::closed_url(),
    );
    submit_until_acked(&mut client, &one);
    wait_for("a regular backup", || {
        (metric(&mut client, "horolog_backup_overdue") == 0).then_some(())
    });
    let list = objects.get("/backups?prefix=nightly/").unwrap().text();
    assert!(list.contains(".backup</Key>"), "{list}");

    let server = format!("http://{}", old.nodes[0].http);
    let today = "s3://backups/by-hand/today";
    run_ok(&mut backup(&store, &["save", today, "--server", &server]));
    run_ok(&mut backup(&store, &["check", today, "--deep"]));
    old.node(1).kill();
    let new = Cluster::new(1);
    let dir = new.nodes[0].dir.to_str().unwrap().to_owned();
    run_ok(&mut backup(&store, &["restore", today, "--dir", &dir]));
    let new = new.start();
    assert_eq!(read(&mut new.client(1), "one").json()["stage"], "scheduled");

    let missing = backup(&store, &["check", "s3://backups/none"])
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&missing.stderr).into_owned();
    assert!(
        !missing.status.success() && output.contains("s3://backups/none"),
        "{output}"
    );
}

#[test]
fn interrupted_upload_keeps_previous_backup() {
    let Some((store, mut objects)) = bucket() else {
        return;
    };
    let cluster = Cluster::new(1).start();
    let server = format!("http://{}", cluster.nodes[0].http);
    let today = "s3://backups/today";
    run_ok(&mut backup(&store, &["save", today, "--server", &server]));
    let before = objects.get("/backups/today").unwrap().body;

    for n in 0..LARGE.div_ceil(PAYLOAD) {
        let mut large = task(
            &n.to_string(),
            now_ms() + 3_600_000,
            crate::support::ports::closed_url(),
        );
        large["target"]["http"]["body"] = noise(n as u64).into();
        submit_until_acked(&mut cluster.client(1), &large);
    }
    let full_backup = cluster.client(1).get("/v1/backup").unwrap().body;
    assert!(full_backup.len() > LARGE);
    let uploads = |objects: &mut Client| {
        let list = objects.get("/backups?uploads").unwrap().text();
        list.matches("<UploadId>").count()
    };
    // Interrupt a backup twice: first by breaking the connection to the server, then by killing the
    // CLI.
    for killed in [false, true] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let mut save = backup(&store, &["save", today, "--server", &server]);
        let mut save = save.stderr(Stdio::null()).spawn_guarded().unwrap();
        let (mut connection, _) = listener.accept().unwrap();
        assert!(connection.read(&mut [0; 1_024]).unwrap() > 0);
        let head = b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n";
        connection.write_all(head).unwrap();
        connection
            .write_all(&full_backup[..full_backup.len() - 8])
            .unwrap();
        wait_for("an upload", || (uploads(&mut objects) == 1).then_some(()));
        if killed {
            save.kill().unwrap()
        } else {
            drop(connection)
        }
        assert!(!save.wait().unwrap().success());
        // A killed CLI leaves an incomplete upload, which is invisible except to the store's
        // lifecycle rules.
        assert_eq!(uploads(&mut objects), usize::from(killed));
        assert!(objects.get("/backups/today").unwrap().body == before);
    }
    let summary = run_ok(&mut backup(
        &store,
        &["save", today, "--server", &server, "--json"],
    ));
    let summary: Value = serde_json::from_str(&summary).unwrap();
    assert_eq!(summary["tasks"], json!(LARGE.div_ceil(PAYLOAD)));
    run_ok(&mut backup(&store, &["check", today, "--deep"]));
}

#[test]
fn retention_in_a_shared_bucket_deletes_only_its_own_backups() {
    let Some((store, mut objects)) = bucket() else {
        return;
    };
    let mut nodes = [Node::single(&[]), Node::single(&[])];
    // These backups have file names in the older format, which gives only the time and does not
    // identify the cluster.
    let legacy = [1, 2].map(|day| format!("2020-01-0{day}T00-00-00.000Z.backup"));
    for (node, name) in nodes.iter().zip(&legacy) {
        let target = format!("s3://backups/shared/{name}");
        run_ok(&mut backup(
            &store,
            &["save", &target, "--server", &node.url()],
        ));
    }
    for (node, legacy_left) in nodes.iter_mut().zip([[false, true], [false, false]]) {
        node.env
            .extend(aws_env(&store).map(|(name, value)| (name.into(), value)));
        node.env
            .push(("HOROLOG_BACKUP_DIR".into(), "s3://backups/shared".into()));
        node.env.push(("HOROLOG_BACKUP_KEEP".into(), "1".into()));
        node.crash_and_restart();
        wait_for("a backup", || {
            node.logs().contains("made a backup").then_some(())
        });
        let list = objects.get("/backups?prefix=shared/").unwrap().text();
        assert_eq!(list.matches(".backup</Key>").count(), 2, "{list}");
        assert_eq!(
            legacy.each_ref().map(|name| list.contains(name)),
            legacy_left
        );
    }
}

/// Returns variables that point at `endpoint`, which is not a real object store.
fn mock_env(endpoint: &str) -> [(&str, &str); 5] {
    [
        ("AWS_METADATA_ENDPOINT", endpoint),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_REGION", "us-east-1"),
    ]
}

#[test]
fn client_variables_take_effect() {
    let node = Node::single(&[]);
    let mock = Receiver::start();
    let proxy = Receiver::start();
    let endpoint = format!("http://{}", mock.address);
    let save = |name: &str, extra: &[(&str, &str)]| {
        let args = [
            "backup",
            "save",
            &format!("s3://locked/{name}"),
            "--server",
            &node.url(),
        ];
        let output = cli(&args, &[&mock_env(&endpoint), extra].concat());
        assert_eq!(output.code, Some(1), "{output:?}");
        output.stderr
    };
    let error = save("plain", &[("AWS_ALLOW_HTTP", "false")]);
    assert_eq!(error.matches("AWS_ALLOW_HTTP").count(), 1, "{error}");
    let error = save(
        "profile",
        &[("AWS_PROFILE", "work"), ("AWS_ACCESS_KEY_ID", "")],
    );
    assert!(error.contains("AWS_PROFILE"), "{error}");
    // Requests to a loopback address would bypass the proxy.
    let proxy_url = format!("http://{}", proxy.address);
    save(
        "proxied",
        &[
            ("AWS_PROXY_URL", &proxy_url),
            ("AWS_ENDPOINT_URL", "http://store.invalid"),
        ],
    );
    assert!(mock.count() == 0 && proxy.count() > 0);

    save("direct", &[("AWS_USER_AGENT", "nightly")]);
    let request = &mock.arrivals()[0];
    assert_eq!(request.header("user-agent"), "nightly");
    // Object Lock rejects uploads without a checksum.
    assert!(
        request
            .headers
            .iter()
            .any(|(name, _)| name.starts_with("x-amz-checksum-"))
    );
}

#[test]
fn node_stops_cleanly_during_a_stalled_request() {
    let stalled = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", stalled.local_addr().unwrap());
    let own = [
        ("HOROLOG_BACKUP_DIR", "s3://backups/nightly"),
        ("AWS_TIMEOUT", "1s"),
    ];
    let mut node = Node::single(&[mock_env(&endpoint).as_slice(), &own].concat());
    // The second connection is a retry after the timeout.
    let _connections = [stalled.accept().unwrap(), stalled.accept().unwrap()];
    assert!(node.terminate().success());
    assert!(!node.logs().contains("panicked"), "{}", node.logs());
}
