//! The "replay" checker: every response must match the reference model at the log index that the
//! response names.
//!
//! It detects the following (I-n is an invariant in docs/internals/testing.md):
//!
//! * diverging logs (I-26) and decreasing log timestamps (I-10);
//! * outcomes of attempts that the log never started (I-4, I-7, I-13, I-14, I-15, I-18, I-19);
//! * acknowledged writes that are missing from the log (I-1);
//! * responses that show a state that the task never had;
//! * stale reads (I-31);
//! * task counts or state hashes that differ (I-27).

use serde_json::Value;
use std::collections::BTreeMap;

use super::model::ModelResult;
use super::recorded_run::{Completion, Op, RecordedRun, TaskKey, TaskVersion};
use super::replay::ReplayedLog;
use super::{Findings, Verdict};
use crate::clients::is_submit_unrecorded;

const NAME: &str = "replay";

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings {
        checked: replayed.findings.checked,
        undecided: replayed.findings.undecided,
        violations: replayed.findings.violations,
        shown: replayed.findings.shown.clone(),
        notes: replayed.findings.notes.clone(),
    };
    check_hashes(run, &mut findings);
    if replayed.last_index == 0 {
        return findings.verdict(NAME);
    }
    for text in &replayed.model.violations {
        findings.violation(text.clone());
    }
    check_counts(run, replayed, &mut findings);
    for op in &run.ops {
        match op.f.as_str() {
            "list" if op.is_ok() => check_listed_tasks(op, replayed, &mut findings),
            "list" | "bulk" => {}
            "read" => check_read(op, replayed, &mut findings),
            _ => check_write(op, replayed, &mut findings),
        }
    }
    check_no_stale_reads(run, replayed, &mut findings);
    check_at_most_once(run, replayed, &mut findings);
    findings.note(format!(
        "{} log entries, {} tasks, {} operations",
        replayed.last_index,
        replayed.model.versions.len(),
        run.ops.len()
    ));
    findings.verdict(NAME)
}

/// Returns whether the task ever had the state `observed`.
fn ever_had_state(replayed: &ReplayedLog, key: &TaskKey, observed: &TaskVersion) -> bool {
    let versions = replayed.model.reported.get(key);
    versions.is_some_and(|all| all.iter().any(|version| state_matches(version, observed)))
}

/// Returns whether a task's state in the reference model equals its state in an API response,
/// ignoring fields that the response omits.
fn state_matches(version: &TaskVersion, observed: &TaskVersion) -> bool {
    version.index == observed.index
        && version.stage == observed.stage
        && observed
            .due_ms
            .is_none_or(|due| version.due_ms == Some(due))
        && observed.attempt.is_none_or(|n| version.attempt == Some(n))
}

/// Formats, for an error message, the three states that the task had in the reference model closest
/// to log index `index`.
fn nearest_states(replayed: &ReplayedLog, key: &TaskKey, index: u64) -> String {
    let versions = replayed.model.reported.get(key).into_iter().flatten();
    let mut versions: Vec<&TaskVersion> = versions.collect();
    versions.sort_by_key(|version| version.index.abs_diff(index));
    format!("{:?}", &versions[..versions.len().min(3)])
}

fn check_returned_task(
    op: &Op,
    key: &TaskKey,
    task: &Value,
    replayed: &ReplayedLog,
    findings: &mut Findings,
) {
    let Some(observed) = TaskVersion::from_json(task) else {
        return;
    };
    if observed.index > replayed.last_index {
        findings.undecided(|| format!("{}: index {} is not in the log", op.name(), observed.index));
        return;
    }
    findings.check(ever_had_state(replayed, key, &observed), || {
        format!(
            "{}: returned {observed:?}; the log has {}",
            op.name(),
            nearest_states(replayed, key, observed.index)
        )
    });
}

