//! Checks backups (invariant I-41 in docs/internals/testing.md). A backup must contain every write
//! acknowledged before it was requested. A cluster restored from it must have the state at the
//! backup's log index, start with everything paused, and issue higher fencing tokens than the
//! original.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::json_helpers::{items, number, task_key, text};
use super::model::{Model, ScheduleVersion};
use super::recorded_run::{RecordedRun, TaskKey, TaskVersion};
use super::replay::ReplayedLog;
use super::{Findings, Verdict};

const NAME: &str = "backups";

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    for restore in run.records("restore") {
        if let Some(error) = restore["error"].as_str() {
            findings.violation(format!("I-41: a restore failed: {error}"));
            continue;
        }
        let index = number(&restore["index"]);
        let tasks = items(&restore["tasks"]).iter();
        let tasks = tasks.filter_map(|task| Some((task_key(task), TaskVersion::from_json(task)?)));
        let tasks: BTreeMap<TaskKey, TaskVersion> = tasks.collect();
        check_acknowledged_writes(run, replayed, restore, &tasks, &mut findings);
        match replayed.last_index {
            0 => findings.undecided(|| format!("the state at index {index}: the log was purged")),
            _ => compare_with_log(replayed, restore, &tasks, &mut findings),
        }
        check_paused(restore, &tasks, &mut findings);
        check_higher_fences(run, restore, &mut findings);
        findings.note(format!("restored {} tasks at index {index}", tasks.len()));
    }
    findings.verdict(NAME)
}

fn check_acknowledged_writes(
    run: &RecordedRun,
    replayed: &ReplayedLog,
    restore: &Value,
    tasks: &BTreeMap<TaskKey, TaskVersion>,
    findings: &mut Findings,
) {
    let index = number(&restore["index"]);
    let sent_us = number(&restore["sent"]);
    for op in run
        .ops
        .iter()
        .filter(|op| op.is_ok() && op.completed_us < sent_us)
    {
        if let Some((key, version)) = op.key.as_ref().zip(TaskVersion::from_json(&op.response)) {
            let is_explained = tasks.contains_key(key) || replayed.model.is_purged_at(key, index);
            findings.check(version.index <= index && is_explained, || {
                format!(
                    "I-41: the backup at index {index} lacks {} of index {}",
                    op.name(),
                    version.index
                )
            });
        }
    }
}

fn compare_with_log(
    replayed: &ReplayedLog,
    restore: &Value,
    tasks: &BTreeMap<TaskKey, TaskVersion>,
    findings: &mut Findings,
) {
    let index = number(&restore["index"]);
    let model = &replayed.model;
    let keys: BTreeSet<&TaskKey> = model.versions.keys().chain(tasks.keys()).collect();
    for key in keys {
        let logged = model.version_at(key, index);
        let restored = tasks.get(key);
        let matches = match (logged, restored) {
            (Some(logged), Some(restored)) if restored.index > index => {
                // The task changed after the restore. Some changes are expected: the new cluster
                // starts with deliveries paused, but it still triggers and redispatches due tasks.
                let skipped = (&*logged.stage, &*restored.stage) == ("scheduled", "cancelled")
                    && is_run_in_operator_pause(restore, key);
                // A successor replaces a task whose attempt the restore has ended.
                let replacement = model.replacement_at(key, logged.index);
                let was_replaced = replacement.is_some() && restored.due_ms == replacement;
                let cancelled = skipped || is_superseded_run(model, restore, tasks, key, restored);
                !["done", "dead", "cancelled"].contains(&logged.stage.as_str())
                    && (["triggered", &logged.stage].contains(&&*restored.stage)
                        || cancelled
                        || (was_replaced && restored.stage == "scheduled"))
                    && (restored.due_ms == logged.due_ms || was_replaced)
                    && restored.attempt >= logged.attempt
            }
            (None, Some(restored)) => {
                restored.index > index
                    && (["scheduled", "triggered"].contains(&restored.stage.as_str())
                        || is_superseded_run(model, restore, tasks, key, restored))
                    && is_owed_run(restore, key)
            }
            (Some(_), None) => model.is_purged_at(key, index),
            // A task that is due but held by the pause is reported as triggered.
            (Some(logged), Some(restored))
                if ["scheduled", "retrying"].contains(&&*logged.stage) =>
            {
                let backlogged = TaskVersion {
                    stage: "triggered".into(),
                    ..logged.clone()
                };
                restored == logged || *restored == backlogged
            }
            _ => logged == restored,
        };
        findings.check(matches, || {
            format!(
                "I-41: {key:?} was {logged:?} at index {index}, and is restored as {restored:?}{}",
                describe_schedule(model, restore, tasks, key)
            )
        });
    }
}

