//! Tests for corruption in one node's files (invariant I-28 in docs/internals/testing.md).
//!
//! Flipped bits, truncated files, stale blocks and missing records must be detected at startup or
//! by the background scan (scrub). The node logs what is wrong, where, and how to recover, and
//! exits. The other nodes are unaffected.

use crate::support::cluster::Cluster;
use crate::support::node_process::{Node, binary};
use crate::support::ports::closed_url;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{read, submit_all, submit_until_acked, task};
use crate::support::{now_ms, wait_for};
use redb::{Database, TableDefinition};
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Output;

/// Number of tasks that each test cluster starts with.
const TASKS: u64 = 300;
const BLOCK: usize = 4_096;

/// Starts a cluster that holds tasks due tomorrow, checkpoints often and scrubs continuously.
fn cluster() -> Cluster {
    let cluster = Cluster::new(3)
        .set("HOROLOG_STORE_CHECKPOINT_AGE", "500ms")
        .set("HOROLOG_SCRUB_EVERY", "1s")
        .set("HOROLOG_SCRUB_BYTES_PER_SECOND", 64 << 20)
        .start();
    submit_far(&cluster, 1, 0..TASKS);
    (1..=3).for_each(|id| write_checkpoint(&cluster, id));
    cluster
}

fn id(n: u64) -> String {
    format!("task-{n:06}")
}

fn submit_far(cluster: &Cluster, through: u64, numbers: std::ops::Range<u64>) {
    let due = now_ms() + 86_400_000;
    let tasks: Vec<_> = numbers
        .map(|n| task(&id(n), due + n, closed_url()))
        .collect();
    submit_all(&mut cluster.client(through), &tasks);
}

/// Returns a node's own entry in its `/v1/cluster` response.
fn own_status(cluster: &Cluster, id: u64) -> Option<serde_json::Value> {
    let view = cluster.client(id).get("/v1/cluster").ok()?.json();
    let nodes = view["nodes"].as_array()?;
    nodes.iter().find(|node| node["id"] == id).cloned()
}

/// Makes a node checkpoint everything submitted so far.
#[track_caller]
fn write_checkpoint(cluster: &Cluster, id: u64) {
    // First do a linearizable read, which makes a follower apply every acknowledged write.
    cluster.client(id).query("/v1/stats");
    wait_for("a checkpoint", || {
        let response = cluster
            .client(id)
            .post("/v1/lifecycle/checkpoint", &json!({}));
        response
            .ok()
            .filter(|response| response.status == 200)
            .map(drop)
    });
}

fn store(node: &Node) -> PathBuf {
    node.dir.join("state/state.redb")
}

fn log(node: &Node) -> PathBuf {
    node.dir.join("log.append")
}

/// Flips a bit in the last byte of every occurrence of `text`, in live and freed pages alike.
#[track_caller]
fn flip_bits(path: &Path, text: &str) {
    let bytes = fs::read(path).unwrap();
    let text = text.as_bytes();
    let offsets = memchr::memmem::find_iter(&bytes, text);
    let file = File::options().write(true).open(path).unwrap();
    let mut flipped = 0;
    for at in offsets {
        let at = at + text.len() - 1;
        file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        flipped += 1;
    }
    assert!(flipped > 0, "the text does not occur in {}", path.display());
}

fn verify(dir: &Path) -> Output {
    let mut command = binary();
    command.args(["log", "verify", "--data"]).arg(dir);
    command.output().unwrap()
}

