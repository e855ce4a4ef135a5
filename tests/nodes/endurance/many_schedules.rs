//! Thousands of schedules fire together every five seconds while two leaders are killed. Every
//! occurrence must run, and the run history must contain exactly those occurrences.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::schedule_helpers::{
    assert_repeats_explained, create, definition, ok, timestamp_ms, wait_clean_audit,
};
use crate::support::{now_ms, sleep_until, wait_for};

const EVERY_MS: u64 = 5_000;
/// How long a killed leader stays down.
const DEAD_MS: u64 = 10_000;

/// Reads a size parameter from the environment. For a small run: `SCHEDULES=400 MINUTES=1 just
/// endurance many_schedules`.
#[allow(clippy::disallowed_methods)] // The test size is configured through the environment.
fn env_or(name: &str, default: u64) -> u64 {
    let given = std::env::var(name).ok();
    given.map_or(default, |n| n.parse().expect("a number"))
}

#[test]
#[ignore = "soak"]
fn soak_4000_schedules_survive_two_leader_kills() {
    let count = env_or("SCHEDULES", 4_000);
    let span_ms = env_or("MINUTES", 10) * 60_000;
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    create_all(&cluster, count, &receiver.url);
    let begin = now_ms();
    for part in [1, 2] {
        sleep_until(begin + span_ms * part / 3);
        let old = cluster.wait_ready();
        cluster.node(old).kill();
        let killed = now_ms();
        println!("leader {old} died after {} s", (killed - begin) / 1_000);
        sleep_until(killed + DEAD_MS);
        cluster.node(old).start();
    }
    sleep_until(begin + span_ms);
    let end = now_ms();
    cluster.wait_ready();
    let audit = wait_clean_audit(cluster.nodes[0].http, end);
    println!("audit: {audit}");

    // Compute the expected occurrences from the period alone.
    let client = &mut cluster.client(1);
    let mut expected = BTreeSet::new();
    let mut checked = 0;
    for schedule in list_schedules(client) {
        let from = timestamp_ms(&schedule["created_at"]);
        let to = timestamp_ms(&schedule["watermark"]);
        let totals = schedule["totals"].as_object().unwrap();
        let total: u64 = totals.values().filter_map(Value::as_u64).sum();
        assert_eq!(total, to / EVERY_MS - from / EVERY_MS, "{schedule:#}");
        let ran = ["fired", "late"].map(|ran| totals[ran].as_u64().unwrap());
        assert_eq!(ran[0] + ran[1], total, "all of them ran: {schedule:#}");
        let name = schedule["id"]
            .as_str()
            .unwrap()
            .trim_start_matches("crowd.");
        let planned = (from / EVERY_MS + 1..=to.min(end) / EVERY_MS).map(|n| n * EVERY_MS);
        expected.extend(planned.map(|planned| format!("{name}:1:{planned}")));
        checked += 1;
    }
    assert_eq!(checked, count);
    wait_for("every occurrence to be delivered", || {
        (receiver.count() >= expected.len()).then_some(())?;
        let delivered = receiver.delivery_counts();
        expected
            .iter()
            .all(|id| delivered.contains_key(id))
            .then_some(())
    });
    let repeated = assert_repeats_explained(client, &receiver);
    receiver.assert_timely_and_ordered();
    let [p50, p99, max] = receiver.lateness_ms();
    println!(
        "all {} occurrences ran; {repeated} were redelivered with a recorded reason; lateness \
         p50 {p50} p99 {p99} max {max} ms",
        expected.len()
    );
}

fn create_all(cluster: &Cluster, count: u64, url: &str) {
    let clients = cluster.clients();
    let share = count.div_ceil(clients.len() as u64);
    std::thread::scope(|scope| {
        for (mut client, first) in clients.into_iter().zip((0..).step_by(share as usize)) {
            scope.spawn(move || {
                for n in first..(first + share).min(count) {
                    let definition = definition(&format!("crowd.s{n:04}"), "5s", url, json!({}));
                    create(&mut client, &definition);
                }
            });
        }
    });
}

/// Returns all schedules.
fn list_schedules(client: &mut Client) -> Vec<Value> {
    let mut all = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = ok(client.get(&format!("/v1/schedules?limit=1000{cursor}")));
        all.extend(page["schedules"].as_array().unwrap().iter().cloned());
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return all,
        }
    }
}
