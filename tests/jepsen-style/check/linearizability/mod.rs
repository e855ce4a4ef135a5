//! Checks that the operations on each task are linearizable.
//!
//! This is Wing and Gong's search with Lowe's memoisation: it tries the orders that are consistent
//! with real time until one explains every response.
//!
//! A task also changes without any client operation: it falls due, is delivered, fails or succeeds.
//! A search state is therefore the *set* of stages that the task may be in, closed under these
//! transitions and narrowed by each response. An operation without a response may take effect at
//! any time after its invocation, or never. After [`MAX_STATES`] states for one task, the result is
//! "undecided".

mod sequential_spec;

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::recorded_run::{Completion, Op, RecordedRun, TaskKey};
use super::replay::ReplayedLog;
use super::{Findings, Verdict, schedules};
use crate::clients::is_submit_unrecorded;
use sequential_spec::{PossibleStates, Step, stage_names};

const NAME: &str = "linearizability";
/// The linearizability search gives up on a task, and reports it as undecided, after visiting this
/// many states.
const MAX_STATES: usize = 200_000;
/// The result of searching for a linearization.
enum SearchResult {
    Linearizable,
    NotLinearizable {
        explained: usize,
        stuck: PossibleStates,
        remaining: Vec<String>,
    },
    LimitExceeded,
}

/// A search state: the set of linearized steps, as a bit set, and the resulting task state.
struct SearchNode {
    linearized: Vec<u64>,
    state: PossibleStates,
}

fn is_linearized(linearized: &[u64], n: usize) -> bool {
    linearized[n / 64] & (1 << (n % 64)) != 0
}

