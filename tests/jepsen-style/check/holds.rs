//! The intervals during which workers were entitled to work on tasks, from their own records.
//!
//! A hold starts when the response to a poll arrives. It ends when the worker starts to settle, is
//! told that the lease is lost, or the lease expires. Expiry is counted from the moment at which the
//! poll or extension was *sent*. The server starts the lease later than that, so a hold lies within
//! its lease whatever the network delay, the load or the nodes' wall clocks.

use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

use super::run::{Key, Run};
use super::words::{number, span, task_key, text};

pub struct Hold<'a> {
    pub worker: &'a str,
    pub task: Key,
    pub fence: u64,
    pub queue: &'a str,
    pub key: &'a str,
    pub from_us: u64,
    expires_us: u64,
    stopped_us: u64,
    /// An extension reported the lease as lost.
    pub lost: bool,
    /// The worker sent a successful outcome.
    pub completed: bool,
    /// The stage in the response to its settlement, or empty.
    pub stage: &'a str,
}

impl Hold<'_> {
    fn to_us(&self) -> u64 {
        self.expires_us.min(self.stopped_us)
    }
}

impl fmt::Display for Hold<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((app, id), worker, fence) = (&self.task, self.worker, self.fence);
        let (from, to) = (self.from_us, self.to_us());
        write!(
            f,
            "{worker} held {app}/{id} (fence {fence}) from {from} to {to} us"
        )
    }
}

/// The settings of each queue.
pub fn settings(run: &Run) -> BTreeMap<&str, &Value> {
    let queues = run.records("queue");
    queues
        .map(|r| (text(&r["queue"]), &r["settings"]))
        .collect()
}

/// All holds, in the order in which they started.
pub fn all(run: &Run) -> Vec<Hold<'_>> {
    let settings = settings(run);
    let mut holds: Vec<Hold<'_>> = Vec::new();
    let mut by_lease = BTreeMap::new();
    for record in &run.clients {
        let (kind, t) = (text(&record["type"]), number(&record["t"]));
        let lease = (text(&record["worker"]), text(&record["lease"]));
        if kind == "grant" {
            let task = &record["task"];
            by_lease.insert(lease, holds.len());
            holds.push(Hold {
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
                let lease_ms = span(&settings[hold.queue]["lease"]).expect("a lease duration");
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

/// Visits the start of each hold, with the other holds that were in effect at that moment.
pub fn sweep<'a>(holds: &[Hold<'a>], mut visit: impl FnMut(&Hold<'a>, &[&Hold<'a>])) {
    let mut active: Vec<&Hold<'a>> = Vec::new();
    // A response may arrive after its lease has expired.
    for hold in holds.iter().filter(|hold| hold.from_us < hold.expires_us) {
        active.retain(|other| other.to_us() > hold.from_us);
        visit(hold, &active);
        active.push(hold);
    }
}

#[cfg(test)]
pub mod fixture {
    use super::super::build::{Build, at, fence, submit, us};
    use serde_json::{Value, json};

    /// The sequence number of the task `q0`.
    pub const FIRST: u64 = 6;

    impl Build {
        /// The good run with tasks `q0`, `q1`, … under these keys, due at 4 s. Their queue allows
        /// two leases, and one per key.
        pub fn queued(keys: &[&str]) -> Build {
            let mut b = Build::good();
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

        /// The log leases an attempt of task `n`, and the worker receives it.
        pub fn grant(&mut self, worker: &str, (n, attempt): (u64, u64), key: &str, t: u64) {
            let fence = fence(2, attempt);
            let event = json!({ "node": 2, "worker": worker, "attempts": [[FIRST + n, fence]] });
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
