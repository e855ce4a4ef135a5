//! Failure counts and alerts survive a failover.

use serde_json::{Value, json};

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{Receiver, Reply};
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{read, submit_until_acked, task};
use crate::support::{now_ms, wait_for};

#[test]
fn notifies_once_per_change_with_a_leader_kill_after_every_task() {
    let receiver = Receiver::start();
    for id in ["a", "b", "c"] {
        receiver.script(id, vec![Reply::Status(410)]);
    }
    let mut cluster = Cluster::new(3).start();
    let app = task("", 0, "")["app"].take();
    let alerts = receiver.url("/alerts");
    let set = [
        "notification",
        "set",
        app.as_str().unwrap(),
        "ops",
        "--failures=2",
        "--url",
        &alerts,
    ];
    wait_for("the rule", || {
        (cluster.node(1).cli(&set).code == Some(0)).then_some(())
    });
    for id in ["a", "b", "c", "d"] {
        let leader = cluster.wait_ready();
        let mut client = cluster.client(leader);
        submit_until_acked(&mut client, &task(id, now_ms(), &receiver.url));
        wait_for("the outcome", || {
            read(&mut client, id).json()["finished_at"]
                .as_str()
                .map(drop)
        });
        cluster.node(leader).kill();
        cluster.node(leader).start();
    }
    let states = wait_for("the recovery", || {
        let mut arrivals = receiver.seen("/alerts");
        // A kill can repeat a delivery, but not a task.
        arrivals.dedup_by_key(|arrival| arrival.id.clone());
        let state = |body: &[u8]| serde_json::from_slice::<Value>(body).unwrap()["state"].take();
        let states: Vec<Value> = arrivals
            .iter()
            .map(|arrival| state(&arrival.body))
            .collect();
        states.contains(&json!("recovered")).then_some(states)
    });
    assert_eq!(states, ["firing", "recovered"]);
    cluster.wait_ready();
    assert_same_state(&cluster);
}
