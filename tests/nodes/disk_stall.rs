//! Tests that a node whose disk is full or hangs hands its work to other nodes, reports the
//! problem, and takes work again once the disk recovers.

use crate::disk_full::LoopDisk;
use crate::support::child_process::SpawnGuarded as _;
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::binary;
use crate::support::task_helpers::{APP, submit, submit_until_acked, task};
use crate::support::{now_ms, wait_for};
use serde_json::json;
use std::collections::BTreeSet;

/// Id of the node whose data is on a small disk that the tests fill or freeze.
const VICTIM: u64 = 3;
/// Number of tasks and of queues to create. It is large enough that every node is responsible for
/// some.
const COUNT: usize = 16;

fn start(disk: &LoopDisk, engine: &str, leader: u64) -> Cluster {
    let mut cluster = Cluster::new(3).set("HOROLOG_LOG_ENGINE", engine);
    cluster.node(VICTIM).dir = disk.node().dir.clone();
    let cluster = cluster.start();
    wait_for("the chosen leader, and shards on the victim", || {
        let moved = cluster
            .client(1)
            .post("/v1/cluster/lead", &json!({ "node": leader }));
        (moved.ok()?.is_ok() && victim_owns_shards(&cluster, 1)).then_some(())
    });
    cluster
}

fn victim_owns_shards(cluster: &Cluster, seen_by: u64) -> bool {
    !cluster.view(seen_by)["shards"]["owned"][VICTIM.to_string()].is_null()
}

fn assert_work_moves_away(cluster: &mut Cluster) {
    let receiver = Receiver::start();
    let mut client = cluster.client(1);
    let queues: Vec<String> = (0..COUNT).map(|n| format!("q{n}")).collect();
    for queue in &queues {
        submit_until_acked(
            &mut client,
            &task(&format!("call-{queue}"), now_ms(), &receiver.url),
        );
        let job = json!({ "app": APP, "id": queue, "target": { "queue": queue } });
        submit_until_acked(&mut client, &job);
    }
    receiver.wait_tasks(COUNT);
    for node in [1, VICTIM] {
        wait_for("the status to show the stall and its consequences", || {
            let view = cluster.view(node);
            let stalled = view["nodes"][2]["stalled"].is_string();
            (stalled && view["leader"].as_u64()? != VICTIM && !victim_owns_shards(cluster, node))
                .then_some(())
        });
    }
    let mut leased = BTreeSet::new();
    wait_for("a task from every queue", || {
        let poll = json!({ "worker": "w", "queues": queues, "max": COUNT });
        let response = client.post("/v1/leases", &poll).ok()?.json();
        leased.extend(
            response["tasks"]
                .as_array()?
                .iter()
                .map(|task| task["id"].to_string()),
        );
        (leased.len() == COUNT).then_some(())
    });
    cluster.node(VICTIM).get("/readyz").expect(503);
    let status = cluster.node(1).cli(&["cluster", "status"]).stdout;
    assert!(status.contains("node 3 is stalled"), "{status}");
    for drain in [true, false] {
        let request = json!({ "node": VICTIM, "drain": drain });
        cluster
            .node(1)
            .post("/v1/cluster/drain", &request)
            .expect(200);
    }
    submit_until_acked(
        &mut cluster.client(VICTIM),
        &task("forwarded", now_ms(), &receiver.url),
    );
    receiver.wait_tasks(COUNT + 1);
}

fn assert_recovers(cluster: &Cluster) {
    cluster.wait_ready();
    wait_for("shards to return", || {
        victim_owns_shards(cluster, VICTIM).then_some(())
    });
}

fn full_disk(engine: &str, leader: u64) {
    let Some(disk) = LoopDisk::create(64) else {
        return;
    };
    let mut cluster = start(&disk, engine, leader);
    let filler = disk.fill();
    // Keep writing until the space that the node has preallocated for its Raft log is used up.
    for n in 0..20 {
        let mut large = task(
            &format!("large-{n}"),
            now_ms() + 86_400_000,
            crate::support::ports::closed_url(),
        );
        large["target"]["http"]["body"] = json!("x".repeat(100_000));
        submit_until_acked(&mut cluster.client(1), &large);
    }
    assert_work_moves_away(&mut cluster);
    std::fs::remove_file(filler).unwrap();
    assert_recovers(&cluster);
}

fn hanging_disk(engine: &str, leader: u64) {
    let Some(disk) = LoopDisk::create(64) else {
        return;
    };
    let mut cluster = start(&disk, engine, leader);
    let frozen = disk.freeze();
    assert_work_moves_away(&mut cluster);
    let poll = json!({ "worker": "w", "queues": ["q0"], "wait": "20s" });
    let polled = cluster.node(VICTIM).post("/v1/leases", &poll);
    let read = cluster
        .client(VICTIM)
        .get(&format!("/v1/tasks/{APP}/forwarded"));
    for response in [polled, read.unwrap()] {
        let text = response.expect(503).text();
        assert!(text.contains("cannot write its log"), "{text}");
    }
    drop(frozen);
    assert_recovers(&cluster);
}

