//! Checks that every occurrence of every schedule has exactly one outcome, and the correct one.
//!
//! The expected occurrences are computed from the definitions in the log and the time ranges of
//! their versions (`expected_occurrences.rs`). The expected outcomes come from the reference model
//! (`model/schedules.rs`). They are compared with the run histories and audit results that the
//! nodes reported at the end, the jitter in the log, and the deliveries that the webhook sink
//! recorded.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::expected_occurrences::occurrences_between;
use super::json_helpers::{duration_ms, timestamp_ms};
use super::model::{AttemptEnding, RunHistoryEntry, Schedule, ScheduleVersion};
use super::recorded_run::{Delivery, RecordedRun, TaskKey};
use super::replay::ReplayedLog;
use super::{Clock, Findings, Verdict};

/// The documented number of occurrences that the histories of all schedules share.
const FIRES_KEPT: usize = 500_000;
/// The smallest share of one schedule.
const FIRES_KEPT_LEAST: usize = 50;
/// The largest share of one schedule.
const FIRES_KEPT_MOST: usize = 5_000;

const NAME: &str = "schedules";
/// Without faults, an occurrence has its outcome within this time after it is due.
const MAX_OUTCOME_DELAY_MS: u64 = 5_000;
/// Maximum skew between the nodes' clocks and the harness's clock at the end of a run.
const FINAL_CLOCK_SKEW_MS: u64 = 2_000;
/// How long a fault can have effects after it ends.
const FAULT_RECOVERY_US: u64 = 15_000_000;
/// How long after a node has read a response the webhook sink may record the end of the delivery.
const SINK_RECORD_DELAY_US: u64 = 250_000;

/// Returns whether the run used any schedules.
pub fn applies_to(run: &RecordedRun) -> bool {
    !run.schedules.is_empty() || run.ops.iter().any(|op| op.f == "schedule")
}

/// The application and name of every schedule that appears in the history.
pub struct ScheduleNames(BTreeSet<(String, String)>);

impl ScheduleNames {
    pub fn from_run(run: &RecordedRun) -> ScheduleNames {
        let schedule_ops = run.ops.iter().filter(|op| op.f == "schedule");
        let names = schedule_ops.filter_map(|op| op.request["id"].as_str()?.split_once('.'));
        ScheduleNames(
            names
                .map(|(group, name)| (group.into(), name.into()))
                .collect(),
        )
    }

    /// Returns whether the task's id marks it as a run of one of these schedules.
    pub fn owns_task(&self, (app, id): &TaskKey) -> bool {
        let name = id.split_once(':');
        name.is_some_and(|(name, _)| self.0.contains(&(app.clone(), name.to_owned())))
    }
}

pub fn check(run: &RecordedRun, replayed: &ReplayedLog, clock: Clock) -> Verdict {
    let mut findings = Findings::default();
    if run.schedules.is_empty() {
        findings
            .violation("the run used schedules, but no node reported their run histories".into());
    }
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    // Deleted schedules keep their histories, and so share the limit.
    let share = FIRES_KEPT / replayed.model.schedules.len().max(1);
    let kept = share.clamp(FIRES_KEPT_LEAST, FIRES_KEPT_MOST);
    for (node, report) in &run.schedules {
        let audit = &report["audit"];
        findings.check(audit["differences"] == 0, || {
            format!("I-25: node {node}: the audit finds {audit}")
        });
        let t_ms = report["t"].as_u64().unwrap_or(0) / 1_000;
        let ids: BTreeSet<&String> = report["schedules"]
            .as_object()
            .into_iter()
            .flat_map(|all| all.keys())
            .collect();
        for id in &ids {
            let report = &report["schedules"][id.as_str()];
            check_no_duplicates(*node, id, report, &mut findings);
            match replayed.model.schedules.get(*id) {
                Some(schedule) => {
                    check_run_history(*node, schedule, report, kept, t_ms, clock, &mut findings)
                }
                None if replayed.last_index == 0 => {
                    findings.undecided(|| format!("{id}: the start of the log was purged"));
                }
                None => findings.violation(format!("I-4: {id}: the schedule is not in the log")),
            }
        }
        for (id, schedule) in &replayed.model.schedules {
            findings.check(ids.contains(id) || schedule.deleted, || {
                format!("node {node} does not report schedule {id}")
            });
        }
    }
    for (id, schedule) in &replayed.model.schedules {
        schedule
            .history
            .iter()
            .for_each(|line| *outcomes.entry(line.outcome).or_default() += 1);
        if clock == Clock::Simulated {
            check_on_time(run, id, schedule, &mut findings);
        }
        check_no_overlap(run, replayed, id, schedule, &mut findings);
    }
    if replayed.last_index > 0 {
        check_acknowledged(run, replayed, &mut findings);
        check_due_times(replayed, &mut findings);
    }
    findings.note(format!(
        "{} schedules, outcomes {outcomes:?}",
        replayed.model.schedules.len()
    ));
    findings.verdict(NAME)
}

