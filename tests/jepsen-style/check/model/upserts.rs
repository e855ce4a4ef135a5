//! Reference model of submits that replace a task or have a condition, and of `on_success`, written
//! from docs/reference/api.md.

use serde_json::{Value, json};

use super::super::expected_retry_policy::TaskPolicy;
use super::super::json_helpers::{duration_ms, number, task_key};
use super::super::recorded_run::TaskKey;
use super::client_task_operations::requested_due;
use super::{EntryInfo, Model, ModelTask, WorkItem};

/// What a task remembers of the submits that created or changed it.
#[derive(Clone, Debug, Default)]
pub struct UpsertState {
    requests: Vec<u64>,
    /// The time of the earliest submit that no attempt has covered yet.
    pub pending_since: Option<u64>,
    successor: Option<Successor>,
}

/// The newest submit that arrived while an attempt may have been running.
#[derive(Clone, Debug)]
struct Successor {
    due: u64,
    spec: Value,
    pending_since: u64,
}

impl Model {
    /// Applies a submit that a node repeats after a lost response, unless the first try may have taken
    /// effect unnoticed.
    pub(super) fn submit_if(&mut self, at: EntryInfo, event: &Value) {
        let submit = &event["submit"];
        let mode = &event["replace"];
        let request = &event["request"];
        let sent_after = number(&event["condition"]["repeat"]["sent_after"]);
        let seq = self.ids.get(&task_key(&submit["key"]));
        let is_safe = match seq.map(|seq| &self.tasks[seq]) {
            None => self.floor.index <= sent_after,
            Some(task) if mode.is_null() => {
                task.submitted <= sent_after
                    || (&task.content.0, &task.content.1) == (&submit["when"], &submit["spec"])
            }
            Some(task) => {
                let has_all_requests = task.upsert.requests.len() < self.capacities.requests_kept;
                task.index <= sent_after || (task.submitted <= sent_after && has_all_requests)
            }
        };
        if is_safe && mode.is_null() {
            self.apply_client_event("submit", at, submit);
        } else if is_safe {
            self.upsert(at, submit, mode, request);
        }
    }

    /// Submits a done task's `on_success`, which replaces that of the id's earlier work.
    pub(super) fn submit_follow_up(&mut self, at: EntryInfo, seq: u64) {
        let ModelTask { key, policy, .. } = &self.tasks[&seq];
        let template = &policy.on_success;
        if template.is_object() {
            let submit = json!({
                "key": { "app": key.0, "id": format!("{}:done", key.1) },
                "when": { "after": template["delay"] },
                "spec": template["spec"],
            });
            self.upsert(at, &submit, &Value::Null, &Value::Null);
        }
    }

    pub(super) fn upsert(&mut self, at: EntryInfo, submit: &Value, mode: &Value, request: &Value) {
        let request = request.as_u64();
        let key = task_key(&submit["key"]);
        let seq = self.ids.get(&key).copied();
        let existing = seq.map(|seq| &self.tasks[&seq]);
        let mut requests = existing.map_or_else(Vec::new, |task| task.upsert.requests.clone());
        if request.is_some_and(|request| requests.contains(&request)) {
            return;
        }
        requests.extend(request);
        requests.drain(..requests.len().saturating_sub(self.capacities.requests_kept));
        let pending_since = |task: &ModelTask| match &task.upsert.successor {
            Some(successor) => Some(successor.pending_since),
            None => task.upsert.pending_since.filter(|_| task.is_waiting()),
        };
        let pending_since = existing.and_then(pending_since).unwrap_or(at.now);
        let max_delay = duration_ms(&mode["always"]["max_delay"]);
        let due = requested_due(&submit["when"], at.now).unwrap_or(at.now);
        let next = Successor {
            due: max_delay.map_or(due, |delay| due.min(pending_since + delay)),
            spec: submit["spec"].clone(),
            pending_since,
        };
        match seq.filter(|seq| !self.tasks[seq].is_final()) {
            None => self.replace_finished(at, key, &next, requests),
            Some(seq) if self.tasks[&seq].is_waiting() => {
                self.replace_in_place(at, seq, next, requests)
            }
            Some(seq) => self.add_version(at, seq, |task| {
                let is_in_time = |since| max_delay.is_none_or(|delay| next.due <= since + delay);
                let is_triggered = task.stage == "triggered";
                task.upsert
                    .pending_since
                    .take_if(|since| !is_triggered || !is_in_time(*since));
                task.upsert.requests = requests;
                task.upsert.successor = Some(next);
            }),
        }
    }

