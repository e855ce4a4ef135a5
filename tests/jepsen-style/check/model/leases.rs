//! Reference model of the leases of queue tasks, written from docs/guides/queues.md.

use serde_json::Value;

use super::attempts::OUTCOME_GRACE_MS;
use super::{EntryInfo, Model, parse_attempt_list};

/// A worker's lease on a queue task, as granted in the Raft log.
#[derive(Clone, Debug)]
pub struct Lease {
    pub index: u64,
    pub worker: String,
    pub queue: String,
    /// Number of tasks in the queue that were running when this lease was granted, including the
    /// leased task.
    pub in_queue: u64,
    /// Number of tasks in the queue with the leased task's fairness key that were running when
    /// this lease was granted.
    pub in_key: u64,
}

impl Model {
    pub(super) fn lease(&mut self, at: EntryInfo, event: &Value) {
        let listed = parse_attempt_list(&event["attempts"]);
        let is_ready = |(seq, fence): &(u64, u64)| {
            self.tasks.get(seq).is_some_and(|task| {
                let owner = self.owners.get(&task.shard()).copied();
                task.fence == *fence && task.stage == "triggered" && owner == event["node"].as_u64()
            })
        };
        let ready: Vec<_> = listed.iter().copied().filter(is_ready).collect();
        for (seq, fence) in ready {
            self.edit(at, seq, |task| {
                task.stage = "running";
                task.at = at.now + task.policy.timeout + OUTCOME_GRACE_MS;
            });
            let task = &self.tasks[&seq];
            let running = self.deadlines.iter().map(|(_, seq)| &self.tasks[seq]);
            let in_queue = running.filter(|other| other.policy.queue == task.policy.queue);
            let in_key = in_queue.clone().filter(|other| {
                other.key.0 == task.key.0 && other.policy.queue_key == task.policy.queue_key
            });
            let lease = Lease {
                index: at.index,
                worker: event["worker"].as_str().unwrap_or_default().to_owned(),
                queue: task.policy.queue.clone().unwrap_or_default(),
                in_queue: in_queue.count() as u64,
                in_key: in_key.count() as u64,
            };
            self.leases.insert((task.key.clone(), fence), lease);
        }
    }
}
