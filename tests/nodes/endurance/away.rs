//! All nodes are away for ten minutes; afterwards exactly those occurrences run that the catch-up
//! policy names.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::support::agree::assert_same_state;
use crate::support::cluster::Cluster;
use crate::support::ledger::{create, definition, lines, ok, proven};
use crate::support::receiver::Receiver;
use crate::support::{now_ms, pass_until, wait_for};

const AWAY_MS: u64 = 600_000;
const EVERY_MS: u64 = 30_000;
/// Nodes go and come so long after an occurrence: nothing is being decided then, and a leader is
/// there before the next one.
const BESIDE_MS: u64 = 3_000;
/// Occurrences that nobody is there for.
const MISSED: usize = (AWAY_MS / EVERY_MS) as usize;

/// A schedule, and what is to become of its occurrences: so many of each outcome, oldest first.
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
        // Within `misfire` an occurrence is late, whatever the policy says.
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
        // The first of them is not over when the others are taken up, all at once.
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
fn soak_after_ten_minutes_without_nodes_the_policy_decides_what_runs() {
    let receiver = Receiver::start();
    let mut cluster = Cluster::new(3).start();
    let client = &mut cluster.client(1);
    for (id, more, _) in cases() {
        let more = definition(&format!("away.{id}"), "30s", &receiver.url, more);
        create(client, &more);
    }
    ok(client.post("/v1/schedules/away.paused/pause", &json!({})));
    receiver.wait_tasks(cases().len() - 1);
    let down = now_ms().next_multiple_of(EVERY_MS) + BESIDE_MS;
    pass_until(down);
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let before = receiver.count();
    pass_until(down + AWAY_MS);
    assert_eq!(receiver.count(), before, "nobody was there to call");
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    let back = down + AWAY_MS;
    let next = back - BESIDE_MS + EVERY_MS;
    let audit = proven(cluster.nodes[0].http, next);
    println!(
        "{} expected, none missing: {}",
        audit["expected"], audit["outcomes"]
    );

    let client = &mut cluster.client(2);
    let mut ran = BTreeSet::new();
    for (id, _, expected) in cases() {
        let lines = lines(client, &format!("away.{id}"));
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
    // What the ledger calls a run came to the receiver, once; nothing else of that time did.
    let of_then = |id: &String| {
        let planned = id.rsplit(':').next().and_then(|ms| ms.parse().ok());
        planned.is_some_and(|planned: u64| (down..back).contains(&planned))
    };
    wait_for("the runs that were caught up with", || {
        let mut came = receiver.times();
        came.retain(|id, _| of_then(id));
        assert!(came.values().all(|times| *times == 1), "{came:?}");
        (came.into_keys().collect::<BTreeSet<_>>() == ran).then_some(())
    });
    receiver.assert_sound();
    assert_same_state(&cluster);
}
