//! Reference model of the client operations on a task: submit, cancel, change, run, complete, retry
//! and purge.

use serde_json::Value;

use super::super::json_helpers::{duration_ms, timestamp_ms};
use super::super::recorded_run::TaskKey;
use super::purged_ids::{Mark, PurgeCause};
use super::transition_table::transition;
use super::{AttemptEnding, EntryInfo, Model, ModelResult, ModelTask};

impl Model {
    pub(super) fn apply_client_event(&mut self, kind: &str, at: EntryInfo, event: &Value) {
        let text = |name: &str| event["key"][name].as_str().unwrap_or_default().to_owned();
        let key = (text("app"), text("id"));
        let version = |model: &Model| model.ids.get(&key).map(|seq| model.tasks[seq].version);
        let before = version(self);
        let reported = |model: &Model| {
            model
                .ids
                .get(&key)
                .map(|seq| model.tasks[seq].to_reported())
        };
        // A purge responds with the task that it has removed.
        let removed = reported(self).filter(|_| kind == "purgetask");
        let (kind, status, needs_withdrawal) = match kind {
            "submit" => ("submit", self.submit(at, &key, event), false),
            "complete" => {
                let (status, needs_withdrawal) = self.complete(at, &key, event);
                ("complete", status, needs_withdrawal)
            }
            "retrydead" => ("retry", self.retry_dead(at, &key, event), false),
            "purgetask" => ("purge", self.purge_task(at, &key, event), false),
            "cancel" => self.apply_transition("cancel", at, &key, event),
            "change" => self.apply_transition("change", at, &key, event),
            _ => self.apply_transition("run", at, &key, event),
        };
        let result = ModelResult {
            kind,
            status,
            task: reported(self).or(removed),
            changed: version(self) != before,
            needs_withdrawal,
        };
        if needs_withdrawal {
            self.withdrawal_requests.insert((key.clone(), kind));
        }
        self.results
            .entry((at.index, key))
            .or_default()
            .push(result);
    }

    pub(super) fn submit(&mut self, at: EntryInfo, key: &TaskKey, event: &Value) -> u64 {
        let content = (event["when"].clone(), event["spec"].clone());
        if let Some(seq) = self.ids.get(key) {
            return if self.tasks[seq].content == content {
                200
            } else {
                409
            };
        }
        let due = requested_due(&event["when"], at.now).unwrap_or(at.now);
        let task = ModelTask::new(key.clone(), due, &event["spec"]);
        if task.policy.part_of.is_some() && self.waiting_group(&task).is_none() {
            return 409;
        }
        let seq = self.insert(at, ModelTask { content, ..task });
        if self.marks.remove(key).is_some() {
            self.finish(at, seq, "done", AttemptEnding::Completed);
        }
        self.trigger_if_due(at, seq);
        201
    }

    /// Applies a client's cancel, change or run-now request to a task, following the table of stage
    /// transitions.
    ///
    /// Returns the request's `kind`, its HTTP status, and whether the node that owns the task's
    /// shard must first withdraw an attempt that it was assigned but has not started.
    fn apply_transition(
        &mut self,
        kind: &'static str,
        at: EntryInfo,
        key: &TaskKey,
        event: &Value,
    ) -> (&'static str, u64, bool) {
        let seq = match self.find_matching(key, event) {
            Ok(seq) => seq,
            Err(status) => return (kind, status, false),
        };
        let task = &self.tasks[&seq];
        let mut to = transition(kind, task.stage);
        let fence = task.fence;
        // A queue task is not dispatched to a node, so no attempt has to be withdrawn first. It can
        // be cancelled even while it is leased.
        if task.policy.queue.is_some() {
            to = match (kind, task.stage) {
                ("cancel", "running") => "cancelled",
                _ => to.trim_start_matches("withdraw "),
            };
        }
        // `withdrawn` means that the node that was to deliver the task has confirmed that it will
        // not. That confirmation counts only while the task is still in the stage `triggered`.
        if event["withdrawn"].is_u64() && task.stage != "triggered" && kind != "run" {
            return (kind, 409, true);
        }
        if let Some(then) = to.strip_prefix("withdraw ") {
            if event["withdrawn"].as_u64() != Some(fence) {
                return (kind, 409, true);
            }
            self.close(seq, AttemptEnding::Withdrawn);
            to = then;
        }
        if let Some(then) = to.strip_prefix("again ") {
            if event["again"] != true {
                return (kind, 409, false);
            }
            to = then;
        }
        match (to, kind) {
            ("-", _) => return (kind, 409, false),
            ("same", _) => {}
            (_, "cancel") => self.finish(at, seq, "cancelled", AttemptEnding::Withdrawn),
            (_, "run") if self.tasks[&seq].backlogged => {}
            (_, "run") if self.has_credit(at, seq, at.now) => {
                self.trigger_attempt(at, seq, "run", at.now)
            }
            (_, "run") => self.wait_again(at, seq, at.now),
            _ => self.change(at, seq, to, event),
        }
        (kind, 200, false)
    }

