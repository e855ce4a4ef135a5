//! The procedures of `docs/guides/operating.md` on a cluster under load: replacing and removing
//! nodes, transferring leadership, and recovering from quorum loss.
//!
//! Each test prints its measurements: `tests/all --test nodes admin_operations:: -- --nocapture`.

use crate::support::background_load::{Load, SMALL};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::node_process::{Node, binary};
use crate::support::redelivery_checks::assert_redeliveries_explained;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{submit_all, submit_until_acked, task, wait_all_done};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Runs `horolog cluster ARGS` against a node. Returns its JSON output, or its stderr on failure.
fn run_cluster_command(through: &Node, args: &[&str]) -> Result<Value, String> {
    let output = binary()
        .arg("cluster")
        .args(args)
        .args(["--json", "--server", &format!("http://{}", through.http)])
        .output()
        .unwrap();
    match output.status.code() {
        Some(0) => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        Some(1) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        other => panic!("exit status {other:?}: {output:?}"),
    }
}

fn ids(view: &Value) -> Vec<u64> {
    let nodes = view["nodes"].as_array().unwrap();
    nodes.iter().map(|n| n["id"].as_u64().unwrap()).collect()
}

#[test]
fn replaces_every_node_under_load() {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    for id in 4..=6 {
        cluster.nodes.push(Node::new(cluster.root(), id));
    }
    let load = Load::start(&cluster, &receiver, SMALL);
    for old in 1..=3 {
        // Start a new node whose peer list has the current members and itself. It waits until it is
        // added to the cluster.
        let new = old + 3;
        let list: Vec<String> = (old..=new)
            .map(|id| format!("{id}={}", cluster.node(id).peer))
            .collect();
        cluster.node(new).args = vec!["--cluster".into(), list.join(",")];
        cluster.node(new).start();
        // Make node 2 the leader and kill it, to test replacing a dead leader.
        if old == 2 {
            cluster.operate(3, &["lead", "2"]);
            cluster.node(2).kill();
        }
        let peer = cluster.node(new).peer.to_string();
        let view = cluster.operate(
            new - 1,
            &["replace", &old.to_string(), &new.to_string(), &peer],
        );
        assert!(
            ids(&view).contains(&new) && !ids(&view).contains(&old),
            "{view}"
        );
        let gone = cluster.node(old);
        if gone.is_started() {
            assert_eq!(gone.wait_exit().code(), Some(1));
            let logs = gone.logs();
            assert!(logs.contains("no longer a member of its cluster"), "{logs}");
            assert!(logs.contains("draining this node"), "no handover: {logs}");
        }
        cluster.wait_ready();
    }
    load.advance();
    load.finish(&cluster);
    receiver.assert_timely_and_ordered();
}

#[test]
fn removal_requires_remaining_quorum() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let down = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    cluster.node(down).kill();
    let at = |cluster: &Cluster, id: u64| cluster.nodes.iter().position(|n| n.id == id).unwrap();

    let through = at(&cluster, leader);
    // Wait until the leader has noticed that a node is down. Before that, it would allow the
    // removal.
    wait_for("the shards of the lost node to move", || {
        cluster.view(leader)["shards"]["owned"][down.to_string()]
            .is_null()
            .then_some(())
    });
    cluster.wait_seen_down(leader, down);
    let error =
        run_cluster_command(&cluster.nodes[through], &["remove", &other.to_string()]).unwrap_err();
    assert!(error.contains("only 1 of the"), "{error}");
    let error = run_cluster_command(&cluster.nodes[through], &["remove", "9"]).unwrap_err();
    assert!(error.contains("node 9 is not a member"), "{error}");

    let view =
        run_cluster_command(&cluster.nodes[through], &["remove", &down.to_string()]).unwrap();
    assert_eq!(ids(&view).len(), 2, "{view}");
    // The node learns of its removal when it restarts. Its exit status lets a supervisor tell that
    // from a crash.
    let status = ("HOROLOG_NODE_REMOVED_STATUS".into(), "3".into());
    cluster.node(down).env.push(status);
    cluster.node(down).start();
    assert_eq!(cluster.node(down).wait_exit().code(), Some(3));
    let logs = cluster.node(down).logs();
    assert!(logs.contains("no longer a member of its cluster"), "{logs}");
    assert!(logs.contains("rejoin with a new --id and --join"), "{logs}");

    // The leader can remove itself. The last node cannot be removed.
    let leader = cluster.wait_ready();
    let through = at(&cluster, leader);
    let view =
        run_cluster_command(&cluster.nodes[through], &["remove", &leader.to_string()]).unwrap();
    assert_eq!(ids(&view).len(), 1, "{view}");
    assert_eq!(cluster.node(leader).wait_exit().code(), Some(1));
    let last = cluster.wait_ready();
    let through = at(&cluster, last);
    let error =
        run_cluster_command(&cluster.nodes[through], &["remove", &last.to_string()]).unwrap_err();
    assert!(error.contains("the only voter"), "{error}");
    let mut client = cluster.client(last);
    let task = task("after", now_ms() + 200, &receiver.url);
    submit_until_acked(&mut client, &task);
    receiver.wait_tasks(1);
}

