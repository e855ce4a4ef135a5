//! Nodes whose clock is wrong, or jumps (I-7, I-11, I-12): the real binary under libfaketime,
//! which fakes the wall clock and leaves the monotonic one alone.

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::fake_clock::{fake, faketime};
use crate::support::receiver::Receiver;
use crate::support::work::{self, APP, spread, task};
use crate::support::{now_ms, wait_for};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// How far a node's clock is off the others, as a node says.
fn skew_ms(cluster: &Cluster, asked: u64, node: u64) -> i64 {
    let nodes = cluster.view(asked)["nodes"].as_array().cloned().unwrap();
    let found = nodes.iter().find(|n| n["id"] == node).unwrap();
    found["clock_skew_ms"].as_i64().unwrap()
}

/// Submits a task with a delay through each node; asserts that the instants are right by the
/// true clock.
#[track_caller]
fn assert_delays(cluster: &Cluster, prefix: &str, url: &str) -> u64 {
    let running = cluster.nodes.iter().filter(|node| node.runs());
    let ids: Vec<u64> = running.map(|node| node.id).collect();
    for &id in &ids {
        let body = json!({
            "app": APP, "id": format!("{prefix}-{id}"), "delay": "1s",
            "target": { "http": { "url": url } }
        });
        let sent = now_ms();
        let mut client = cluster.client(id);
        let answer = work::submit_surely(&mut client, &body);
        let due = instant(&answer.json()["due_at"]);
        let (least, most) = (sent + 1_000 - 600, now_ms() + 1_000 + 600);
        assert!(
            (least..=most).contains(&due),
            "through node {id}: due {} ms after it was sent",
            due as i64 - sent as i64
        );
    }
    ids.len() as u64
}

fn instant(text: &Value) -> u64 {
    let instant: jiff::Timestamp = text.as_str().unwrap().parse().unwrap();
    instant.as_millisecond() as u64
}

#[test]
fn a_node_that_starts_an_hour_ahead() {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3);
    // It writes the first membership, and so is the first to stand for election.
    fake(cluster.node(1), &library, &[("FAKETIME", "+3600s")]);
    let cluster = cluster.start();
    let leader = wait_for("a leader with a right clock", || {
        cluster.agreed_leader().filter(|leader| *leader != 1)
    });
    let skew = wait_for("node 1's clock as it is", || {
        let skew = skew_ms(&cluster, leader, 1);
        (skew.abs() > 3_590_000).then_some(skew)
    });
    let from = now_ms() + 2_000;
    let tasks: Vec<Value> = (0..100)
        .map(|n| task(&format!("t-{n}"), from + n * 50, &receiver.url))
        .collect();
    spread(cluster.clients(), &tasks);
    let far = task("far", now_ms() + 1_800_000, &receiver.url);
    work::submit_surely(&mut cluster.client(1), &far);
    let delayed = assert_delays(&cluster, "delayed", &receiver.url);
    receiver.wait_tasks(100 + delayed as usize);
    assert_eq!(receiver.times().get("far"), None, "I-11");
    let cancelled = cluster.client(1).delete(&format!("/v1/tasks/{APP}/far"));
    assert_eq!(cancelled.unwrap().status, 200);
    receiver.assert_sound();
    assert_same_state(&cluster);
    let [p50, p99, max] = receiver.lateness_ms();
    println!(
        "node {leader} leads, node 1 is seen {skew} ms off, lateness p50 {p50} p99 {p99} max {max} ms"
    );
    assert_ne!(cluster.agreed_leader(), Some(1));
}

/// As a machine that starts before its time server has answered.
#[test]
fn the_schedules_of_a_node_alone_fire_again_when_its_clock_is_right() {
    let Some(library) = faketime() else { return };
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(1);
    let clock = cluster.root().join("clock");
    fs::write(&clock, "+3600s\n").unwrap();
    let settings = [
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_CACHE_DURATION", "1"),
    ];
    fake(cluster.node(1), &library, &settings);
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
    let right = now_ms();
    wait_for("runs of the right time", || {
        let due = receiver.arrivals().into_iter().map(|a| a.due_ms);
        (due.filter(|due| *due < right + 60_000).count() >= 3).then_some(())
    });
    println!("it fired again within {} ms", now_ms() - right);
    assert!(receiver.times().values().all(|times| *times == 1));
    // It leaves out the last few seconds.
    let audit = wait_for("an audit of the right time", || {
        let audit = client.get("/v1/audit").unwrap().json();
        (audit["expected"].as_u64() >= Some(2)).then_some(audit)
    });
    assert_eq!(audit["differences"], 0, "{audit}");
}

/// Lets the clock of whoever leads jump by so many seconds, and back.
fn jump(offset: &str) {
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
        fake(cluster.node(id), &library, &settings);
    }
    let mut cluster = cluster.start();
    let old = cluster.wait_ready();
    let from = now_ms() + 1_500;
    let tasks: Vec<Value> = (0..160)
        .map(|n| task(&format!("t-{n}"), from + n * 50, &receiver.url))
        .collect();
    spread(cluster.clients(), &tasks);
    let far = task("far", now_ms() + 1_800_000, &receiver.url);
    work::submit_surely(&mut cluster.client(old), &far);
    receiver.wait_tasks(10);
    let jumped = now_ms();
    set(&file(&cluster, old), offset);
    let new = wait_for("another leader", || {
        cluster.agreed_leader().filter(|leader| *leader != old)
    });
    let took = now_ms() - jumped;
    let delayed = assert_delays(&cluster, "delayed", &receiver.url);
    receiver.wait_tasks(160 + delayed as usize);
    assert_eq!(receiver.times().get("far"), None, "I-11");
    receiver.assert_sound();
    let gap = receiver.longest_gap_ms(jumped, from + 8_000);
    println!(
        "the clock of node {old} jumped by {offset}; node {new} led {took} ms later; longest gap \
         {gap} ms, second deliveries {}",
        receiver.count() - receiver.times().len()
    );
    // What is right again takes part again.
    set(&file(&cluster, old), "+0s");
    wait_for("a clock that agrees again", || {
        (skew_ms(&cluster, new, old).abs() < 500).then_some(())
    });
    // At that very moment it may have to lead, while it still goes by the time it had before.
    cluster.node(new).kill();
    wait_for("a leader in place of the one that died", || {
        cluster.agreed_leader().filter(|leader| *leader != new)
    });
    let after = assert_delays(&cluster, "after", &receiver.url);
    let done = 160 + delayed + after;
    receiver.wait_tasks(done as usize);
    assert_eq!(receiver.times().get("far"), None, "I-11");
    receiver.assert_sound();
    cluster.node(new).start();
    cluster.wait_ready();
    let cancelled = cluster.client(old).delete(&format!("/v1/tasks/{APP}/far"));
    assert_eq!(cancelled.unwrap().status, 200);
    wait_for("the end of every task", || {
        let stages = work::stages(&mut cluster.client(old));
        (stages.get("done") == Some(&done)).then_some(())
    });
    assert_same_state(&cluster);
}

#[test]
fn the_leaders_clock_jumps_an_hour_ahead() {
    jump("+3600s");
}

#[test]
fn the_leaders_clock_jumps_an_hour_back() {
    jump("-3600s");
}