    /// Notes whether the task's current version has a successor, which replaces it in a restore.
    pub(super) fn record_replacement(&mut self, at: EntryInfo, seq: u64) {
        let ModelTask { key, upsert, .. } = &self.tasks[&seq];
        let next = upsert.successor.as_ref();
        if next.is_some() || self.replacements.contains_key(key) {
            let versions = self.replacements.entry(key.clone()).or_default();
            versions.insert(at.index, next.map(|next| next.due));
        }
    }

    /// Returns the due time that the task's version from `index` gets from its successor.
    pub fn replacement_at(&self, key: &TaskKey, index: u64) -> Option<u64> {
        *self.replacements.get(key)?.get(&index)?
    }

    fn replace_in_place(&mut self, at: EntryInfo, seq: u64, next: Successor, requests: Vec<u64>) {
        self.edit(at, seq, |task| {
            task.policy = TaskPolicy::from_spec(&next.spec);
            task.has_new_spec = true;
            task.stage = "scheduled";
            task.due = next.due;
            task.at = next.due;
            task.tries = 0;
            task.has_failed = false;
            task.ended = false;
            task.work = WorkItem::default();
            task.upsert = next.into_state(requests);
        });
        self.trigger_if_due(at, seq);
    }

    /// Replaces a task whose first attempt was recalled with its successor. Returns false if that
    /// has to wait until the task has finished.
    pub(super) fn replace_recalled(&mut self, at: EntryInfo, seq: u64) -> bool {
        let state = self.tasks[&seq].upsert.clone();
        let Some((next, pending_since)) = state.successor.zip(state.pending_since) else {
            return false;
        };
        self.replace_in_place(
            at,
            seq,
            Successor {
                pending_since,
                ..next
            },
            state.requests,
        );
        true
    }

    /// Replaces a task that has begun to wait for a retry with its successor.
    pub(super) fn replace_retrying(&mut self, at: EntryInfo, seq: u64) {
        let state = self.tasks[&seq].upsert.clone();
        if let Some(next) = state.successor.filter(|_| self.has_work_items()) {
            self.replace_in_place(at, seq, next, state.requests);
        }
    }

    /// Replaces the tasks that the last event has finished with their successors. Cancelling a task
    /// also cancels its successor.
    pub(super) fn start_successors(&mut self, at: EntryInfo) {
        for seq in std::mem::take(&mut self.just_finished) {
            let Some(task) = self.tasks.get_mut(&seq) else {
                continue;
            };
            if let Some(next) = task
                .upsert
                .successor
                .take()
                .filter(|_| task.stage != "cancelled")
            {
                let key = task.key.clone();
                let requests = task.upsert.requests.clone();
                self.replace_finished(at, key, &next, requests);
            }
        }
    }

    /// Creates a task, which continues the fencing tokens of any finished task with its key.
    fn replace_finished(
        &mut self,
        at: EntryInfo,
        key: TaskKey,
        next: &Successor,
        requests: Vec<u64>,
    ) {
        let mut task = ModelTask::new(key, next.due, &next.spec);
        if let Some(previous) = self
            .ids
            .get(&task.key)
            .copied()
            .and_then(|seq| self.remove(seq))
        {
            task.attempt = previous.attempt;
            task.fence = previous.fence;
        }
        task.upsert = next.clone().into_state(requests);
        let seq = self.insert(at, task);
        self.trigger_if_due(at, seq);
    }
}

impl Successor {
    fn into_state(self, requests: Vec<u64>) -> UpsertState {
        UpsertState {
            requests,
            pending_since: Some(self.pending_since),
            successor: None,
        }
    }
}
