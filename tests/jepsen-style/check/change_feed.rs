//! Checks that a change-feed consumer sees every event once and in order, at whichever node it
//! resumes (invariant I-40 in docs/internals/testing.md).
//!
//! Each response claims to hold all events in a range of positions. Responses must agree wherever
//! their ranges overlap, and must match the changes that the model derives from the log.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

use super::json_helpers::{items, number, task_key, text};
use super::recorded_run::RecordedRun;
use super::replay::ReplayedLog;
use super::{Findings, Verdict};

const NAME: &str = "change feed";

/// A position in the change feed: a Raft log index, and the number of an event within that log
/// entry, counted from 1.
type Position = (u64, u64);
type Events<'a> = BTreeMap<Position, &'a Value>;

fn position(value: &Value) -> Position {
    let parts = text(value).split_once('-');
    let parsed = parts.and_then(|(index, n)| index.parse().ok().zip(n.parse().ok()));
    parsed.unwrap_or_default()
}

fn range(page: &Value) -> (Position, Position) {
    (position(&page["from"]), position(&page["to"]))
}

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let mut events = Events::new();
    for page in run.records("feed") {
        merge(page, &mut events, &mut findings);
    }
    for page in run.records("feed") {
        let (from, to) = range(page);
        let node = &page["node"];
        let known = events.range((Excluded(from), Included(to.max(from))));
        findings.check(known.count() <= items(&page["events"]).len(), || {
            format!("I-40: gap: node {node} omitted events between {from:?} and {to:?}")
        });
    }
    match replayed.last_index {
        0 => findings.undecided(|| "whether the feed matches the log: it was purged".into()),
        _ => compare_with_log(run, replayed, &events, &mut findings),
    }
    for gone in run.records("feed-gone") {
        findings.check(run.has_fault_between(0, number(&gone["t"])), || {
            format!(
                "I-40: events after {} were deleted without a fault",
                gone["from"]
            )
        });
    }
    for stuck in run.records("feed-stuck") {
        findings.violation(format!("I-40: no node resumes from {}", stuck["from"]));
    }
    findings.note(format!(
        "{} events in {} responses, {} ranges reported as deleted",
        events.len(),
        run.records("feed").count(),
        run.records("feed-gone").count()
    ));
    findings.verdict(NAME)
}

/// Checks the order of the events in one feed response, and merges them into `events`.
fn merge<'a>(page: &'a Value, events: &mut Events<'a>, findings: &mut Findings) {
    let (mut last, to) = range(page);
    let node = &page["node"];
    for event in items(&page["events"]) {
        let at = position(&event["sequence"]);
        let expected = if at.0 == last.0 { last.1 + 1 } else { 1 };
        findings.check(at > last && at.1 == expected, || {
            let kind = if at > last { "gap" } else { "duplicate" };
            format!("I-40: {kind}: node {node} sent {at:?} after {last:?}")
        });
        let first = *events.entry(at).or_insert(event);
        findings.check(first == event, || {
            format!("I-40: disagreement: node {node} sent {event}, another response had {first}")
        });
        last = at;
    }
    findings.check(to >= last, || {
        format!("I-40: node {node} moved the bookmark back from {last:?} to {to:?}")
    });
}

fn compare_with_log(
    run: &RecordedRun,
    replayed: &ReplayedLog,
    events: &Events<'_>,
    findings: &mut Findings,
) {
    let mut reported = BTreeSet::new();
    for ((index, _), event) in events.iter().filter(|(_, e)| e["stage"].is_string()) {
        let task = task_key(event);
        let stage = text(&event["stage"]);
        // Some events, such as progress reports, do not change the task, so its stage before this
        // log entry is valid too.
        let before = replayed.model.version_at(&task, index.saturating_sub(1));
        let versions = replayed.model.versions.get(&task).into_iter().flatten();
        let mut possible = versions.filter(|v| v.index == *index).chain(before);
        findings.check(possible.any(|version| version.stage == stage), || {
            format!("I-40: the log does not explain {event}")
        });
        reported.insert((*index, task, stage));
    }
    let covered = covered(run);
    for (task, versions) in &replayed.model.versions {
        for version in versions {
            let index = version.index;
            let stage = version.stage.as_str();
            if covered
                .iter()
                .any(|(from, to)| *from <= (index, 0) && index < to.0)
            {
                findings.check(reported.contains(&(index, task.clone(), stage)), || {
                    format!("I-40: gap: no event says that {task:?} became {stage} at {index}")
                });
            }
        }
    }
}

/// Returns the ranges of feed positions that the responses cover, merged.
fn covered(run: &RecordedRun) -> Vec<(Position, Position)> {
    let ranges: BTreeSet<_> = run.records("feed").map(range).collect();
    let mut union: Vec<(Position, Position)> = Vec::new();
    for (from, to) in ranges {
        match union.last_mut().filter(|last| from <= last.1) {
            Some(last) => last.1 = last.1.max(to),
            None => union.push((from, to)),
        }
    }
    union
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::RunBuilder;
    use super::NAME;
    use serde_json::{Value, json};

    /// Adds to the sample test run a change-feed response that covers log entries 10 and 11.
    /// `change` can edit its events.
    fn read(b: &mut RunBuilder, change: fn(&mut Vec<Value>)) {
        let events = [
            ("10-1", "a", "triggered"),
            ("10-2", "c", "triggered"),
            ("11-1", "a", "done"),
        ];
        let event =
            |(at, id, stage)| json!({ "sequence": at, "app": "app", "id": id, "stage": stage });
        let mut events = events.map(event).to_vec();
        change(&mut events);
        b.record(
            "feed",
            2_000,
            json!({ "from": "10-0", "to": "12-0", "events": events }),
        );
    }

    #[test]
    fn compares_events_with_the_log() {
        let run = |change| RunBuilder::valid_with(|b| read(b, change));
        run(|_| {}).passes(NAME);
        run(|e| drop(e.remove(0))).fails(NAME, "sent (10, 2) after (10, 0)");
        run(|e| drop(e.remove(1))).fails(NAME, "became triggered at 10");
        run(|e| e.push(e[2].clone())).fails(NAME, "duplicate");
        run(|e| e[2]["stage"] = json!("dead")).fails(NAME, "does not explain");
    }

    #[test]
    fn compares_responses_without_the_log() {
        let run = |change| {
            RunBuilder::valid_with(|b| {
                b.log.drain(..5);
                read(b, |_| {});
                read(b, change);
            })
        };
        assert!(run(|_| {}).verdict(NAME).ok);
        run(|e| drop(e.pop())).fails(NAME, "omitted events");
        run(|e| e[0]["digest"] = json!(1)).fails(NAME, "disagreement");
    }

    #[test]
    fn consumer_must_be_able_to_resume() {
        let mut b = RunBuilder::valid_with(|b| read(b, |_| {}));
        b.record("feed-gone", 3_000, json!({}));
        b.fails(NAME, "deleted without a fault");
        b.fault("snapshot", 2_000, 2_500);
        b.passes(NAME);
        b.record("feed-stuck", 4_000, json!({}));
        b.fails(NAME, "no node resumes");
    }
}
