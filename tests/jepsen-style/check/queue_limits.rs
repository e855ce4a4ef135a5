//! Checks that no queue, and no fairness key within a queue, has more running tasks than its limit
//! allows (invariant I-39 in docs/internals/testing.md).
//!
//! Running tasks are counted in two ways: from the Raft log, and from the times at which workers
//! recorded holding their leases. Only the second way includes a worker that has not yet learnt
//! that its task was cancelled.

use super::recorded_run::RecordedRun;
use super::replay::ReplayedLog;
use super::{Findings, Verdict, lease_intervals};

const NAME: &str = "queue limits";

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    let settings = lease_intervals::settings(run);
    let limits = |queue: &str| {
        let scopes = [settings[queue], &settings[queue]["per_key"]];
        scopes.map(|scope| scope["concurrency"].as_u64().unwrap_or(u64::MAX))
    };
    for ((task, _), lease) in &replayed.model.leases {
        if !settings.contains_key(&*lease.queue) {
            findings.violation(format!(
                "I-39: {task:?} is leased, but in no known queue: {lease:?}"
            ));
            continue;
        }
        let [per_queue, per_key] = limits(&lease.queue);
        findings.check(
            lease.in_queue <= per_queue && lease.in_key <= per_key,
            || {
                let index = lease.index;
                format!("I-39: index {index} leases {task:?} beyond a limit: {lease:?}")
            },
        );
    }
    lease_intervals::sweep(&lease_intervals::all(run), |hold, active| {
        let [per_queue, per_key] = limits(hold.queue);
        let mut others = active.to_vec();
        let mut check = |scope: &str, limit: u64, others: &[&lease_intervals::LeaseHold<'_>]| {
            findings.check((others.len() as u64) < limit, || {
                let others: Vec<String> = others.iter().map(ToString::to_string).collect();
                format!("I-39: {scope} limit of {limit} exceeded: {hold}, while {others:?}")
            });
        };
        others.retain(|other| other.queue == hold.queue);
        check("queue", per_queue, &others);
        others.retain(|other| other.task.0 == hold.task.0 && other.key == hold.key);
        check("key", per_key, &others);
    });
    findings.note(format!("{} queues", settings.len()));
    findings.verdict(NAME)
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::{RunBuilder, task_event};
    use super::NAME;
    use serde_json::json;

    fn all_leased(keys: &[&str]) -> RunBuilder {
        let mut b = RunBuilder::queued(keys);
        for (n, key) in (0..).zip(keys) {
            b.grant(&format!("w{n}"), (n, 1), key, 5_000 + n);
        }
        b
    }

    #[test]
    fn counts_leases_per_key_and_per_queue() {
        all_leased(&["k", "l"]).passes(NAME);
        for (keys, expected) in [
            (&["k", "k"][..], "key limit"),
            (&["k", "l", "m"], "queue limit"),
        ] {
            all_leased(keys).fails(NAME, expected);
            all_leased(keys).fails(NAME, "beyond a limit");
        }
    }

    #[test]
    fn cancelled_task_occupies_its_key_until_the_worker_stops() {
        let next_at = |t: u64| {
            let mut b = RunBuilder::queued(&["k", "k"]);
            b.grant("a", (0, 1), "k", 5_000);
            b.log("cancel", 5_100, task_event("q0"));
            b.record("settle", 6_000, json!({ "worker": "a" }));
            b.grant("b", (1, 1), "k", t);
            b
        };
        next_at(6_001).passes(NAME);
        next_at(5_200).fails(NAME, "key limit of 1 exceeded");
    }
}
