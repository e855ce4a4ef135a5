//! The "total queue" checker (Jepsen's name) detects lost and phantom tasks, and counts repeated
//! deliveries: acknowledged = done + dead + cancelled + pending.
//!
//! Acknowledged submits come from the history, final states from the log, and deliveries from the
//! webhook sink.

use std::collections::BTreeMap;

use super::final_states::{self, ExpectedDelivery, FinalTask};
use super::recorded_run::{Delivery, Op, RecordedRun, TaskKey};
use super::replay::ReplayedLog;
use super::{Findings, Verdict, schedules};
use crate::clients::is_submit_unrecorded;

const NAME: &str = "total queue";
/// A task is stuck if it is still pending this long after its due time at the end of the run.
const DRAIN_MS: u64 = 15_000;

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let Some(final_state) = final_states::determine(run, replayed) else {
        findings.undecided(|| {
            "the final state is unknown: there is neither a complete log nor a complete listing"
                .into()
        });
        return findings.verdict(NAME);
    };
    let mut delivered: BTreeMap<&TaskKey, Vec<&Delivery>> = BTreeMap::new();
    for delivery in &run.sink {
        delivered.entry(&delivery.key).or_default().push(delivery);
    }
    let submits = submits(run);
    let mut stages: BTreeMap<&str, u64> = BTreeMap::new();
    let mut acknowledged = 0;
    let mut unacknowledged = 0;
    for (key, ops) in &submits {
        let task = final_state.tasks.get(*key);
        let retired = replayed.model.purged.contains_key(*key);
        check_created_once(key, ops, replayed, &mut findings);
        match ops
            .iter()
            .find(|op| op.is_ok() && op.completed_us < final_state.cutoff_us)
        {
            Some(op) => {
                acknowledged += 1;
                let stage = task.map_or("gone", |task| &task.stage);
                *stages.entry(stage).or_default() += 1;
                findings.check(task.is_some() || retired, || {
                    format!("I-1: lost: {} was acknowledged", op.name())
                });
            }
            None => unacknowledged += u64::from(task.is_some()),
        }
    }
    let names = schedules::ScheduleNames::from_run(run);
    for (key, task) in &final_state.tasks {
        let ops = submits.get(key).map(Vec::as_slice).unwrap_or_default();
        let is_schedule_run = replayed.model.schedule_runs.contains(key);
        if !is_schedule_run
            && !is_submit_unrecorded(key)
            && (replayed.last_index > 0 || !names.owns_task(key))
        {
            check_was_submitted(key, task, ops, &mut findings);
        }
        check_final_state(
            key,
            task,
            delivered.get(key),
            final_state.now,
            &mut findings,
        );
    }
    let repeated = run.sink.len() - delivered.len();
    findings.note(format!(
        "{acknowledged} acknowledged, by stage {stages:?}; {unacknowledged} unacknowledged that \
         took effect; {} delivered, {repeated} deliveries beyond the first",
        delivered.len()
    ));
    findings.verdict(NAME)
}

fn submits(run: &RecordedRun) -> BTreeMap<&TaskKey, Vec<&Op>> {
    let mut submits: BTreeMap<&TaskKey, Vec<&Op>> = BTreeMap::new();
    for op in run.ops.iter().filter(|op| op.f == "submit") {
        if let Some(key) = &op.key {
            submits.entry(key).or_default().push(op);
        }
    }
    submits
}

/// Checks that, until a task was purged, at most one submit was reported as having created it
/// (invariants I-1, I-2 and I-3 in docs/internals/testing.md).
fn check_created_once(key: &TaskKey, ops: &[&Op], replayed: &ReplayedLog, findings: &mut Findings) {
    let (app, id) = key;
    let created = ops.iter().filter(|op| op.is_ok() && op.status() == 201);
    let created = created.filter(|op| !replayed.model.may_be_purged_by(key, op.completed_us));
    let created: Vec<u64> = created.map(|op| op.n).collect();
    findings.check(created.len() <= 1, || {
        format!("I-3: {app}/{id} was created by each of the ops {created:?}")
    });
}

/// Checks that a task that exists was submitted by a request that was not rejected (invariants I-4
/// and I-34 in docs/internals/testing.md).
fn check_was_submitted(
    (app, id): &TaskKey,
    task: &FinalTask,
    ops: &[&Op],
    findings: &mut Findings,
) {
    let was_submitted = ops.iter().any(|op| !op.definitely_failed());
    findings.check(was_submitted, || {
        let reason = match ops.first() {
            Some(op) => format!("I-34: {} was rejected with {}", op.name(), op.status()),
            None => "I-4: it was never submitted".into(),
        };
        format!("phantom: {app}/{id} at index {}: {reason}", task.index)
    });
}

