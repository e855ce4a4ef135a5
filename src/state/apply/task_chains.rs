//! Task chains: submits a follow-up task while applying the event that finishes the task.
//!
//! ```text
//! Done(seq) ─► finish(parent) ─► submit(child)         child:  submitted, by "task shop/order-17"
//!                             └► parent's history row  parent: followed, by "shop/order-17:done"
//! ```
//!
//! The follow-up is submitted exactly once, because both steps belong to one log event. If a task
//! with its key already exists, it is left unchanged and the parent's history records
//! the conflict.

use crate::model::{
    Key, Level, Outcome, Refusal, RowKind, Seq, Spec, Stage, Submit, Task, Time, When,
    all_that_follow,
};
use crate::state::apply::State;
use crate::state::records::EntryContext;
use crate::state::records::task_record::NewRow;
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
        // An existing task with the follow-up task's id may be replaced if it is left over from an
        // earlier parent with the same id. That is the case if:
        //
        // * the id is derived from the parent's id, since only follow-up tasks use such ids, and
        // * the existing task has finished and is older than the current parent.
        let is_obsolete = |child: &&Task| {
            template.id.is_none()
                && child.seq < seq
                && child.stage.is_final()
                && self.core.level >= Level::DEFAULTS
        };
        let previous = self.table.find(&event.key).filter(is_obsolete).cloned();
        let started = match previous {
            Some(previous) => self.create_task(entry, event, Some(&previous)),
            None => self.submit(entry, event),
        };
        let (until, error) = match started {
            Outcome::Task { new: true, task } => (task.due, None),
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

    // Loads every task of the chain into memory before the batch is applied. All are needed,
    // because one event in a batch may submit a follow-up that a later event in the same batch
    // finishes.

    pub(super) fn prefetch_chain(&mut self, key: &Key, spec: &[u8]) -> Result<(), StoreFault> {
        if !Spec::concerns_others(spec) {
            return Ok(());
        }
        let keys = all_that_follow(key, spec);
        keys.iter()
            .try_for_each(|key| self.table.prefetch_key(key).map(drop))
    }

    pub(super) fn prefetch_chain_of(&mut self, seq: Seq) -> Result<(), StoreFault> {
        // A pending upsert replaces the task when it finishes, and may finish in the same batch.
        if let Some(next) = self.table.successor(seq).map(|next| next.submit.clone()) {
            self.prefetch_chain(&next.key, &next.spec)?;
        }
        let task = self.table.task(seq);
        let Some(task) = task.filter(|task| Spec::concerns_others(&task.spec)) else {
            return Ok(());
        };
        let (key, spec) = (task.key.clone(), task.spec.clone());
        self.prefetch_chain(&key, &spec)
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
