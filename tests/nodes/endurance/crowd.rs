//! Thousands of schedules that fire at the same instants, every five seconds, while two leaders
//! die: each occurrence runs, and the ledger has exactly those that there were.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::support::cluster::Cluster;
use crate::support::http::Client;
use crate::support::ledger::{
    assert_repeats_explained, create, definition, instant_ms, ok, proven,
};
use crate::support::receiver::Receiver;
use crate::support::{now_ms, pass_until, wait_for};

const EVERY_MS: u64 = 5_000;
/// A dead leader is back after this.
const DEAD_MS: u64 = 10_000;

/// A size of the run: `SCHEDULES=400 MINUTES=1 just endurance crowd` is a small one.
#[allow(clippy::disallowed_methods)] // a test asks its caller
fn size(name: &str, usual: u64) -> u64 {
    let given = std::env::var(name).ok();
    given.map_or(usual, |n| n.parse().expect("a number"))
}

#[test]
#[ignore = "soak"]
fn soak_four_thousand_schedules_lose_nothing_while_two_leaders_die() {
    let (count, span_ms) = (size("SCHEDULES", 4_000), size("MINUTES", 10) * 60_000);
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    create_all(&cluster, count, &receiver.url);
    let begin = now_ms();
    for part in [1, 2] {
        pass_until(begin + span_ms * part / 3);
        let old = cluster.wait_ready();
        cluster.node(old).kill();
        let killed = now_ms();
        println!("leader {old} died after {} s", (killed - begin) / 1_000);
        pass_until(killed + DEAD_MS);
        cluster.node(old).start();
    }
    pass_until(begin + span_ms);
    let end = now_ms();
    cluster.wait_ready();
    let audit = proven(cluster.nodes[0].http, end);
    println!("audit: {audit}");

    // What there must be follows from the period alone.
    let client = &mut cluster.client(1);
    let mut expected = BTreeSet::new();
    let mut ledgers = 0;
    for schedule in all(client) {
        let (from, to) = (
            instant_ms(&schedule["created_at"]),
            instant_ms(&schedule["watermark"]),
        );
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
        ledgers += 1;
    }
    assert_eq!(ledgers, count);
    wait_for("every occurrence at the receiver", || {
        (receiver.count() >= expected.len()).then_some(())?;
        let came = receiver.times();
        expected
            .iter()
            .all(|id| came.contains_key(id))
            .then_some(())
    });
    let repeated = assert_repeats_explained(client, &receiver);
    receiver.assert_sound();
    let [p50, p99, max] = receiver.lateness_ms();
    println!(
        "{} occurrences, each ran; {repeated} of them again, with the reason in their events; \
         lateness p50 {p50} p99 {p99} max {max} ms",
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

/// Every schedule, as it is listed.
fn all(client: &mut Client) -> Vec<Value> {
    let (mut all, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = ok(client.get(&format!("/v1/schedules?limit=1000{cursor}")));
        all.extend(page["schedules"].as_array().unwrap().iter().cloned());
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return all,
        }
    }
}
