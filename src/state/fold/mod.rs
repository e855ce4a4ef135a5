//! The fold: one handler for each kind of event.
//!
//! ```text
//! tasks.rs       submit, cancel, change, run, complete
//! attempts.rs    trigger, started, accepted, done, failed, deadlines
//! follow.rs      what the end of a task starts        groups.rs   tasks that wait for others to end
//! schedules/     definitions, occurrences, the ledger
//! owners.rs      who runs what                        progress.rs how far each shard has come
//! retention.rs   what leaves                          mend.rs     what a check has found
//! apps.rs        pause, resume                        sets.rs     named shard sets
//! memos.rs       texts for those who wrote them        leases.rs   what workers fetch
//! hold.rs        applications of a restored cluster that are not resumed yet
//! ```

mod apps;
mod attempts;
mod follow;
mod groups;
pub(super) mod hold;
mod leases;
mod memos;
mod mend;
pub mod owners;
mod progress;
mod retention;
pub mod schedules;
mod sets;
mod tasks;

use std::collections::VecDeque;

use crate::bugs::{self, Bug};
use crate::model::limits::{HASH_EVERY, HASHES_KEPT, RETIRE_MAX, TRIGGER_MAX};
use crate::model::{
    Batch, By, Change, Event, Fence, News, Outcome, Repair, Replace, RowKind, Seq, Shard, Ticket,
    Time,
};
use crate::state::records::hash::StateHash;
use crate::state::records::pace::Pace;
use crate::state::records::record::NewRow;
use crate::state::records::{Class, Core, Entry, Memos, Ownership, whole_hash};
use crate::state::store::{Store, StoreFault};
use crate::state::table::Table;

/// The whole replicated state of one node.
pub struct State {
    pub(crate) core: Core,
    pub(crate) memos: Memos,
    pub(crate) table: Table,
    /// State hashes at the last agreed indexes.
    pub(crate) hashes: VecDeque<(u64, StateHash)>,
    /// Effects of the entry being folded.
    pub(crate) changes: Vec<Change>,
    /// Not replicated.
    pub(crate) pace: Pace,
}

impl State {
    /// An empty state over a store that is empty too.
    pub fn new(store: Box<dyn Store>) -> State {
        State {
            core: Core::default(),
            memos: Memos::new(),
            table: Table::new(store),
            hashes: VecDeque::new(),
            changes: Vec::new(),
            pace: Pace::default(),
        }
    }