/// Describes what may explain a change to a schedule's run, in short lines: a CI log keeps those,
/// but not the report. Returns nothing for other tasks.
fn describe_schedule(
    model: &Model,
    restore: &Value,
    tasks: &BTreeMap<TaskKey, TaskVersion>,
    key: &TaskKey,
) -> String {
    let Some((name, _)) = key.1.split_once(':') else {
        return String::new();
    };
    let id = format!("{}.{name}", key.0);
    let Some(schedule) = model.schedules.get(&id) else {
        return String::new();
    };

    let listed = items(&restore["schedules"]).iter().find(|s| s["id"] == id);
    let pause = listed.map(|schedule| schedule["paused"].to_string());
    let versions: Vec<_> = schedule
        .versions
        .iter()
        .map(|v| (v.number, v.until, text(&v.definition["overlap"])))
        .collect();
    let prefix = format!("{name}:");
    let changed: Vec<_> = tasks
        .iter()
        .filter(|((_, id), run)| id.starts_with(&prefix) && run.index > number(&restore["index"]))
        .map(|((_, id), run)| (id, &run.stage, run.index))
        .collect();
    format!("\npause: {pause:?}\nversions: {versions:?}\nchanged runs: {changed:?}")
}

/// Returns the planned time in the id of a schedule's run. A manual run has none.
fn planned_ms((_, id): &TaskKey) -> Option<u64> {
    if id.contains(":run:") {
        return None;
    }
    id.rsplit(':').next()?.parse().ok()
}

/// Describes how the schedule that created a task is paused in the restored cluster.
struct SchedulePause {
    by_restore: bool,
    /// Whether the task's planned time falls within the pause. A task planned before the pause is
    /// still created by the restored cluster, if the backup does not already contain it.
    covers_run: bool,
}

fn pause_of_run(restore: &Value, key: &TaskKey) -> Option<SchedulePause> {
    let (name, _) = key.1.split_once(':')?;
    let planned_ms = planned_ms(key)? as i64;
    let mut schedules = items(&restore["schedules"]).iter();
    let wanted = format!("{}.{name}", key.0);
    let pause = &schedules.find(|schedule| schedule["id"] == wanted)?["paused"];
    let since: jiff::Timestamp = pause["since"].as_str()?.parse().ok()?;
    Some(SchedulePause {
        by_restore: pause["by"] == "restore",
        covers_run: planned_ms > since.as_millisecond(),
    })
}

/// Returns whether the task is a schedule run whose planned time fell while an operator had paused
/// the schedule. The original cluster would have skipped such a run too.
fn is_run_in_operator_pause(restore: &Value, key: &TaskKey) -> bool {
    pause_of_run(restore, key).is_some_and(|pause| pause.covers_run && !pause.by_restore)
}

/// Returns the version of the schedule that a planned run belongs to, according to the log. The
/// restored cluster lists only the newest version, but may still owe runs of an older one.
fn version_of_run<'a>(model: &'a Model, (app, id): &TaskKey) -> Option<&'a ScheduleVersion> {
    let (name, rest) = id.split_once(':')?;
    let number: u64 = rest.split_once(':')?.0.parse().ok()?;
    let schedule = model.schedules.get(&format!("{app}.{name}"))?;
    schedule.versions.iter().find(|v| v.number == number)
}

/// Returns whether the run was planned before its schedule was paused. The restored cluster creates
/// such a run if the backup does not contain it yet.
fn is_owed_run(restore: &Value, key: &TaskKey) -> bool {
    pause_of_run(restore, key).is_some_and(|pause| !pause.covers_run)
}

/// Returns whether `cancel_running` cancelled the run for a later one that the schedule still owed.
/// The original cluster would have done the same. The policy is that of the later run's version.
fn is_superseded_run(
    model: &Model,
    restore: &Value,
    tasks: &BTreeMap<TaskKey, TaskVersion>,
    key: &TaskKey,
    run: &TaskVersion,
) -> bool {
    let Some((name, _)) = key.1.split_once(':') else {
        return false;
    };
    let prefix = format!("{name}:");
    let cancels = |version: &ScheduleVersion| version.definition["overlap"] == "cancel_running";

    // Jitter and the pace of a catch-up change the order of due times, but not of planned times.
    let is_successor = |(later_key, later): (&TaskKey, &TaskVersion)| {
        (later_key.0 == key.0 && later_key.1.starts_with(&prefix))
            && (later.index >= run.index && planned_ms(later_key) > planned_ms(key))
            && is_owed_run(restore, later_key)
            && version_of_run(model, later_key).is_some_and(cancels)
    };
    run.stage == "cancelled" && tasks.iter().any(is_successor)
}

fn check_paused(restore: &Value, tasks: &BTreeMap<TaskKey, TaskVersion>, findings: &mut Findings) {
    let apps: BTreeSet<&str> = tasks.keys().map(|(app, _)| app.as_str()).collect();
    for app in apps {
        let mut listed = items(&restore["apps"]).iter();
        findings.check(
            listed.any(|a| a["app"] == app && a["paused"] == true),
            || format!("I-41: application {app} is not paused after a restore"),
        );
    }
    for schedule in items(&restore["schedules"]) {
        findings.check(schedule["state"] != "active", || {
            format!(
                "I-41: schedule {} is active after a restore",
                text(&schedule["id"])
            )
        });
    }
    findings.check(items(&restore["leased"]).is_empty(), || {
        format!("I-41: a restored cluster leased {}", restore["leased"])
    });
}

