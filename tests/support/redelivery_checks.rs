//! Checks that the task history accounts for every duplicate delivery.

use serde_json::Value;

use super::cluster::Cluster;
use super::mock_webhook_receiver::Receiver;
use super::task_helpers::{self, APP};

/// A task with more than one attempt, and its history events, oldest first.
pub struct RepeatedTask {
    pub id: String,
    pub events: Vec<Value>,
}

impl RepeatedTask {
    fn count(&self, kind: &str) -> usize {
        let of_kind = |event: &&Value| event["kind"] == kind;
        self.events.iter().filter(of_kind).count()
    }

    /// Returns whether the task was forcibly redispatched because its node was lost or restarted.
    pub fn was_forced(&self) -> bool {
        let forced = |event: &Value| {
            matches!(
                event["by"].as_str(),
                Some("lease" | "start" | "performer" | "route")
            )
        };
        let mut events = self.events.iter();
        events.any(|event| event["kind"] == "redispatched" && forced(event))
    }

    /// Returns the node that was assigned the attempt with fencing token `fence`.
    pub fn node_of(&self, fence: u64) -> Option<u64> {
        let mut events = self.events.iter();
        events.find_map(|event| match event["kind"].as_str() {
            Some("triggered" | "redispatched" | "run") if event["fence"] == fence => {
                event["node"].as_u64()
            }
            _ => None,
        })
    }
}

/// Summary of the duplicate deliveries in a test run.
pub struct Redeliveries {
    /// Number of deliveries after each task's first.
    pub duplicates: usize,
    pub repeated: Vec<RepeatedTask>,
}

impl Redeliveries {
    /// Asserts that every duplicate delivery is explained by a forced redispatch: one that happened
    /// because a node lost its shard ownership lease, was lost, or restarted.
    #[track_caller]
    pub fn assert_graceful(&self) {
        let forced = self.repeated.iter().filter(|task| task.was_forced());
        let allowed: usize = forced.map(|task| task.count("redispatched")).sum();
        assert!(
            self.duplicates <= allowed,
            "{} redeliveries, {allowed} of them forced",
            self.duplicates
        );
    }
}

/// Asserts that:
/// * every duplicate delivery has its own redispatch or retry event (invariant I-17 in
///   docs/internals/testing.md);
/// * no task completed twice (I-15);
/// * a task that moved in a planned shard transfer was delivered only once.
#[track_caller]
pub fn assert_redeliveries_explained(cluster: &Cluster, receiver: &Receiver) -> Redeliveries {
    let leader = cluster.wait_ready();
    let mut client = cluster.client(leader);
    let repeated: Vec<RepeatedTask> = task_helpers::repeated(&mut client)
        .into_keys()
        .map(|id| {
            let path = format!("/v1/tasks/{APP}/{id}/events");
            let events = client.query(&path).json()["events"].as_array().cloned();
            let events = events.unwrap_or_default();
            RepeatedTask { id, events }
        })
        .collect();
    let counts = receiver.delivery_counts();
    for task in &repeated {
        let id = &task.id;
        let deliveries = counts.get(&task.id).copied().unwrap_or(0);
        let extra_attempts = task.count("redispatched") + task.count("retry");
        assert!(
            extra_attempts > 0,
            "{id} has several attempts but no redispatch or retry event: {:?}",
            task.events
        );
        assert!(
            deliveries <= 1 + extra_attempts,
            "I-17: {id} was delivered {deliveries} times: {:?}",
            task.events
        );
        assert!(task.count("done") <= 1, "I-15: {id}: {:?}", task.events);
        let planned = !task.was_forced() && task.count("retry") == 0;
        let by_watchdog = task.events.iter().any(|event| event["by"] == "watchdog");
        assert!(
            deliveries <= 1 || !planned || by_watchdog,
            "{id} moved in a planned transfer but was delivered {deliveries} times: {:?}",
            task.events
        );
    }
    for (id, deliveries) in &counts {
        let known = || repeated.iter().any(|task| task.id == *id);
        assert!(
            *deliveries == 1 || known(),
            "I-17: {id} was delivered {deliveries} times but the log has only one attempt"
        );
    }
    Redeliveries {
        duplicates: receiver.count() - counts.len(),
        repeated,
    }
}
