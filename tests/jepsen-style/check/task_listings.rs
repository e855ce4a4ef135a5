//! The "set-full" checker: a paginated listing contains each required task exactly once, and no
//! other task.
//!
//! A task must be listed if its submit was acknowledged before the listing began and it has not
//! been purged. It may be listed if its submit was sent before the listing ended. Label filters are
//! evaluated on the submitted labels, which the workload never changes. Under any other filter, no
//! task is required.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::recorded_run::{Completion, Op, RecordedRun, TaskKey};
use super::replay::ReplayedLog;
use super::{Findings, Verdict, schedules};
use crate::clients::is_submit_unrecorded;

const NAME: &str = "set-full";
/// Query parameters that are not treated as filters.
const NON_FILTER_PARAMS: [&str; 4] = ["app", "limit", "cursor", "read"];

/// Prefix of a label filter: `label.KEY`.
const LABEL_PREFIX: &str = "label.";

/// When a task's submits were first sent and first acknowledged.
struct Submitted<'a> {
    sent_us: u64,
    acknowledged_us: u64,
    /// From this time, the task may have been purged.
    kept_until_us: u64,
    op: u64,
    /// The task's labels; `None` if it was submitted several times with different ones.
    labels: Option<&'a Value>,
}

impl Submitted<'_> {
    /// Returns whether the task has all of `labels`, or `None` if that is unknown.
    fn has_labels(&self, labels: &[(&str, &Value)]) -> Option<bool> {
        let task_labels = self.labels?;
        Some(
            labels
                .iter()
                .all(|(name, value)| task_labels[name] == **value),
        )
    }
}

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let submitted = submitted(run, replayed);
    let listings = run.ops.iter().filter(|op| op.f == "list" && op.is_ok());
    let mut count = 0;
    let names = schedules::ScheduleNames::from_run(run);
    let mut by_acknowledgement: Vec<_> = submitted.iter().map(|(key, task)| (*key, task)).collect();
    by_acknowledgement.sort_by_key(|(_, task)| task.acknowledged_us);
    let mut later = by_acknowledgement.into_iter().peekable();
    // The tasks that were certainly stored when the current listing began. In a long run, they are
    // a small part of all tasks.
    let mut stored = Vec::new();
    for listing in listings {
        count += 1;
        let began_us = listing.invoked_us;
        while let Some(task) = later.next_if(|(_, task)| task.acknowledged_us < began_us) {
            stored.push(task);
        }
        stored.retain(|(_, task)| began_us < task.kept_until_us);
        check_listing(
            run,
            listing,
            &submitted,
            &stored,
            &names,
            replayed,
            &mut findings,
        );
    }
    findings.note(format!(
        "{count} listings, {} tasks submitted",
        submitted.len()
    ));
    findings.verdict(NAME)
}

fn submitted<'a>(
    run: &'a RecordedRun,
    replayed: &ReplayedLog,
) -> BTreeMap<&'a TaskKey, Submitted<'a>> {
    let mut submitted = BTreeMap::new();
    for op in run.ops.iter().filter(|op| op.f == "submit") {
        let (Some(key), false) = (&op.key, op.definitely_failed()) else {
            continue;
        };
        let purge = replayed.model.purged.get(key);
        let task = submitted.entry(key).or_insert(Submitted {
            sent_us: u64::MAX,
            acknowledged_us: u64::MAX,
            kept_until_us: purge.map_or(u64::MAX, |purge| purge.after_us),
            op: op.n,
            labels: Some(&op.request["labels"]),
        });
        task.labels = task.labels.filter(|known| **known == op.request["labels"]);
        task.sent_us = task.sent_us.min(op.invoked_us);
        if op.end == Completion::Ok && op.completed_us < task.acknowledged_us {
            task.acknowledged_us = op.completed_us;
            task.op = op.n;
        }
    }
    submitted
}

