//! A receiver that takes three times the period: its runs never overlap, a dead leader or not, and
//! the ledger says of each occurrence that was left out why.

use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::ledger::{assert_repeats_explained, counts, create, definition, lines, proven};
use crate::support::receiver::{Arrival, OTHERWISE, Receiver, Reply};
use crate::support::{now_ms, pass_until, seconds};

const EVERY_MS: u64 = 2_000;
const TAKES: Duration = seconds(6);
const SPAN_MS: u64 = 300_000;
const SCHEDULES: usize = 6;

#[test]
#[ignore = "soak"]
fn soak_runs_that_take_three_periods_never_overlap() {
    let receiver = Receiver::start();
    let slow = Reply::Status(200).after(TAKES);
    receiver.script(OTHERWISE, vec![slow]);
    let mut cluster = Cluster::new(3).start();
    let begin = now_ms();
    for n in 0..SCHEDULES {
        let more = json!({ "overlap": "skip" });
        let more = definition(&format!("slow.s{n}"), "2s", &receiver.url, more);
        create(&mut cluster.client(1), &more);
    }
    pass_until(begin + SPAN_MS / 2);
    let old = cluster.wait_ready();
    cluster.node(old).kill();
    pass_until(begin + SPAN_MS / 2 + 15_000);
    cluster.node(old).start();
    pass_until(begin + SPAN_MS);
    let end = now_ms();
    proven(cluster.nodes[0].http, end);

    let client = &mut cluster.client(1);
    let repeated = assert_repeats_explained(client, &receiver);
    let mut by_schedule: BTreeMap<String, Vec<Arrival>> = BTreeMap::new();
    for arrival in receiver.arrivals() {
        let name = arrival.id.split(':').next().unwrap().to_owned();
        by_schedule.entry(name).or_default().push(arrival);
    }
    assert_eq!(by_schedule.len(), SCHEDULES);
    for (name, arrivals) in &by_schedule {
        assert_alone(arrivals);
        let mut lines = lines(client, &format!("slow.{name}"));
        lines.retain(|line| line.planned_ms < end);
        let counts = counts(&lines);
        println!("{name}: {counts:?}");
        let ran = lines.iter().filter(|line| line.ran()).count();
        let skipped = counts.get("skipped: overlap").copied().unwrap_or(0);
        assert_eq!(
            ran + skipped,
            lines.len(),
            "{name}: ran or was left out: {counts:?}"
        );
        // Every fourth one finds the receiver idle; a dead leader costs some.
        let most = lines.len() / 4 + 1;
        assert!(
            (2..=most).contains(&ran),
            "{name}: {ran} of {}",
            lines.len()
        );
        for line in &lines {
            let id = format!("{name}:1:{}", line.planned_ms);
            let came = arrivals.iter().any(|arrival| arrival.id == id);
            assert_eq!(came, line.ran(), "{id}: {line:?}");
        }
        let steps = lines
            .windows(2)
            .map(|two| two[1].planned_ms - two[0].planned_ms);
        assert!(
            steps.into_iter().all(|step| step == EVERY_MS),
            "{name}: {lines:?}"
        );
    }
    println!("{repeated} runs came again, each with its reason");
}

/// No occurrence begins while the receiver is at another one.
#[track_caller]
fn assert_alone(arrivals: &[Arrival]) {
    for two in arrivals.windows(2) {
        let apart = two[1].at.duration_since(two[0].at);
        assert!(
            two[0].id == two[1].id || apart >= TAKES,
            "two at once: {two:?}"
        );
    }
}
