//! Checks consumer shard sets, which split tasks into partitions for external consumers.
//!
//! A `fill` request starts a new round of handing the partitions of the upcoming tasks to
//! consumers, and a `pop` request hands out the next partition. In a round, every partition must go
//! to exactly one consumer and contain only its own tasks. The workload resizes sets and starts new
//! rounds concurrently; a round keeps the number of partitions that it started with.

use super::model::{Popped, shard_of};
use super::recorded_run::{Op, RecordedRun};
use super::replay::ReplayedLog;
use super::{Findings, Verdict};

const NAME: &str = "shard sets";

/// Returns the log index and result of `op`, if it is a consumer's successful request for the next
/// partition.
fn pop_result(op: &Op) -> Option<(u64, Popped)> {
    let is_pop = op.f == "shards" && op.request["do"] == "pop" && op.is_ok();
    let popped = || Popped {
        set: op.request["set"].as_str().unwrap_or_default().to_owned(),
        total: op.response["total"].as_u64().unwrap_or(0),
        shard: op.response["shard"].as_u64(),
    };
    is_pop.then(|| (op.response["decided"].as_u64().unwrap_or(0), popped()))
}

/// Returns whether any consumer successfully requested a partition during the test run.
pub fn applies_to(run: &RecordedRun) -> bool {
    run.ops.iter().any(|op| pop_result(op).is_some())
}

pub fn check(run: &RecordedRun, replayed: &ReplayedLog) -> Verdict {
    let mut findings = Findings::default();
    // The partitions that consumers were given according to the log. Each is removed once it is
    // matched to a client's response.
    let mut popped = replayed.model.sets.popped.clone();
    for (op, (index, returned)) in run.ops.iter().filter_map(|op| Some((op, pop_result(op)?))) {
        for task in op.tasks() {
            let name = |field: &str| task[field].as_str().unwrap_or_default().to_owned();
            let key = (name("app"), name("id"));
            let shard = shard_of(&key, returned.total.max(1));
            findings.check(Some(shard) == returned.shard, || {
                format!(
                    "{}: {}/{} belongs to shard {shard}, not to {returned:?}",
                    op.name(),
                    key.0,
                    key.1
                )
            });
        }
        if index > replayed.last_index {
            findings.undecided(|| format!("{}: there is no log up to index {index}", op.name()));
            continue;
        }
        let at_index = popped.entry(index).or_default();
        let position = at_index.iter().position(|one| *one == returned);
        findings.check(position.is_some(), || {
            format!(
                "{} returned {returned:?} at index {index}; the model has {at_index:?}",
                op.name()
            )
        });
        position.map(|at| at_index.swap_remove(at));
    }
    findings.verdict(NAME)
}

#[cfg(test)]
mod tests {
    use super::super::sample_run_builder::RunBuilder;
    use super::NAME;
    use serde_json::{Value, json};

    /// Builds a recorded test run in which tasks are split into two partitions, the partition count
    /// is changed, and a consumer requests the next partition three times. The third request
    /// returns `third`.
    fn run(third: Value, task: &str) -> RunBuilder {
        let mut b = RunBuilder::valid();
        b.log("makeset", 4_100, json!({ "name": "s", "total": 2 }));
        b.log("fillsets", 4_110, json!({ "name": "s", "window": 1_000 }));
        b.log("makeset", 4_120, json!({ "name": "s", "total": 5 }));
        for shard in [json!(0), json!(1), third] {
            let now = 4_200 + b.log.len() as u64;
            let index = b.log("popshard", now, json!({ "name": "s" }));
            let tasks = if shard == json!(0) {
                json!([{ "app": "app", "id": task }])
            } else {
                json!([])
            };
            let response = json!({
                "status": 200, "decided": index, "total": 2, "shard": shard, "tasks": tasks
            });
            b.op(
                "shards",
                "",
                json!({ "do": "pop", "set": "s" }),
                now,
                "ok",
                response,
            );
        }
        b
    }

    #[test]
    fn each_shard_is_popped_once_with_its_own_tasks() {
        let id_in_shard = |shard| {
            let mut ids = (0..).map(|n: u64| n.to_string());
            let is_in_shard =
                |id: &String| super::shard_of(&("app".into(), id.clone()), 2) == shard;
            ids.find(is_in_shard).unwrap()
        };
        run(Value::Null, &id_in_shard(0)).passes(NAME);
        run(json!(1), &id_in_shard(0)).fails(NAME, "returned Popped");
        run(json!(2), &id_in_shard(0)).fails(NAME, "returned Popped");
        run(Value::Null, &id_in_shard(1)).fails(NAME, "belongs to shard 1, not to");
    }
}