/// Invariant I-16 in docs/internals/testing.md: the attempts in flight on a removed node are
/// redispatched without waiting for their timeout.
#[test]
fn redispatches_attempts_of_removed_node() {
    const COUNT: usize = 24;
    let receiver = Receiver::start();
    let hangs = Reply::Hang;
    let tasks: Vec<Value> = (0..COUNT)
        .map(|n| {
            let id = format!("t-{n}");
            receiver.script(&id, vec![hangs.clone(), Reply::Status(200)]);
            let mut task = task(&id, now_ms(), &receiver.url);
            task["target"]["http"]["timeout"] = "10m".into();
            task
        })
        .collect();
    let cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    crate::shard_ownership::wait_balanced(&cluster, 1, &[1, 2, 3]);
    submit_all(&mut cluster.client(leader), &tasks);
    receiver.wait_tasks(COUNT);
    let arrivals = receiver.arrivals().into_iter();
    let first = arrivals.filter(|a| a.attempt == 1);
    let mut in_flight: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    first.for_each(|a| in_flight.entry(a.node).or_default().push(a.id));
    in_flight.remove(&leader);
    let (gone, task_ids) = in_flight
        .pop_first()
        .expect("a follower has attempts in flight");

    let through = cluster.nodes.iter().find(|n| n.id == leader).unwrap();
    run_cluster_command(through, &["remove", &gone.to_string()]).unwrap();
    wait_for("the attempts to be redispatched", || {
        let counts = receiver.delivery_counts();
        task_ids.iter().all(|id| counts[id] == 2).then_some(())
    });
    let again = receiver.arrivals().into_iter().filter(|a| a.attempt == 2);
    assert!(again.clone().all(|a| a.node != gone));
    assert_eq!(
        again.count(),
        task_ids.len(),
        "attempts on other nodes are unaffected"
    );
}

#[test]
fn transfers_leadership_under_load() {
    const ROUNDS: u64 = 6;
    let receiver = Receiver::start();
    let cluster = Cluster::new(3).start();
    let load = Load::start(&cluster, &receiver, SMALL);
    for round in 0..ROUNDS {
        let to = cluster.wait_ready() % 3 + 1;
        let view = cluster.operate(round % 3 + 1, &["lead", &to.to_string()]);
        assert_eq!(view["leader"], to, "{view}");
    }
    let leader = cluster.wait_ready();
    assert_ne!(
        cluster.operate(1, &["lead"])["leader"],
        leader,
        "without a target, another node is chosen"
    );
    load.advance();
    load.finish(&cluster);
    receiver.assert_timely_and_ordered();
}

