//! Tests a schedule whose webhook takes three times the schedule's interval to respond. Its runs
//! must never overlap, even across a leader failure, and the run history must say why each
//! occurrence in between was skipped.

use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::{ANY_TASK, Arrival, Receiver, Reply};
use crate::support::schedule_helpers::{
    assert_repeats_explained, counts, create, definition, planned_runs, wait_clean_audit,
};
use crate::support::{now_ms, seconds, sleep_until};

const EVERY_MS: u64 = 2_000;
const RUN_DURATION: Duration = seconds(6);
const SPAN_MS: u64 = 300_000;
const SCHEDULES: usize = 6;

#[test]
#[ignore = "soak"]
fn soak_runs_that_take_three_periods_never_overlap() {
    let receiver = Receiver::start();
    let slow = Reply::Status(200).after(RUN_DURATION);
    receiver.script(ANY_TASK, vec![slow]);
    let mut cluster = Cluster::new(3).start();
    let begin = now_ms();
    for n in 0..SCHEDULES {
        let policy = json!({ "overlap": "skip" });
        let schedule = definition(&format!("slow.s{n}"), "2s", &receiver.url, policy);
        create(&mut cluster.client(1), &schedule);
    }
    sleep_until(begin + SPAN_MS / 2);
    let old = cluster.wait_ready();
    cluster.node(old).kill();
    sleep_until(begin + SPAN_MS / 2 + 15_000);
    cluster.node(old).start();
    sleep_until(begin + SPAN_MS);
    let end = now_ms();
    wait_clean_audit(cluster.nodes[0].http, end);

    let client = &mut cluster.client(1);
    let repeated = assert_repeats_explained(client, &receiver);
    let mut by_schedule: BTreeMap<String, Vec<Arrival>> = BTreeMap::new();
    for arrival in receiver.arrivals() {
        let name = arrival.id.split(':').next().unwrap().to_owned();
        by_schedule.entry(name).or_default().push(arrival);
    }
    assert_eq!(by_schedule.len(), SCHEDULES);
    for (name, arrivals) in &by_schedule {
        assert_no_overlap(arrivals);
        let mut lines = planned_runs(client, &format!("slow.{name}"));
        lines.retain(|line| line.planned_ms < end);
        let counts = counts(&lines);
        println!("{name}: {counts:?}");
        let ran = lines.iter().filter(|line| line.ran()).count();
        let skipped = counts.get("skipped: overlap").copied().unwrap_or(0);
        assert_eq!(
            ran + skipped,
            lines.len(),
            "{name}: each occurrence ran or was skipped: {counts:?}"
        );
        // The receiver is so slow that each schedule run overlaps the next three occurrences, which
        // are skipped. So at most one in four runs. The leader failure causes a few more skips.
        let max_runs = lines.len() / 4 + 1;
        assert!(
            (2..=max_runs).contains(&ran),
            "{name}: {ran} of {}",
            lines.len()
        );
        for line in &lines {
            let id = format!("{name}:1:{}", line.planned_ms);
            let delivered = arrivals.iter().any(|arrival| arrival.id == id);
            assert_eq!(delivered, line.ran(), "{id}: {line:?}");
        }
        let steps = lines
            .windows(2)
            .map(|two| two[1].planned_ms - two[0].planned_ms);
        assert!(
            steps.into_iter().all(|step| step == EVERY_MS),
            "{name}: {lines:?}"
        );
    }
    println!("{repeated} runs were redelivered, each with a recorded reason");
}

/// Asserts that no run started while the receiver was still handling another.
#[track_caller]
fn assert_no_overlap(arrivals: &[Arrival]) {
    for two in arrivals.windows(2) {
        let apart = two[1].at.duration_since(two[0].at);
        assert!(
            two[0].id == two[1].id || apart >= RUN_DURATION,
            "runs overlap: {two:?}"
        );
    }
}