    /// Brings every record that the batch names, and the window up to its triggers, into memory.
    ///
    /// # Errors
    /// The store could not be read. Nothing has changed; the node must stop.
    pub fn prepare(&mut self, batch: &Batch) -> Result<(), StoreFault> {
        // A fold may find less than was prepared for it, because an earlier event of the batch
        // took some of it; so each is prepared for all of them.
        let mut enough = batch.events.len() + 1;
        for event in &batch.events {
            match event {
                Event::Submit(e) | Event::Replace(Replace { submit: e }) => {
                    self.warm_named(&e.key)?;
                    self.warm_chain(&e.key, &e.spec)?;
                }
                Event::Cancel(e) => self.warm_named(&e.key)?,
                Event::Change(e) => {
                    self.warm_named(&e.key)?;
                    let spec = e.spec.as_deref().unwrap_or_default();
                    self.warm_chain(&e.key, spec)?;
                }
                Event::Run(e) => self.warm_named(&e.key)?,
                Event::Complete(e) => self.warm_named(&e.key)?,
                Event::Pause(_) | Event::Resume(_) => {}
                Event::Accepted(e) => self.warm_attempt(e.seq)?,
                Event::Done(e) => self.warm_attempt(e.seq)?,
                Event::Failed(e) => self.warm_attempt(e.seq)?,
                Event::Started(e) => {
                    let mut seqs = e.attempts.iter().map(|(seq, ..)| *seq);
                    seqs.try_for_each(|seq| self.warm_attempt(seq))?;
                }
                Event::Lease(e) => {
                    let mut seqs = e.attempts.iter().map(|(seq, _)| *seq);
                    seqs.try_for_each(|seq| self.table.warm_seq(seq))?;
                }
                Event::Progress(e) => self.table.warm_seq(e.seq)?,
                Event::Trigger(e) => {
                    enough += e.max.min(TRIGGER_MAX) as usize;
                    self.table.warm_deadlines(batch.now, enough)?;
                    let late = self.table.late(batch.now, enough);
                    late.into_iter()
                        .try_for_each(|seq| self.warm_chain_of(seq))?;
                    self.table.warm_due(e.until, enough)?;
                }
                Event::Retire(e) => {
                    enough += e.max.min(RETIRE_MAX) as usize;
                    self.table
                        .warm_finished(Class::Finished, e.finished_up_to, enough)?;
                    self.table
                        .warm_finished(Class::Dead, e.dead_up_to, enough)?;
                    self.table.warm_marks(e.marks_up_to, enough)?;
                }
                Event::Assign(e) => {
                    let total = self.shard_total();
                    self.table
                        .warm_open(|hash| e.shards.contains(&Shard::of(hash, total)))?;
                }
                // The small part of the state is always in memory.
                Event::MakeSet(_) | Event::FillSets(_) | Event::PopShard(_) | Event::Raise(_) => {}
                Event::Again(e) => {
                    let mut lost = e.attempts.iter();
                    lost.try_for_each(|(seq, _)| self.table.warm_seq(*seq))?;
                }
                Event::Fire(e) => {
                    let mut stretches = e.stretches.iter();
                    stretches.try_for_each(|stretch| self.warm_stretch(stretch))?;
                }
                Event::FireObserved(e) => {
                    let mut stretches = e.stretches.iter().map(|observed| &observed.stretch);
                    stretches.try_for_each(|stretch| self.warm_stretch(stretch))?;
                }
                Event::RunSchedule(e) => self.warm_run(e)?,
                Event::Mend(e) => {
                    let mut tasks = e.repairs.iter().filter_map(Repair::task);
                    tasks.try_for_each(|seq| self.table.warm_seq(seq))?;
                }
                Event::DeleteSchedule(e) => self.warm_runs(&e.id)?,
                // Schedules are in memory, and memos.
                Event::PutSchedule(_)
                | Event::PauseSchedule(_)
                | Event::Rewind(_)
                | Event::KeepMemo(_) => {}
            }
        }
        Ok(())
    }

    /// Folds one prepared batch. Total: whatever the batch holds, every replica does the same.
    ///
    /// Returns one outcome per event, in order, and appends the effects to `changes`.
    pub fn apply(&mut self, index: u64, batch: Batch, changes: &mut Vec<Change>) -> Vec<Outcome> {
        self.core.stamp = self.core.stamp.max(batch.stamp);
        let now = match bugs::on(Bug::OwnClock) {
            true => Time(bugs::own_clock_ms(batch.now.0)),
            false => batch.now,
        };
        let entry = Entry {
            index,
            stamp: self.core.stamp,
            now,
        };
        self.pace.note(now);
        let resumed = self.holds_ended_by(&batch);
        let outcomes = batch
            .events
            .into_iter()
            .map(|event| self.fold(entry, event))
            .collect();
        if std::mem::take(&mut self.table.queues.stirred) {
            self.changes.push(Change::Fetchable);
        }
        changes.append(&mut self.changes);
        self.release_holds(&resumed);
        self.table.sweep();
        self.advance(index);
        outcomes
    }

    /// Whether it is to remember what happens, for [`State::take_news`].
    pub fn tell_news(&mut self, tell: bool) {
        self.table.news = tell.then(Vec::new);
    }