/// Checks that the restored cluster's first fencing token is higher than any that a worker or the
/// test's webhook receiver has seen. Both clusters use that receiver, so the check also fails if
/// the restored cluster delivered a task while it should have been paused.
fn check_higher_fences(run: &RecordedRun, restore: &Value, findings: &mut Findings) {
    let leased = run.records("grant").map(|r| number(&r["task"]["fence"]));
    let delivered = run.sink.iter().map(|delivery| delivery.fence);
    let highest = leased.chain(delivered).max().unwrap_or(0);
    let fence = number(&restore["fence"]);
    findings.check(fence > highest, || {
        format!("I-41: the first fence after a resume is {fence}, but {highest} was used before")
    });
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, at, fence, item, ms, us};
    use super::NAME;
    use serde_json::{Value, json};

    /// Builds a valid recorded test run in which a backup taken at log index 6 is restored.
    /// `change` can edit the JSON that describes the restore.
    fn run(change: impl FnOnce(&mut Value)) -> RunBuilder {
        let mut restore = json!({
            "sent": us(350), "index": 6, "fence": fence(9, 1).to_string(),
            "tasks": [item("a", 4, "scheduled", 1_000, 0), item("b", 6, "cancelled", 5_200, 0)],
            "apps": [{ "app": "app", "paused": true }], "schedules": [{ "state": "paused" }],
        });
        change(&mut restore);
        RunBuilder::valid_with(|b| b.record("restore", 9_000, restore))
    }

    #[test]
    fn restored_tasks_must_match_the_log() {
        run(|_| {}).passes(NAME);
        run(|r| r["tasks"][0] = item("a", 99, "triggered", 1_000, 1)).passes(NAME);
        for (n, task) in [
            (0, Value::Null),
            (0, item("a", 99, "dead", 1_000, 1)),
            (1, item("b", 5, "scheduled", 5_200, 0)),
            (1, item("b", 99, "triggered", 5_200, 1)),
        ] {
            run(|r| r["tasks"][n] = task).fails(NAME, "is restored as");
        }
        run(|r| r["tasks"][1] = item("c", 7, "scheduled", 1_000, 0)).fails(NAME, "was None");
    }

    /// Builds a run in which schedule `app.s` has one version for each of `overlaps`. The restored
    /// cluster has paused it at 5 s, and has cancelled the run of 2 s for that of `successor_ms`.
    /// Both runs belong to version 1.
    fn run_with_successor(overlaps: &[&str], successor_ms: u64) -> RunBuilder {
        let task = |planned: u64, stage: &str| {
            item(&format!("s:1:{}", ms(planned)), 99, stage, planned, 0)
        };
        let mut run = run(|r| {
            let paused = json!({ "since": at(5_000), "by": "restore" });
            r["schedules"][0] =
                json!({ "id": "app.s", "overlap": overlaps.last(), "paused": paused });

            let tasks = r["tasks"].as_array_mut().unwrap();
            tasks.push(task(2_000, "cancelled"));
            tasks.push(task(successor_ms, "triggered"));
        });

        for (n, overlap) in overlaps.iter().enumerate() {
            let put = json!({
                "id": "app.s", "create": n == 0, "definition": { "overlap": overlap },
                "after": at(if n == 0 { 0 } else { 5_000 }),
            });
            run.log("putschedule", 5_000, put);
        }
        run
    }

    #[test]
    fn run_is_superseded_only_by_a_later_one_that_was_still_owed() {
        run_with_successor(&["cancel_running"], 4_000).passes(NAME);
        run_with_successor(&["cancel_running"], 6_000).fails(NAME, "was None");
        run_with_successor(&["cancel_running"], 1_000).fails(NAME, "was None");
    }

    #[test]
    fn run_is_superseded_by_the_policy_of_its_successors_version() {
        run_with_successor(&["cancel_running", "skip"], 4_000).passes(NAME);
        run_with_successor(&["skip", "cancel_running"], 4_000).fails(NAME, "was None");
        run_with_successor(&["skip"], 4_000).fails(NAME, "was None");
    }

    #[test]
    fn rejects_stale_or_unreadable_backup() {
        run(|r| r["sent"] = json!(us(450))).fails(NAME, "lacks op 3 submit app/c");
        run(|r| r["error"] = json!("damaged")).fails(NAME, "a restore failed");
    }

    #[test]
    fn restored_cluster_must_be_paused_and_fenced() {
        run(|r| r["apps"] = json!([])).fails(NAME, "is not paused");
        run(|r| r["schedules"][0]["state"] = json!("active")).fails(NAME, "is active");
        run(|r| r["leased"] = json!([{}])).fails(NAME, "cluster leased");
        run(|r| r["fence"] = json!(fence(2, 4))).fails(NAME, "was used before");
    }
}
