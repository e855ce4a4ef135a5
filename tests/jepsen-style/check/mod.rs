//! The checkers, which verify the files of a recorded run against the documented guarantees. Labels
//! such as I-7 refer to the invariants in docs/internals/testing.md.
//!
//! Checking is a pure function from a run directory to verdicts. The checkers share no code with
//! the product. `model/` is an independent reference model, written from docs/reference/api.md and
//! docs/reference/stages.md.
//!
//! `recorded_run.rs` loads the directory, and `replay.rs` applies the merged
//! log to the reference model.
//!
//! | checker | property |
//! |---|---|
//! | `responses.rs` | every response agrees with the log |
//! | `linearizability/` | the operations on each task are linearizable |
//! | `task_listings.rs` | a listing has each task exactly once |
//! | `lost_tasks.rs` | no task is lost, and none appears from nowhere |
//! | `schedules.rs` | every occurrence has exactly one outcome, and the correct one |
//! | `deliveries.rs` | the log explains every delivery |
//! | `app_pauses.rs` | a paused application gets no deliveries |
//! | `consumer_shard_sets.rs` | each partition of a shard set goes to one consumer per round |
//! | `single_lease_holder.rs` | a task has one lease holder at a time |
//! | `queue_limits.rs` | the concurrency limits of queues and keys hold |
//! | `endpoint_limits.rs` | the rate and concurrency of an endpoint hold at the receiver |
//! | `upserts.rs` | a task runs after every submit that replaced it |
//! | `change_feed.rs` | the change feed has no gap, duplicate or disagreement |
//! | `backups.rs` | a restore yields the state at the backup's index |
//! | `full_disk.rs` | deliveries continue while one disk is full |
//!
//! # The run directory
//!
//! `t` and `end` are microseconds since the Unix epoch, by the harness's clock.
//!
//! | file | content (one object per line in NDJSON files) |
//! |---|---|
//! | `history.ndjson` | `{"op":N,"type":"invoke"\|"ok"\|"fail"\|"unknown","process":P,"node":K,"f":…,"t":…,"app":…,"id":…,"value":{…}}` |
//! | `sink.ndjson` | a delivery: `{"t":…,"app":…,"id":…,"attempt":N,"fence":N,"due":ms,"answer":status,"end":…}` |
//! | `clients.ndjson` | optional; a record of a worker, a feed consumer or a restore: `{"t":…,"type":…,…}`; see `clients/` |
//! | `faults.ndjson` | `{"t":…,"what":"kill","nodes":[…],"phase":"begin"\|"end","detail":…}` |
//! | `log-<node>.ndjson` | the output of `horolog log export --with-payloads` |
//! | `status-<node>.json` | `{"cluster": /v1/cluster, "stats": /v1/stats}`, read when the cluster was idle |
//! | `schedules-<node>.json` | `{"t":…,"audit": /v1/audit,"schedules":{id:{"id":…,"fires":[all pages],"watermark":…,"kept_from":…}}}`, also read when idle |
//!
//! `f` is one of submit, cancel, change, run, complete, read, list, bulk, pause and resume (of an
//! application), shards (`{"do": make, fill or pop, "set"}`) and schedule (`{"do": create, change,
//! pause, resume, run or delete, "id", "body"}`). The content of `value` depends on `type`:
//!
//! * `invoke`: the request. That is `due_at` (in ms or RFC 3339), `delay`, `target`, … for a submit
//!   or change; `again` and `wait` for a run; `ok` and `fence` for a complete; `read: "local"` for
//!   a local read; the query of a list; the body of a bulk.
//! * `ok`: the response's `status`, and the task's `index`, `stage`, `due_at` and `attempt`.
//!   `decided` is the `Horolog-Index` header, if present. A list has the `tasks` of all pages, each
//!   with `app`, `id` and the same task fields.
//! * `fail`: `status`, `problem` and `decided`.
//!
//! An operation without a response is `unknown` or has no completion line. The fault `none` has no
//! effect.

