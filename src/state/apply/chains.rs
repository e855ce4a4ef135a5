//! Task chains: submits a follow-up task while applying the event that finishes the task.
//!
//! ```text
//! Done(seq) ─► finish(parent) ─► submit(child)         child:  submitted, by "task shop/order-17"
//!                             └► parent's history row  parent: followed, by "shop/order-17:done"
//! ```
//!
//! Each work item submits its follow-up exactly once, because both steps belong to one log event.
//! The follow-up replaces that of an earlier work item of the same task, as an upsert would. Any
//! other task with its key is left unchanged, and the parent's history records the conflict.

use crate::model::{
    Key, Level, Outcome, Refusal, RowKind, Seq, Spec, Stage, Submit, Task, Time, When,
    related_tasks,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;
use crate::state::record::work_item::WorkItemOrigin;
use crate::state::store::StoreFault;

/// The message recorded in a task's history when its follow-up task cannot be submitted because a
/// task with that id already exists.
const FOLLOW_UP_EXISTS: &str = "not started: there was a task with this id";

impl State {
    /// Submits the follow-up task, if any, that task `seq` specifies for the way it ended (`end`).
    pub(super) fn submit_follow_up(&mut self, entry: EntryContext, seq: Seq, end: Stage) {
        let Some(task) = self
            .table
            .task(seq)
            .filter(|t| Spec::concerns_others(&t.spec))
        else {
            return;
        };
        let Ok(spec) = Spec::decode(&task.spec) else {
            return;
        };
        let parent = task.key.clone();
        let Some(template) = spec.next.after(end) else {
            return;
        };
        let Some(key) = template.key(&parent, end) else {
            return;
        };
        let when = When::After(template.delay);
        let child = key.to_string();
        let event = Submit {
            key,
            when,
            spec: template.spec.clone(),
            digest: Spec::digest(&template.spec, when),
            by: format!("task {parent}").into(),
        };
        let work = self.table.work(seq);
        let origin = WorkItemOrigin {
            parent: parent.hash(),
            work: (seq, work.since),
            handles_failure: end == Stage::Dead || work.handles_failure(),
        };
        let existing = self.table.find(&event.key).cloned();
        let has_default_id = template.id.is_none();
        let outcome = match &existing {
            None => self.create_task(entry, event, None, Some(origin)),
            Some(task) if !self.is_earlier_follow_up(task, origin, has_default_id) => {
                Outcome::Refused(Refusal::Content)
            }
            Some(task) if task.stage.is_final() => {
                self.create_task(entry, event, Some(task), Some(origin))
            }
            Some(task) => self.replace_unfinished(entry, task, event, None, None, Some(origin)),
        };
        let (until, error) = match outcome {
            Outcome::Task { .. } => (when.resolve(entry.now), None),
            Outcome::Refused(rejection @ Refusal::NoGroup { .. }) => {
                (Time(0), Some(format!("not started: {rejection}").into()))
            }
            _ => (Time(0), Some(FOLLOW_UP_EXISTS.into())),
        };
        let row = NewRow {
            until,
            error,
            by: Some(child.into()),
            ..NewRow::of(RowKind::Followed)
        };
        self.table.append_history(entry, seq, row);
    }

    /// Returns whether `task` is the follow-up of an earlier work item of the parent in `origin`.
    fn is_earlier_follow_up(
        &self,
        task: &Task,
        origin: WorkItemOrigin,
        has_default_id: bool,
    ) -> bool {
        let (parent_seq, parent_since) = origin.work;
        if !self.table.has_work_items {
            return has_default_id
                && task.seq < parent_seq
                && task.stage.is_final()
                && self.core.level >= Level::DEFAULTS;
        }
        let work = self.table.work(task.seq);
        match work.successor_origin.or(work.origin) {
            Some(earlier) => earlier.parent == origin.parent && earlier != origin,
            // Follow-ups from before feature level 15 have no origin.
            None => has_default_id && (task.seq < parent_seq || task.submitted < parent_since),
        }
    }

    // Loads every task of the chain into memory before the batch is applied. All are needed,
    // because one event in a batch may submit a follow-up that a later event in the same batch
    // finishes.

    /// Loads what a task needs if it gets this spec: its flows, its group and its follow-ups.
    pub(super) fn prefetch_spec(&mut self, key: &Key, spec: &[u8]) -> Result<(), StoreFault> {
        self.table.prefetch_route(&key.app, spec)?;
        if !Spec::concerns_others(spec) {
            return Ok(());
        }
        for (key, spec) in related_tasks(key, spec) {
            self.table.prefetch_key(&key)?;
            if let Some(spec) = spec {
                self.table.prefetch_route(&key.app, &spec)?;
            }
        }
        Ok(())
    }

    /// Like [`State::prefetch_task_by_key`], for an event that can run a finished task again.
    pub(super) fn prefetch_rerun(&mut self, key: &Key) -> Result<(), StoreFault> {
        self.prefetch_task_by_key(key)?;
        match self.table.find(key).map(|task| task.spec.clone()) {
            Some(spec) => self.table.prefetch_route(&key.app, &spec),
            None => Ok(()),
        }
    }

    pub(super) fn prefetch_chain_of(&mut self, seq: Seq) -> Result<(), StoreFault> {
        // A pending upsert replaces the task when it finishes, and may finish in the same batch.
        if let Some(next) = self.table.successor(seq).map(|next| next.submit.clone()) {
            self.prefetch_spec(&next.key, &next.spec)?;
        }
        let task = self.table.task(seq);
        let Some(task) = task.filter(|task| Spec::concerns_others(&task.spec)) else {
            return Ok(());
        };
        let key = task.key.clone();
        let spec = task.spec.clone();
        self.prefetch_spec(&key, &spec)
    }

    /// Loads into memory the task with `key` and every follow-up task that it may submit.
    pub(super) fn prefetch_task_by_key(&mut self, key: &Key) -> Result<(), StoreFault> {
        match self.table.prefetch_key(key)? {
            Some(seq) => self.prefetch_chain_of(seq),
            None => Ok(()),
        }
    }

    /// Loads into memory the task `seq` and every follow-up task that it may submit.
    pub(super) fn prefetch_task_by_seq(&mut self, seq: Seq) -> Result<(), StoreFault> {
        self.table.prefetch_seq(seq)?;
        self.prefetch_chain_of(seq)
    }
}
