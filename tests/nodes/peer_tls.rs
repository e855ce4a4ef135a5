//! Peer authentication on real nodes: TLS with certificates from `horolog cluster certs`, and
//! rotation of the cluster secret.

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, binary};
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{
    metric, submit_spread, submit_until_acked, task, wait_all_done,
};
use crate::support::{now_ms, wait_for};
use rustix::process::Signal;
use std::path::{Path, PathBuf};

/// Runs `horolog cluster certs` and returns the output directory.
fn certs(dir: PathBuf, args: &[&str]) -> PathBuf {
    let output = binary()
        .args(["cluster", "certs", "--dir"])
        .arg(&dir)
        .args(args)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let settings = String::from_utf8_lossy(&output.stdout);
    assert!(settings.contains("[cluster.tls]"), "{settings}");
    dir
}

/// Configures a node with the certificate issued for node `id`.
fn use_certificate(node: &mut Node, dir: &Path, id: u64) {
    for (name, file) in [
        ("CA", "ca.pem".to_owned()),
        ("CERT", format!("node-{id}.pem")),
        ("KEY", format!("node-{id}-key.pem")),
    ] {
        let value = dir.join(file).display().to_string();
        node.env
            .push((format!("HOROLOG_CLUSTER_TLS_{name}"), value));
    }
}

/// Starts three nodes with certificates that are valid for `days` days.
fn cluster(days: &str) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::new(3);
    let dir = certs(cluster.root().join("certs"), &["--days", days]);
    for node in &mut cluster.nodes {
        let id = node.id;
        use_certificate(node, &dir, id);
    }
    (cluster.start(), dir)
}

#[test]
fn renews_certificates_under_load() {
    const COUNT: u64 = 100;
    let receiver = Receiver::start();
    let (mut cluster, dir) = cluster("10");
    let from = now_ms() + 1_000;
    let tasks: Vec<_> = (0..COUNT)
        .map(|n| task(&format!("t-{n}"), from + n * 30, &receiver.url))
        .collect();
    submit_spread(cluster.clients(), &tasks);

    certs(dir, &["--renew", "--days", "300"]);
    for node in &cluster.nodes {
        node.signal(Signal::HUP);
        wait_for("the new certificate in use", || {
            let logs = node.logs();
            logs.contains("new connections use the new certificates")
                .then_some(())
        });
    }
    let expires_at = metric(
        &mut cluster.client(1),
        "horolog_peer_certificate_end_seconds",
    );
    let days = expires_at.saturating_sub(now_ms() / 1_000) / 86_400;
    assert!((298..=300).contains(&days), "{days}");
    // Only new connections use the new certificates, so restart one node.
    let follower = cluster.wait_ready() % 3 + 1;
    cluster.node(follower).kill();
    cluster.node(follower).start();
    cluster.wait_ready();
    receiver.wait_tasks(COUNT as usize);
    wait_all_done(cluster.clients(), COUNT);
    assert_same_state(&cluster);

    // An invalid key file leaves the current certificate in use.
    let key = cluster.root().join("certs/node-1-key.pem");
    std::fs::write(key, "nonsense").unwrap();
    cluster.node(1).signal(Signal::HUP);
    wait_for("the invalid key to be logged", || {
        let logs = cluster.node(1).logs();
        logs.contains("cluster.tls.key: ").then_some(())
    });
    let last = task("last", now_ms() + 200, &receiver.url);
    submit_until_acked(&mut cluster.client(1), &last);
    receiver.wait_tasks(COUNT as usize + 1);
}

#[test]
fn rejects_joining_node_with_wrong_certificate() {
    let (cluster, dir) = cluster("10");
    certs(dir.clone(), &["--nodes", "4"]);
    let foreign = certs(cluster.root().join("foreign"), &["--nodes", "4"]);
    let joining = |with: Option<(&Path, u64)>, name: &str| {
        let mut node = Node::new(&cluster.root().join(name), 4);
        std::fs::create_dir_all(&node.dir).unwrap();
        node.args = vec!["--join".into(), cluster.nodes[0].peer.to_string()];
        if let Some((dir, id)) = with {
            use_certificate(&mut node, dir, id);
        }
        node.start();
        node
    };
    for (with, name, expected) in [
        (None, "plain", "this node speaks TLS with its peers"),
        (Some((&*foreign, 4)), "foreign", "the CA in cluster.tls.ca"),
        (
            Some((&*dir, 3)),
            "another",
            "belongs to node 3, but this is node 4: it needs a certificate for node-4.horolog",
        ),
    ] {
        let mut node = joining(with, name);
        assert_eq!(node.wait_exit().code(), Some(1), "{name}");
        let logs = node.logs();
        assert!(logs.contains(expected), "{name}: {logs}");
    }
    wait_for("the rejection to be logged", || {
        cluster.nodes[0]
            .logs()
            .contains("rejected a peer at 127.0.0.1")
            .then_some(())
    });

    let mut fourth = joining(Some((&dir, 4)), "good");
    wait_for("node 4 to be ready", || {
        let response = fourth.client().get("/readyz").ok()?;
        (response.status == 200).then_some(())
    });
    fourth.kill();
}

#[test]
fn reports_tls_mismatch_on_both_sides() {
    let mut cluster = Cluster::new(3);
    let dir = certs(cluster.root().join("certs"), &[]);
    for node in &mut cluster.nodes {
        let id = node.id;
        if id != 3 {
            use_certificate(node, &dir, id);
        }
        node.start();
    }
    for (id, expected) in [
        (3, "this node speaks TLS with its peers"),
        (1, "does not speak TLS: set cluster.tls.* on every node"),
    ] {
        wait_for(&format!("node {id} to log the mismatch"), || {
            cluster.node(id).logs().contains(expected).then_some(())
        });
    }
    cluster.node(3).kill();
    use_certificate(cluster.node(3), &dir, 3);
    cluster.node(3).start();
    cluster.wait_ready();
}

#[test]
fn rotates_cluster_secret_under_load() {
    const COUNT: u64 = 100;
    let receiver = Receiver::start();
    let cluster = Cluster::new(3);
    let file = cluster.root().join("secret");
    std::fs::write(&file, "the-old-secret-of-all\n").unwrap();
    let mut cluster = cluster
        .set("HOROLOG_CLUSTER_SECRET_FILE", file.display())
        .start();
    let from = now_ms() + 1_000;
    let tasks: Vec<_> = (0..COUNT)
        .map(|n| task(&format!("t-{n}"), from + n * 30, &receiver.url))
        .collect();
    submit_spread(cluster.clients(), &tasks);
    let reload_all = |cluster: &Cluster, times: usize| {
        for node in &cluster.nodes {
            node.signal(Signal::HUP);
            wait_for("the secret to be reloaded", || {
                let logs = node.logs();
                (logs.matches("reloaded cluster.secret").count() >= times).then_some(())
            });
        }
    };
    // A restarted node must connect while both secrets are valid, and then with only the new one.
    for (times, text) in [
        "the-old-secret-of-all\nthe-new-secret-of-all\n",
        "the-new-secret-of-all",
    ]
    .into_iter()
    .enumerate()
    {
        std::fs::write(&file, text).unwrap();
        reload_all(&cluster, times + 1);
        let follower = cluster.wait_ready() % 3 + 1;
        cluster.node(follower).kill();
        cluster.node(follower).start();
        cluster.wait_ready();
    }
    receiver.wait_tasks(COUNT as usize);
    wait_all_done(cluster.clients(), COUNT);
    assert_same_state(&cluster);
}