/// Checks a task's state at the end of the test (invariant I-16 in docs/internals/testing.md). If
/// the log records it as delivered, the test's webhook receiver must have seen it. If it is
/// unfinished, it must not be long overdue.
fn check_final_state(
    (app, id): &TaskKey,
    task: &FinalTask,
    deliveries: Option<&Vec<&Delivery>>,
    now: u64,
    findings: &mut Findings,
) {
    if let Some(waits_for) = task.waits_for {
        findings.check(waits_for.saturating_add(DRAIN_MS) >= now, || {
            format!(
                "I-16: {app}/{id} is {} at index {} and waits for {waits_for}, which passed {} ms \
                 before the end",
                task.stage,
                task.index,
                now - waits_for
            )
        });
    }
    let mut arrivals = deliveries.into_iter().flatten();
    let has_arrived = match task.expected_delivery {
        ExpectedDelivery::NotRequired => return,
        ExpectedDelivery::Any => arrivals.next().is_some(),
        ExpectedDelivery::Fence(fence) => arrivals.any(|delivery| delivery.fence == fence),
    };
    findings.check(has_arrived, || {
        format!(
            "I-16: {app}/{id} is done at index {}, but its delivery never arrived",
            task.index
        )
    });
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, at, item, ms, submit, task};
    use super::NAME;
    use serde_json::{Value, json};

    #[test]
    fn accepts_valid_runs() {
        RunBuilder::valid().passes(NAME);
        // A task that is not due yet may remain pending.
        let pending = RunBuilder::valid_with(|b| {
            b.log("submit", 4_000, submit("h", &at(90_000), Value::Null));
            let request = json!({ "due_at": ms(90_000) });
            b.op(
                "submit",
                "h",
                request,
                3_999,
                "ok",
                task(201, 26, "scheduled", 90_000, 0),
            );
        });
        pending.passes(NAME);
        let text = RunBuilder::valid().verdict(NAME).text;
        assert!(text.contains("4 acknowledged"), "{text}");
        assert!(text.contains("1 unacknowledged that took effect"), "{text}");
        assert!(
            text.contains("2 delivered, 2 deliveries beyond the first"),
            "{text}"
        );
    }

    /// Builds a recorded test run that lacks the Raft log, so that the checker must take the tasks'
    /// final states from the last task listing.
    fn purged(change: impl FnOnce(&mut RunBuilder)) -> RunBuilder {
        RunBuilder::valid_with(|b| {
            b.log.drain(..5);
            let tasks = json!([
                item("a", 11, "done", 1_000, 1),
                item("b", 6, "cancelled", 5_200, 0),
                item("c", 19, "done", 3_001, 4),
                item("d", 21, "scheduled", 8_000, 0),
                item("g", 25, "cancelled", 4_000, 1)
            ]);
            b.op(
                "list",
                "",
                json!({}),
                4_100,
                "ok",
                json!({ "tasks": tasks }),
            );
            b.remove_app(20);
            change(b);
        })
    }

    #[test]
    fn uses_final_listing_when_log_is_purged() {
        purged(|_| {}).passes(NAME);
        let lost = purged(|b| {
            drop(
                b.response_mut(20)["tasks"]
                    .as_array_mut()
                    .unwrap()
                    .remove(1),
            )
        });
        lost.fails(NAME, "I-1: lost: op 1 submit app/b");
        let undelivered = purged(|b| b.sink.retain(|line| line["id"] != "a"));
        undelivered.fails(NAME, "I-16: app/a is done at index 11");
        let stuck = purged(|b| b.response_mut(20)["tasks"][3] = item("d", 21, "scheduled", 0, 0));
        stuck.passes(NAME); // The task is overdue by only four seconds, so it does not count as stuck.
    }

    #[test]
    fn detects_lost_task() {
        let lost = RunBuilder::valid_with(|b| {
            let request = json!({ "due_at": ms(9_000) });
            b.op(
                "submit",
                "lost",
                request,
                3_700,
                "ok",
                task(201, 24, "scheduled", 9_000, 0),
            );
        });
        lost.fails(NAME, "I-1: lost: op 20 submit app/lost");
    }

    #[test]
    fn detects_phantom_task() {
        let unsubmitted = RunBuilder::valid_with(|b| b.remove_op(12));
        unsubmitted.fails(NAME, "phantom: app/d at index 21: I-4");
        let rejected = RunBuilder::valid_with(|b| {
            b.log("submit", 4_000, submit("f", &at(9_000), Value::Null));
        });
        rejected.fails(
            NAME,
            "phantom: app/f at index 26: I-34: op 17 submit app/f was rejected",
        );
    }

    #[test]
    fn detects_task_created_twice() {
        let twice = RunBuilder::valid_with(|b| b.response_mut(4)["status"] = json!(201));
        twice.fails(NAME, "I-3: app/c was created by each of the ops [3, 4]");
    }

    #[test]
    fn detects_done_task_without_delivery() {
        let undelivered = RunBuilder::valid_with(|b| b.sink.retain(|line| line["id"] != "a"));
        undelivered.fails(NAME, "I-16: app/a is done at index 11");
    }

    #[test]
    fn detects_stuck_task() {
        let stuck = RunBuilder::valid_with(|b| {
            b.log(
                "trigger",
                60_000,
                json!({ "until": at(7_000), "max": 8_192 }),
            );
        });
        stuck.fails(NAME, "I-16: app/d is scheduled at index 21");
    }
}
