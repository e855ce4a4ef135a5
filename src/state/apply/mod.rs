//! The deterministic state machine: one handler for each kind of event.
//!
//! An event may be proposed again after a lost response, so these operations are idempotent:
//!
//! * a submit with the same key and content returns the existing task;
//! * a repeated cancel or completion returns the task unchanged;
//! * a manual schedule run is deduplicated by its idempotency key (`tag`);
//! * a planned occurrence is ignored if its schedule has already been processed up to that time.
//!
//! Every attempt has a fencing token (epoch, attempt number) that increases with each new attempt
//! of the task. A report or lease takes effect only if it carries the token of the task's current,
//! unfinished attempt. A stale result is recorded in the history and does not change the task.
//!
//! Strings that the handlers write to records are hashed. Changing them would make replicas
//! diverge.

mod app_pauses;
mod attempts;
mod chains;
mod conditional_submits;
mod dead_letters;
mod failure_streaks;
pub(super) mod flows;
mod groups;
mod leases;
pub(super) mod memos;
mod notifications;
mod purged_ids;
mod repairs;
pub(super) mod restore_hold;
mod retention;
mod schedules;
mod shard_sets;
pub mod shards;
mod tasks;
mod upserts;
mod watermarks;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::{HASH_EVERY, HASHES_KEPT, RETIRE_MAX, TRIGGER_MAX};
use crate::model::{
    By, Change, Epoch, Fence, LogBatch, LogEvent, News, Notify, Outcome, Repair, Replace, RowKind,
    Seq, Shard, Stage, SubmitIf, Task, Ticket, Time, Upsert,
};
use crate::state::record::delay_stats::DelayStats;
use crate::state::record::memo_table::MemoTable;
use crate::state::record::state_hash::StateHash;
use crate::state::record::task::NewRow;
use crate::state::record::work_item::WorkItem;
use crate::state::record::{
    CoreState, EntryContext, Memos, Ownership, RetentionClass, full_state_hash,
};
use crate::state::store::{Store, StoreFault, StoreRewrite};
use crate::state::table::Table;
use crate::state::table::flows::WatermarkStep;

/// The outcomes of a task that was completed externally without a result. They are hashed state.
pub(super) const MARKED_DONE: &str = "marked done";
pub(super) const MARKED_DONE_EARLY: &str = "marked done before it was submitted";

/// The whole replicated state of one node.
pub struct State {
    pub(crate) core: CoreState,
    pub(crate) memos: MemoTable,
    pub(crate) table: Table,
    pub(crate) rewrite: StoreRewrite,
    /// Recent state hashes by log index, for comparison with other replicas.
    pub(crate) hashes: VecDeque<(u64, StateHash)>,
    /// Notifications for the executor, collected while the current log entry is applied.
    pub(crate) changes: Vec<Change>,
    /// Scheduling delay statistics. Not replicated.
    pub(crate) delay_stats: DelayStats,
    /// What [`State::prepare`] has read for the next entry.
    watermark_step: Option<WatermarkStep>,
    /// See [`State::take_reconfigured_apps`].
    reconfigured_apps: BTreeSet<Arc<str>>,
    /// The tasks with a successor that the current event has finished.
    superseded: Vec<Seq>,
}

impl State {
    /// Creates an empty state. `store` must be empty too.
    pub fn new(store: Box<dyn Store>) -> State {
        State {
            core: CoreState::default(),
            memos: MemoTable::new(Memos::new()),
            table: Table::new(store),
            rewrite: StoreRewrite::default(),
            hashes: VecDeque::new(),
            changes: Vec::new(),
            delay_stats: DelayStats::default(),
            watermark_step: None,
            reconfigured_apps: BTreeSet::new(),
            superseded: Vec::new(),
        }
    }