#[test]
fn follower_with_full_disk() {
    full_disk("redb", 1);
}

#[test]
fn leader_with_hanging_disk() {
    hanging_disk("append", VICTIM);
}

#[test]
#[ignore = "soak"]
fn soak_every_fault_engine_and_role() {
    for engine in ["append", "redb"] {
        for leader in [1, VICTIM] {
            full_disk(engine, leader);
            hanging_disk(engine, leader);
        }
    }
}

/// Fills the shared disk of nodes 1 and 2 until node 3 is the leader and owns all shards, and then
/// disables node 3. The other two can still write to their preallocated logs, so they must take
/// over.
fn full_nodes_take_over(hang: bool) {
    let Some((shared, own)) = LoopDisk::create(128).zip(LoopDisk::create(64)) else {
        return;
    };
    let mut cluster = Cluster::new(3);
    cluster.node(VICTIM).dir = own.node().dir.clone();
    for id in [1, 2] {
        cluster.node(id).dir = shared.node().dir.with_extension(id.to_string());
    }
    let mut cluster = cluster.start();
    let set_app = |cluster: &Cluster, action: &str| {
        wait_for(action, || {
            let response = cluster
                .client(1)
                .post(&format!("/v1/apps/{APP}/{action}"), &json!({}));
            response.ok()?.is_ok().then_some(())
        });
    };
    let receiver = Receiver::start();
    set_app(&cluster, "pause");
    for n in 0..COUNT {
        submit_until_acked(
            &mut cluster.client(1),
            &task(&format!("t{n}"), now_ms(), &receiver.url),
        );
    }
    shared.fill_leaving(96 << 10);
    wait_for("the victim to lead and own every shard", || {
        let view = cluster.view(VICTIM);
        let owners = view["shards"]["owned"].as_object()?;
        (view["leader"] == VICTIM && owners.keys().eq([&VICTIM.to_string()])).then_some(())
    });
    let _frozen = hang.then(|| own.freeze());
    if !hang {
        cluster.node(VICTIM).kill();
    }
    set_app(&cluster, "resume");
    receiver.wait_tasks(COUNT);
    wait_for("the shards to leave the victim", || {
        (!victim_owns_shards(&cluster, 1)).then_some(())
    });
}

#[test]
fn nodes_with_full_disks_replace_a_dead_node() {
    full_nodes_take_over(false);
}

#[test]
fn nodes_with_full_disks_replace_a_blocked_leader() {
    full_nodes_take_over(true);
}

#[test]
fn log_verify_does_not_wait_for_disk_space() {
    let Some(disk) = LoopDisk::create(64) else {
        return;
    };
    let mut node = disk.node();
    node.start();
    node.wait_ready();
    node.kill();
    // Empty the state store's file. Opening the store must then initialise it, which needs disk
    // space.
    std::fs::write(node.dir.join("state/state.redb"), "").unwrap();
    disk.fill();
    let mut command = binary();
    command.args(["log", "verify"]).arg(&node.dir);
    let mut verify = command.spawn_guarded().unwrap();
    let status = wait_for("log verify to exit", || verify.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
}

#[test]
fn single_node_reports_its_stall() {
    let Some(disk) = LoopDisk::create(64) else {
        return;
    };
    let mut node = disk.node();
    node.start();
    node.wait_ready();
    let filler = disk.fill();
    wait_for("an idle node to notice its full disk", || {
        let response = node.get("/readyz");
        (response.status == 503 && response.text().contains("disk is full")).then_some(())
    });
    std::fs::remove_file(filler).unwrap();
    node.wait_ready();

    // Submit a task that requires a node label that no node has, so that it stays due and is never
    // delivered.
    let receiver = Receiver::start();
    let mut due = task("due", now_ms(), &receiver.url);
    due["placement"] = json!({ "label": "gpu=yes" });
    submit_until_acked(&mut node.client(), &due);
    let frozen = disk.freeze();
    let blocked = task("blocked", now_ms(), &receiver.url);
    let response = submit(&mut node.client(), &blocked).unwrap();
    assert!(matches!(response.status, 503 | 504), "{}", response.text());
    let explanation = node
        .get(&format!("/v1/tasks/{APP}/due/explain?read=local"))
        .text();
    assert!(explanation.contains("node 1 is stalled"), "{explanation}");
    drop(frozen);
    submit_until_acked(&mut node.client(), &blocked);
    receiver.wait_tasks(1);
}