fn check_read(op: &Op, replayed: &ReplayedLog, findings: &mut Findings) {
    if let (Some(key), true) = (&op.key, op.is_ok()) {
        check_returned_task(op, key, &op.response, replayed, findings);
    }
}

fn check_listed_tasks(op: &Op, replayed: &ReplayedLog, findings: &mut Findings) {
    for task in op.tasks() {
        let text = |name: &str| task[name].as_str().unwrap_or_default().to_owned();
        check_returned_task(op, &(text("app"), text("id")), task, replayed, findings);
    }
}

/// Checks a write's status and returned task against the model's result at the same log index.
fn check_write(op: &Op, replayed: &ReplayedLog, findings: &mut Findings) {
    let Some(key) = &op.key else { return };
    // A request with `wait` gets its response only later, so the task that it shows may be from a
    // later log index than the write.
    let waited = !op.request["wait"].is_null();
    if op.is_ok() {
        check_returned_task(op, key, &op.response, replayed, findings);
    }
    let created = op.is_ok() && op.f == "submit" && op.status() == 201;
    let decided = op.response["decided"].as_u64().or(if created {
        op.response["index"].as_u64()
    } else {
        None
    });
    let Some(index) = decided.filter(|_| op.end != Completion::Unknown) else {
        return;
    };
    if index > replayed.last_index {
        findings.check(!op.is_ok(), || {
            format!(
                "I-1: {}: acknowledged at index {index}; the log ends at {}",
                op.name(),
                replayed.last_index
            )
        });
        return;
    }
    let results = replayed.model.results.get(&(index, key.clone()));
    let results: Vec<&ModelResult> = results
        .into_iter()
        .flatten()
        .filter(|result| result.kind == op.f)
        .collect();
    // Cancelling, changing or completing a triggered task needs the consent of the node that owns
    // its shard. If that node has already started the attempt, the response is 409 and carries that
    // node's applied log index. If it is no longer responsible for the task, the response is 503.
    let involved_owner = |kind| {
        replayed
            .model
            .withdrawal_requests
            .contains(&(key.clone(), kind))
    };
    let too_late = [409, 503].contains(&op.status())
        && match op.f.as_str() {
            "cancel" => involved_owner("cancel"),
            "change" => involved_owner("change"),
            "complete" => involved_owner("complete"),
            _ => false,
        };
    let same = |result: &&&ModelResult| {
        result.status == op.status() && !(op.is_ok() && result.needs_withdrawal)
    };
    let matching = results.iter().find(same);
    findings.check(matching.is_some() || too_late, || {
        format!(
            "I-1: {}: returned {} at index {index}; the model returns {results:?}",
            op.name(),
            op.status()
        )
    });
    let Some((result, observed)) = matching.zip(TaskVersion::from_json(&op.response)) else {
        return;
    };
    let all_agree = results
        .iter()
        .filter(|a| a.status == result.status)
        .any(|a| {
            a.task
                .as_ref()
                .is_some_and(|task| state_matches(task, &observed))
        });
    findings.check(waited || all_agree, || {
        format!(
            "{}: returned {observed:?}; the model returns {results:?}",
            op.name()
        )
    });
}