/// Returns the run history entries of planned occurrences, keyed by version and planned time.
fn planned_entries(report: &Value) -> impl Iterator<Item = ((u64, u64), &Value)> {
    let lines = report["fires"].as_array().into_iter().flatten();
    let lines = lines.filter(|line| line["cause"] == "planned");
    lines.filter_map(|line| {
        let version = line["version"].as_u64()?;
        Some(((version, timestamp_ms(&line["planned"])?), line))
    })
}

/// Checks that no occurrence appears twice in a schedule's run history (invariant I-22 in
/// docs/internals/testing.md).
fn check_no_duplicates(node: u64, id: &str, report: &Value, findings: &mut Findings) {
    let mut seen = BTreeSet::new();
    for (at, _) in planned_entries(report) {
        findings.check(seen.insert(at.1), || {
            format!(
                "I-22: node {node}: {id}: {} has two outcomes (version {})",
                at.1, at.0
            )
        });
    }
}

/// Checks that the run history that a node reports for a schedule has exactly the expected
/// occurrences, each with the expected outcome (invariant I-25 in docs/internals/testing.md). Only
/// a history of at least `kept` entries may lack its oldest ones.
fn check_run_history(
    node: u64,
    schedule: &Schedule,
    report: &Value,
    kept: usize,
    t_ms: u64,
    clock: Clock,
    findings: &mut Findings,
) {
    let lines: BTreeMap<(u64, u64), &Value> = planned_entries(report).collect();
    let watermark = timestamp_ms(&report["watermark"]).unwrap_or(0);
    let kept_from = if report["fires"].as_array().map_or(0, Vec::len) < kept {
        0
    } else {
        timestamp_ms(&report["kept_from"]).unwrap_or(0) + 1
    };
    let horizon = match clock {
        Clock::Real => watermark,
        Clock::Simulated => watermark.max(t_ms.saturating_sub(MAX_OUTCOME_DELAY_MS)),
    };
    let mut expected = BTreeSet::new();
    for version in &schedule.versions {
        let until = version.until.unwrap_or(horizon).min(horizon);
        let plan = version.plan();
        if let Some(delay) = duration_ms(&plan["fixed_delay"]) {
            let all = delayed_occurrences(schedule, version, delay, until);
            expected.extend(all.into_iter().map(|at| (version.number, at)));
            continue;
        }
        match occurrences_between(&plan, version.from, until) {
            Some(all) => expected.extend(all.into_iter().map(|at| (version.number, at))),
            None => {
                findings.undecided(|| format!("the occurrences of the unsupported plan {plan}"))
            }
        }
    }
    let id = report["id"].as_str().unwrap_or("?");
    for (version, at) in expected.iter().filter(|(_, at)| *at >= kept_from) {
        findings.check(lines.contains_key(&(*version, *at)), || {
            format!("I-25: node {node}: {id}: {at} (version {version}) has no outcome")
        });
    }
    let model = schedule
        .history
        .iter()
        .filter(|line| line.cause == "planned");
    let model: BTreeMap<(u64, u64), &RunHistoryEntry> = model
        .map(|line| ((line.version, line.planned), line))
        .collect();
    for (at, line) in &lines {
        findings.check(expected.contains(at), || {
            format!(
                "I-21: node {node}: {id}: {} (version {}) is not an expected occurrence: {line}",
                at.1, at.0
            )
        });
        match model.get(at) {
            Some(modelled) => check_entry(node, id, (modelled, line), t_ms, findings),
            None => findings.violation(format!(
                "I-25: node {node}: {id}: the log has no outcome for {line}"
            )),
        }
    }
    let is_requested = |modelled: &&RunHistoryEntry| modelled.cause != "planned";
    let others = report["fires"].as_array().into_iter().flatten();
    let others = others.filter(|line| line["cause"] != "planned").count();
    findings.check(
        others == schedule.history.iter().filter(is_requested).count() || kept_from > 0,
        || format!("node {node}: {id}: unexpected number of manual and backfill runs: {others}"),
    );
}