mod app_pauses;
mod backups;
mod change_feed;
mod consumer_shard_sets;
mod deliveries;
mod endpoint_limits;
mod expected_occurrences;
mod expected_retry_policy;
mod final_states;
pub mod full_disk;
mod json_helpers;
mod lease_intervals;
mod linearizability;
mod lost_tasks;
mod model;
mod queue_limits;
mod recorded_run;
mod replay;
mod responses;
mod schedules;
mod single_lease_holder;
mod task_listings;
mod upserts;
mod verdict_builder;

#[cfg(test)]
mod sample_run_builder;

use std::path::Path;

/// Whether a test ran in real or simulated time. Limits on lateness are checked only in simulated
/// time, because real time depends on the load of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    Real,
    Simulated,
}

/// The result of one checker.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub name: &'static str,
    /// True if at least one check was made and none failed.
    pub ok: bool,
    /// Number of checks that gave no result, for example because a search hit its limit. They are
    /// not included in `checked` and do not count towards a pass.
    pub undecided: u64,
    /// Number of checks that either passed or failed.
    pub checked: u64,
    /// The violations, with operation numbers and log indexes, followed by summary notes.
    pub text: String,
}

/// Maximum number of violations to print; the rest are only counted.
const SHOWN_MAX: usize = 20;

/// Accumulates a checker's results until they become a `Verdict`.
#[derive(Default)]
struct Findings {
    checked: u64,
    undecided: u64,
    violations: u64,
    shown: Vec<String>,
    notes: Vec<String>,
}

impl Findings {
    /// Counts one check, and records the violation `text` unless `holds` is true.
    fn check(&mut self, holds: bool, text: impl FnOnce() -> String) {
        self.checked += 1;
        if !holds {
            self.violation(text());
        }
    }

    fn violation(&mut self, text: String) {
        self.violations += 1;
        if self.shown.len() < SHOWN_MAX {
            self.shown.push(text);
        }
    }

    fn undecided(&mut self, text: impl FnOnce() -> String) {
        self.undecided += 1;
        if self.undecided == 1 {
            self.notes
                .push(format!("undecided, for example: {}", text()));
        }
    }

    /// Adds an informational line to the verdict.
    fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    fn verdict(mut self, name: &'static str) -> Verdict {
        let hidden = self.violations - self.shown.len() as u64;
        if hidden > 0 {
            self.shown.push(format!("… and {hidden} more"));
        }
        if self.checked == 0 && self.violations == 0 {
            self.notes.push("nothing was checked".into());
        }
        self.shown.append(&mut self.notes);
        Verdict {
            name,
            ok: self.violations == 0 && self.checked > 0,
            undecided: self.undecided,
            checked: self.checked,
            text: self.shown.join("\n"),
        }
    }
}

/// Runs all applicable checkers on a run directory.
pub fn check(dir: &Path, clock: Clock) -> Vec<Verdict> {
    let (run, findings) = recorded_run::RecordedRun::load(dir);
    let replayed = replay::replay(&run);
    let mut verdicts = vec![
        findings.verdict("well-formed"),
        responses::check(&run, &replayed),
        linearizability::check(&run, &replayed),
        task_listings::check(&run, &replayed),
        lost_tasks::check(&run, &replayed),
        deliveries::check(&run, &replayed, clock),
    ];
    if schedules::applies_to(&run) {
        verdicts.push(schedules::check(&run, &replayed, clock));
    }
    if app_pauses::applies_to(&replayed) {
        verdicts.push(app_pauses::check(&run, &replayed));
    }
    if consumer_shard_sets::applies_to(&run) {
        verdicts.push(consumer_shard_sets::check(&run, &replayed));
    }
    let has = |kind| run.records(kind).next().is_some();
    if has("grant") {
        verdicts.push(single_lease_holder::check(&run, &replayed));
        verdicts.push(queue_limits::check(&run, &replayed));
    }
    if has("endpoint") {
        verdicts.push(endpoint_limits::check(&run, &replayed, clock));
    }
    if has("upsert") {
        verdicts.push(upserts::check(&run, &replayed));
    }
    if has("feed") || has("feed-stuck") {
        verdicts.push(change_feed::check(&run, &replayed));
    }
    if has("restore") {
        verdicts.push(backups::check(&run, &replayed));
    }
    if full_disk::probes(&run).next().is_some() {
        verdicts.push(full_disk::check(&run, clock));
    }
    verdicts
}