    /// Loads into memory every task record that applying `batch` may touch, including the due tasks
    /// that its `Trigger` events will dispatch.
    ///
    /// # Errors
    /// The store cannot be read. The state is unchanged, and the node must stop.
    pub fn prepare(&mut self, batch: &LogBatch) -> Result<(), StoreFault> {
        // `limit` is the number of tasks to load for an event that triggers or purges tasks. It
        // grows with each such event, because an earlier event in the batch may consume the tasks
        // that were loaded for a later one.
        let mut limit = batch.events.len() + 1;
        for event in &batch.events {
            match event {
                LogEvent::Submit(e)
                | LogEvent::Replace(Replace { submit: e })
                | LogEvent::Notify(Notify { submit: e, .. })
                | LogEvent::SubmitIf(SubmitIf { submit: e, .. })
                | LogEvent::Upsert(Upsert { submit: e, .. }) => {
                    self.prefetch_task_by_key(&e.key)?;
                    self.prefetch_spec(&e.key, &e.spec)?;
                }
                LogEvent::Cancel(e) => self.prefetch_task_by_key(&e.key)?,
                LogEvent::Change(e) => {
                    self.prefetch_task_by_key(&e.key)?;
                    let spec = e.spec.as_deref().unwrap_or_default();
                    self.prefetch_spec(&e.key, spec)?;
                }
                LogEvent::Run(e) => self.prefetch_rerun(&e.key)?,
                LogEvent::RetryDead(e) => {
                    self.prefetch_rerun(&e.key)?;
                    self.prefetch_spec(&e.key, e.spec.as_deref().unwrap_or_default())?;
                }
                LogEvent::PurgeTask(e) => self.prefetch_task_by_key(&e.key)?,
                LogEvent::Complete(e) => self.prefetch_task_by_key(&e.key)?,
                LogEvent::Pause(_) | LogEvent::Resume(_) => {}
                LogEvent::Accepted(e) => self.prefetch_task_by_seq(e.seq)?,
                LogEvent::Done(e) => self.prefetch_task_by_seq(e.seq)?,
                LogEvent::Failed(e) => self.prefetch_task_by_seq(e.seq)?,
                LogEvent::Started(e) => {
                    let mut seqs = e.attempts.iter().map(|(seq, ..)| *seq);
                    seqs.try_for_each(|seq| self.prefetch_task_by_seq(seq))?;
                }
                LogEvent::Lease(e) => {
                    let mut seqs = e.attempts.iter().map(|(seq, _)| *seq);
                    seqs.try_for_each(|seq| self.table.prefetch_seq(seq))?;
                }
                LogEvent::Progress(e) => self.table.prefetch_seq(e.seq)?,
                LogEvent::Trigger(e) => {
                    limit += e.max.min(TRIGGER_MAX) as usize;
                    self.prefetch_timeouts(batch.now, limit)?;
                    if !self.table.flows.enabled {
                        self.table.prefetch_due(e.until, limit)?;
                    }
                }
                LogEvent::TriggerFlows(e) => {
                    limit += e.max_timeouts.min(TRIGGER_MAX) as usize + e.tasks.len();
                    self.prefetch_timeouts(batch.now, limit)?;
                    let mut seqs = e.tasks.iter().map(|(seq, _)| *seq);
                    seqs.try_for_each(|seq| self.prefetch_task_by_seq(seq))?;
                }
                LogEvent::Recall(e) => {
                    let mut seqs = e.attempts.iter().map(|(seq, _)| *seq);
                    seqs.try_for_each(|seq| self.prefetch_task_by_seq(seq))?;
                }
                LogEvent::Defer(e) => {
                    let mut seqs = e.attempts.iter().map(|(seq, ..)| *seq);
                    seqs.try_for_each(|seq| self.prefetch_task_by_seq(seq))?;
                }
                LogEvent::RetryUncounted(e) => self.prefetch_task_by_seq(e.seq)?,
                LogEvent::CrowdedOut(e) => self.prefetch_task_by_seq(e.0.seq)?,
                LogEvent::Snooze(e) => self.prefetch_task_by_seq(e.seq)?,
                LogEvent::Retire(e) => {
                    limit += e.max.min(RETIRE_MAX) as usize;
                    for (class, until) in [
                        (RetentionClass::Finished, e.finished_up_to),
                        (RetentionClass::Dead, e.dead_up_to),
                    ] {
                        self.table.prefetch_finished(class, until, limit)?;
                        for seq in self.table.finished(class, until, limit).0 {
                            self.table.prefetch_flows_of(seq)?;
                            self.prefetch_group_of(seq)?;
                        }
                    }
                    self.table.prefetch_marks(e.marks_up_to, limit)?;
                }
                LogEvent::Assign(e) => {
                    let total = self.shard_total();
                    self.table
                        .prefetch_open(|hash| e.shards.contains(&Shard::of(hash, total)))?;
                }
                // These events touch no task records, only state that is always in memory.
                LogEvent::MakeSet(_)
                | LogEvent::FillSets(_)
                | LogEvent::PopShard(_)
                | LogEvent::Demand(_)
                | LogEvent::Raise(_) => {}
                LogEvent::Again(e) => {
                    let mut lost = e.attempts.iter();
                    lost.try_for_each(|(seq, _)| self.prefetch_task_by_seq(*seq))?;
                }
                LogEvent::Fire(e) => {
                    let mut stretches = e.stretches.iter();
                    stretches.try_for_each(|stretch| self.prefetch_stretch(stretch))?;
                }
                LogEvent::FireObserved(e) => {
                    let mut stretches = e.stretches.iter().map(|observed| &observed.stretch);
                    stretches.try_for_each(|stretch| self.prefetch_stretch(stretch))?;
                }
                LogEvent::RunSchedule(e) => self.prefetch_manual_run(e)?,
                LogEvent::RunWithInput(e) => self.prefetch_manual_run(&e.run)?,
                LogEvent::Mend(e) => {
                    let mut tasks = e.repairs.iter().filter_map(Repair::task);
                    tasks.try_for_each(|seq| self.prefetch_task_by_seq(seq))?;
                    for repair in &e.repairs {
                        if let Repair::Run { schedule, .. } | Repair::Line { schedule, .. } = repair
                        {
                            self.table.prefetch_schedule(schedule)?;
                        }
                    }
                }
                LogEvent::DeleteSchedule(e) => self.prefetch_runs(&e.id)?,
                LogEvent::StopSchedule(e) => self.prefetch_runs(&e.id)?,
                LogEvent::PutSchedule(e) => self.prefetch_definition(e)?,
                LogEvent::CreateSchedule(e) => self.prefetch_definition(&e.put)?,
                LogEvent::PauseSchedule(e) => self.table.prefetch_schedule(&e.id)?,
                LogEvent::Rewind(e) => {
                    let mut schedules = e.schedules.iter();
                    schedules.try_for_each(|ahead| self.table.prefetch_schedule(&ahead.id))?;
                }
                // Memos are always in memory.
                LogEvent::KeepMemo(_) => {}
            }
        }
        self.table.forget_drained_scopes()?;
        self.prepare_watermark(batch)
    }