    /// What has happened since this was asked last, in order.
    pub fn take_news(&mut self) -> Vec<News> {
        self.table
            .news
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Takes note of an entry that holds no events.
    pub fn advance(&mut self, index: u64) {
        self.core.applied = index;
        if index.is_multiple_of(HASH_EVERY) {
            self.hashes.push_back((index, self.hash()));
            if self.hashes.len() > HASHES_KEPT {
                self.hashes.pop_front();
            }
        }
    }

    fn fold(&mut self, entry: Entry, event: Event) -> Outcome {
        match event {
            Event::Submit(e) => self.submit(entry, e),
            Event::Replace(e) => self.replace(entry, e.submit),
            Event::Cancel(e) => self.cancel(entry, &e),
            Event::Change(e) => self.change(entry, e),
            Event::Run(e) => self.run(entry, &e),
            Event::Complete(e) => self.complete(entry, e),
            Event::Pause(e) => self.pause(entry, e),
            Event::Resume(e) => self.resume(&e),
            Event::Trigger(e) => self.trigger(entry, &e),
            Event::Started(e) => self.started(entry, e),
            Event::Accepted(e) => self.accepted(entry, e),
            Event::Done(e) => self.done(entry, e),
            Event::Failed(e) => self.failed(entry, e),
            Event::Assign(e) => self.assign(entry, &e),
            Event::Again(e) => self.again(entry, &e),
            Event::Retire(e) => self.retire(&e),
            Event::MakeSet(e) => self.make_set(e),
            Event::FillSets(e) => self.fill_sets(entry, &e),
            Event::PopShard(e) => self.pop_shard(&e),
            Event::Raise(e) => {
                self.core.level = self.core.level.max(e.level);
                Outcome::Folded
            }
            Event::PutSchedule(e) => self.put_schedule(entry, e),
            Event::PauseSchedule(e) => self.pause_schedule(entry, e),
            Event::DeleteSchedule(e) => self.delete_schedule(entry, &e),
            Event::RunSchedule(e) => self.run_schedule(entry, &e),
            Event::Fire(e) => self.fire(entry, &e.into()),
            Event::FireObserved(e) => self.fire(entry, &e),
            Event::Mend(e) => self.mend(entry, &e.repairs),
            Event::Rewind(e) => self.rewind(entry, &e),
            Event::KeepMemo(e) => self.keep_memo(entry, e),
            Event::Lease(e) => self.lease(entry, &e),
            Event::Progress(e) => self.note_progress(entry, e),
        }
    }

    /// Begins the next attempt of a task: the one way into `Triggered`.
    fn begin(&mut self, entry: Entry, seq: Seq, kind: RowKind, at: Time, by: Option<By>) {
        let Some(task) = self.table.task(seq) else {
            return;
        };
        let ticket = Ticket::of(&task.spec);
        let fetched = ticket.is_some();
        let hash = ticket.map_or_else(|| task.key.hash(), |ticket| ticket.hash());
        let held = self.ownership(Shard::of(hash, self.shard_total()));
        let old = task.fence;
        if task.stage.is_open() && !fetched {
            self.changes.push(Change::Closed { seq, fence: old });
        }
        if task.stage.is_final() {
            self.opened(seq);
        }
        let same = bugs::on(Bug::SameAttempt) && kind == RowKind::Redispatched;
        let fence = Fence {
            // A task that moves to a queue comes into another shard, whose epoch may be lower.
            epoch: held.epoch.max(old.epoch),
            attempt: old.attempt.saturating_add(u32::from(!same)),
        };
        let row = NewRow {
            node: held.node,
            until: at,
            by,
            ..NewRow::of(kind)
        };
        self.table.edit(entry, seq, row, |task| {
            if task.stage.is_final() {
                // A series of its own: its age and its tries count from here.
                task.due = at;
                task.tries = 0;
                task.error = None;
            }
            task.stage = crate::model::Stage::Triggered;
            task.fence = fence;
            task.at = at;
            task.owner = held.node;
            task.finished = None;
            task.outcome = None;
        });
        if !fetched {
            self.changes.push(Change::Triggered {
                seq,
                fence,
                at,
                owner: held.node,
                hash,
            });
        }
    }

    fn ownership(&self, shard: Shard) -> Ownership {
        self.core
            .shards
            .get(usize::from(shard.0))
            .copied()
            .unwrap_or_default()
    }

    /// The hash of the whole state: records, shards, marks, hand, floors, memos.
    pub fn hash(&self) -> StateHash {
        whole_hash(self.table.hash(), &self.core, &self.memos)
    }

    /// The hashes at the last agreed indexes, oldest first.
    pub fn hashes(&self) -> impl Iterator<Item = (u64, StateHash)> + '_ {
        self.hashes.iter().copied()
    }
}