/// Checks that each request takes effect at most once, even if its response was lost, and that
/// nothing takes effect without a request (invariant I-2 in docs/internals/testing.md). Skips tasks
/// that a bulk operation could have matched.
fn check_at_most_once(run: &RecordedRun, replayed: &ReplayedLog, findings: &mut Findings) {
    let mut effects: BTreeMap<(&TaskKey, &str), Vec<u64>> = BTreeMap::new();
    for ((index, key), results) in &replayed.model.results {
        for result in results.iter().filter(|result| result.changed) {
            effects.entry((key, result.kind)).or_default().push(*index);
        }
    }
    let mut requests: BTreeMap<(&TaskKey, &str), u64> = BTreeMap::new();
    for op in run.ops.iter().filter(|op| !op.definitely_failed()) {
        if let Some(key) = &op.key {
            *requests.entry((key, &op.f)).or_default() += 1;
        }
    }
    let bulk = bulk_requests(run);
    let by_key = run.by_key();
    for ((key, kind), mut indexes) in effects {
        if is_submit_unrecorded(key) {
            continue;
        }
        // A purge frees the id, so a submit that was delayed on its way can create the task again.
        indexes.retain(|index| kind != "submit" || !replayed.model.is_purged_at(key, *index));
        let times = requests.get(&(key, kind)).copied().unwrap_or(0);
        let ops = by_key.get(key).map(Vec::as_slice).unwrap_or_default();
        let is_explained = indexes.len() as u64 <= times || may_be_bulk(&bulk, key, ops, kind);
        findings.check(is_explained, || {
            let (app, id) = key;
            format!(
                "I-2: {kind} of {app}/{id} was requested {times} ×, but took effect at {indexes:?}"
            )
        });
    }
}

/// Checks that a read that starts after a write was acknowledged returns the task as of that write
/// or later (invariant I-31 in docs/internals/testing.md).
fn check_no_stale_reads(run: &RecordedRun, replayed: &ReplayedLog, findings: &mut Findings) {
    for (key, ops) in run.by_key() {
        // Maps the time at which an operation completed to the highest log index that any client
        // had been given by then.
        let mut returned: BTreeMap<u64, u64> = BTreeMap::new();
        let returned_index =
            |op: &Op| TaskVersion::from_json(&op.response).map(|observed| observed.index);
        let mut ended: Vec<&&Op> = ops
            .iter()
            .filter(|op| op.is_ok() && !op.is_local())
            .collect();
        ended.sort_by_key(|op| op.completed_us);
        let mut highest = 0;
        for op in ended {
            highest = highest.max(returned_index(op).unwrap_or(0));
            returned.insert(op.completed_us, highest);
        }
        for op in ops.iter().filter(|op| op.f == "read" && !op.is_local()) {
            let before = returned
                .range(..op.invoked_us)
                .next_back()
                .map_or(0, |(_, index)| *index);
            let missing = op.end == Completion::Fail && op.status() == 404;
            let retired = replayed.model.may_be_purged_by(key, op.completed_us);
            match returned_index(op).filter(|_| op.is_ok()) {
                Some(index) => findings.check(index >= before, || {
                    format!(
                        "I-31: {}: shows index {index}, but index {before} was returned earlier",
                        op.name()
                    )
                }),
                None if missing => findings.check(before == 0 || retired, || {
                    format!(
                        "I-31: {}: not found, but index {before} was returned earlier",
                        op.name()
                    )
                }),
                None => {}
            }
        }
    }
}

/// Returns the body of every bulk request.
fn bulk_requests(run: &RecordedRun) -> Vec<&Value> {
    let bodies = run.ops.iter().filter_map(|op| match &*op.f {
        "bulk" => Some(&op.request),
        "schedule" if op.request["do"] == "retry-runs" => Some(&op.request["body"]),
        _ => None,
    });
    bodies.collect()
}

/// Returns whether a bulk operation of this kind could have matched the task, judging by its
/// application and by all labels that its operations `ops` ever submitted.
fn may_be_bulk(bulk: &[&Value], key: &TaskKey, ops: &[&Op], kind: &str) -> bool {
    let has = |name: &str, value: &Value| ops.iter().any(|op| op.request["labels"][name] == *value);
    bulk.iter().any(|request| {
        let filter = &request["filter"];
        let action = match request["action"].as_str() {
            Some("done") => "complete",
            other => other.unwrap_or_default(),
        };
        let matches_app = filter["app"].as_str().is_none_or(|app| app == key.0);
        let labels = filter["labels"].as_object().into_iter().flatten();
        kind == action
            && request["dry_run"] != true
            && matches_app
            && labels.into_iter().all(|(name, value)| has(name, value))
    })
}

