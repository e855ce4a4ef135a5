//! Determines the final state of every task: from the log or, if the log was purged, from the last
//! complete listing.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{AttemptEnding, Model, ModelTask};
use super::recorded_run::{Op, RecordedRun, TaskKey, TaskVersion};
use super::replay::ReplayedLog;

/// The state of a task at the end of the run.
pub struct FinalTask {
    pub stage: String,
    pub index: u64,
    /// When the task is next due to make progress, in milliseconds. `None` if the task has finished
    /// or the time is unknown.
    pub waits_for: Option<u64>,
    /// The delivery that the webhook sink must have recorded, if a successful delivery finished the
    /// task.
    pub expected_delivery: ExpectedDelivery,
}

/// Which delivery of a task the webhook sink must have recorded.
pub enum ExpectedDelivery {
    NotRequired,
    /// The webhook receiver must have recorded at least one delivery of the task, from any attempt.
    Any,
    /// The webhook receiver must have recorded the delivery that carried this fencing token.
    Fence(u64),
}

/// The state of all tasks at the end of the run.
pub struct FinalState {
    pub tasks: BTreeMap<TaskKey, FinalTask>,
    /// The time at which the tasks were in this state, in milliseconds.
    pub now: u64,
    /// Every submit acknowledged before this time must appear in `tasks`.
    pub cutoff_us: u64,
}

/// Returns the final state, or `None` if the run has neither a complete log nor a complete listing.
pub fn determine(run: &RecordedRun, replayed: &ReplayedLog) -> Option<FinalState> {
    match replayed.last_index {
        0 => run
            .ops
            .iter()
            .rfind(|op| is_full_listing(op))
            .map(|op| from_listing(run, op)),
        _ => Some(FinalState {
            tasks: from_log(&replayed.model),
            now: replayed.last_now,
            cutoff_us: u64::MAX,
        }),
    }
}

fn from_log(model: &Model) -> BTreeMap<TaskKey, FinalTask> {
    let final_task = |task: &ModelTask| FinalTask {
        stage: task.stage.into(),
        index: task.index,
        waits_for: (!task.is_final()).then_some(task.at),
        expected_delivery: match model.attempt(&task.key, task.fence) {
            Some(attempt) if attempt.queued => ExpectedDelivery::NotRequired,
            Some(attempt) if task.stage == "done" && attempt.ending == AttemptEnding::Done => {
                ExpectedDelivery::Fence(task.fence)
            }
            _ => ExpectedDelivery::NotRequired,
        },
    };
    let tasks = model.tasks.values();
    tasks
        .map(|task| (task.key.clone(), final_task(task)))
        .collect()
}

/// Returns whether `op` is a successful, unfiltered listing of all applications.
fn is_full_listing(op: &Op) -> bool {
    let is_filter = |name: &&String| !["limit", "cursor"].contains(&name.as_str());
    let query = op.request.as_object();
    let filtered = query.is_some_and(|query| query.keys().any(|name| is_filter(&name)));
    op.f == "list" && op.is_ok() && op.app.is_none() && !filtered
}

fn from_listing(run: &RecordedRun, listing: &Op) -> FinalState {
    // Collect the tasks that a client or queue worker may have completed through the API. They need
    // no webhook delivery, but a task listing does not distinguish them from delivered tasks.
    let completed: BTreeSet<&TaskKey> = run
        .ops
        .iter()
        .filter(|op| op.f == "complete" || op.request["target"]["queue"].is_string())
        .filter_map(|op| op.key.as_ref())
        .collect();
    let in_bulk = |op: &&Op| op.f == "bulk" && op.request["action"] == "done";
    let apps: BTreeSet<&str> = run
        .ops
        .iter()
        .filter(in_bulk)
        .filter_map(|op| op.app.as_deref())
        .collect();
    let mut tasks = BTreeMap::new();
    for task in listing.tasks() {
        let text = |name: &str| task[name].as_str().unwrap_or_default().to_owned();
        let key = (text("app"), text("id"));
        let Some(version) = TaskVersion::from_json(task) else {
            continue;
        };
        let completed_externally = completed.contains(&key) || apps.contains(key.0.as_str());
        let expected_delivery = if version.stage == "done" && !completed_externally {
            ExpectedDelivery::Any
        } else {
            ExpectedDelivery::NotRequired
        };
        let final_task = FinalTask {
            waits_for: version.due_ms.filter(|_| version.stage == "scheduled"),
            stage: version.stage,
            index: version.index,
            expected_delivery,
        };
        tasks.insert(key, final_task);
    }
    FinalState {
        tasks,
        now: listing.invoked_us / 1_000,
        cutoff_us: listing.invoked_us,
    }
}