    /// Loads at least `limit` tasks whose deadline has passed, with their follow-up tasks.
    fn prefetch_timeouts(&mut self, now: Time, limit: usize) -> Result<(), StoreFault> {
        self.table.prefetch_deadlines(now, limit)?;
        let mut expired = self.table.expired_deadlines(now, limit).into_iter();
        expired.try_for_each(|seq| self.prefetch_chain_of(seq))
    }

    /// Applies a batch of events whose records [`State::prepare`] has loaded. This is deterministic
    /// and cannot fail, whatever the batch contains.
    ///
    /// Returns one outcome per event, in order, and appends the notifications for the executor to
    /// `changes`.
    pub fn apply(
        &mut self,
        index: u64,
        batch: LogBatch,
        changes: &mut Vec<Change>,
    ) -> Vec<Outcome> {
        self.core.stamp = self.core.stamp.max(batch.stamp);
        let now = if bugs::on(Bug::OwnClock) {
            Time(bugs::own_clock_ms(batch.now.0))
        } else {
            batch.now
        };
        let entry = EntryContext {
            index,
            stamp: self.core.stamp,
            now,
        };
        self.delay_stats.mark_started(now);
        self.move_watermark();
        let resumed = self.holds_ended_by(&batch);
        #[cfg(test)]
        {
            self.table.is_applying = true;
        }
        let outcomes = batch
            .events
            .into_iter()
            .map(|event| {
                let outcome = self.apply_event(entry, event);
                self.start_successors(entry);
                outcome
            })
            .collect();
        #[cfg(test)]
        {
            self.table.is_applying = false;
        }
        if std::mem::take(&mut self.table.queues.may_have_work) {
            self.changes.push(Change::Fetchable);
        }
        changes.append(&mut self.changes);
        self.release_holds(&resumed);
        self.finish_flows(now);
        self.table.sweep();
        self.advance(index);
        outcomes
    }

