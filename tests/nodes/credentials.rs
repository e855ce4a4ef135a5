//! Credential files are reloaded when they change, and problems with them show in the metrics.

use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use crate::support::cluster::Cluster;
use crate::support::http_client::send;
use crate::support::node_process::{Node, cli};
use crate::support::task_helpers::metric;
use crate::support::{has_program, now_ms, wait_for};

fn metric_over_tls(node: &Node, ca: &str, name: &str) -> u64 {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "--cacert", ca]);
    let output = curl
        .arg(format!("{}/metrics", node.url()))
        .output()
        .unwrap();
    let page = String::from_utf8(output.stdout).unwrap();
    let line = page.lines().find_map(|line| line.strip_prefix(name));
    line.expect(name).trim().parse().unwrap()
}

#[test]
fn follows_the_symlink_swap_of_a_kubernetes_secret() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let publish = |token: &str| {
        fs::create_dir(dir.join(token)).unwrap();
        fs::write(dir.join(token).join("token"), token).unwrap();
        symlink(token, dir.join("..data_tmp")).unwrap();
        fs::rename(dir.join("..data_tmp"), dir.join("..data")).unwrap();
    };
    publish("old");
    let file = dir.join("token");
    symlink("..data/token", &file).unwrap();
    let node = Node::single(&[("HOROLOG_API_TOKEN_FILE", file.to_str().unwrap())]);
    let status = |value| {
        send(
            node.http,
            "GET",
            "/v1/stats",
            &[("authorization", value)],
            b"",
        )
        .status
    };
    publish("new");
    wait_for("the new token", || {
        (status("Bearer new") == 200).then_some(())
    });
    assert_eq!(status("Bearer old"), 401);
}

#[test]
fn keeps_a_certificate_until_the_new_pair_is_complete() {
    if !has_program("curl") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().to_str().unwrap();
    let path = |name: &str| format!("{dir}/{name}");
    let issue = |extra: &[&str]| {
        let args = [
            "cluster",
            "certs",
            "--dir",
            dir,
            "--nodes",
            "1",
            "--api",
            "127.0.0.1",
        ];
        // The first time, the CA that clients are to trust does not exist yet.
        let output = cli(&[&args, extra].concat(), &[("HOROLOG_CA", &path("ca.pem"))]);
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    let install = |from, to| fs::copy(path(from), path(to)).unwrap();
    issue(&["--days", "30"]);
    install("api.pem", "cert");
    install("api-key.pem", "key");
    let node = Node::single(&[
        ("HOROLOG_API_TLS_CERT", &path("cert")),
        ("HOROLOG_API_TLS_KEY", &path("key")),
        ("HOROLOG_CA", &path("ca.pem")),
    ]);
    let value = |name| metric_over_tls(&node, &path("ca.pem"), name);
    let days_left = || (value("horolog_api_certificate_end_seconds") - now_ms() / 1_000) / 86_400;
    let has_failed = || value(r#"horolog_credential_reload_failed{setting="api.tls"}"#) == 1;

    issue(&["--renew", "--days", "300"]);
    install("api.pem", "cert");
    wait_for("the mismatch", || has_failed().then_some(()));
    assert!(days_left() <= 30);
    install("api-key.pem", "key");
    wait_for("the reload", || (!has_failed()).then_some(()));
    assert!(days_left() > 290);
}

#[test]
fn warns_while_cluster_secrets_differ() {
    let mut cluster = Cluster::new(3);
    let file = |node: &Node| node.dir.with_extension("secret");
    for node in &mut cluster.nodes {
        let path = file(node).display().to_string();
        fs::write(&path, "the-old-secret").unwrap();
        node.args.extend(["--cluster-secret-file".into(), path]);
    }
    let cluster = cluster.start();
    for (node, rejecting) in cluster.nodes.iter().zip([2, 1, 0]) {
        fs::write(file(node), "the-new-secret").unwrap();
        wait_for("the number of rejecting peers", || {
            let count = metric(
                &mut cluster.client(1),
                "horolog_peers_rejecting_credentials",
            );
            (count == rejecting).then_some(())
        });
    }
    assert!(
        cluster.nodes[0]
            .logs()
            .contains("no new connection to node 2")
    );
}

fn accepts(node: &Node, token: &str) -> bool {
    node.cli(&["cluster", "status", "--token", token]).code == Some(0)
}

#[test]
fn comments_in_a_token_file_are_no_tokens() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "# rotated by ops\nfirst\nsecond # for ci\n# revoked\n";
    fs::write(&file, text).unwrap();
    let node = Node::single(&[("HOROLOG_API_TOKEN_FILE", file.path().to_str().unwrap())]);
    for word in ["ops", "ci", "revoked"] {
        assert!(!accepts(&node, word), "{word}");
    }
    for token in ["first", "second", text] {
        assert!(accepts(&node, token), "{token}");
    }
}

#[test]
fn half_written_token_is_loaded_only_on_request() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let token = "0123456789abcdef0123";
    fs::write(&file, token).unwrap();
    let node = Node::single(&[("HOROLOG_API_TOKEN_FILE", file.path().to_str().unwrap())]);
    fs::write(&file, &token[..15]).unwrap();
    wait_for("the error", || {
        node.logs().contains("only 15 characters").then_some(())
    });
    assert!(accepts(&node, token) && !accepts(&node, &token[..15]));
    node.signal(Signal::HUP);
    wait_for("the reload", || accepts(&node, &token[..15]).then_some(()));
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der
        .chunks(48)
        .map(|line| BASE64_STANDARD.encode(line))
        .collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}

#[test]
fn observes_the_dates_of_the_whole_chain() {
    const YEAR_2100: u64 = 4_102_444_800;
    if !has_program("curl") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let path = |name| root.path().join(name).display().to_string();
    let mut ca = CertificateParams::default();
    ca.distinguished_name
        .push(rcgen::DnType::CommonName, "issuer");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.not_after = date_time_ymd(2100, 1, 1);
    let ca_key = KeyPair::generate().unwrap();
    let ca_pem = pem("CERTIFICATE", ca.self_signed(&ca_key).unwrap().der());
    let issuer = Issuer::new(ca, ca_key);
    let key = KeyPair::generate().unwrap();
    let issue = |from_year| {
        let mut leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        leaf.not_before = date_time_ymd(from_year, 1, 1);
        fs::write(
            path("cert"),
            pem("CERTIFICATE", leaf.signed_by(&key, &issuer).unwrap().der()) + &ca_pem,
        )
        .unwrap();
    };
    fs::write(path("ca"), &ca_pem).unwrap();
    fs::write(path("key"), pem("PRIVATE KEY", &key.serialize_der())).unwrap();
    fs::set_permissions(path("key"), fs::Permissions::from_mode(0o600)).unwrap();
    issue(2020);
    let node = Node::single(&[
        ("HOROLOG_API_TLS_CERT", &path("cert")),
        ("HOROLOG_API_TLS_KEY", &path("key")),
        ("HOROLOG_CA", &path("ca")),
    ]);
    let value = |name| metric_over_tls(&node, &path("ca"), name);
    assert_eq!(value("horolog_api_certificate_end_seconds"), YEAR_2100);

    issue(2099);
    wait_for("the rejection", || {
        (value(r#"horolog_credential_reload_failed{setting="api.tls"}"#) == 1).then_some(())
    });
    fs::write(path("cert"), &ca_pem[..100]).unwrap();
    wait_for("the error", || {
        node.logs().contains("an END line is missing").then_some(())
    });
}