/// A leadership transfer cannot be undone within a term, so a failed one must end in a new
/// election.
#[test]
fn recovers_from_failed_leadership_transfer() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let to = leader % 3 + 1;
    cluster.node(to).freeze();
    // Request a transfer to the frozen node. Its last heartbeat is still recent, so the leader
    // attempts the transfer.
    let through = cluster.nodes.iter().find(|n| n.id == leader).unwrap();
    let error = run_cluster_command(through, &["lead", &to.to_string()]).unwrap_err();
    println!("{error}");
    let mut client = cluster.client(leader);
    let task = task("meanwhile", now_ms() + 200, &receiver.url);
    submit_until_acked(&mut client, &task);
    receiver.wait_tasks(1);
    cluster.node(to).resume();
    cluster.wait_ready();
    wait_all_done(cluster.clients(), 1);
    assert_same_state(&cluster);
}

#[test]
fn recovers_from_single_survivor_and_regrows() {
    const TASKS: u64 = 60;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let url = &receiver.url;
    // Half of the tasks complete before the quorum is lost. The others belong to a paused
    // application, so they are still pending at the recovery.
    let tasks: Vec<Value> = (0..TASKS)
        .map(|n| task(&format!("t-{n:03}"), now_ms(), url))
        .collect();
    let (early, held) = tasks.split_at(tasks.len() / 2);
    let survivor = 1;
    submit_all(&mut cluster.client(survivor), early);
    wait_all_done(cluster.clients(), TASKS / 2);
    let delivered = receiver.delivery_counts();
    cluster
        .node(survivor)
        .post("/v1/apps/test/pause", &json!({}))
        .expect(200);
    submit_all(&mut cluster.client(survivor), held);
    assert_same_state(&cluster);
    cluster.operate(survivor, &["run", "checkpoint"]);
    for id in 1..=3 {
        cluster.node(id).kill();
    }
    cluster.node(2).wipe();
    let recover = |flags: &[&str]| {
        let dir = &cluster.nodes[0].dir;
        let output = binary()
            .arg("recover")
            .arg(dir)
            .args(flags)
            .output()
            .unwrap();
        let text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        (output.status.code(), text.into_owned())
    };
    let (status, text) = recover(&[]);
    assert_eq!(status, Some(1), "{text}");
    for part in ["LOST", "other members: 2 (", "3 (", "pass --accept-loss"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let (status, text) = recover(&["--accept-loss"]);
    assert_eq!(status, Some(0), "{text}");

    cluster.node(survivor).start();
    assert_eq!(cluster.wait_ready(), survivor);
    assert_eq!(ids(&cluster.view(survivor)), [survivor]);
    // A lost node that returns after all can neither join the new cluster nor serve requests.
    cluster.node(3).start();
    wait_for("the old node to be rejected", || {
        let logs = cluster.node(3).logs();
        logs.contains("belongs to another cluster").then_some(())
    });
    let ready = wait_for("its API", || cluster.client(3).get("/readyz").ok());
    assert_eq!(ready.status, 503);
    cluster.node(3).kill();
    cluster.nodes.truncate(1);

    let peer = cluster.nodes[0].peer.to_string();
    for id in [4, 5] {
        let mut node = Node::new(cluster.root(), id);
        node.args = vec!["--join".into(), peer.clone()];
        node.env = cluster.nodes[0].env.clone();
        node.start();
        cluster.nodes.push(node);
    }
    wait_for("three voters", || {
        let view = cluster.view(survivor);
        let voters = view["nodes"]
            .as_array()?
            .iter()
            .filter(|n| n["role"] != "learner");
        (voters.count() == 3).then_some(())
    });
    cluster
        .node(survivor)
        .post("/v1/apps/test/resume", &json!({}))
        .expect(200);
    receiver.wait_tasks(TASKS as usize);
    wait_all_done(cluster.clients(), TASKS);
    receiver.assert_timely_and_ordered();
    assert_same_state(&cluster);
    assert_redeliveries_explained(&cluster, &receiver);
    let counts = receiver.delivery_counts();
    assert!(
        delivered.iter().all(|(id, count)| counts[id] == *count),
        "no completed task is delivered again"
    );
}
