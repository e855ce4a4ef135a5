//! Nodes with different `raft.timing`, as during a rolling change of that setting in a cluster that
//! does not replicate its timing yet.

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::task_helpers::{submit_all, submit_until_acked, task};
use crate::support::{now_ms, sleep_for, wait_for};
use horolog::raft::Timing;
use serde_json::json;

/// Id of the only node that has `raft.timing = steady`. The others use `fast`.
const STEADY: u64 = 1;

fn start(leader: u64) -> Cluster {
    let mut cluster = Cluster::new(3)
        .set("HOROLOG_CLUSTER_FEATURE_LEVEL", 8)
        .set("HOROLOG_CALLBACKS_PER_TARGET", 1);
    for id in [2, 3] {
        cluster
            .node(id)
            .env
            .push(("HOROLOG_RAFT_TIMING".into(), "fast".into()));
    }
    let cluster = cluster.start();
    wait_for("the chosen leader, and shards on every node", || {
        let moved = cluster
            .client(1)
            .post("/v1/cluster/lead", &json!({ "node": leader }));
        (moved.ok()?.json()["shards"]["owned"].as_object()?.len() == 3).then_some(())
    });
    // Wait until the leases granted under earlier leaders have expired, and until nodes no longer
    // refuse to vote because of the recent leadership transfer.
    sleep_for(Timing::Steady.owner_lease() * 3 / 2);
    cluster
}

#[test]
fn fast_followers_wait_for_the_read_lease_of_a_steady_leader() {
    let mut cluster = start(STEADY);
    let receiver = Receiver::start();
    let write = |cluster: &Cluster, node, id| {
        submit_until_acked(
            &mut cluster.client(node),
            &task(id, now_ms(), &receiver.url),
        );
    };
    let renewed_ms = wait_for("a commit under the steady leader", || {
        cluster
            .client(2)
            .post("/v1/cluster/lead", &json!({ "node": STEADY }))
            .ok()?;
        let before_ms = now_ms();
        write(&cluster, STEADY, "before");
        (cluster.agreed_leader() == Some(STEADY)).then_some(before_ms)
    });
    cluster.node(STEADY).pause();
    wait_for("a new leader", || {
        cluster.view(2)["leader"]
            .as_u64()
            .filter(|id| *id != STEADY)
    });
    // The paused leader must not be replaced before its lease ends. This is a lower bound, so a
    // slow machine cannot violate it.
    let elapsed_ms = u128::from(now_ms() - renewed_ms);
    assert!(
        elapsed_ms >= Timing::Steady.owner_lease().as_millis(),
        "replaced after {elapsed_ms} ms"
    );
    write(&cluster, 2, "after");
    cluster.node(STEADY).resume();
    assert_ne!(cluster.node(STEADY).get("/v1/tasks/test/after").status, 404);

    let warning = "raft.timing differs";
    assert!(
        cluster
            .nodes
            .iter()
            .all(|node| node.logs().contains(warning))
    );
    let status = |cluster: &mut Cluster| cluster.node(2).cli(&["cluster", "status"]).stdout;
    assert!(status(&mut cluster).contains("node 1 uses steady, node 2 uses fast"));
    let mut cluster = cluster.fast();
    assert!(cluster.node(STEADY).terminate().success());
    cluster.node(STEADY).start();
    cluster.wait_ready();
    wait_for("the warning to clear", || {
        (!status(&mut cluster).contains(warning)).then_some(())
    });
}

#[test]
fn steady_owner_stops_when_the_lease_of_a_fast_leader_ends() {
    let mut cluster = start(2);
    let receiver = Receiver::start();
    let url = receiver.on("/gate", |_| Reply::Gate);
    let tasks: Vec<_> = (0..60)
        .map(|n| task(&n.to_string(), now_ms(), &url))
        .collect();
    submit_all(&mut cluster.client(2), &tasks);
    let calls = || {
        receiver
            .seen("/gate")
            .iter()
            .filter(|call| call.node == STEADY)
            .count()
    };
    wait_for("a call that blocks the others", || {
        (calls() > 0).then_some(())
    });
    cluster.node(2).pause();
    cluster.node(3).pause();
    // This node is now cut off from the other two. Wait long enough that a leader with the `fast`
    // Raft timeouts could have reassigned its shards. After that, it must start no more deliveries.
    sleep_for(Timing::Fast.owner_lease() * 2);
    let before = calls();
    receiver.open("/gate");
    sleep_for(Timing::Fast.owner_lease() * 2);
    assert_eq!(calls(), before, "calls began without a lease");
    cluster.node(2).resume();
    cluster.node(3).resume();
    receiver.wait_tasks(tasks.len());
}
