//! What operators do to a running cluster: machines are replaced and removed, the lead is moved,
//! while tasks are submitted and fire. The procedures are those of `docs/operating.md`.
//!
//! Each test prints its figures: `cargo test --test nodes operating:: -- --nocapture`.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::explained::assert_explained;
use crate::support::load::{Load, SMALL};
use crate::support::node::{Node, binary};
use crate::support::receiver::{Receiver, Reply};
use crate::support::work::{submit_all, submit_surely, task, wait_all_done};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// What a `horolog cluster …` line said through a node: its answer, or its complaint.
fn cluster_verb(through: &Node, args: &[&str]) -> Result<Value, String> {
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
fn every_machine_is_replaced_by_a_new_one_under_load() {
    let receiver = Receiver::slow();
    let mut cluster = Cluster::new(3).start();
    for id in 4..=6 {
        cluster.nodes.push(Node::new(cluster.root(), id));
    }
    let load = Load::start(&cluster, &receiver, SMALL);
    for old in 1..=3 {
        // The new node lists the members and itself, and waits to be added.
        let new = old + 3;
        let list: Vec<String> = (old..=new)
            .map(|id| format!("{id}={}", cluster.node(id).peer))
            .collect();
        cluster.node(new).args = vec!["--cluster".into(), list.join(",")];
        cluster.node(new).start();
        // The second one is replaced after it has died as the leader.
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
        if gone.runs() {
            assert_eq!(gone.exits().code(), Some(1));
            let said = gone.said();
            assert!(said.contains("no member of its cluster any more"), "{said}");
        }
        cluster.wait_ready();
    }
    load.advance();
    load.finish(&cluster);
    receiver.assert_sound();
}

#[test]
fn nodes_are_removed_as_long_as_a_majority_answers() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let (away, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.node(away).kill();
    let at = |cluster: &Cluster, id: u64| cluster.nodes.iter().position(|n| n.id == id).unwrap();

    let through = at(&cluster, leader);
    // The leader would grant the removal until it has noticed the loss.
    wait_for("the shards of the lost node to move", || {
        cluster.view(leader)["shards"]["owned"][away.to_string()]
            .is_null()
            .then_some(())
    });
    cluster.wait_seen_down(leader, away);
    let why = cluster_verb(&cluster.nodes[through], &["remove", &other.to_string()]).unwrap_err();
    assert!(why.contains("only 1 answer"), "{why}");
    let why = cluster_verb(&cluster.nodes[through], &["remove", "9"]).unwrap_err();
    assert!(why.contains("node 9 is no member"), "{why}");

    let view = cluster_verb(&cluster.nodes[through], &["remove", &away.to_string()]).unwrap();
    assert_eq!(ids(&view).len(), 2, "{view}");
    // It did not hear of it; it is told when it comes back. A supervisor can tell that from a crash.
    let status = ("HOROLOG_NODE_REMOVED_STATUS".into(), "3".into());
    cluster.node(away).env.push(status);
    cluster.node(away).start();
    assert_eq!(cluster.node(away).exits().code(), Some(3));
    let said = cluster.node(away).said();
    assert!(said.contains("no member of its cluster any more"), "{said}");
    assert!(
        said.contains("come back with a new --id and --join"),
        "{said}"
    );

    // The leader itself, asked through itself; then the last one, in vain.
    let leader = cluster.wait_ready();
    let through = at(&cluster, leader);
    let view = cluster_verb(&cluster.nodes[through], &["remove", &leader.to_string()]).unwrap();
    assert_eq!(ids(&view).len(), 1, "{view}");
    assert_eq!(cluster.node(leader).exits().code(), Some(1));
    let last = cluster.wait_ready();
    let through = at(&cluster, last);
    let why = cluster_verb(&cluster.nodes[through], &["remove", &last.to_string()]).unwrap_err();
    assert!(why.contains("the only voter"), "{why}");
    let mut client = cluster.client(last);
    let task = task("after", now_ms() + 200, &receiver.url);
    submit_surely(&mut client, &task);
    receiver.wait_tasks(1);
}

/// I-16: what a node had begun when it was removed ends all the same, and nobody waits for its
/// time-out.
#[test]
fn what_a_removed_node_had_begun_is_begun_elsewhere() {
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
    crate::spread::wait_spread(&cluster, 1, &[1, 2, 3]);
    submit_all(&mut cluster.client(leader), &tasks);
    receiver.wait_tasks(COUNT);
    let arrivals = receiver.arrivals().into_iter();
    let first = arrivals.filter(|a| a.attempt == 1);
    let mut begun: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    first.for_each(|a| begun.entry(a.node).or_default().push(a.id));
    begun.remove(&leader);
    let (gone, had) = begun.pop_first().expect("a follower was given some");

    let through = cluster.nodes.iter().find(|n| n.id == leader).unwrap();
    cluster_verb(through, &["remove", &gone.to_string()]).unwrap();
    wait_for("their next attempts", || {
        let times = receiver.times();
        had.iter().all(|id| times[id] == 2).then_some(())
    });
    let again = receiver.arrivals().into_iter().filter(|a| a.attempt == 2);
    assert!(again.clone().all(|a| a.node != gone));
    assert_eq!(again.count(), had.len(), "the others' go on as they are");
}

#[test]
fn the_lead_is_moved_to_each_node_under_load() {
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
        "to the fittest other"
    );
    load.advance();
    load.finish(&cluster);
    receiver.assert_sound();
}

