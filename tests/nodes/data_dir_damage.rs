//! Missing, stale and corrupt files in a data directory: a node refuses to start, or loses nothing.

use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::cluster::Cluster;
use crate::support::node_process::{CliOutput, Node, cli};
use crate::support::task_helpers::{APP, submit_until_acked, task};
use crate::support::{now_ms, wait_for};
use Damage::{Delete, Empty, Revert, Truncate};

const IDENTITY: &str = "identity";
const WITNESS: &str = "log.witness";
const HIGH_WATER: &str = "high-water";
const STORE: &str = "state/state.redb";
const FEED: &str = "feed/00000000000000000001.segment";
const ENGINES: &[&str] = &[
    "append",
    "redb",
    #[cfg(feature = "sled")]
    "sled",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Damage {
    Delete,
    Empty,
    Truncate,
    Revert,
}

fn remove(path: &Path) {
    if path.is_dir() {
        fs::remove_dir_all(path).unwrap();
    } else if path.exists() {
        fs::remove_file(path).unwrap();
    }
}

/// Replaces `to` with a copy of a file or folder.
fn copy(from: &Path, to: &Path) {
    remove(to);
    if from.is_file() {
        fs::copy(from, to).unwrap();
        return;
    }
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name();
        copy(&from.join(&name), &to.join(&name));
    }
}

/// Copies the directory of a stopped node.
fn save(node: &Node, name: &str) -> PathBuf {
    let path = node.dir.with_extension(name);
    copy(&node.dir, &path);
    path
}

fn submit(node: &Node, id: &str) {
    let tomorrow = now_ms() + 86_400_000;
    submit_until_acked(&mut node.client(), &task(id, tomorrow, &node.url()));
}

#[track_caller]
fn assert_has(node: &Node, id: &str) {
    let status = wait_for("a linearizable read", || {
        let response = node
            .client()
            .get(&format!("/v1/tasks/{APP}/{id}?read=linear"));
        Some(response.ok()?.status).filter(|status| *status < 500)
    });
    assert_eq!(status, 200, "task {id} is lost");
}

fn checkpoint(node: &Node) {
    wait_for("a checkpoint", || {
        node.post("/v1/lifecycle/checkpoint", &json!({}))
            .is_ok()
            .then_some(())
    });
}

fn verify(node: &Node) -> CliOutput {
    cli(&["log", "verify", node.dir.to_str().unwrap()], &[])
}

/// Starts a node and waits until it is ready, or returns its output if it refuses to start.
fn try_start(node: &mut Node) -> Result<(), String> {
    let before = node.logs().len();
    node.start();
    let ready = wait_for("a start or a refusal", || {
        if node.is_alive() {
            node.client().get("/readyz").ok()?.is_ok().then_some(true)
        } else {
            Some(false)
        }
    });
    if ready {
        return Ok(());
    }
    assert_eq!(node.wait_exit().code(), Some(1));
    Err(node.logs().split_off(before))
}