    /// Enables or disables the recording of change-feed events for [`State::take_feed_events`].
    pub fn record_feed_events(&mut self, enabled: bool) {
        self.table.feed_events = enabled.then(Vec::new);
    }

    /// Returns the change-feed events recorded since the last call, in order.
    pub fn take_feed_events(&mut self) -> Vec<News> {
        self.table
            .feed_events
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Returns the applications whose endpoints or signing keys have changed since the last call.
    pub fn take_reconfigured_apps(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.reconfigured_apps)
    }

    /// Marks `index` as applied and periodically records the state hash. Called directly for
    /// entries without events.
    pub fn advance(&mut self, index: u64) {
        self.core.applied = index;
        if index.is_multiple_of(HASH_EVERY) {
            self.hashes.push_back((index, self.hash()));
            if self.hashes.len() > HASHES_KEPT {
                self.hashes.pop_front();
            }
        }
    }

    fn apply_event(&mut self, entry: EntryContext, event: LogEvent) -> Outcome {
        match event {
            LogEvent::Submit(e) => self.submit(entry, e),
            LogEvent::Replace(e) => self.replace(entry, e.submit),
            LogEvent::Upsert(e) => self.upsert(entry, e),
            LogEvent::SubmitIf(e) => self.submit_if(entry, e),
            LogEvent::Cancel(e) => self.cancel(entry, &e),
            LogEvent::Change(e) => self.change(entry, e),
            LogEvent::Run(e) => self.run(entry, &e),
            LogEvent::RetryDead(e) => self.retry_dead(entry, e),
            LogEvent::PurgeTask(e) => self.purge_task(entry, &e),
            LogEvent::Complete(e) => self.complete(entry, e),
            LogEvent::Pause(e) => self.pause(entry, e),
            LogEvent::Resume(e) => self.resume(&e),
            LogEvent::Trigger(e) => self.trigger(entry, &e),
            LogEvent::TriggerFlows(e) => self.trigger_flows(entry, &e),
            LogEvent::Recall(e) => self.recall(entry, &e),
            LogEvent::Defer(e) => self.defer(entry, &e),
            LogEvent::Demand(e) => self.demand(entry, e),
            LogEvent::RetryUncounted(e) => self.retry_uncounted(entry, e),
            LogEvent::CrowdedOut(e) => self.crowded_out(entry, e),
            LogEvent::Snooze(e) => self.snooze(entry, e),
            LogEvent::Started(e) => self.started(entry, e),
            LogEvent::Accepted(e) => self.accepted(entry, e),
            LogEvent::Done(e) => self.done(entry, e),
            LogEvent::Failed(e) => self.failed(entry, e),
            LogEvent::Assign(e) => self.assign(entry, &e),
            LogEvent::Again(e) => self.redispatch_listed(entry, &e),
            LogEvent::Retire(e) => self.purge(entry, &e),
            LogEvent::MakeSet(e) => self.put_set(e),
            LogEvent::FillSets(e) => self.fill_sets(entry, &e),
            LogEvent::PopShard(e) => self.pop_shard(&e),
            LogEvent::Raise(e) => {
                self.raise_level(entry, e.level);
                Outcome::Folded
            }
            LogEvent::PutSchedule(e) => self.put_schedule(entry, e, entry.now),
            LogEvent::CreateSchedule(e) => self.create_schedule(entry, e),
            LogEvent::RunWithInput(e) => self.run_with_input(entry, e),
            LogEvent::PauseSchedule(e) => self.pause_schedule(entry, e),
            LogEvent::DeleteSchedule(e) => self.delete_schedule(entry, &e),
            LogEvent::StopSchedule(e) => self.stop_schedule(entry, e),
            LogEvent::RunSchedule(e) => self.run_schedule(entry, &e),
            LogEvent::Fire(e) => self.fire(entry, &e.into()),
            LogEvent::FireObserved(e) => self.fire(entry, &e),
            LogEvent::Mend(e) => self.apply_repairs(entry, &e.repairs),
            LogEvent::Rewind(e) => self.rewind(entry, &e),
            LogEvent::KeepMemo(e) => self.write_memo(entry, e),
            LogEvent::Notify(e) => self.notify(entry, e),
            LogEvent::Lease(e) => self.lease(entry, &e),
            LogEvent::Progress(e) => self.record_progress(entry, e),
        }
    }