/// There is no way back within a term: another one must take it.
#[test]
fn a_lead_that_nobody_takes_comes_back() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let leader = cluster.wait_ready();
    let to = leader % 3 + 1;
    cluster.node(to).freeze();
    // Heard a moment ago, so that it is tried.
    let through = cluster.nodes.iter().find(|n| n.id == leader).unwrap();
    let why = cluster_verb(through, &["lead", &to.to_string()]).unwrap_err();
    println!("{why}");
    let mut client = cluster.client(leader);
    let task = task("meanwhile", now_ms() + 200, &receiver.url);
    submit_surely(&mut client, &task);
    receiver.wait_tasks(1);
    cluster.node(to).resume();
    cluster.wait_ready();
    wait_all_done(cluster.clients(), 1);
    assert_same_state(&cluster);
}

#[test]
fn one_survivor_goes_on_alone_and_grows_again() {
    const TASKS: u64 = 60;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let url = &receiver.url;
    // Half of the tasks complete before the loss. A pause holds the others until after it.
    let tasks: Vec<Value> = (0..TASKS)
        .map(|n| task(&format!("t-{n:03}"), now_ms(), url))
        .collect();
    let (early, held) = tasks.split_at(tasks.len() / 2);
    let survivor = 1;
    submit_all(&mut cluster.client(survivor), early);
    wait_all_done(cluster.clients(), TASKS / 2);
    let delivered = receiver.times();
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
    let recover = |more: &[&str]| {
        let dir = &cluster.nodes[0].dir;
        let output = binary()
            .arg("recover")
            .arg(dir)
            .args(more)
            .output()
            .unwrap();
        let said =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        (output.status.code(), said.into_owned())
    };
    let (status, said) = recover(&[]);
    assert_eq!(status, Some(1), "{said}");
    for part in ["LOST", "the other members: 2 (", "3 (", "say --accept-loss"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let (status, said) = recover(&["--accept-loss"]);
    assert_eq!(status, Some(0), "{said}");

    cluster.node(survivor).start();
    assert_eq!(cluster.wait_ready(), survivor);
    assert_eq!(ids(&cluster.view(survivor)), [survivor]);
    // One of the lost comes back after all: it cannot speak to the new cluster, nor serve.
    cluster.node(3).start();
    wait_for("a refusal", || {
        let said = cluster.node(3).said();
        said.contains("belongs to another cluster").then_some(())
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
    receiver.assert_sound();
    assert_same_state(&cluster);
    assert_explained(&cluster, &receiver);
    let times = receiver.times();
    assert!(
        delivered.iter().all(|(id, count)| times[id] == *count),
        "what was done before is not done again"
    );
}