/// A stopped single node, with an older and a current copy of its data directory.
struct Fixture {
    node: Node,
    old: PathBuf,
    current: PathBuf,
}

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Fixture {
        let mut node = Node::single(&[settings, &[("HOROLOG_RAFT_TIMING", "fast")]].concat());
        submit(&node, "old");
        checkpoint(&node);
        node.kill();
        let old = save(&node, "old");
        try_start(&mut node).unwrap();
        submit(&node, "checkpointed");
        checkpoint(&node);
        submit(&node, "logged");
        node.kill();
        let current = save(&node, "current");
        Fixture { node, old, current }
    }

    /// Resets the directory, and damages some of its files.
    fn damage(&self, damage: Damage, files: &[&str]) {
        println!("{damage:?} {files:?}");
        copy(&self.current, &self.node.dir);
        for name in files {
            let path = self.node.dir.join(name);
            match damage {
                Delete => remove(&path),
                Revert => copy(&self.old.join(name), &path),
                Empty | Truncate => {
                    // Cut before the checkpoint's entry. Without the high-water marks, nothing
                    // could reveal a later cut. sled packs its entries most densely.
                    let kept_max = if path.is_dir() { 2_048 } else { 4_096 };
                    let path = if path.is_dir() { path.join("db") } else { path };
                    let file = fs::File::options().write(true).open(path).unwrap();
                    let half = file.metadata().unwrap().len() / 2;
                    file.set_len(if damage == Empty {
                        0
                    } else {
                        half.min(kept_max)
                    })
                    .unwrap();
                }
            }
        }
    }

    /// Runs `backup save --dir`.
    fn save_backup(&self, flags: &[&str]) -> CliOutput {
        let dir = self.node.dir.to_str().unwrap();
        let file = format!("{dir}.backup");
        cli(
            &[&["backup", "save", &file, "--dir", dir], flags].concat(),
            &[],
        )
    }

    /// Rescues what it can from the damaged data directory into a backup, and asserts that a node
    /// restored from that backup has exactly `tasks`.
    fn salvage(&self, tasks: &[&str]) -> CliOutput {
        let saved = self.save_backup(&["--salvage", "--json"]);
        assert_eq!(saved.code, Some(0), "{saved:?}");
        let report: Value = serde_json::from_str(&saved.stdout).unwrap();
        assert_eq!(report["tasks"], tasks.len(), "{saved:?}");

        let root = tempfile::tempdir().unwrap();
        let mut node = Node::new(root.path(), 1);
        let file = format!("{}.backup", self.node.dir.display());
        let dir = node.dir.to_str().unwrap();
        let restored = cli(&["backup", "restore", &file, "--dir", dir], &[]);
        assert_eq!(restored.code, Some(0), "{restored:?}");
        try_start(&mut node).unwrap();
        tasks.iter().for_each(|id| assert_has(&node, id));
        saved
    }

    /// Returns whether the node starts, and asserts that:
    /// * a node that starts has every task;
    /// * a node that refuses to start prints advice, and refuses again on the next start;
    /// * `log verify` agrees.
    fn starts(&mut self) -> bool {
        let node = &mut self.node;
        let verified = verify(node);
        let started = try_start(node);
        match &started {
            Ok(()) => {
                for id in ["old", "checkpointed", "logged"] {
                    assert_has(node, id);
                }
                node.kill();
            }
            Err(output) => {
                assert!(
                    output.contains("new id") && output.contains("backup restore"),
                    "{output}"
                );
                try_start(node).unwrap_err();
            }
        }
        assert_eq!(verified.code, Some(started.is_err().into()), "{verified:?}");
        started.is_ok()
    }
}

#[test]
fn lost_or_stale_log_is_refused_with_every_engine() {
    for engine in ENGINES {
        let mut fixture = Fixture::new(&[("HOROLOG_LOG_ENGINE", engine)]);
        let log = format!("log.{engine}");
        for (damage, files) in [
            (Delete, &[&log, WITNESS, HIGH_WATER, STORE][..]),
            (Delete, &[&log, WITNESS, HIGH_WATER, IDENTITY]),
            (Empty, &[&log, WITNESS, HIGH_WATER]),
            (Truncate, &[&log, WITNESS, HIGH_WATER]),
            (Revert, &[&log, WITNESS, STORE]),
            (Revert, &[&log, WITNESS, HIGH_WATER]),
            (Revert, &[IDENTITY]),
        ] {
            fixture.damage(damage, files);
            assert!(!fixture.starts());
        }
        fixture.damage(Delete, &[WITNESS, HIGH_WATER, STORE]);
        assert!(fixture.starts());
    }
}