/// Searches for a linearization of `steps`, which must be sorted by invocation time.
fn search(steps: &[Step<'_>], max_states: usize) -> SearchResult {
    let mut visited: HashSet<(Vec<u64>, PossibleStates)> = HashSet::new();
    let start = SearchNode {
        linearized: vec![0; steps.len().div_ceil(64).max(1)],
        state: PossibleStates::NONEXISTENT,
    };
    let mut best: Option<(usize, PossibleStates, Vec<String>)> = None;
    let mut stack = vec![start];
    while let Some(node) = stack.pop() {
        let remaining: Vec<usize> = (0..steps.len())
            .filter(|n| !is_linearized(&node.linearized, *n))
            .collect();
        let required: Vec<usize> = remaining
            .iter()
            .copied()
            .filter(|n| steps[*n].end != Completion::Unknown)
            .collect();
        let Some(first_end) = required.iter().map(|n| steps[*n].ended_us).min() else {
            return SearchResult::Linearizable;
        };
        let explained = steps.len() - remaining.len();
        if best
            .as_ref()
            .is_none_or(|(longest, ..)| explained > *longest)
        {
            let waiting = required
                .iter()
                .filter(|n| steps[**n].op.invoked_us <= first_end);
            let waiting = waiting.map(|n| describe(&steps[*n])).collect();
            best = Some((explained, node.state.clone(), waiting));
        }
        // The next step must have been invoked before any remaining step completed. Sort the steps
        // with a known outcome last, so that they end up on top of the search stack and are tried
        // first.
        let mut next: Vec<usize> = remaining;
        next.retain(|n| steps[*n].op.invoked_us <= first_end);
        next.sort_by_key(|n| {
            (
                steps[*n].end != Completion::Unknown,
                std::cmp::Reverse(steps[*n].ended_us),
            )
        });
        for n in next {
            let Some(state) = steps[n].apply(&node.state) else {
                continue;
            };
            // Skip a step with an unknown outcome if it would change nothing.
            if steps[n].end == Completion::Unknown && state == node.state {
                continue;
            }
            let mut linearized = node.linearized.clone();
            linearized[n / 64] |= 1 << (n % 64);
            if visited.len() >= max_states {
                return SearchResult::LimitExceeded;
            }
            if visited.insert((linearized.clone(), state.clone())) {
                stack.push(SearchNode { linearized, state });
            }
        }
    }
    let (explained, stuck, remaining) =
        best.unwrap_or((0, PossibleStates::NONEXISTENT, Vec::new()));
    SearchResult::NotLinearizable {
        explained,
        stuck,
        remaining,
    }
}

fn describe(step: &Step<'_>) -> String {
    let response = step.response;
    format!(
        "{} {} → {} {} index {} due {}",
        step.op.n,
        step.f,
        response["status"],
        response["stage"],
        response["index"],
        response["due_at"]
    )
}

/// Checks the operations on each task independently.
pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let mut by_key: BTreeMap<TaskKey, Vec<Step<'_>>> = BTreeMap::new();
    let mut contents: BTreeMap<&TaskKey, Vec<&Value>> = BTreeMap::new();
    for op in run.ops.iter().filter(|op| !op.is_local()) {
        let Some(key) = &op.key else { continue };
        let mut content = 0;
        if op.f == "submit" {
            let known = contents.entry(key).or_default();
            let same = known.iter().position(|request| **request == op.request);
            content = same.unwrap_or_else(|| {
                known.push(&op.request);
                known.len() - 1
            });
        }
        let steps = by_key.entry(key.clone()).or_default();
        let step = Step {
            op,
            request: &op.request,
            f: &op.f,
            response: &op.response,
            end: op.end,
            ended_us: op.completed_us,
            content,
        };
        if op.f == "submit" && op.is_ok() && op.status() == 200 {
            // A response saying that the task already exists may refer to the task that this same
            // submit created: the receiving node may have forwarded it to the leader twice, after
            // losing the first response.
            steps.push(Step {
                response: &Value::Null,
                end: Completion::Unknown,
                ..step.clone()
            });
        }
        steps.push(step);
    }
    add_listing_reads(run, &mut by_key);
    // Tasks that schedules or upserts create have no submit operation. The "replay" checker compares
    // them with the log instead.
    let scheduled = schedules::ScheduleNames::from_run(run);
    by_key.retain(|key, _| !scheduled.owns_task(key) && !is_submit_unrecorded(key));
    // The same goes for tasks that are retried with a correction or purged.
    for op in run
        .ops
        .iter()
        .filter(|op| op.f == "retry" || op.f == "purge")
    {
        op.key.as_ref().and_then(|key| by_key.remove(key));
    }
    let takes_effect = |op: &&Op| op.request["dry_run"] != true && op.end != Completion::Fail;
    let bulk = run.ops.iter().filter(|op| op.f == "bulk");
    let labelled = tasks_by_label(&by_key);
    for op in bulk.filter(takes_effect) {
        add_bulk_steps(op, &labelled, &mut by_key);
    }
    let tasks = by_key.len();
    for (key, mut steps) in by_key {
        // The specification ends when retention purges the task, so ignore later responses.
        for step in &mut steps {
            if replayed.model.may_be_purged_by(&key, step.ended_us) {
                step.response = &Value::Null;
                step.end = Completion::Unknown;
                step.ended_us = u64::MAX;
            }
        }
        let (app, id) = key;
        // Drop rejected operations unless their status is 4xx, because other errors reveal nothing
        // about the task's state.
        steps.retain(|step| {
            step.end != Completion::Fail
                || (400..500).contains(&step.response["status"].as_u64().unwrap_or(0))
        });
        steps.sort_by_key(|step| (step.op.invoked_us, step.op.n));
        match search(&steps, MAX_STATES) {
            SearchResult::Linearizable => findings.checked += 1,
            SearchResult::LimitExceeded => {
                findings.undecided(|| format!("{app}/{id}: more than {MAX_STATES} states"))
            }
            SearchResult::NotLinearizable {
                explained,
                stuck,
                remaining,
            } => {
                findings.checked += 1;
                findings.violation(format!(
                    "{app}/{id}: no order explains its {} operations; the longest linearizable \
                     prefix has {explained}, after which it may be {:?} (due {:?}, index ≥ {}), \
                     and the candidates are: {}",
                    steps.len(),
                    stage_names(stuck.stages),
                    stuck.due_ms,
                    stuck.index,
                    remaining.join("; ")
                ));
            }
        }
    }
    findings.note(format!("{tasks} tasks"));
    findings.verdict(NAME)
}

