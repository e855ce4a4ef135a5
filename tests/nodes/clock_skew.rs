//! Tests with nodes whose wall clock is skewed or jumps (invariants I-7, I-11 and I-12 in
//! docs/internals/testing.md). The real binary runs under libfaketime, which leaves the monotonic
//! clock unaffected.

use crate::support::cluster::Cluster;
use crate::support::libfaketime::{faketime, set_fake_clock};
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::replica_consistency::assert_same_state;
use crate::support::task_helpers::{self, APP, submit_spread, task};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Returns the clock skew of `node` as reported by `observer`.
fn skew_ms(cluster: &Cluster, observer: u64, node: u64) -> i64 {
    let nodes = cluster.view(observer)["nodes"].as_array().cloned().unwrap();
    let found = nodes.iter().find(|n| n["id"] == node).unwrap();
    found["clock_skew_ms"].as_i64().unwrap()
}

/// Submits a delayed task through each running node and asserts that its due time is correct by the
/// real clock. Returns the number of tasks.
#[track_caller]
fn assert_delays(cluster: &Cluster, prefix: &str, url: &str) -> u64 {
    let running = cluster.nodes.iter().filter(|node| node.is_started());
    let ids: Vec<u64> = running.map(|node| node.id).collect();
    for &id in &ids {
        let body = json!({
            "app": APP, "id": format!("{prefix}-{id}"), "delay": "1s",
            "target": { "http": { "url": url } }
        });
        let sent = now_ms();
        let mut client = cluster.client(id);
        let response = task_helpers::submit_until_acked(&mut client, &body);
        let due = timestamp_ms(&response.json()["due_at"]);
        let earliest = sent + 1_000 - 600;
        let latest = now_ms() + 1_000 + 600;
        assert!(
            (earliest..=latest).contains(&due),
            "through node {id}: due {} ms after it was sent",
            due as i64 - sent as i64
        );
    }
    ids.len() as u64
}

fn timestamp_ms(text: &Value) -> u64 {
    let instant: jiff::Timestamp = text.as_str().unwrap().parse().unwrap();
    instant.as_millisecond() as u64
}

#[test]
fn node_an_hour_ahead_does_not_lead() {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3);
    // Put node 1's clock an hour ahead. Node 1 bootstraps the cluster, so it is the first to stand
    // for election.
    set_fake_clock(cluster.node(1), &library, &[("FAKETIME", "+3600s")]);
    let cluster = cluster.start();
    let leader = wait_for("a leader with a correct clock", || {
        cluster.agreed_leader().filter(|leader| *leader != 1)
    });
    let skew = wait_for("node 1's skew to be measured", || {
        let skew = skew_ms(&cluster, leader, 1);
        (skew.abs() > 3_590_000).then_some(skew)
    });
    let from = now_ms() + 2_000;
    let tasks: Vec<Value> = (0..100)
        .map(|n| task(&format!("t-{n}"), from + n * 50, &receiver.url))
        .collect();
    submit_spread(cluster.clients(), &tasks);
    let far = task("far", now_ms() + 1_800_000, &receiver.url);
    task_helpers::submit_until_acked(&mut cluster.client(1), &far);
    let delayed = assert_delays(&cluster, "delayed", &receiver.url);
    receiver.wait_tasks(100 + delayed as usize);
    assert_eq!(receiver.delivery_counts().get("far"), None, "I-11");
    let cancelled = cluster.client(1).delete(&format!("/v1/tasks/{APP}/far"));
    assert_eq!(cancelled.unwrap().status, 200);
    receiver.assert_timely_and_ordered();
    assert_same_state(&cluster);
    let [p50, p99, max] = receiver.lateness_ms();
    println!(
        "node {leader} leads, node 1 is seen {skew} ms off, lateness p50 {p50} p99 {p99} max {max} ms"
    );
    assert_ne!(cluster.agreed_leader(), Some(1));
}

