//! After all nodes are down for ten minutes, exactly the occurrences that each catch-up policy
//! selects must run.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::replica_consistency::assert_same_state;
use crate::support::schedule_helpers::{create, definition, ok, planned_runs, wait_clean_audit};
use crate::support::{now_ms, sleep_until, wait_for};

const OUTAGE_MS: u64 = 600_000;
const EVERY_MS: u64 = 30_000;
/// The test stops and starts the nodes this long after a schedule occurrence. That way no
/// occurrence is being processed at that moment, and a leader is elected before the next one.
const OFFSET_MS: u64 = 3_000;
/// Number of occurrences during the outage.
const MISSED: usize = (OUTAGE_MS / EVERY_MS) as usize;

/// A schedule name, its policy, and the expected outcomes of the missed occurrences as (count,
/// outcome) pairs, oldest first.
type Case = (&'static str, Value, Vec<(usize, &'static str)>);

fn cases() -> Vec<Case> {
    let all = |window: &str, max: usize| json!({ "all": { "window": window, "max": max } });
    let skipped = "skipped: catch_up";
    vec![
        (
            "skip",
            json!({ "catch_up": "skip" }),
            vec![(MISSED, skipped)],
        ),
        (
            "once",
            json!({ "catch_up": "once" }),
            vec![(MISSED - 1, "coalesced"), (1, "late")],
        ),
        (
            "all",
            json!({ "catch_up": all("1h", 100) }),
            vec![(MISSED, "late")],
        ),
        (
            "window",
            json!({ "catch_up": all("5m", 100) }),
            vec![(MISSED / 2, skipped), (MISSED / 2, "late")],
        ),
        (
            "cap",
            json!({ "catch_up": all("1h", 5) }),
            vec![(MISSED - 5, skipped), (5, "late")],
        ),
        // A missed occurrence that is late by less than the schedule's `misfire` threshold still
        // runs, whatever the catch-up policy.
        (
            "patient",
            json!({ "catch_up": "skip", "misfire": "20m" }),
            vec![(MISSED, "late")],
        ),
        (
            "in-line",
            json!({ "catch_up": all("1h", 100), "overlap": "queue_all" }),
            vec![(MISSED, "late")],
        ),
        // The missed occurrences are all processed at once, so the later ones overlap with the run
        // of the first.
        (
            "alone",
            json!({ "catch_up": all("1h", 100), "overlap": "skip" }),
            vec![(1, "late"), (MISSED - 1, "skipped: overlap")],
        ),
        (
            "paused",
            json!({ "catch_up": all("1h", 100) }),
            vec![(MISSED, "skipped: paused")],
        ),
    ]
}

#[test]
#[ignore = "soak"]
fn soak_catch_up_policies_after_ten_minute_outage() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let client = &mut cluster.client(1);
    for (id, policy, _) in cases() {
        let schedule = definition(&format!("away.{id}"), "30s", &receiver.url, policy);
        create(client, &schedule);
    }
    ok(client.post("/v1/schedules/away.paused/pause", &json!({})));
    receiver.wait_tasks(cases().len() - 1);
    let down = now_ms().next_multiple_of(EVERY_MS) + OFFSET_MS;
    sleep_until(down);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let before = receiver.count();
    sleep_until(down + OUTAGE_MS);
    assert_eq!(receiver.count(), before, "no deliveries during the outage");
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    let back = down + OUTAGE_MS;
    let next = back - OFFSET_MS + EVERY_MS;
    let audit = wait_clean_audit(cluster.nodes[0].http, next);
    println!(
        "{} expected, none missing: {}",
        audit["expected"], audit["outcomes"]
    );

    let client = &mut cluster.client(2);
    let mut ran = BTreeSet::new();
    for (id, _, expected) in cases() {
        let lines = planned_runs(client, &format!("away.{id}"));
        let missed = lines
            .iter()
            .filter(|line| (down..back).contains(&line.planned_ms));
        let missed: Vec<_> = missed.collect();
        let expected = expected.iter().flat_map(|(n, outcome)| vec![*outcome; *n]);
        let outcomes: Vec<&str> = missed.iter().map(|line| &*line.outcome).collect();
        assert_eq!(outcomes, expected.collect::<Vec<_>>(), "{id}");
        ran.extend(missed.iter().filter_map(|line| line.task.clone()));
        println!(
            "{id}: {} of {MISSED} ran",
            missed.iter().filter(|line| line.ran()).count()
        );
    }
    // Every run in the run history was delivered exactly once, and no other occurrence of the
    // outage was.
    let in_outage = |id: &String| {
        let planned = id.rsplit(':').next().and_then(|ms| ms.parse().ok());
        planned.is_some_and(|planned: u64| (down..back).contains(&planned))
    };
    wait_for("the catch-up runs to be delivered", || {
        let mut delivered = receiver.delivery_counts();
        delivered.retain(|id, _| in_outage(id));
        assert!(delivered.values().all(|times| *times == 1), "{delivered:?}");
        (delivered.into_keys().collect::<BTreeSet<_>>() == ran).then_some(())
    });
    receiver.assert_timely_and_ordered();
    assert_same_state(&cluster);
}