#[test]
#[ignore = "soak"]
fn soak_every_subset_of_damaged_files_is_refused_or_harmless() {
    for engine in ENGINES {
        let mut fixture = Fixture::new(&[("HOROLOG_LOG_ENGINE", engine)]);
        let log = format!("log.{engine}");
        let all = [&log, WITNESS, HIGH_WATER, STORE, IDENTITY];
        for damage in [Delete, Empty, Truncate, Revert] {
            for subset in 1..32 {
                // Skip the cases that delete all files or revert all of them to older copies. Those
                // leave a valid empty or older data directory, so only other nodes could notice the
                // loss.
                if matches!(
                    (damage, subset),
                    (Delete, 0b11111) | (Revert, 0b01111 | 0b11111)
                ) {
                    continue;
                }
                let files = (0..all.len()).filter(|n| subset & (1 << n) != 0);
                fixture.damage(damage, &files.map(|n| all[n]).collect::<Vec<_>>());
                fixture.starts();
            }
        }
    }
}

#[test]
fn node_without_its_log_does_not_vote_and_can_be_replaced() {
    let mut cluster = Cluster::new(3).start();
    checkpoint(cluster.node(2));
    cluster.node(3).kill();
    submit(cluster.node(1), "acknowledged");
    cluster.node(1).kill();
    let dir = cluster.node(2).crash();
    remove(&dir.join("log.append"));
    remove(&dir.join(WITNESS));
    cluster.node(3).start();
    let output = try_start(cluster.node(2)).unwrap_err();
    assert!(output.contains("its log is missing"), "{output}");
    cluster.node(1).start();
    cluster.wait_ready();

    let mut replacement = Node::new(cluster.root(), 4);
    replacement.args = vec!["--join".into(), cluster.node(1).peer.to_string()];
    try_start(&mut replacement).unwrap();
    wait_for("the removal of node 2", || {
        (replacement.cli(&["cluster", "remove", "2"]).code == Some(0)).then_some(())
    });
    assert_has(&replacement, "acknowledged");
}

#[test]
fn interrupted_first_start_is_resumed() {
    // Start only one node of a two-node cluster. It creates all its files but cannot join a
    // cluster.
    let mut cluster = Cluster::new(2).fast();
    let node = cluster.node(1);
    node.start();
    wait_for("the store", || node.dir.join(STORE).exists().then_some(()));
    node.kill();
    node.args.clear();
    let interrupted = save(node, "interrupted");
    for last_created in [STORE, HIGH_WATER, WITNESS, "log.append", IDENTITY] {
        copy(&interrupted, &node.dir);
        try_start(node).unwrap();
        node.kill();
        remove(&interrupted.join(last_created));
    }
}

#[test]
fn first_node_can_crash_before_it_replicates_the_membership() {
    let mut cluster = Cluster::new(2).fast();
    // Node 2 responds to node 1, but cannot join yet, because its peer list has a wrong address for
    // node 1.
    let unused = Node::new(cluster.root(), 1);
    let second = cluster.node(2);
    let list = format!("1={},2={}", unused.peer, second.peer);
    let args = std::mem::replace(&mut second.args, vec!["--cluster".into(), list]);
    cluster.nodes.iter_mut().for_each(Node::start);
    wait_for("the first membership", || {
        let view = cluster.client(1).get("/v1/cluster").ok()?.json();
        (view["nodes"].as_array()?.len() == 2).then_some(())
    });
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.node(2).args = args;
    submit(cluster.start().node(2), "first");
}

#[test]
fn restored_directory_opens_only_with_its_store() {
    let mut fixture = Fixture::new(&[]);
    let backup = fixture.node.dir.with_extension("backup");
    let backup = backup.to_str().unwrap();
    let dir = fixture.current.to_str().unwrap();
    try_start(&mut fixture.node).unwrap();
    assert_eq!(fixture.node.cli(&["backup", "save", backup]).code, Some(0));
    fixture.node.kill();
    remove(&fixture.current);
    let restored = cli(&["backup", "restore", backup, "--dir", dir], &[]);
    assert_eq!(restored.code, Some(0), "{restored:?}");
    for files in [&[STORE][..], &["log.append", WITNESS], &[]] {
        fixture.damage(Delete, files);
        assert_eq!(fixture.starts(), files.is_empty());
    }
}