/// Adds a read step for each task in a listing; the read happened at some time during that listing.
///
/// Among listings that show the same version of a task, only the first to complete and the last to
/// start are needed. The others follow from those two, because a task's log index never decreases.
fn add_listing_reads<'a>(run: &'a RecordedRun, by_key: &mut BTreeMap<TaskKey, Vec<Step<'a>>>) {
    let mut sightings: BTreeMap<(TaskKey, u64, &str), [Step<'a>; 2]> = BTreeMap::new();
    let listings = run.ops.iter().filter(|op| op.f == "list" && op.is_ok());
    for op in listings.filter(|op| !op.is_local()) {
        for task in op.tasks() {
            let text = |name: &str| task[name].as_str().unwrap_or_default().to_owned();
            let key = (text("app"), text("id"));
            let shown = (task["index"].as_u64(), task["stage"].as_str());
            let (Some(index), Some(stage)) = shown else {
                continue;
            };
            let step = Step {
                op,
                request: &Value::Null,
                f: "read",
                response: task,
                end: Completion::Ok,
                ended_us: op.completed_us,
                content: 0,
            };
            let both = || [step.clone(), step.clone()];
            let [first, last] = sightings.entry((key, index, stage)).or_insert_with(both);
            if step.ended_us < first.ended_us {
                *first = step.clone();
            }
            if step.op.invoked_us > last.op.invoked_us {
                *last = step;
            }
        }
    }
    for ((key, ..), [first, last]) in sightings {
        let steps = by_key.entry(key).or_default();
        if first.op.n != last.op.n {
            steps.push(last);
        }
        steps.push(first);
    }
}

/// The tasks that ever had a label, by its name and value.
type TasksByLabel<'a> = BTreeMap<(&'a str, Option<&'a str>), BTreeSet<TaskKey>>;

fn tasks_by_label<'a>(by_key: &BTreeMap<TaskKey, Vec<Step<'a>>>) -> TasksByLabel<'a> {
    let mut labelled = TasksByLabel::new();
    for (key, steps) in by_key {
        let labels = steps
            .iter()
            .filter_map(|step| step.request["labels"].as_object());
        for (name, value) in labels.flatten() {
            labelled
                .entry((name, value.as_str()))
                .or_default()
                .insert(key.clone());
        }
    }
    labelled
}

