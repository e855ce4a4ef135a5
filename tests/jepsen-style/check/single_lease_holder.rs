//! Checks that a task has one lease holder at a time (invariant I-38 in docs/internals/testing.md).
//!
//! The workers' records alone reveal a fencing token that was granted twice, or two workers that
//! held a task at once. If the log is complete, it must also have granted each lease, and agree
//! with each outcome that a worker reported.

use std::collections::BTreeMap;

use super::lease_intervals::{self, LeaseHold};
use super::model::AttemptEnding;
use super::recorded_run::RecordedRun;
use super::replay::ReplayedLog;
use super::{Findings, Verdict, deliveries};

const NAME: &str = "lease holders";

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let holds = lease_intervals::all(run);
    let mut by_fence = BTreeMap::new();
    for hold in &holds {
        if let Some(first) = by_fence.insert((&hold.task, hold.fence), hold) {
            findings.violation(format!(
                "I-38: one attempt was granted twice: {first}; {hold}"
            ));
        }
        findings.check(!(hold.lost && hold.stage == "done"), || {
            format!("I-38: a lease was reported lost, and then settled: {hold}")
        });
        if replayed.last_index > 0 {
            compare_with_log(run, replayed, hold, &mut findings);
        }
    }
    lease_intervals::sweep(&holds, |hold, active| {
        for other in active.iter().filter(|other| other.task == hold.task) {
            findings.violation(format!("I-38: two holders at once: {other}; {hold}"));
        }
    });
    for (task, fence) in replayed.model.leases.keys() {
        if is_done(replayed, task, *fence) {
            let hold = by_fence.get(&(task, *fence));
            findings.check(hold.is_some_and(|hold| hold.completed), || {
                format!("I-16: {task:?} is done, but no worker completed fence {fence}")
            });
        }
    }
    if replayed.last_index == 0 {
        findings.undecided(|| "whether the log granted each lease: it was purged".into());
    }
    let lost = holds.iter().filter(|hold| hold.lost).count();
    findings.note(format!("{} leases, {lost} reported lost", holds.len()));
    findings.verdict(NAME)
}

fn is_done(replayed: &ReplayedLog, task: &super::recorded_run::TaskKey, fence: u64) -> bool {
    let attempt = replayed.model.attempt(task, fence);
    attempt.is_some_and(|attempt| attempt.ending == AttemptEnding::Done)
}

fn compare_with_log(
    run: &RecordedRun,
    replayed: &ReplayedLog,
    hold: &LeaseHold<'_>,
    findings: &mut Findings,
) {
    let lease = replayed.model.leases.get(&(hold.task.clone(), hold.fence));
    findings.check(lease.is_some_and(|l| l.worker == hold.worker), || {
        format!("I-38: {hold}, but the log granted {lease:?}")
    });
    if let Some(attempt) = replayed.model.attempt(&hold.task, hold.fence) {
        let latest_us = hold.from_us + deliveries::clock_slack_us(run, hold.from_us);
        findings.check(latest_us >= attempt.at * 1_000, || {
            format!("I-7: {hold}, but it was due at {} ms", attempt.at)
        });
    }
    // Also accept the success of a later lease. The response to an outcome report shows the task's
    // current stage, so a slow response to a reported failure may already say `done`.
    let later = (hold.task.clone(), hold.fence + 1)..=(hold.task.clone(), u64::MAX);
    let mut later = replayed
        .model
        .leases
        .range(later)
        .map(|((_, fence), _)| *fence);
    let done = is_done(replayed, &hold.task, hold.fence)
        || (!hold.completed && later.any(|fence| is_done(replayed, &hold.task, fence)));
    findings.check(hold.stage != "done" || done, || {
        format!("I-1: an acknowledged settlement is not in the log: {hold}")
    });
}

#[cfg(test)]
mod tests {
    use super::super::lease_intervals::fixture::FIRST_SEQ;
    use super::super::sample_run_builder::{RunBuilder, fence, outcome, us};
    use super::NAME;
    use serde_json::json;

    /// Builds a run in which worker `a` holds the lease on task `q0` from 5 s to 10 s.
    fn leased() -> RunBuilder {
        let mut b = RunBuilder::queued(&["k"]);
        b.grant("a", (0, 1), "k", 5_000);
        b
    }

    fn regrant(mut b: RunBuilder, t: u64) -> RunBuilder {
        b.log(
            "again",
            t,
            json!({ "attempts": [[FIRST_SEQ, fence(2, 1)]] }),
        );
        b.grant("b", (0, 2), "k", t);
        b
    }

    #[test]
    fn rejects_duplicate_grant_even_without_the_log() {
        let mut b = leased();
        b.grant("b", (0, 1), "k", 20_000);
        b.fails(NAME, "but the log granted");
        b.log.drain(..5);
        b.fails(NAME, "granted twice");
    }

    #[test]
    fn next_holder_must_wait_for_expiry_or_release() {
        regrant(leased(), 10_000).passes(NAME);
        regrant(leased(), 9_999).fails(NAME, "two holders at once");
        let mut released = leased();
        released.record("settle", 6_000, json!({ "worker": "a" }));
        regrant(released, 6_001).passes(NAME);
        let mut extended = leased();
        extended.record("extend", 8_500, json!({ "worker": "a", "sent": us(8_000) }));
        regrant(extended.clone(), 12_999).fails(NAME, "two holders at once");
        regrant(extended, 13_000).passes(NAME);
    }

    #[test]
    fn rejects_early_grant() {
        let mut b = RunBuilder::queued(&["k"]);
        b.grant("a", (0, 1), "k", 3_999);
        b.fails(NAME, "I-7");
    }

    #[test]
    fn only_a_failure_may_be_answered_with_a_later_success() {
        let run = |first_outcome: &str| {
            let mut b = leased();
            b.record(
                "settle",
                6_000,
                json!({ "worker": "a", "outcome": first_outcome }),
            );
            let mut b = regrant(b, 6_001);
            b.record("settle", 7_000, json!({ "worker": "b", "outcome": "done" }));
            b.log("done", 7_005, outcome(FIRST_SEQ, fence(2, 2), 6_001, 200));
            b.record("settled", 8_000, json!({ "worker": "a", "stage": "done" }));
            b
        };
        run("failed").passes(NAME);
        run("done").fails(NAME, "is not in the log");
    }

    #[test]
    fn settlements_must_agree_with_the_log() {
        let run = |lost: bool, settled: bool, logged: bool| {
            let mut b = leased();
            if lost {
                b.record("lost", 5_500, json!({ "worker": "a" }));
            }
            if settled {
                b.record("settle", 6_000, json!({ "worker": "a", "outcome": "done" }));
                b.record("settled", 6_010, json!({ "worker": "a", "stage": "done" }));
            }
            if logged {
                b.log("done", 6_005, outcome(FIRST_SEQ, fence(2, 1), 5_000, 200));
            }
            b
        };
        run(false, true, true).passes(NAME);
        run(false, true, false).fails(NAME, "is not in the log");
        run(false, false, true).fails(NAME, "no worker completed");
        run(true, true, true).fails(NAME, "reported lost, and then settled");
    }
}