#[test]
fn offline_tools_refuse_a_stale_log() {
    let fixture = Fixture::new(&[]);
    let dir = fixture.node.dir.to_str().unwrap();
    assert_eq!(fixture.save_backup(&[]).code, Some(0));
    for files in [
        &["log.append", WITNESS][..],
        &["log.append", WITNESS, HIGH_WATER],
    ] {
        fixture.damage(Revert, files);
        let recovered = cli(&["recover", dir, "--accept-loss"], &[]);
        for output in [fixture.save_backup(&[]), recovered] {
            assert!(
                output.code == Some(1) && output.stderr.contains("older copy"),
                "{output:?}"
            );
            assert!(output.stderr.contains("--salvage"), "{output:?}");
        }
    }
}

#[test]
fn salvage_keeps_everything_before_a_corrupt_entry() {
    let mut fixture = Fixture::new(&[]);
    try_start(&mut fixture.node).unwrap();
    submit(&fixture.node, "after-the-gap");
    fixture.node.kill();
    fixture.current = save(&fixture.node, "current");
    let path = fixture.node.dir.join("log.append");
    let file = fs::read(&path).unwrap();
    let flipped = |id: &str| {
        let mut bytes = file.clone();
        bytes[memchr::memmem::find(&file, id.as_bytes()).unwrap()] ^= 1;
        bytes
    };
    let all = ["old", "checkpointed", "logged", "after-the-gap"];
    for (bytes, kept) in [
        (flipped("checkpointed"), 4),
        (file[..file.len() - 1].to_vec(), 4),
        (flipped("logged"), 2),
    ] {
        fixture.damage(Delete, &[]);
        fs::write(&path, &bytes).unwrap();
        assert_eq!(fixture.save_backup(&[]).code, Some(1));
        let output = fixture.salvage(&all[..kept]);
        assert_eq!(output.stderr.contains("are lost"), kept < 4, "{output:?}");
        assert!(fs::read(&path).unwrap() == bytes, "the log has changed");
    }
}

#[test]
fn salvage_needs_only_a_checkpoint_or_a_complete_log() {
    for engine in ENGINES {
        let fixture = Fixture::new(&[("HOROLOG_LOG_ENGINE", engine)]);
        let log = format!("log.{engine}");
        for damage in [Delete, Empty, Truncate, Revert] {
            fixture.damage(damage, &[&log]);
            fixture.salvage(&["old", "checkpointed"]);
        }
        fixture.damage(Delete, &[IDENTITY, STORE]);
        fixture.salvage(&["old", "checkpointed", "logged"]);
        fixture.damage(Delete, &[&log, STORE]);
        let output = fixture.save_backup(&["--salvage"]);
        assert!(
            output.code == Some(1) && output.stderr.contains("no checkpoint"),
            "{output:?}"
        );
    }
}

#[test]
fn convert_keeps_stale_logs_detectable() {
    let mut fixture = Fixture::new(&[]);
    let dir = fixture.node.dir.clone();
    let convert = || {
        cli(
            &["log", "convert", dir.to_str().unwrap(), "--engine", "redb"],
            &[],
        )
        .code
    };
    assert_eq!(convert(), Some(0));
    // Simulate a log conversion that was interrupted before it removed the old log.
    copy(&fixture.current.join("log.append"), &dir.join("log.append"));
    assert!(fixture.starts());
    assert_eq!(convert(), Some(0));
    assert!(fixture.starts());
    copy(&fixture.current.join("log.append"), &dir.join("log.append"));
    assert!(!fixture.starts());
    assert_eq!(convert(), Some(1));
}