    /// Returns the sequence number of the task if it meets the event's precondition, or else the
    /// HTTP status.
    fn find_matching(&self, key: &TaskKey, event: &Value) -> Result<u64, u64> {
        let seq = *self.ids.get(key).ok_or(404u64)?;
        let actual = [Value::from(seq), Value::from(self.tasks[&seq].version)];
        match event["if_match"].as_array() {
            Some(expected) if *expected != actual => Err(412),
            _ => Ok(seq),
        }
    }

    fn retry_dead(&mut self, at: EntryInfo, key: &TaskKey, event: &Value) -> u64 {
        let seq = match self.find_matching(key, event) {
            Ok(seq) if self.tasks[&seq].stage == "dead" => seq,
            other => return other.err().unwrap_or(409),
        };
        if event["spec"].is_object() {
            self.edit(at, seq, |task| task.set_spec(&event["spec"]));
        }
        let due = requested_due(&event["when"], at.now).unwrap_or(at.now);
        if due == at.now && self.has_credit(at, seq, due) {
            self.trigger_attempt(at, seq, "run", due)
        } else {
            self.wait_again(at, seq, due)
        }
        200
    }

    fn purge_task(&mut self, at: EntryInfo, key: &TaskKey, event: &Value) -> u64 {
        match self.find_matching(key, event) {
            Ok(seq) if self.tasks[&seq].is_final() => {
                self.purge(at, seq, PurgeCause::Request);
                200
            }
            // The history of earlier tasks with the id is erased.
            Err(404) if self.has_work_items() && !event["if_match"].is_null() => 200,
            other => other.err().unwrap_or(409),
        }
    }

    fn change(&mut self, at: EntryInfo, seq: u64, to: &'static str, event: &Value) {
        let due = requested_due(&event["when"], at.now);
        self.edit(at, seq, |task| {
            task.stage = to;
            if let Some(due) = due {
                task.due = due;
                task.at = due;
                task.work.place = None;
            }
            if event["spec"].is_object() {
                task.set_spec(&event["spec"]);
            }
        });
        self.trigger_if_due(at, seq);
    }

    /// Applies a client's report that a task is complete.
    ///
    /// Returns the HTTP status, and whether the shard's owner must first be asked to withdraw the
    /// task's pending attempt. An event that follows such a withdrawal has that attempt's fencing
    /// token in `asked`, and applies only to that attempt.
    fn complete(&mut self, at: EntryInfo, key: &TaskKey, event: &Value) -> (u64, bool) {
        let ok = event["ok"] == true;
        let Some(seq) = self.ids.get(key).copied() else {
            // The task does not exist yet. Only a successful completion from the legacy routes
            // (`mark` is set) is remembered for a later submit.
            if event["mark"] != true || !ok {
                return (404, false);
            }
            if !matches!(self.marks.get(key), Some((_, Mark::Completed))) {
                self.forget_mark(key);
                self.marks.insert(key.clone(), (at.now, Mark::Completed));
            }
            return (200, false);
        };
        let task = &self.tasks[&seq];
        let given_fence = event["fence"].as_u64();
        let asked_fence = event["asked"].as_u64();
        if given_fence.is_some_and(|fence| fence != task.fence) {
            return (409, false);
        }
        let applies = match task.stage {
            "triggered" => given_fence.is_some() || asked_fence == Some(task.fence),
            "running" | "accepted" => {
                asked_fence.is_none_or(|asked_fence| asked_fence == task.fence)
            }
            _ => asked_fence.is_none(),
        };
        if !applies {
            return (409, true);
        }
        let verb = if ok { "complete ok" } else { "complete failed" };
        match transition(verb, task.reported_stage()) {
            "-" => return (409, false),
            "same" => {}
            "retry" => self.retry(at, seq, at.now, AttemptEnding::Completed),
            to => self.finish(at, seq, to, AttemptEnding::Completed),
        }
        (200, false)
    }
}

/// Returns the requested due time, by the leader's clock, or `None` if the event has none.
pub(super) fn requested_due(when: &Value, now: u64) -> Option<u64> {
    match when {
        Value::Null => None,
        Value::String(_) => Some(now),
        when => timestamp_ms(&when["at"])
            .or_else(|| duration_ms(&when["after"]).map(|after| now + after)),
    }
}