fn check_listing(
    run: &RecordedRun,
    listing: &Op,
    submitted: &BTreeMap<&TaskKey, Submitted<'_>>,
    stored: &[(&TaskKey, &Submitted<'_>)],
    names: &schedules::ScheduleNames,
    replayed: &ReplayedLog,
    findings: &mut Findings,
) {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let tasks = listing.tasks();
    let listed: Vec<TaskKey> = tasks
        .map(|task| (text(&task["app"]), text(&task["id"])))
        .collect();
    let app = listing.request["app"].as_str().or(listing.app.as_deref());
    let in_scope = |key: &TaskKey| app.is_none_or(|app| key.0 == app);

    for pair in listed.windows(2) {
        findings.check(pair[0] < pair[1], || {
            format!(
                "{}: {:?} is listed after {:?}: duplicate or out of order",
                listing.name(),
                pair[1],
                pair[0]
            )
        });
    }
    let listed: BTreeSet<&TaskKey> = listed.iter().collect();
    let is_schedule_run = |key: &TaskKey| match replayed.last_index {
        0 => names.owns_task(key),
        _ => replayed.model.schedule_runs.contains(key),
    };
    for key in &listed {
        let known = is_schedule_run(key)
            || is_submit_unrecorded(key)
            || submitted
                .get(key)
                .is_some_and(|task| task.sent_us <= listing.completed_us);
        findings.check(known && in_scope(key), || {
            let is_its_submit = |op: &&Op| op.f == "submit" && op.key.as_ref() == Some(key);
            let reason = match run.ops.iter().find(is_its_submit) {
                Some(op) if op.definitely_failed() => {
                    format!("I-34: {} was rejected with {}", op.name(), op.status())
                }
                Some(op) => format!("I-4: {} came later, or for another application", op.name()),
                None => "I-4: it was never submitted".into(),
            };
            format!("{}: shows {}/{}: {reason}", listing.name(), key.0, key.1)
        });
    }
    let filters = listing.request.as_object().into_iter().flatten();
    let filters: Vec<(&str, &Value)> = filters
        .filter(|(_, value)| !value.is_null())
        .map(|(name, value)| (name.as_str(), value))
        .collect();
    let labels: Vec<(&str, &Value)> = filters
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix(LABEL_PREFIX)?, *value)))
        .collect();
    for key in &listed {
        let has = submitted.get(key).and_then(|task| task.has_labels(&labels));
        findings.check(has != Some(false), || {
            format!(
                "{}: {}/{} does not have all of {labels:?}",
                listing.name(),
                key.0,
                key.1
            )
        });
    }
    let filtered = filters
        .iter()
        .any(|(name, _)| !NON_FILTER_PARAMS.contains(name) && !name.starts_with(LABEL_PREFIX));
    // Do not require any task to be present in a filtered listing, or in a local read, which may be
    // stale.
    if filtered || listing.is_local() {
        return;
    }
    for (key, task) in stored {
        let is_required = in_scope(key)
            && listing.completed_us < task.kept_until_us
            && (labels.is_empty() || task.has_labels(&labels) == Some(true));
        if is_required {
            findings.check(listed.contains(key), || {
                format!(
                    "I-1: {}: lacks {}/{}, which op {} acknowledged before the listing began",
                    listing.name(),
                    key.0,
                    key.1,
                    task.op
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, at, item, ms, task};
    use super::NAME;
    use serde_json::json;

    fn tasks(b: &mut RunBuilder, op: u64) -> &mut Vec<serde_json::Value> {
        b.response_mut(op)["tasks"].as_array_mut().unwrap()
    }

    #[test]
    fn accepts_valid_listings() {
        RunBuilder::valid().passes(NAME);
        // The submit of task `d` was not acknowledged, so a listing may omit it.
        RunBuilder::valid_with(|b| drop(tasks(b, 14).pop())).passes(NAME);
        // A filtered listing may omit tasks.
        let filtered = RunBuilder::valid_with(|b| {
            let request = json!({ "app": "app", "stage": "cancelled" });
            let response = json!({ "tasks": [item("b", 6, "cancelled", 5_200, 0)] });
            b.op("list", "", request, 3_310, "ok", response);
        });
        filtered.passes(NAME);
    }

    #[test]
    fn detects_missing_task() {
        let missing = RunBuilder::valid_with(|b| drop(tasks(b, 14).remove(1)));
        missing.fails(
            NAME,
            "I-1: op 14 list: lacks app/b, which op 1 acknowledged",
        );
    }

    #[test]
    fn purge_explains_only_later_absence() {
        let absent_at = |time: u64| {
            RunBuilder::valid_with(|b| {
                b.log(
                    "retire",
                    9_000,
                    json!({ "finished_up_to": at(5_000), "max": 100 }),
                );
                let tasks = json!([item("d", 21, "scheduled", 8_000, 0)]);
                b.op("list", "", json!({}), time, "ok", json!({ "tasks": tasks }));
                b.op(
                    "read",
                    "a",
                    json!({}),
                    time,
                    "fail",
                    json!({ "status": 404 }),
                );
            })
        };
        for (checker, expected) in [
            (NAME, "lacks app/a"),
            ("replay", "read app/a: not found"),
            ("linearizability", "app/a: no order explains"),
        ] {
            absent_at(9_100).passes(checker);
            absent_at(6_000).fails(checker, expected);
        }
    }

    #[test]
    fn detects_duplicate_or_unordered_task() {
        let twice = RunBuilder::valid_with(|b| {
            let duplicate = tasks(b, 14)[1].clone();
            tasks(b, 14).insert(2, duplicate);
        });
        twice.fails(NAME, "duplicate or out of order");
        let order = RunBuilder::valid_with(|b| tasks(b, 14).swap(0, 1));
        order.fails(NAME, "duplicate or out of order");
    }

    #[test]
    fn detects_phantom_task() {
        let phantom = RunBuilder::valid_with(|b| tasks(b, 14).push(item("x", 3, "done", 0, 1)));
        phantom.fails(NAME, "shows app/x: I-4: it was never submitted");
        // The submit of task `f` was rejected, so it definitely had no effect.
        let rejected = RunBuilder::valid_with(|b| tasks(b, 14).push(item("f", 3, "done", 0, 1)));
        rejected.fails(
            NAME,
            "shows app/f: I-34: op 17 submit app/f was rejected with 503",
        );
        // The checker must reject a listing that includes task `g`, which was submitted only
        // afterwards.
        let early =
            RunBuilder::valid_with(|b| tasks(b, 14).push(item("g", 22, "scheduled", 4_000, 0)));
        early.fails(NAME, "shows app/g: I-4: op 18 submit app/g came later");
    }

    #[test]
    fn label_filter_must_return_exactly_the_matching_tasks() {
        let labelled = |tasks: &[&str]| {
            let listed: Vec<_> = tasks
                .iter()
                .map(|id| item(id, 26, "scheduled", 0, 0))
                .collect();
            RunBuilder::valid_with(|b| {
                let request = json!({ "due_at": ms(99_000), "labels": { "group": "g" } });
                let response = task(201, 26, "scheduled", 99_000, 0);
                b.op("submit", "h", request, 3_400, "ok", response);
                let request = json!({ "app": "app", "label.group": "g" });
                b.op("list", "", request, 3_500, "ok", json!({ "tasks": listed }));
            })
        };
        labelled(&["h"]).passes(NAME);
        labelled(&[]).fails(NAME, "lacks app/h");
        labelled(&["a", "h"]).fails(NAME, "app/a does not have all of");
    }

    #[test]
    fn fails_without_any_listing() {
        let none = RunBuilder::valid_with(|b| {
            b.remove_op(7);
            b.remove_op(14);
        });
        none.fails(NAME, "nothing was checked");
    }
}
