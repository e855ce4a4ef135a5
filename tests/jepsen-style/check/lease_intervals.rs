//! Reconstructs, from the workers' own records, the intervals during which each worker held a lease
//! ("holds").
//!
//! A hold starts when the response to a poll arrives. It ends when the worker starts to report the
//! outcome, is told that the lease is lost, or the lease expires. Expiry is counted from the moment
//! at which the poll or extension was *sent*. The server starts the lease later than that, so a
//! hold lies within its lease whatever the network delay, the load or the nodes' wall clocks.

use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

use super::json_helpers::{duration_ms, number, task_key, text};
use super::recorded_run::{RecordedRun, TaskKey};

/// The interval during which one worker held the lease on one task.
pub struct LeaseHold<'a> {
    pub worker: &'a str,
    pub task: TaskKey,
    pub fence: u64,
    pub queue: &'a str,
    pub key: &'a str,
    pub from_us: u64,
    expires_us: u64,
    stopped_us: u64,
    /// Whether a request to extend the lease reported it as lost.
    pub lost: bool,
    /// The worker sent a successful outcome.
    pub completed: bool,
    /// The task's stage in the response to the worker's outcome report, or empty.
    pub stage: &'a str,
}

impl LeaseHold<'_> {
    fn to_us(&self) -> u64 {
        self.expires_us.min(self.stopped_us)
    }
}

impl fmt::Display for LeaseHold<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (app, id) = &self.task;
        let worker = self.worker;
        let fence = self.fence;
        let from = self.from_us;
        let to = self.to_us();
        write!(
            f,
            "{worker} held {app}/{id} (fence {fence}) from {from} to {to} us"
        )
    }
}

/// Returns the settings of each queue, by name.
pub fn settings(run: &RecordedRun) -> BTreeMap<&str, &Value> {
    let queues = run.records("queue");
    queues
        .map(|r| (text(&r["queue"]), &r["settings"]))
        .collect()
}

/// Returns every interval during which a worker held a lease, ordered by start time.
pub fn all(run: &RecordedRun) -> Vec<LeaseHold<'_>> {
    let settings = settings(run);
    let mut holds: Vec<LeaseHold<'_>> = Vec::new();
    let mut by_lease = BTreeMap::new();
    for record in &run.clients {
        let kind = text(&record["type"]);
        let t = number(&record["t"]);
        let lease = (text(&record["worker"]), text(&record["lease"]));
        if kind == "grant" {
            let task = &record["task"];
            by_lease.insert(lease, holds.len());
            holds.push(LeaseHold {
                worker: lease.0,
                task: task_key(task),
                fence: number(&task["fence"]),
                queue: text(&task["queue"]),
                key: text(&task["key"]),
                from_us: t,
                expires_us: 0,
                stopped_us: u64::MAX,
                lost: false,
                completed: false,
                stage: "",
            });
        }
        let Some(hold) = by_lease.get(&lease).map(|at| &mut holds[*at]) else {
            continue;
        };
        match kind {
            "grant" | "extend" => {
                let lease_ms =
                    duration_ms(&settings[hold.queue]["lease"]).expect("a lease duration");
                hold.expires_us = number(&record["sent"]) + lease_ms * 1_000;
            }
            "lost" | "settle" => {
                hold.stopped_us = hold.stopped_us.min(t);
                hold.lost |= kind == "lost";
                hold.completed |= record["outcome"] == "done";
            }
            _ => hold.stage = text(&record["stage"]),
        }
    }
    holds.sort_by_key(|hold| hold.from_us);
    holds
}

/// Calls `visit` for each lease interval, with the other leases that were held at the moment when
/// it started.
pub fn sweep<'a>(
    holds: &[LeaseHold<'a>],
    mut visit: impl FnMut(&LeaseHold<'a>, &[&LeaseHold<'a>]),
) {
    let mut active: Vec<&LeaseHold<'a>> = Vec::new();
    // Skip leases that had already expired when the response that granted them reached the worker.
    for hold in holds.iter().filter(|hold| hold.from_us < hold.expires_us) {
        active.retain(|other| other.to_us() > hold.from_us);
        visit(hold, &active);
        active.push(hold);
    }
}

#[cfg(test)]
pub mod fixture {
    use super::super::sample_run_builder::{RunBuilder, at, fence, submit, us};
    use serde_json::{Value, json};

    /// The sequence number (an internal id in order of submission) of `q0`, the first queue task in
    /// the sample test run.
    pub const FIRST_SEQ: u64 = 6;

    impl RunBuilder {
        /// Returns a valid recorded test run with one queue task (`q0`, `q1`, …) for each
        /// fairness key in `keys`, all due at 4 s. Their queue allows two worker leases at a
        /// time, and one per fairness key.
        pub fn queued(keys: &[&str]) -> RunBuilder {
            let mut b = RunBuilder::valid();
            let settings =
                json!({ "lease": "5s", "concurrency": 2, "per_key": { "concurrency": 1 } });
            b.record("queue", 0, json!({ "queue": "q", "settings": settings }));
            for (n, key) in keys.iter().enumerate() {
                let mut event = submit(&format!("q{n}"), &at(4_000), Value::Null);
                event["spec"]["target"] = json!({ "queue": { "queue": "q", "key": key } });
                b.log("submit", 4_000, event);
            }
            b
        }

        /// Simulates `worker` leasing the given attempt of task `q{n}`: adds the grant to the Raft
        /// log, and its receipt to the worker's history.
        pub fn grant(&mut self, worker: &str, (n, attempt): (u64, u64), key: &str, t: u64) {
            let fence = fence(2, attempt);
            let event =
                json!({ "node": 2, "worker": worker, "attempts": [[FIRST_SEQ + n, fence]] });
            self.log("lease", t, event);
            let task = json!({
                "app": "app", "id": format!("q{n}"), "fence": fence.to_string(), "queue": "q",
                "key": key,
            });
            self.record(
                "grant",
                t,
                json!({ "worker": worker, "sent": us(t), "task": task }),
            );
        }
    }
}