/// Returns the occurrences of a version with a fixed delay up to `until`. Each follows from the
/// entries that had ended when the one after it was decided.
fn delayed_occurrences(
    schedule: &Schedule,
    version: &ScheduleVersion,
    delay: u64,
    until: u64,
) -> Vec<u64> {
    let is_planned = |line: &RunHistoryEntry| line.cause == "planned";
    let end = |line: &RunHistoryEntry| match line.ended {
        Some((at, _)) => at,
        None if line.outcome.starts_with("skipped")
            || line.outcome == "coalesced"
            || line.outcome == "missed" =>
        {
            if is_planned(line) {
                line.planned.max(line.decided)
            } else {
                0
            }
        }
        None if line.outcome == "cancelled" => 0,
        None => u64::MAX,
    };
    let after = |ended: Option<u64>| {
        let earliest = ended
            .filter(|at| *at > 0)
            .map_or(0, |at| at.saturating_add(delay));
        earliest.max(version.from + 1)
    };
    let mut expected = Vec::new();
    for (n, line) in schedule.history.iter().enumerate() {
        if is_planned(line) && line.version == version.number {
            let before = || schedule.history[..n].iter();
            // A manual run may have started while the occurrence was being proposed.
            let earliest = after(before().filter(|line| is_planned(line)).map(end).max());
            let cancelled = before().filter(|line| line.outcome == "cancelled");
            let latest = after(
                before()
                    .map(end)
                    .chain(cancelled.map(|line| line.decided))
                    .max(),
            );
            expected.push(line.planned.clamp(earliest, latest));
        }
    }
    let next = after(schedule.history.iter().map(end).max());
    expected.extend((version.until.is_none() && next > schedule.planned_until).then_some(next));
    expected.retain(|at| *at <= until);
    expected
}

/// Checks a reported run history entry against the model's entry.
fn check_entry(
    node: u64,
    id: &str,
    (modelled, line): (&RunHistoryEntry, &Value),
    t_ms: u64,
    findings: &mut Findings,
) {
    let outcome = line["outcome"].as_str().unwrap_or_default();
    let reported = match (outcome, line["reason"].as_str()) {
        ("skipped", Some(reason)) => format!("skipped/{reason}"),
        _ => outcome.to_owned(),
    };
    let invariant = match (modelled.outcome, reported.as_str()) {
        ("skipped/overlap" | "coalesced" | "queued", _) | (_, "skipped/overlap") => "I-20",
        ("skipped/catch_up", _) | (_, "skipped/catch_up" | "coalesced") => "I-23",
        _ => "I-25",
    };
    let key = |line: &Value| {
        let text = |name: &str| line["task"][name].as_str().unwrap_or_default().to_owned();
        (text("app"), text("id"))
    };
    let ran = ["fired", "late"].contains(&modelled.outcome);
    // A run that ended around the time of the query may not yet show as ended on that node.
    let just_ended = modelled
        .ended
        .is_some_and(|(at, _)| at + FINAL_CLOCK_SKEW_MS >= t_ms)
        && line["stage"].is_null();
    let ended = just_ended || line["stage"].as_str() == modelled.ended.map(|(_, stage)| stage);
    let is_correct = reported == modelled.outcome
        && line["index"].as_u64() == Some(modelled.index)
        && (!ran || key(line) == modelled.key)
        && ended;
    findings.check(is_correct, || {
        format!("{invariant}: node {node}: {id}: reports {line}; the model has {modelled:?}")
    });
    let is_unmarked_late =
        modelled.outcome == "fired" && modelled.decided > modelled.planned + 1_000;
    findings.check(!is_unmarked_late, || {
        format!("I-25: {id}: {modelled:?} is late, but not marked as late")
    });
}

/// Checks that each occurrence of a schedule was started or skipped on time, unless an injected
/// fault could have delayed it (invariant I-8 in docs/internals/testing.md).
fn check_on_time(run: &RecordedRun, id: &str, schedule: &Schedule, findings: &mut Findings) {
    let entries = schedule
        .history
        .iter()
        .filter(|line| line.cause == "planned" && !line.waited);
    for line in entries.filter(|line| line.outcome != "cancelled") {
        let from = (line.planned * 1_000).saturating_sub(FAULT_RECOVERY_US);
        if !run.has_fault_between(from, line.planned * 1_000) {
            let late = line.decided.saturating_sub(line.planned);
            findings.check(late <= MAX_OUTCOME_DELAY_MS, || {
                format!("I-8: {id}: {line:?}: {late} ms late without any fault")
            });
        }
    }
}