#[test]
fn lost_feed_events_are_logged_and_reported() {
    const WARNING: &str = "the change feed ends at";
    let mut fixture = Fixture::new(&[("HOROLOG_FEED_KEEP", "1d")]);
    assert!(fixture.starts());
    assert!(!fixture.node.logs().contains(WARNING));
    let assert_reported = |node: &mut Node| {
        let verified = verify(node);
        assert!(
            verified.code == Some(1) && verified.stdout.starts_with("feed: "),
            "{verified:?}"
        );
        let before = node.logs().len();
        try_start(node).unwrap();
        assert_has(node, "logged");
        wait_for("a warning", || node.logs()[before..].find(WARNING));
        node.kill();
        assert_eq!(verify(node).code, Some(0));
    };
    let path = fixture.node.dir.join(FEED);
    let mut bytes = fs::read(&path).unwrap();
    bytes[80] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert_reported(&mut fixture.node);
    for damage in [Empty, Revert] {
        fixture.damage(damage, &[FEED]);
        assert_reported(&mut fixture.node);
    }
}

/// Rolls a follower's data directory back to a copy that lacks one acknowledged write. This happens
/// before any heartbeat has reported that the follower had the write. Returns the ids of the leader
/// and of the stopped follower.
fn revert_follower(cluster: &mut Cluster) -> (u64, u64) {
    // With two nodes, every acknowledged write has reached the follower.
    let leader = cluster.wait_ready();
    let follower = 3 - leader;
    let node = cluster.node(follower);
    node.freeze();
    let old = save(node, "old");
    node.resume();
    submit(cluster.node(leader), "acknowledged");
    copy(&old, &cluster.node(follower).crash());
    // Delete the copy's high-water-mark files, which record how far the log had got. A write in
    // progress during the copy may have updated them but not the copied log.
    for name in [WITNESS, HIGH_WATER] {
        remove(&cluster.node(follower).dir.join(name));
    }
    (leader, follower)
}

#[test]
fn follower_that_lost_its_last_write_is_refused_before_it_replicates() {
    let mut cluster = Cluster::new(2).start();
    let (leader, follower) = revert_follower(&mut cluster);
    let node = cluster.node(follower);
    node.start();
    assert_eq!(node.wait_exit().code(), Some(1));
    assert!(node.logs().contains("is an older copy"));
    let log = cli(&["log", "export", node.dir.to_str().unwrap()], &[]);
    assert!(
        log.code == Some(0) && !log.stdout.contains("acknowledged"),
        "{log:?}"
    );
    assert!(cluster.node(leader).is_alive());
}

#[test]
fn node_with_entries_that_the_cluster_lost_stops_with_advice() {
    let mut cluster = Cluster::new(3).start();
    cluster.node(2).kill();
    submit(cluster.node(1), "before");
    cluster.node(3).freeze();
    let snapshot = save(cluster.node(3), "snapshot");
    cluster.node(3).resume();
    for n in 0..20 {
        submit(cluster.node(1), &format!("lost-{n}"));
    }
    assert_has(cluster.node(1), "lost-19");
    cluster.node(1).kill();
    copy(&snapshot, &cluster.node(3).crash());
    // Delete the copy's high-water-mark files, which record how far the log had got. A write in
    // progress during the copy may have updated them but not the copied log.
    for name in [WITNESS, HIGH_WATER] {
        remove(&cluster.node(3).dir.join(name));
    }
    cluster.node(2).start();
    cluster.node(3).start();
    submit(cluster.node(2), "after");

    let node = cluster.node(1);
    node.start();
    assert_eq!(node.wait_exit().code(), Some(1));
    let output = node.logs();
    assert!(output.contains("lost committed log entries"), "{output}");
}

#[test]
fn leader_repairs_a_follower_whose_log_went_back_undetected() {
    // Pin the cluster to feature level 2. At that level peers do not compare log positions, so they
    // do not notice that a node's data directory was rolled back.
    let mut cluster = Cluster::new(2)
        .set("HOROLOG_CLUSTER_FEATURE_LEVEL", 2)
        .start();
    let (leader, follower) = revert_follower(&mut cluster);
    cluster.node(follower).start();
    submit(cluster.node(leader), "later");
    assert_has(cluster.node(follower), "acknowledged");
    assert!(!cluster.node(leader).logs().contains("panicked"));
}
