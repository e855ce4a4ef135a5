//! What nodes show each other: the cluster secret, and TLS with real nodes with certificates that `cluster certs` has made.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, binary};
use crate::support::receiver::Receiver;
use crate::support::work::{metric, spread, submit_surely, task, wait_all_done};
use crate::support::{now_ms, wait_for};
use rustix::process::Signal;
use std::path::{Path, PathBuf};

/// Runs `cluster certs`; returns where the files are.
fn certs(dir: PathBuf, args: &[&str]) -> PathBuf {
    let made = binary()
        .args(["cluster", "certs", "--dir"])
        .arg(&dir)
        .args(args)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&made.stderr);
    assert!(made.status.success(), "{said}");
    let settings = String::from_utf8_lossy(&made.stdout);
    assert!(settings.contains("[cluster.tls]"), "{settings}");
    dir
}

/// Gives a node the certificate of `id`.
fn equip(node: &mut Node, dir: &Path, id: u64) {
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

/// Three nodes with certificates that are good for so long.
fn cluster(days: &str) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::new(3);
    let dir = certs(cluster.root().join("certs"), &["--days", days]);
    for node in &mut cluster.nodes {
        let id = node.id;
        equip(node, &dir, id);
    }
    (cluster.start(), dir)
}

#[test]
fn certificates_are_renewed_while_tasks_fire() {
    const COUNT: u64 = 100;
    let receiver = Receiver::start();
    let (mut cluster, dir) = cluster("10");
    let from = now_ms() + 1_000;
    let tasks: Vec<_> = (0..COUNT)
        .map(|n| task(&format!("t-{n}"), from + n * 30, &receiver.url))
        .collect();
    spread(cluster.clients(), &tasks);

    certs(dir, &["--renew", "--days", "300"]);
    for node in &cluster.nodes {
        node.signal(Signal::HUP);
        wait_for("the new certificate in use", || {
            let said = node.said();
            said.contains("new connections use the new certificates")
                .then_some(())
        });
    }
    let ends = metric(
        &mut cluster.client(1),
        "horolog_peer_certificate_end_seconds",
    );
    let days = ends.saturating_sub(now_ms() / 1_000) / 86_400;
    assert!((298..=300).contains(&days), "{days}");
    // Only new connections show them: one node comes back.
    let away = cluster.wait_ready() % 3 + 1;
    cluster.node(away).kill();
    cluster.node(away).start();
    cluster.wait_ready();
    receiver.wait_tasks(COUNT as usize);
    wait_all_done(cluster.clients(), COUNT);
    assert_same_state(&cluster);

    // A file that is spoilt leaves what is in use in use.
    let key = cluster.root().join("certs/node-1-key.pem");
    std::fs::write(key, "nonsense").unwrap();
    cluster.node(1).signal(Signal::HUP);
    wait_for("a word about the spoilt key", || {
        let said = cluster.node(1).said();
        said.contains("cluster.tls.key: ").then_some(())
    });
    let last = task("last", now_ms() + 200, &receiver.url);
    submit_surely(&mut cluster.client(1), &last);
    receiver.wait_tasks(COUNT as usize + 1);
}

#[test]
fn strangers_are_told_why() {
    let (cluster, dir) = cluster("10");
    certs(dir.clone(), &["--nodes", "4"]);
    let foreign = certs(cluster.root().join("foreign"), &["--nodes", "4"]);
    let joining = |with: Option<(&Path, u64)>, name: &str| {
        let mut node = Node::new(&cluster.root().join(name), 4);
        std::fs::create_dir_all(&node.dir).unwrap();
        node.args = vec!["--join".into(), cluster.nodes[0].peer.to_string()];
        if let Some((dir, id)) = with {
            equip(&mut node, dir, id);
        }
        node.start();
        node
    };
    for (with, name, words) in [
        (None, "plain", "this node speaks TLS with its peers"),
        (Some((&*foreign, 4)), "foreign", "authority"),
        (
            Some((&*dir, 3)),
            "another",
            "is node 3's, and this is node 4: it needs one that names node-4.horolog",
        ),
    ] {
        let mut node = joining(with, name);
        assert_eq!(node.exits().code(), Some(1), "{name}");
        let said = node.said();
        assert!(said.contains(words), "{name}: {said}");
    }
    wait_for("the refusal to be logged", || {
        cluster.nodes[0]
            .said()
            .contains("a peer at 127.0.0.1 is refused")
            .then_some(())
    });

    let mut fourth = joining(Some((&dir, 4)), "good");
    wait_for("node 4 among the others", || {
        let answer = fourth.client().get("/readyz").ok()?;
        (answer.status == 200).then_some(())
    });
    fourth.kill();
}

#[test]
fn a_listed_node_without_tls_hears_that_the_others_have_it() {
    let mut cluster = Cluster::new(3);
    let dir = certs(cluster.root().join("certs"), &[]);
    for node in &mut cluster.nodes {
        let id = node.id;
        if id != 3 {
            equip(node, &dir, id);
        }
        node.start();
    }
    for (id, words) in [
        (3, "this node speaks TLS with its peers"),
        (1, "does not speak TLS: either every node has cluster.tls"),
    ] {
        wait_for(&format!("node {id}'s word"), || {
            cluster.node(id).said().contains(words).then_some(())
        });
    }
    cluster.node(3).kill();
    equip(cluster.node(3), &dir, 3);
    cluster.node(3).start();
    cluster.wait_ready();
}

#[test]
fn the_cluster_secret_is_changed_while_tasks_fire() {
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
    spread(cluster.clients(), &tasks);
    let read_by_all = |cluster: &Cluster, times: usize| {
        for node in &cluster.nodes {
            node.signal(Signal::HUP);
            wait_for("the secret read anew", || {
                let said = node.said();
                (said.matches("cluster.secret was read again").count() >= times).then_some(())
            });
        }
    };
    // A node that comes back meets the others with either, and then with the new one alone.
    for (times, text) in [
        "the-old-secret-of-all\nthe-new-secret-of-all\n",
        "the-new-secret-of-all",
    ]
    .into_iter()
    .enumerate()
    {
        std::fs::write(&file, text).unwrap();
        read_by_all(&cluster, times + 1);
        let away = cluster.wait_ready() % 3 + 1;
        cluster.node(away).kill();
        cluster.node(away).start();
        cluster.wait_ready();
    }
    receiver.wait_tasks(COUNT as usize);
    wait_all_done(cluster.clients(), COUNT);
    assert_same_state(&cluster);
}