/// Models a machine that boots before its clock is synchronised.
#[test]
fn single_node_schedules_resume_after_clock_correction() {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1);
    let clock = cluster.root().join("clock");
    fs::write(&clock, "+3600s\n").unwrap();
    let settings = [
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
    ];
    set_fake_clock(cluster.node(1), &library, &settings);
    let cluster = cluster.start();
    let mut client = cluster.client(1);
    let schedule = json!({
        "id": "test.each", "every": "1s", "target": { "http": { "url": receiver.url } }
    });
    let created = client.post("/v1/schedules", &schedule).unwrap();
    assert_eq!(created.status, 201, "{}", created.text());
    receiver.wait_tasks(3);

    fs::write(clock.with_extension("part"), "+0s\n").unwrap();
    fs::rename(clock.with_extension("part"), &clock).unwrap();
    let corrected_at = now_ms();
    wait_for("runs at the corrected time", || {
        let due = receiver.arrivals().into_iter().map(|a| a.due_ms);
        (due.filter(|due| *due < corrected_at + 60_000).count() >= 3).then_some(())
    });
    println!("it fired again within {} ms", now_ms() - corrected_at);
    assert!(receiver.delivery_counts().values().all(|times| *times == 1));
    // Wait until the audit of schedule occurrences (`/v1/audit`) covers the corrected time. The
    // audit always leaves out the last few seconds.
    let audit = wait_for("an audit at the corrected time", || {
        let audit = client.get("/v1/audit").unwrap().json();
        (audit["expected"].as_u64() >= Some(2)).then_some(audit)
    });
    assert_eq!(audit["differences"], 0, "{audit}");
}

/// Shifts the leader's clock by `offset` and later corrects it.
fn leader_clock_jump(offset: &str) {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3);
    let file = |cluster: &Cluster, id: u64| cluster.root().join(format!("clock-{id}"));
    let set = |path: &Path, offset: &str| {
        let part = path.with_extension("part");
        fs::write(&part, format!("{offset}\n")).unwrap();
        fs::rename(part, path).unwrap();
    };
    for id in 1..=3 {
        let path = file(&cluster, id);
        set(&path, "+0s");
        let settings = [
            ("FAKETIME_TIMESTAMP_FILE", path.to_str().unwrap()),
            ("FAKETIME_CACHE_DURATION", "1"),
        ];
        set_fake_clock(cluster.node(id), &library, &settings);
    }
    let mut cluster = cluster.start();
    let old = cluster.wait_ready();
    let from = now_ms() + 1_500;
    let tasks: Vec<Value> = (0..160)
        .map(|n| task(&format!("t-{n}"), from + n * 50, &receiver.url))
        .collect();
    submit_spread(cluster.clients(), &tasks);
    let far = task("far", now_ms() + 1_800_000, &receiver.url);
    task_helpers::submit_until_acked(&mut cluster.client(old), &far);
    receiver.wait_tasks(10);
    let jumped = now_ms();
    set(&file(&cluster, old), offset);
    let new = wait_for("another leader", || {
        cluster.agreed_leader().filter(|leader| *leader != old)
    });
    let took = now_ms() - jumped;
    let delayed = assert_delays(&cluster, "delayed", &receiver.url);
    receiver.wait_tasks(160 + delayed as usize);
    assert_eq!(receiver.delivery_counts().get("far"), None, "I-11");
    receiver.assert_timely_and_ordered();
    let gap = receiver.longest_gap_ms(jumped, from + 8_000);
    println!(
        "the clock of node {old} jumped by {offset}; node {new} led {took} ms later; longest gap \
         {gap} ms, second deliveries {}",
        receiver.count() - receiver.delivery_counts().len()
    );
    // Correct the old leader's clock, and wait until the new leader no longer reports it as skewed.
    set(&file(&cluster, old), "+0s");
    wait_for("a clock that agrees again", || {
        (skew_ms(&cluster, new, old).abs() < 500).then_some(())
    });
    // Kill the leader now, so that the node whose clock was just corrected may be elected while it
    // still uses its skewed time.
    cluster.node(new).kill();
    wait_for("a new leader after the kill", || {
        cluster.agreed_leader().filter(|leader| *leader != new)
    });
    let after = assert_delays(&cluster, "after", &receiver.url);
    let done = 160 + delayed + after;
    receiver.wait_tasks(done as usize);
    assert_eq!(receiver.delivery_counts().get("far"), None, "I-11");
    receiver.assert_timely_and_ordered();
    cluster.node(new).start();
    cluster.wait_ready();
    let cancelled = cluster.client(old).delete(&format!("/v1/tasks/{APP}/far"));
    assert_eq!(cancelled.unwrap().status, 200);
    wait_for("all tasks to finish", || {
        let stages = task_helpers::stages(&mut cluster.client(old));
        (stages.get("done") == Some(&done)).then_some(())
    });
    assert_same_state(&cluster);
}

#[test]
fn survives_leader_clock_jump_forward() {
    leader_clock_jump("+3600s");
}

#[test]
fn survives_leader_clock_jump_back() {
    leader_clock_jump("-3600s");
}
