//! I-39: the concurrency limits of queues and keys hold.
//!
//! Running tasks are counted in log order, and holds in real time. Only the second count includes a
//! worker whose task was cancelled and that does not know it yet.

use super::fold::Folded;
use super::run::Run;
use super::{Findings, Verdict, holds};

const NAME: &str = "queue limits";

pub fn check(run: &Run, folded: &Folded) -> Verdict {
    let mut found = Findings::default();
    let settings = holds::settings(run);
    let limits = |queue: &str| {
        let scopes = [settings[queue], &settings[queue]["per_key"]];
        scopes.map(|scope| scope["concurrency"].as_u64().unwrap_or(u64::MAX))
    };
    for ((task, _), lease) in &folded.model.leases {
        let [per_queue, per_key] = limits(&lease.queue);
        found.check(
            lease.in_queue <= per_queue && lease.in_key <= per_key,
            || {
                let index = lease.index;
                format!("I-39: index {index} leases {task:?} beyond a limit: {lease:?}")
            },
        );
    }
    holds::sweep(&holds::all(run), |hold, active| {
        let [per_queue, per_key] = limits(hold.queue);
        let mut others = active.to_vec();
        let mut check = |scope: &str, limit: u64, others: &[&holds::Hold<'_>]| {
            found.check((others.len() as u64) < limit, || {
                let others: Vec<String> = others.iter().map(ToString::to_string).collect();
                format!("I-39: {scope} limit of {limit} exceeded: {hold}, while {others:?}")
            });
        };
        others.retain(|other| other.queue == hold.queue);
        check("queue", per_queue, &others);
        others.retain(|other| other.task.0 == hold.task.0 && other.key == hold.key);
        check("key", per_key, &others);
    });
    found.note(format!("{} queues", settings.len()));
    found.verdict(NAME)
}

#[cfg(test)]
mod tests {
    use super::super::build::{Build, asks};
    use super::NAME;
    use serde_json::json;

    fn all_leased(keys: &[&str]) -> Build {
        let mut b = Build::queued(keys);
        for (n, key) in (0..).zip(keys) {
            b.grant(&format!("w{n}"), (n, 1), key, 5_000 + n);
        }
        b
    }

    #[test]
    fn counts_leases_per_key_and_per_queue() {
        all_leased(&["k", "l"]).passes(NAME);
        for (keys, words) in [
            (&["k", "k"][..], "key limit"),
            (&["k", "l", "m"], "queue limit"),
        ] {
            all_leased(keys).fails(NAME, words);
            all_leased(keys).fails(NAME, "beyond a limit");
        }
    }

    #[test]
    fn cancelled_task_occupies_its_key_until_the_worker_stops() {
        let next_at = |t: u64| {
            let mut b = Build::queued(&["k", "k"]);
            b.grant("a", (0, 1), "k", 5_000);
            b.log("cancel", 5_100, asks("q0"));
            b.record("settle", 6_000, json!({ "worker": "a" }));
            b.grant("b", (1, 1), "k", t);
            b
        };
        next_at(6_001).passes(NAME);
        next_at(5_200).fails(NAME, "key limit of 1 exceeded");
    }
}