    /// Creates a task's next attempt, with a new fencing token. This is the only transition to
    /// `Triggered`.
    fn trigger_attempt(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        kind: RowKind,
        at: Time,
        by: Option<By>,
    ) {
        let flow = self.table.flow_when_due(seq);
        let Some(task) = self.table.task(seq) else {
            return;
        };
        let ticket = Ticket::of(&task.spec);
        let is_queued = ticket.is_some();
        let hash = ticket.map_or_else(
            || self.table.shard_hash(&task.key, flow),
            |ticket| ticket.hash(),
        );
        let ownership = self.ownership(Shard::of(hash, self.shard_total()));
        let old = task.fence;
        self.end_previous_attempt(seq);
        let floor = Epoch(self.memos.purge_floor().epoch);
        let reuse_attempt = bugs::on(Bug::SameAttempt) && kind == RowKind::Redispatched;
        let fence = Fence {
            // Never lower the epoch, because a task's fencing tokens must increase. The shard's
            // epoch can be lower than the task's if the task moved to another shard when its target
            // was changed to a worker queue. The floor covers purged tasks with the same id.
            epoch: ownership.epoch.max(old.epoch).max(floor),
            attempt: old.attempt.saturating_add(u32::from(!reuse_attempt)),
        };
        let row = NewRow {
            node: ownership.node,
            until: at,
            by,
            ..NewRow::of(kind)
        };
        self.table.edit_with_work(entry, seq, row, |task, work| {
            reopen(entry, task, work, at);
            task.stage = Stage::Triggered;
            task.fence = fence;
            task.owner = ownership.node;
        });
        if !is_queued {
            self.changes.push(Change::Triggered {
                seq,
                fence,
                at,
                owner: ownership.node,
                hash,
            });
        }
    }

    /// Closes a task's open attempt, or counts a finished task as unfinished again.
    fn end_previous_attempt(&mut self, seq: Seq) {
        self.close_attempt(seq);
        if self.stage(seq).is_some_and(Stage::is_final) {
            self.track_unfinished(seq);
        }
    }

    fn ownership(&self, shard: Shard) -> Ownership {
        self.core
            .shards
            .get(usize::from(shard.0))
            .copied()
            .unwrap_or_default()
    }

    /// Returns the hash of the whole replicated state, which replicas compare to detect divergence.
    pub fn hash(&self) -> StateHash {
        full_state_hash(
            self.table.hash(),
            self.table.flows.hash(),
            &self.core,
            (&self.memos, self.memos.hash()),
        )
    }

    /// Returns the recent state hashes with their log indexes, oldest first.
    pub fn hashes(&self) -> impl Iterator<Item = (u64, StateHash)> + '_ {
        self.hashes.iter().copied()
    }
}

/// Sets the time of a task's next attempt. A finished task starts afresh, so that its retry limits
/// apply again.
fn reopen(entry: EntryContext, task: &mut Task, work: &mut WorkItem, at: Time) {
    if task.stage.is_final() {
        if task.stage == Stage::Done {
            work.revise(entry, 0);
        }
        let keeps_place = task.stage == Stage::Dead && !bugs::on(Bug::DeadLetterLosesPlace);
        work.place = keeps_place.then(|| work.place.unwrap_or(task.due));
        work.earlier_tries = 0;
        work.uncounted_tries = 0;
        task.due = at;
        task.tries = 0;
        task.error = None;
    }
    task.at = at;
    task.finished = None;
    task.outcome = None;
}
