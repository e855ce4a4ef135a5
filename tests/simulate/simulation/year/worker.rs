//! A worker that empties an ordered queue on each visit. The queue's keys are ever new, and its tasks
//! wait for hours (invariant I-44 in docs/internals/testing.md).

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};

use super::dates::HOUR;
use super::life::Life;

const QUEUE: &str = "mail";
const KEYS_PER_VISIT: u64 = 2;
const TASKS_PER_KEY: u64 = 3;

/// The ids of the unfinished tasks of each key, in order.
pub type Backlog = BTreeMap<String, VecDeque<String>>;

impl Life {
    pub(super) fn create_queue(&mut self) {
        let settings = json!({ "per_key": { "ordered": true } });
        self.call("PUT", &format!("/v1/queues/{QUEUE}"), Some(settings));
    }

    /// Works off the tasks of the last visit, and submits new ones.
    pub(super) fn work_on_queues(&mut self) {
        while !self.backlog.is_empty() {
            let poll = json!({ "worker": self.fresh("worker"), "queues": [QUEUE], "max": 100, "wait": "1s" });
            let response = self.call("POST", "/v1/leases", Some(poll));
            let tasks = response["tasks"].as_array().cloned().unwrap_or_default();
            if tasks.is_empty() {
                let backlog = std::mem::take(&mut self.backlog);
                self.report(format!("I-16: the queue withholds {backlog:?}"));
                break;
            }
            self.check_order(&tasks);
            let leases =
                Value::from_iter(tasks.iter().map(|task| json!({ "lease": task["lease"] })));
            self.call(
                "POST",
                "/v1/leases/settle",
                Some(json!({ "leases": leases })),
            );
        }
        for n in 0..KEYS_PER_VISIT * TASKS_PER_KEY {
            let key = self.fresh(&format!("customer-{}", n % KEYS_PER_VISIT));
            let id = self.fresh(&format!("mail-{n}"));
            let task = json!({
                "app": "shop", "id": id, "delay": HOUR, "target": { "queue": QUEUE, "key": key },
            });
            self.call("POST", "/v1/tasks", Some(task));
            self.backlog.entry(key).or_default().push_back(id);
        }
    }

    /// Checks that each of the leased tasks is the first of its key, and removes them.
    fn check_order(&mut self, tasks: &[Value]) {
        let mut keys = Vec::new();
        for task in tasks {
            let mut backlog = self.backlog.iter();
            match backlog.find(|(_, ids)| task["id"] == ids[0]) {
                Some((key, _)) => keys.push(key.clone()),
                None => self.report(format!("I-44: {} was leased out of turn", task["id"])),
            }
        }
        self.backlog.retain(|key, ids| {
            if keys.contains(key) {
                ids.pop_front();
            }
            !ids.is_empty()
        });
    }
}