/// Checks that runs of a schedule that forbids overlap do not overlap at the receiver (invariant
/// I-20 in docs/internals/testing.md). Overlap is allowed if the log shows that the earlier attempt
/// was redispatched, timed out or was replaced.
fn check_no_overlap(
    run: &RecordedRun,
    replayed: &ReplayedLog,
    id: &str,
    schedule: &Schedule,
    findings: &mut Findings,
) {
    let allows = |definition: &Value| definition["overlap"] == "allow";
    if schedule.versions.iter().any(|v| allows(&v.definition)) {
        return;
    }
    // Look for overlaps only among actual deliveries. Skipped and queued occurrences have none, so
    // they cannot overlap.
    let keys: BTreeSet<_> = schedule.history.iter().map(|line| &line.key).collect();
    let deliveries = run.sink.iter().filter(|d| keys.contains(&d.key));
    let mut open: Vec<&Delivery> = Vec::new();
    for delivery in deliveries {
        open.retain(|before| before.end_us > delivery.t_us + SINK_RECORD_DELAY_US);
        for before in open.iter().filter(|before| before.key != delivery.key) {
            let attempt = replayed.model.attempt(&before.key, before.fence);
            let answered = attempt.is_some_and(|attempt| {
                let has_status = attempt.reported.is_some_and(|(_, status, _)| status != 0);
                // Allow an overlap if the earlier attempt was abandoned, for example timed out or
                // redispatched. A node whose process was paused may still finish such an attempt
                // much later.
                let abandoned = [
                    AttemptEnding::Replaced,
                    AttemptEnding::Redispatched,
                    AttemptEnding::Deadline,
                ];
                has_status && !abandoned.contains(&attempt.ending)
            });
            findings.check(!answered, || {
                format!(
                    "I-20: {id}: {} arrived at {} us while {} was still in flight",
                    delivery.key.1, delivery.t_us, before.key.1
                )
            });
        }
        open.push(delivery);
    }
}

/// Checks that every acknowledged schedule operation is in the Raft log, at the index given in its
/// response (invariant I-1 in docs/internals/testing.md).
fn check_acknowledged(run: &RecordedRun, replayed: &ReplayedLog, findings: &mut Findings) {
    for op in run.ops.iter().filter(|op| op.f == "schedule" && op.is_ok()) {
        let kind = match op.request["do"].as_str().unwrap_or_default() {
            "create" | "change" => "putschedule",
            "pause" | "resume" => "pauseschedule",
            "delete" => "deleteschedule",
            "pause-and-cancel" | "delete-and-cancel" => "stopschedule",
            "calendar" => "keepmemo",
            "retry-runs" => continue,
            _ => "runschedule",
        };
        let id = op.request["id"].as_str().unwrap_or_default();
        let Some(index) = op.response["decided"].as_u64() else {
            continue;
        };
        let decided = (index, id.to_owned(), kind.to_owned());
        findings.check(replayed.model.schedule_events.contains(&decided), || {
            format!(
                "I-1: {} of {id}: index {index} of the log has no {kind}",
                op.name()
            )
        });
    }
}

/// Checks that each task created by a schedule is due at its occurrence's planned time, plus at
/// most the schedule's jitter (invariants I-7 and I-24 in docs/internals/testing.md).
fn check_due_times(replayed: &ReplayedLog, findings: &mut Findings) {
    for (id, schedule) in &replayed.model.schedules {
        for line in schedule
            .history
            .iter()
            .filter(|line| line.cause == "planned")
        {
            let definition = schedule.versions.iter().find(|v| v.number == line.version);
            let plan = definition.and_then(|v| v.definition["plan"].as_str());
            let plan: Value = plan
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default();
            let jitter = duration_ms(&plan["jitter"]).unwrap_or(0);
            let attempts = replayed.model.attempts.get(&line.key);
            let first = attempts.and_then(|all| all.values().next());
            let Some(first) = first.filter(|_| line.outcome == "fired") else {
                continue;
            };
            let is_correct = (line.planned..=line.planned + jitter).contains(&first.due);
            findings.check(is_correct, || {
                format!("I-24: {id}: {line:?} was due at {}", first.due)
            });
        }
    }
}

#[cfg(test)]
mod tests;