/// Checks that the task counts from `/v1/stats` equal those of the reference model at the same log
/// index.
fn check_counts(run: &RecordedRun, replayed: &ReplayedLog, findings: &mut Findings) {
    for (node, status) in &run.status {
        let stats = &status["stats"];
        let Some(index) = stats["index"].as_u64() else {
            continue;
        };
        let Some(model) = replayed.counts.get(&index) else {
            findings
                .undecided(|| format!("node {node}: stats at {index}, which is not in the log"));
            continue;
        };
        let reported = |stage: &str| stats["tasks"][stage].as_u64().unwrap_or(0);
        findings.check(model.iter().all(|(stage, n)| reported(stage) == *n), || {
            format!(
                "I-27: node {node} counts {} at index {index}; the model counts {model:?}",
                stats["tasks"]
            )
        });
    }
}

/// Checks that nodes report the same hash of their state machine for the same log index.
fn check_hashes(run: &RecordedRun, findings: &mut Findings) {
    let mut known: BTreeMap<u64, (u64, String)> = BTreeMap::new();
    for status in run.status.values() {
        for node in status["cluster"]["nodes"].as_array().into_iter().flatten() {
            let id = node["id"].as_u64().unwrap_or(0);
            for hash in node["state_hashes"].as_array().into_iter().flatten() {
                let (Some(index), Some(hash)) = (hash["index"].as_u64(), hash["hash"].as_str())
                else {
                    continue;
                };
                let (other, first) = known.entry(index).or_insert((id, hash.to_owned()));
                findings.check(first == hash, || {
                    format!(
                        "I-27: at index {index} node {other} has hash {first}, node {id} {hash}"
                    )
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, at, fence, ms, outcome, task, task_event};
    use super::NAME;
    use serde_json::{Value, json};

    #[test]
    fn accepts_valid_runs() {
        RunBuilder::valid().passes(NAME);
        // A lagging node has a shorter log, which is not a divergence.
        let short = RunBuilder::valid_with(|b| b.node_2_log = Some(b.log[..9].to_vec()));
        short.passes(NAME);
        // Uncommitted entries may differ between nodes.
        let tail = RunBuilder::valid_with(|b| {
            let mut other = b.log.clone();
            let blank_entry =
                |term: u64| json!({ "index": 26, "term": term, "leader": 1, "kind": "blank" });
            other.push(blank_entry(1));
            b.node_2_log = Some(other);
        });
        tail.passes(NAME);
        // A log entry that a majority of nodes has counts as committed, even if it is beyond the
        // last index that any node reported as applied.
        let later = RunBuilder::valid_with(|b| {
            b.last_applied = Some(20);
            b.stats["index"] = json!(20);
            b.stats["tasks"] = json!({ "done": 2, "cancelled": 1, "scheduled": 1 });
        });
        later.passes(NAME);
        assert!(later.verdict(NAME).text.contains("25 log entries"));
    }

    #[test]
    fn detects_diverging_logs_and_gaps() {
        let diverged = RunBuilder::valid_with(|b| {
            let mut other = b.log.clone();
            other[4]["event"]["key"]["id"] = json!("x");
            b.node_2_log = Some(other);
        });
        diverged.fails(NAME, "I-26: different entries at index 5: nodes [1, 3]");
        let gap = RunBuilder::valid_with(|b| drop(b.log.remove(9)));
        gap.fails(NAME, "gap before index 11");
    }

    #[test]
    fn detects_decreasing_log_timestamp() {
        let back = RunBuilder::valid_with(|b| b.entry(9)["stamp"] = at(499));
        back.fails(NAME, "I-10: the stamp at index 9");
    }

    #[test]
    fn acknowledged_write_must_be_in_the_log() {
        let other_index = RunBuilder::valid_with(|b| b.response_mut(0)["index"] = json!(5));
        other_index.fails(NAME, "I-1: op 0 submit app/a");
        let beyond =
            RunBuilder::valid_with(|b| *b.response_mut(18) = task(201, 26, "scheduled", 4_000, 0));
        beyond.fails(NAME, "the log ends at 25");
        let rejected = RunBuilder::valid_with(|b| b.response_mut(5)["status"] = json!(412));
        rejected.fails(NAME, "op 5 submit app/c: returned 412 at index 9");
    }

    #[test]
    fn detects_request_applied_twice() {
        let failed = || {
            let mut event = task_event("d");
            event["ok"] = json!(false);
            event
        };
        let again = RunBuilder::valid_with(|b| {
            b.log("run", 4_000, task_event("d"));
            let mut first = failed();
            first["asked"] = json!(fence(2, 1));
            b.log("complete", 4_001, first);
            b.log("complete", 4_002, failed());
            b.op("run", "d", json!({}), 3_999, "unknown", json!(null));
            b.op(
                "complete",
                "d",
                json!({ "ok": false }),
                4_000,
                "unknown",
                json!(null),
            );
        });
        again.fails(
            NAME,
            "I-2: complete of app/d was requested 1 ×, but took effect at [27, 28]",
        );
    }

    #[test]
    fn bulk_operation_explains_only_matching_tasks() {
        let bulk = |request: Value| {
            RunBuilder::valid_with(|b| {
                b.log("cancel", 4_000, task_event("d"));
                b.op("bulk", "", request, 3_999, "ok", json!({ "status": 200 }));
            })
        };
        bulk(json!({ "action": "cancel", "filter": { "app": "app" } })).passes(NAME);
        for other in [
            json!({ "action": "cancel", "filter": { "app": "other" } }),
            json!({ "action": "cancel", "filter": { "labels": { "group": "g" } } }),
            json!({ "action": "change", "filter": {} }),
            json!({ "action": "cancel", "filter": {}, "dry_run": true }),
        ] {
            let expected = "I-2: cancel of app/d was requested 0 ×, but took effect at [26]";
            bulk(other).fails(NAME, expected);
        }
    }

    #[test]
    fn owner_may_reject_cancel_with_its_own_index() {
        let late = |b: &mut RunBuilder, op: u64, index: u64| {
            b.response_mut(op)["decided"] = json!(index);
        };
        // The checker must flag this 409. The log shows that the state machine rejected the cancel
        // of task `a` at index 13, so a response that reports index 14 is wrong.
        RunBuilder::valid_with(|b| late(b, 8, 14)).fails(NAME, "op 8 cancel app/a: returned 409");
        let started = RunBuilder::valid_with(|b| {
            // The cancel of task `g` is too late: its attempt has started, and succeeds.
            b.log.truncate(24);
            b.log("done", 4_004, outcome(5, fence(2, 1), 4_000, 200));
            *b.response_mut(19) = json!({ "status": 409, "problem": "no", "decided": 23 });
            b.stats["tasks"] = json!({ "done": 3, "cancelled": 1, "scheduled": 1 });
        });
        started.passes(NAME);
    }

    #[test]
    fn detects_response_with_impossible_state() {
        let stage = RunBuilder::valid_with(|b| b.response_mut(9)["stage"] = json!("dead"));
        stage.fails(NAME, "op 9 read app/c");
        let due = RunBuilder::valid_with(|b| b.response_mut(15)["due_at"] = json!(ms(9_000)));
        due.fails(NAME, "op 15 change app/d");
        let listed =
            RunBuilder::valid_with(|b| b.response_mut(14)["tasks"][0]["attempt"] = json!(2));
        listed.fails(NAME, "op 14 list");
    }

    #[test]
    fn detects_stale_read() {
        // Operation 9 saw task `c` retrying, so a later read that shows it as scheduled is stale.
        let old = RunBuilder::valid_with(|b| {
            b.op(
                "read",
                "c",
                json!({}),
                1_300,
                "ok",
                task(200, 7, "scheduled", 1_000, 0),
            );
        });
        old.fails(NAME, "I-31");
        let gone = RunBuilder::valid_with(|b| {
            b.op(
                "read",
                "a",
                json!({}),
                1_300,
                "fail",
                json!({ "status": 404 }),
            );
        });
        gone.fails(NAME, "I-31");
        let local = RunBuilder::valid_with(|b| {
            let request = json!({ "read": "local" });
            b.op(
                "read",
                "c",
                request,
                1_300,
                "ok",
                task(200, 7, "scheduled", 1_000, 0),
            );
        });
        local.passes(NAME);
    }

    #[test]
    fn detects_outcome_of_unstarted_attempt() {
        // Each case adds to the log the outcome of an attempt that should never have started, and
        // expects the checker to report it.
        let never = |seq: u64, number: u64, expected: &str| {
            let broken = RunBuilder::valid_with(|b| {
                b.log("done", 4_100, outcome(seq, fence(2, number), 4_100, 200));
            });
            broken.fails(NAME, expected);
        };
        never(99, 1, "I-4: index 26");
        never(4, 1, "I-7: index 26"); // Task `d` is not due yet.
        never(2, 1, "I-18: index 26"); // Task `b` was cancelled before it was triggered.
        never(3, 5, "I-13, I-19: index 26"); // Task `c` is already done.
        never(5, 1, "I-18: index 26"); // The attempt of task `g` was withdrawn.
        let retried_early = RunBuilder::valid_with(|b| {
            b.entry(14)["event"]["until"] = at(2_004);
            b.entry(16)["now"] = at(2_008);
        });
        retried_early.fails(NAME, "I-19: index 16");
    }

    #[test]
    fn detects_early_attempt() {
        let early = RunBuilder::valid_with(|b| b.entry(11)["event"]["end"]["started"] = at(999));
        early.fails(NAME, "I-7: index 11: attempt 1 of app/a");
    }

    #[test]
    fn detects_attempt_beyond_retry_limit() {
        // Task `c` allows two attempts, so after the second failure it is dead, not retrying.
        let third = RunBuilder::valid_with(|b| {
            *b.response_mut(10) = task(200, 17, "triggered", 1_000, 4);
        });
        third.fails(NAME, "op 10 run app/c");
    }

    #[test]
    fn detects_wrong_counts_and_state_hashes() {
        let counts = RunBuilder::valid_with(|b| b.stats["tasks"]["done"] = json!(3));
        counts.fails(NAME, "I-27: node 1 counts");
        let dir = tempfile::tempdir().unwrap();
        RunBuilder::valid().write(dir.path());
        let path = dir.path().join("status-3.json");
        let text = std::fs::read_to_string(&path).unwrap().replace("aa", "bb");
        std::fs::write(&path, text).unwrap();
        let verdicts = super::super::check(dir.path(), super::super::Clock::Real);
        let replay = verdicts.iter().find(|v| v.name == NAME).unwrap();
        assert!(
            !replay.ok && replay.text.contains("I-27: at index 20"),
            "{replay:?}"
        );
    }

    #[test]
    fn purged_log_is_undecided() {
        let purged = RunBuilder::valid_with(|b| drop(b.log.drain(..5)));
        let verdict = purged.verdict(NAME);
        assert!(verdict.undecided > 0, "{verdict:?}");
        // Without a log or a complete final listing, the final state of the tasks is unknown.
        let total = purged.verdict("total queue");
        assert!(!total.ok && total.undecided > 0, "{total:?}");
    }

    #[test]
    fn detects_accepted_cancel_of_finished_task() {
        let cancelled = RunBuilder::valid_with(|b| {
            b.log("cancel", 4_000, task_event("a"));
            let mut response = task(200, 26, "cancelled", 1_000, 1);
            response["decided"] = json!(26);
            b.op("cancel", "a", json!({}), 3_999, "ok", response);
        });
        cancelled.fails(NAME, "op 20 cancel app/a");
    }
}