/// Returns the findings of `log verify`, empty if there are none. Asserts that the command does not
/// panic.
#[track_caller]
fn findings(dir: &Path) -> String {
    let output = verify(dir);
    let out = text(&output.stdout);
    let err = text(&output.stderr);
    let expected = i32::from(!out.is_empty());
    assert_eq!(output.status.code(), Some(expected), "{out}\n{err}");
    assert!(!err.contains("panicked"), "{err}");
    out
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Waits for a corrupted node to exit with recovery advice, starting it first if it is stopped.
/// Returns its log since that start. For a running node, returns the whole log, because it may have
/// found the corruption already.
#[track_caller]
fn wait_fatal_exit(cluster: &mut Cluster, id: u64) -> String {
    let node = cluster.node(id);
    let mut before = 0;
    if !node.is_started() {
        before = node.logs().len();
        node.start();
    }
    let status = node.wait_exit();
    let logs = node.logs().split_off(before);
    assert_eq!(status.code(), Some(1), "{logs}");
    assert!(
        !logs.contains("panicked") && !logs.contains("backtrace"),
        "{logs}"
    );
    let advice = ["replace this node", "let a node with a new id"];
    assert!(advice.iter().any(|hint| logs.contains(hint)), "{logs}");
    logs
}

/// Asserts that the remaining nodes agree, serve reads and accept writes.
#[track_caller]
fn assert_others_healthy(cluster: &Cluster, without: u64, name: &str) {
    cluster.wait_ready();
    for node in cluster.nodes.iter().filter(|node| node.is_started()) {
        let mut client = node.client();
        let due = now_ms() + 86_400_000;
        let new = format!("{name}-{}", node.id);
        submit_until_acked(&mut client, &task(&new, due, closed_url()));
        for n in (0..TASKS).step_by(37) {
            assert_eq!(read(&mut client, &id(n)).status, 200, "{}", id(n));
        }
    }
    assert!(
        cluster
            .nodes
            .iter()
            .any(|node| node.id == without && !node.is_started())
    );
    assert_same_state(cluster);
}

/// Returns a follower, whose loss causes no election.
fn follower(cluster: &Cluster) -> u64 {
    cluster.wait_ready() % 3 + 1
}

/// The scrub (background integrity check) completes its passes on a healthy cluster under load and
/// finds nothing.
#[test]
fn scrub_of_healthy_cluster_finds_nothing() {
    let mut cluster = cluster();
    for round in 1..=2 {
        submit_far(&cluster, round % 3 + 1, round * 1_000..round * 1_000 + 200);
        let rounds = |node: u64| own_status(&cluster, node)?["scrub"]["passes"].as_u64();
        let before = wait_for("the node", || rounds(2));
        wait_for("two more passes", || {
            (rounds(2)? >= before + 2).then_some(())
        });
    }
    for node in 1..=3 {
        let scrub = wait_for("a complete pass", || {
            let scrub = own_status(&cluster, node)?["scrub"].clone();
            let is_complete = scrub["finished_at"].is_string();
            (is_complete && scrub["bytes"].as_u64()? > 100_000).then_some(scrub)
        });
        assert_eq!(scrub["findings"], 0, "{scrub}");
        let metrics = cluster.client(node).get("/metrics").unwrap().text();
        assert!(
            metrics.contains("horolog_scrub_findings_total 0"),
            "{metrics}"
        );
        let passes = metrics
            .lines()
            .find(|l| l.starts_with("horolog_scrub_passes_total "));
        assert!(passes.is_some_and(|l| !l.ends_with(" 0")), "{metrics}");
    }
    assert_same_state(&cluster);

    write_checkpoint(&cluster, 2);
    cluster.node(2).kill();
    let dir = cluster.node(2).dir.clone();
    assert_eq!(findings(&dir), "");
    let histories = export(&dir, &["--history"]);
    assert_eq!(histories.len() as u64, TASKS + 2 * 200);
    for history in &histories {
        assert_eq!(
            (&history["stage"], &history["event"]["kind"]),
            (&"scheduled".into(), &"submitted".into())
        );
    }
    let entries = export(&dir, &[]);
    let mut members = entries.iter().filter(|entry| entry["kind"] == "membership");
    let members = &members.next_back().unwrap()["members"];
    assert_eq!(members["nodes"].as_object().unwrap().len(), 3, "{members}");
    let peer = cluster.node(3).peer.to_string();
    assert_eq!(members["nodes"]["3"]["peer"], peer.as_str(), "{members}");
}

/// Returns the parsed lines of `log export`.
fn export(dir: &Path, flags: &[&str]) -> Vec<serde_json::Value> {
    let mut command = binary();
    command.args(["log", "export"]).arg(dir).args(flags);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    let out = text(&output.stdout);
    let lines = out.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

#[test]
fn detects_bit_flip_in_store_and_replaces_node() {
    let mut cluster = cluster();
    let victim = follower(&cluster);
    cluster.node(victim).kill();
    let path = store(cluster.node(victim));
    flip_bits(&path, &id(0));
    let logs = wait_fatal_exit(&mut cluster, victim);
    println!("{}", logs.lines().last().unwrap_or_default());
    assert_others_healthy(&cluster, victim, "without");
    let found = findings(&cluster.node(victim).dir.clone());
    assert!(found.contains("store: "), "{found}");

    let mut fourth = Node::new(cluster.root(), 4);
    let peer = cluster.node(victim % 3 + 1).peer.to_string();
    fourth.args = vec!["--join".into(), peer];
    fourth.env = cluster.node(victim).env.clone();
    fourth.start();
    cluster.nodes.push(fourth);
    assert_others_healthy(&cluster, victim, "with-4");
}

#[test]
fn detects_bit_flip_in_log_at_startup() {
    let mut cluster = cluster();
    let victim = follower(&cluster);
    // Corrupt the log after a clean stop here, and after a kill below, because the storage engine
    // opens its file differently in each case.
    let stopped = cluster.node(victim).terminate();
    assert!(stopped.success());
    let path = log(cluster.node(victim));
    let original = fs::read(&path).unwrap();
    flip_bits(&path, &id(5));
    let logs = wait_fatal_exit(&mut cluster, victim);
    assert!(logs.contains("corrupt"), "{logs}");
    let found = findings(&cluster.node(victim).dir.clone());
    assert!(found.starts_with("log: "), "{found}");

    fs::write(&path, original).unwrap();
    cluster.node(victim).start();
    cluster.wait_ready();
    cluster.node(victim).kill();
    flip_bits(&path, &id(5));
    wait_fatal_exit(&mut cluster, victim);
    assert_others_healthy(&cluster, victim, "without");
}

#[test]
fn detects_truncated_files() {
    let mut cluster = cluster();
    let victim = follower(&cluster);
    for file in [store, log] {
        let path = file(cluster.node(victim));
        // After a crash redb accepts the loss of unused pages at the end, so stop cleanly for it.
        if path == store(cluster.node(victim)) {
            assert!(cluster.node(victim).terminate().success())
        } else {
            cluster.node(victim).kill()
        }
        let original = fs::read(&path).unwrap();
        for length in [0, 1_000, original.len() / 2, original.len() - BLOCK] {
            let file = File::options().write(true).open(&path).unwrap();
            file.set_len(length as u64).unwrap();
            let logs = wait_fatal_exit(&mut cluster, victim);
            assert!(logs.contains("corrupt"), "{length}: {logs}");
            let found = findings(&cluster.node(victim).dir.clone());
            assert!(!found.is_empty(), "cut to {length}");
            fs::write(&path, &original).unwrap();
        }
        // With its file restored, the node runs again.
        cluster.node(victim).start();
        cluster.wait_ready();
    }
    assert_same_state(&cluster);
}

/// After a crash, the store's file may end with pages that nothing uses, so not every truncation
/// loses data. The node must either stop or have the whole state.
#[test]
fn store_truncated_after_a_crash_is_rejected_or_whole() {
    let mut cluster = cluster();
    let victim = follower(&cluster);
    let dir = cluster.node(victim).crash();
    let path = store(cluster.node(victim));
    let original = fs::read(&path).unwrap();
    let blocks = original.len() / BLOCK;
    let mut shortest_accepted = blocks;
    for length in [blocks - 1, blocks * 3 / 4, blocks / 2, blocks / 4, 2, 0] {
        let truncated = &original[..length * BLOCK];
        fs::write(&path, truncated).unwrap();
        if findings(&dir).is_empty() {
            shortest_accepted = length;
            continue;
        }
        fs::write(&path, truncated).unwrap();
        let logs = wait_fatal_exit(&mut cluster, victim);
        assert!(logs.contains("corrupt"), "{length} blocks: {logs}");
    }
    assert!(shortest_accepted > 2);
    fs::write(&path, &original[..shortest_accepted * BLOCK]).unwrap();
    cluster.node(victim).start();
    cluster.wait_ready();
    assert_same_state(&cluster);
    assert!(cluster.node(victim).terminate().success());
    assert_eq!(findings(&dir), "");
}

/// Simulates a lost disk write: one block of a node's file is reset to the content that it had when
/// the node was stopped earlier.
#[test]
fn detects_stale_block() {
    let mut cluster = cluster();
    let victim = follower(&cluster);
    for (file, name) in [(store as fn(&Node) -> PathBuf, "store"), (log, "log")] {
        assert!(cluster.node(victim).terminate().success());
        let path = file(cluster.node(victim));
        let earlier = fs::read(&path).unwrap();
        cluster.node(victim).start();
        cluster.wait_ready();
        let from = if name == "store" { 2_000 } else { 3_000 };
        submit_far(&cluster, victim, from..from + 200);
        write_checkpoint(&cluster, victim);
        assert!(cluster.node(victim).terminate().success());
        let later = fs::read(&path).unwrap();
        let blocks = earlier.len().min(later.len()) / BLOCK;
        let at = |n: usize| n * BLOCK..(n + 1) * BLOCK;
        let changed = (1..blocks).filter(|n| earlier[at(*n)] != later[at(*n)]);
        let mut tried = 0;
        let mut hit = None;
        for n in changed {
            let mut stale = later.clone();
            stale[at(n)].copy_from_slice(&earlier[at(n)]);
            fs::write(&path, &stale).unwrap();
            tried += 1;
            if !findings(&cluster.node(victim).dir.clone()).is_empty() {
                hit = Some(stale);
                break;
            }
            // No corruption was detected, so the reverted block must be unused. Restore the whole
            // file before trying the next block, because opening the file has modified it.
            fs::write(&path, &later).unwrap();
        }
        println!("{name}: detected after trying {tried} changed blocks");
        fs::write(&path, hit.expect("a live block had changed")).unwrap();
        wait_fatal_exit(&mut cluster, victim);
        fs::write(&path, &later).unwrap();
        cluster.node(victim).start();
        cluster.wait_ready();
    }
    cluster.node(victim).kill();
    assert_others_healthy(&cluster, victim, "without");
}

/// The node serves from memory, so only the scrub (background integrity check) can notice a bit
/// flip on disk.
#[test]
fn scrub_detects_bit_rot_in_store() {
    let mut cluster = cluster();
    let victim = follower(&cluster);
    let path = store(cluster.node(victim));
    flip_bits(&path, &id(0));
    let logs = wait_fatal_exit(&mut cluster, victim);
    assert!(
        logs.contains("the scrub found corruption in the store"),
        "{logs}"
    );
    assert!(
        logs.contains("of state.redb do not match what was written"),
        "{logs}"
    );
    assert_others_healthy(&cluster, victim, "without");
}

#[test]
fn scrub_detects_bit_rot_in_leader_log() {
    let mut cluster = cluster();
    let victim = cluster.wait_ready();
    let path = log(cluster.node(victim));
    flip_bits(&path, &id(200));
    let logs = wait_fatal_exit(&mut cluster, victim);
    assert!(logs.contains("corruption in the log"), "{logs}");
    assert!(
        logs.contains("of log.append do not match what was written"),
        "{logs}"
    );
    assert_others_healthy(&cluster, victim, "without");
}

#[test]
fn detects_missing_block() {
    const BLOCKS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("blocks");
    let mut cluster = cluster();
    let victim = follower(&cluster);
    assert!(cluster.node(victim).terminate().success());
    assert_eq!(findings(&cluster.node(victim).dir.clone()), "");
    {
        let db = Database::open(store(cluster.node(victim))).unwrap();
        let txn = db.begin_write().unwrap();
        // A block's key is a segment id and its last key. Remove the one that ends the id index.
        let last_id = format!("\0{}", id(TASKS - 1));
        let keep = |key: &[u8], _: &[u8]| !key.ends_with(last_id.as_bytes());
        txn.open_table(BLOCKS).unwrap().retain(keep).unwrap();
        txn.commit().unwrap();
    }
    let found = findings(&cluster.node(victim).dir.clone());
    assert!(found.contains("corrupt on disk (missing)"), "{found}");
    let logs = wait_fatal_exit(&mut cluster, victim);
    assert!(logs.contains("corrupt on disk (missing)"), "{logs}");
    assert_others_healthy(&cluster, victim, "without");
}

/// Replaying a real node's Raft log from the beginning, and from each checkpoint, must give the
/// same state hash (invariant I-27 in docs/internals/testing.md).
#[test]
fn replay_from_zero_and_from_checkpoint_agree() {
    let mut cluster = cluster();
    let node = follower(&cluster);
    let mut hashes = Vec::new();
    for round in 1..=3 {
        let last = round * 1_000 + 150;
        submit_far(&cluster, node, round * 1_000..last + 1);
        // A write that the other two nodes acknowledged may not have reached this node yet.
        wait_for("this node to apply the last submit", || {
            let read = cluster
                .client(node)
                .get(&format!("/v1/tasks/test/{}", id(last)));
            read.ok()
                .filter(|response| response.status == 200)
                .map(drop)
        });
        if round == 2 {
            write_checkpoint(&cluster, node);
        }
        cluster.node(node).kill();
        let dir = cluster.node(node).dir.clone();
        let output = verify(&dir);
        let out = text(&output.stdout);
        let err = text(&output.stderr);
        assert!(output.status.success(), "{out}{err}");
        let replay = err
            .lines()
            .find(|line| line.starts_with("replay: "))
            .unwrap();
        println!("{replay}");
        assert!(!replay.contains("matches at 0 "), "{replay}");
        assert!(
            replay.contains("; a replay from the start matches at "),
            "{replay}"
        );
        hashes.push(replay.split("state hash ").nth(1).unwrap()[..32].to_owned());
        cluster.node(node).start();
        cluster.wait_ready();
    }
    // Check only that the first two rounds of writes gave different states. The kill may have lost
    // the last round from this node's log, but not the rounds before its checkpoint.
    assert_ne!(hashes[0], hashes[1], "each round has a different state");
    assert_same_state(&cluster);
}