/// Adds a bulk operation to the history of every task that it could have matched: each task of its
/// application that ever had the filter's labels. Whether it affected the task is treated as
/// unknown.
fn add_bulk_steps<'a>(
    op: &'a Op,
    labelled: &TasksByLabel<'a>,
    by_key: &mut BTreeMap<TaskKey, Vec<Step<'a>>>,
) {
    let filter = &op.request["filter"];
    let app = filter["app"].as_str().or(op.app.as_deref());
    let f = match op.request["action"].as_str() {
        Some("done") => "complete",
        Some(action) => action,
        None => return,
    };
    let wanted = filter["labels"].as_object();
    let has = |step: &Step<'_>| {
        let mut wanted = wanted.into_iter().flatten();
        wanted.all(|(name, value)| step.request["labels"][name] == *value)
    };
    let candidates: BTreeSet<TaskKey> = match wanted.into_iter().flatten().next() {
        Some((name, value)) => labelled
            .get(&(name, value.as_str()))
            .cloned()
            .unwrap_or_default(),
        None => by_key.keys().cloned().collect(),
    };
    for key in candidates
        .iter()
        .filter(|key| app.is_none_or(|app| app == key.0))
    {
        let steps = by_key.get_mut(key).expect("a candidate has a history");
        if steps.iter().any(has) {
            steps.push(Step {
                op,
                request: &op.request["change"],
                f,
                response: &Value::Null,
                end: Completion::Unknown,
                ended_us: u64::MAX,
                content: 0,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, item, ms, task};
    use super::*;
    use serde_json::json;

    #[test]
    fn valid_run_is_linearizable() {
        RunBuilder::valid().passes(NAME);
    }

    #[test]
    fn unknown_operation_may_take_effect_later() {
        // A cancel without a response may take effect after a read that started later.
        let later = RunBuilder::valid_with(|b| {
            b.op("cancel", "d", json!({}), 3_600, "unknown", json!(null));
            b.op(
                "read",
                "d",
                json!({}),
                3_700,
                "ok",
                task(200, 21, "scheduled", 8_000, 0),
            );
            b.op(
                "read",
                "d",
                json!({}),
                3_800,
                "ok",
                task(200, 40, "cancelled", 8_000, 0),
            );
        });
        later.passes(NAME);
        // Once a read has shown the task as cancelled, a later read that shows it as not cancelled
        // is a violation.
        let undone = RunBuilder::valid_with(|b| {
            b.op("cancel", "d", json!({}), 3_600, "unknown", json!(null));
            b.op(
                "read",
                "d",
                json!({}),
                3_700,
                "ok",
                task(200, 40, "cancelled", 8_000, 0),
            );
            b.op(
                "read",
                "d",
                json!({}),
                3_800,
                "ok",
                task(200, 41, "scheduled", 8_000, 0),
            );
        });
        undone.fails(NAME, "app/d: no order explains");
    }

    #[test]
    fn concurrent_operations_may_have_either_order() {
        let both = RunBuilder::valid_with(|b| {
            b.op(
                "cancel",
                "d",
                json!({}),
                3_600,
                "ok",
                task(200, 41, "cancelled", 8_000, 0),
            );
            b.op(
                "read",
                "d",
                json!({}),
                3_605,
                "ok",
                task(200, 21, "scheduled", 8_000, 0),
            );
        });
        both.passes(NAME);
        let after = RunBuilder::valid_with(|b| {
            b.op(
                "cancel",
                "d",
                json!({}),
                3_600,
                "ok",
                task(200, 41, "cancelled", 8_000, 0),
            );
            b.op(
                "read",
                "d",
                json!({}),
                3_611,
                "ok",
                task(200, 41, "scheduled", 8_000, 0),
            );
        });
        after.fails(NAME, "app/d: no order explains");
    }

    #[test]
    fn detects_lost_submit() {
        let lost = RunBuilder::valid_with(|b| {
            b.op(
                "read",
                "a",
                json!({}),
                4_000,
                "fail",
                json!({ "status": 404 }),
            );
        });
        lost.fails(NAME, "app/a: no order explains");
    }

    #[test]
    fn detects_task_created_twice() {
        let twice =
            RunBuilder::valid_with(|b| *b.response_mut(4) = task(201, 8, "scheduled", 1_000, 0));
        twice.fails(NAME, "app/c: no order explains");
        let other = RunBuilder::valid_with(|b| b.response_mut(5)["status"] = json!(404));
        other.fails(NAME, "app/c: no order explains");
    }

    #[test]
    fn submit_may_be_deduplicated_against_own_retry() {
        let again = |b: &mut RunBuilder| {
            let due = json!({ "due_at": ms(9_000) });
            b.op(
                "submit",
                "x",
                due,
                3_600,
                "ok",
                task(200, 41, "scheduled", 9_000, 0),
            );
        };
        RunBuilder::valid_with(again).passes(NAME);
        let gone = RunBuilder::valid_with(|b| {
            again(b);
            b.op(
                "read",
                "x",
                json!({}),
                3_700,
                "fail",
                json!({ "status": 404 }),
            );
        });
        gone.fails(NAME, "app/x: no order explains");
    }

    #[test]
    fn detects_task_done_before_due() {
        let early = RunBuilder::valid_with(|b| {
            b.op(
                "read",
                "d",
                json!({}),
                3_600,
                "ok",
                task(200, 41, "done", 8_000, 1),
            );
        });
        early.fails(NAME, "app/d: no order explains");
        let due = RunBuilder::valid_with(|b| {
            b.op(
                "read",
                "d",
                json!({}),
                8_100,
                "ok",
                task(200, 41, "done", 8_000, 1),
            );
        });
        due.passes(NAME);
    }

    #[test]
    fn listing_counts_as_read_of_each_task() {
        let stale = RunBuilder::valid_with(|b| {
            b.response_mut(14)["tasks"][1] = item("b", 5, "scheduled", 5_200, 0)
        });
        stale.fails(NAME, "app/b: no order explains");
    }

    #[test]
    fn bulk_operation_may_explain_a_change() {
        let cancelled = |b: &mut RunBuilder| {
            b.op(
                "read",
                "d",
                json!({}),
                3_800,
                "ok",
                task(200, 41, "cancelled", 8_000, 0),
            );
        };
        RunBuilder::valid_with(cancelled).fails(NAME, "app/d: no order explains");
        let bulk = RunBuilder::valid_with(|b| {
            let request = json!({ "filter": { "app": "app" }, "action": "cancel" });
            b.op(
                "bulk",
                "",
                request,
                3_600,
                "ok",
                json!({ "status": 200, "changed": 1 }),
            );
            cancelled(b);
        });
        bulk.passes(NAME);
        // A bulk operation does not explain a change to a task that never had its labels.
        let others = RunBuilder::valid_with(|b| {
            let filter = json!({ "app": "app", "labels": { "group": "1" } });
            let request = json!({ "filter": filter, "action": "cancel" });
            b.op(
                "bulk",
                "",
                request,
                3_600,
                "ok",
                json!({ "status": 200, "changed": 0 }),
            );
            cancelled(b);
        });
        others.fails(NAME, "app/d: no order explains");
    }

    #[test]
    fn conflict_response_constrains_the_stage() {
        let late = RunBuilder::valid_with(|b| {
            let rejection = json!({ "status": 409 });
            b.op("cancel", "d", json!({}), 3_600, "fail", rejection);
        });
        late.fails(NAME, "app/d: no order explains");
        let again = RunBuilder::valid_with(|b| {
            b.op(
                "run",
                "a",
                json!({ "again": true }),
                3_600,
                "ok",
                task(200, 41, "triggered", 3_601, 2),
            );
            b.op(
                "cancel",
                "a",
                json!({}),
                3_700,
                "fail",
                json!({ "status": 409 }),
            );
        });
        again.passes(NAME);
    }

    #[test]
    fn search_stops_at_state_limit() {
        let many = RunBuilder::valid_with(|b| {
            for n in 0..30 {
                b.op(
                    "change",
                    "d",
                    json!({ "due_at": ms(9_000 + n) }),
                    3_600,
                    "unknown",
                    json!(null),
                );
            }
            b.op(
                "read",
                "d",
                json!({}),
                3_800,
                "ok",
                task(200, 20, "dead", 8_000, 0),
            );
        });
        let steps: Vec<Op> = {
            let dir = tempfile::tempdir().unwrap();
            many.write(dir.path());
            RecordedRun::load(dir.path()).0.ops
        };
        let steps: Vec<Step<'_>> = steps
            .iter()
            .filter(|op| op.key.as_ref().is_some_and(|(_, id)| id == "d"))
            .map(|op| Step {
                op,
                request: &op.request,
                f: &op.f,
                response: &op.response,
                end: op.end,
                ended_us: op.completed_us,
                content: 0,
            })
            .collect();
        assert!(matches!(search(&steps, 1_000), SearchResult::LimitExceeded));
    }
}
