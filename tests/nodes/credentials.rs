//! Credential files are reloaded when they change, and problems with them show in the metrics.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use crate::support::cluster::Cluster;
use crate::support::http_client::send;
use crate::support::node_process::{Node, cli};
use crate::support::task_helpers::metric;
use crate::support::{now_ms, wait_for};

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
        assert_eq!(cli(&[&args, extra].concat(), &[]).code, Some(0));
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
    let value = |name: &str| -> u64 {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "--cacert", &path("ca.pem")]);
        let output = curl
            .arg(format!("{}/metrics", node.url()))
            .output()
            .unwrap();
        let page = String::from_utf8(output.stdout).unwrap();
        let line = page.lines().find_map(|line| line.strip_prefix(name));
        line.expect(name).trim().parse().unwrap()
    };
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
