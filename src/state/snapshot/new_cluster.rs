//! Turns the state in a backup into the initial state of a new cluster, in which nothing runs yet.
//!
//! Log indexes and epochs jump ahead, so that feed positions and fencing tokens are above those of
//! the old cluster. The jump grows with the age of the backup, so that they are also above those of
//! an earlier restore of the same backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::ASSIGN_MAX;
use crate::model::{
    Again, Boot, By, Epoch, Fence, Key, Level, LogBatch, LogEvent, NodeId, PauseSchedule, Paused,
    RuleId, Schedule, Seq, Span, Stage, Task, Time, all_that_follow, is_fetched, split_schedule_id,
};
use crate::state::apply::State;
use crate::state::apply::restore_hold::RESTORE_MEMO;
use crate::state::query::{ListScan, TaskFilter};
use crate::state::record::layer::has_deadline;
use crate::state::record::upsert::Successor;
use crate::state::record::{Memo, Ownership};
use crate::state::store::StoreFault;
use crate::state::table::deadlines::Suspended;
use crate::state::table::timer_queue::TimerQueue;

/// Base amount by which a restore advances the log index, to pass any index that the old cluster
/// reached after the backup.
const INDEXES_AHEAD: u64 = 1 << 32;
/// Base amount by which a restore advances the ownership epoch, to pass any epoch that the old
/// cluster reached after the backup.
const EPOCHS_AHEAD: u64 = 1 << 18;
/// A restore also advances the log index by this much per millisecond of the backup's age. This
/// exceeds the write rate of any cluster, so a later restore of the same backup gets higher indexes
/// than an earlier one.
const INDEXES_PER_MS: u64 = 64;
/// Number of schedules that a restore pauses before it writes them to the store.
const PAUSES_PER_CHECKPOINT: usize = 1 << 14;
/// Number of tasks or schedules read per page.
const PAGE_SIZE: usize = 128;

/// How many of an application's tasks are due for an attempt, and the earliest of their due times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overdue {
    pub tasks: u64,
    pub oldest: Time,
}

/// The work that stays paused after a restore until an operator resumes it.
#[derive(Debug, Default)]
pub struct HeldWork {
    pub apps: BTreeMap<Arc<str>, Overdue>,
    /// Per application, the number of tasks still in progress: leased by a worker, or accepted by a
    /// receiver that has yet to report completion.
    pub in_flight: BTreeMap<Arc<str>, u64>,
    /// The ids of the schedules that the restore paused.
    pub schedules: Vec<Arc<str>>,
}

/// What a restore from backup must pause, redispatch and report, collected in one pass over all
/// tasks and schedules.
#[derive(Default)]
struct Inventory {
    /// Every application that appears in the backup, with its tasks' deadlines, which the restore
    /// suspends.
    apps: Suspended,
    /// The attempts that need a new fencing token: those that wait for a worker or were dispatched
    /// to a node of the old cluster. Also the tasks that a restore replaces with their successors.
    redispatch: Vec<(Seq, Fence)>,
    report: HeldWork,
}

impl State {
    /// Prepares a restored state for a new cluster, and returns the work that is due at `now`.
    ///
    /// * Pauses every schedule and application, recording `by` as the actor, and suspends task
    ///   timeouts.
    /// * Assigns every shard to `owner`: the first node, with the boot counter of a process that
    ///   has already exited. Otherwise a node that joins with the id of an old one would inherit
    ///   its shards and fencing tokens.
    /// * Raises the feature level to [`Level::SAFETY`], which suspending timeouts requires. That is
    ///   safe because the new cluster has no other member yet.
    ///
    /// # Errors
    /// The store cannot be read or written.
    pub fn restore_as_new_cluster(
        &mut self,
        owner: (NodeId, Boot),
        by: &By,
        reason: &Arc<str>,
        now: Time,
    ) -> Result<HeldWork, StoreFault> {
        let inventory = self.inventory(owner.0, now)?;
        self.jump_ahead(owner, now.since(self.core.stamp));
        self.core.level = self.core.level.max(Level::SAFETY);
        self.hold_apps(inventory.apps, by, reason);
        for ids in inventory.report.schedules.chunks(PAUSES_PER_CHECKPOINT) {
            let pauses = ids.iter().map(|id| {
                LogEvent::from(PauseSchedule {
                    id: id.clone(),
                    paused: true,
                    reason: Some(reason.clone()),
                    by: by.clone(),
                })
            });
            self.apply_unlogged(pauses.collect())?;
            if ids.len() == PAUSES_PER_CHECKPOINT {
                self.checkpoint_now(Vec::new())?;
            }
        }
        // Give these attempts new fencing tokens, because the old cluster may have run or leased
        // them after the backup. The new cluster's first node would not do this when it starts: it
        // renews only the tokens of attempts dispatched to itself.
        for attempts in inventory.redispatch.chunks(ASSIGN_MAX) {
            self.renew_fences(attempts, by)?;
            if attempts.len() == ASSIGN_MAX {
                self.checkpoint_now(Vec::new())?;
            }
        }
        Ok(inventory.report)
    }

    /// Prepares the state of a cluster's survivor for a new cluster. As in a restore, indexes and
    /// epochs jump ahead and `owner` gets every shard, but nothing is paused. Writes no
    /// checkpoint, so that the caller can store the result atomically.
    pub(crate) fn recover_as_new_cluster(
        &mut self,
        owner: (NodeId, Boot),
        by: &By,
        now: Time,
    ) -> Result<(), StoreFault> {
        let inventory = self.inventory(owner.0, now)?;
        self.jump_ahead(owner, now.since(self.core.stamp));
        for attempts in inventory.redispatch.chunks(ASSIGN_MAX) {
            self.renew_fences(attempts, by)?;
        }
        Ok(())
    }

    fn renew_fences(&mut self, attempts: &[(Seq, Fence)], by: &By) -> Result<(), StoreFault> {
        let again = Again {
            attempts: attempts.to_vec(),
            cause: by.clone(),
        };
        self.apply_unlogged(vec![again.into()])
    }

    fn jump_ahead(&mut self, (node, boot): (NodeId, Boot), age: Span) {
        self.core.applied += INDEXES_AHEAD + age.0 * INDEXES_PER_MS;
        let epoch = u64::from(self.core.epoch.0) + epochs_ahead(age);
        if !bugs::on(Bug::RestoreKeepsEpoch) {
            self.core.epoch = Epoch(u32::try_from(epoch).unwrap_or(u32::MAX));
        }
        let epoch = self.core.epoch;
        self.core.shards.fill(Ownership { node, boot, epoch });
        self.hashes.clear();
    }

    /// Pauses `apps` and suspends their task timeouts. Edits the state directly instead of applying
    /// pause events, because those enforce a limit on the number of paused applications.
    fn hold_apps(&mut self, mut apps: Suspended, by: &By, reason: &Arc<str>) {
        // The backup may come from a cluster that 0.2.0 restored, which paused this name.
        self.core.paused.remove(RuleId::ALL_APPS);

        let index = self.core.applied;
        for app in apps.keys() {
            self.core.paused.entry(app.clone()).or_insert(Paused {
                at: self.core.stamp,
                index,
                reason: Some(reason.clone()),
                by: by.clone(),
            });
        }
        if !self.core.paused.is_empty() {
            let memo = Memo {
                version: index,
                text: reason.clone(),
            };
            self.memos.insert(RESTORE_MEMO.into(), memo);
        }
        self.load_holds();
        self.table.suspended.append(&mut apps);
        self.table.deadlines = TimerQueue::new();
    }

    /// Applies events as if they were the next log entry, using the backup's timestamp, without
    /// writing them to a log.
    fn apply_unlogged(&mut self, events: Vec<LogEvent>) -> Result<(), StoreFault> {
        let batch = LogBatch {
            stamp: self.core.stamp,
            now: self.core.stamp,
            events,
        };
        self.prepare(&batch)?;
        self.apply(self.core.applied + 1, batch, &mut Vec::new());
        Ok(())
    }

    /// Reads a task's record again only if it is due, which few tasks in a large store are.
    fn successor_of_due(&self, task: &Task, now: Time) -> Result<Option<Successor>, StoreFault> {
        if !task.stage.is_open() && !TaskFilter::awaits_attempt_before(task, now) {
            return Ok(None);
        }
        let found = self.task_with_successor(&task.key)?;
        Ok(found.and_then(|(_, successor)| successor))
    }

    fn inventory(&self, node: NodeId, now: Time) -> Result<Inventory, StoreFault> {
        let mut inventory = Inventory::default();
        for app in self.memos.rules().apps() {
            if &**app != RuleId::ALL_APPS {
                inventory.apps.entry(app.clone()).or_default();
            }
        }

        let mut page = self.schedules_after(None, PAGE_SIZE)?;
        loop {
            for schedule in page.items.iter().filter(|s| s.deleted.is_none()) {
                inventory.add_schedule(schedule);
            }
            let Some(after) = page.next else { break };
            page = self.schedules_after(Some(&after), PAGE_SIZE)?;
        }
        let all = TaskFilter::default();
        let mut after = None;
        loop {
            let mut listing = ListScan::new(&all, after.as_ref(), PAGE_SIZE);
            while !self.list_step(&mut listing)? {}
            let page = listing.into_page();
            for task in &page.tasks {
                let successor = self.successor_of_due(task, now)?;
                let has_attempt = self.table.has_attempt(task);
                inventory.add_task(task, successor, has_attempt, node, now);
            }
            after = page.next;
            if after.is_none() {
                return Ok(inventory);
            }
        }
    }
}

/// Returns how far a restore advances the shard ownership epoch, for a backup of this age.
///
/// The result grows with the age, so that if a backup is restored twice, the second cluster gets
/// higher epochs than the first has used. This holds if the first cluster reassigns shards more
/// slowly than the result grows: by 100 a minute when the backup is a day old, and by 5 a minute
/// when it is a year old.
///
/// It grows only with the square root of the age, to keep fencing tokens small. They contain the
/// epoch and appear as JSON numbers, which many parsers read exactly only up to 2^53 (epoch 2^21).
/// The result stays below that for backups up to five weeks old.
fn epochs_ahead(age: Span) -> u64 {
    EPOCHS_AHEAD + age.0.saturating_mul(1_024).isqrt()
}

impl Inventory {
    /// Records the application of the task `key`, and those of all its follow-up tasks.
    fn add_chain(&mut self, key: &Key, spec: &[u8]) {
        self.apps.entry(key.app.clone()).or_default();
        for successor in all_that_follow(key, spec) {
            self.apps.entry(successor.app).or_default();
        }
    }

    fn add_schedule(&mut self, schedule: &Schedule) {
        if schedule.paused.is_none() {
            self.report.schedules.push(schedule.id.clone());
        }
        let (app, name) = split_schedule_id(&schedule.id);
        let run = Key {
            app: app.into(),
            id: name.into(),
        };
        for version in &schedule.versions {
            self.add_chain(&run, &version.definition.task);
        }
    }

    fn add_task(
        &mut self,
        task: &Task,
        successor: Option<Successor>,
        has_attempt: bool,
        node: NodeId,
        now: Time,
    ) {
        self.add_chain(&task.key, &task.spec);
        let app = &task.key.app;
        if has_deadline(task.stage) {
            let deadlines = self.apps.entry(app.clone()).or_default();
            deadlines.insert((task.at, task.seq));
        }
        let queued = is_fetched(&task.spec);
        let is_in_flight =
            task.stage == Stage::Accepted || (task.stage == Stage::Running && queued);
        if let Some(successor) = successor {
            self.add_chain(&task.key, &successor.submit.spec);
            if !is_in_flight {
                self.redispatch.push((task.seq, task.fence));
                if successor.due() < now {
                    self.add_overdue(app, successor.due());
                }
                return;
            }
        }
        let redispatch = match (task.stage, queued) {
            (Stage::Triggered, true) => true,
            (Stage::Triggered | Stage::Running, false) => task.owner != node,
            _ => false,
        };
        if redispatch && has_attempt {
            self.redispatch.push((task.seq, task.fence));
        }
        if is_in_flight {
            *self.report.in_flight.entry(app.clone()).or_default() += 1;
        } else if task.stage == Stage::Running {
            // A delivery that was running at the time of the backup is due again as soon as its
            // shard has an owner.
            self.add_overdue(app, task.due);
        }
        if TaskFilter::awaits_attempt_before(task, now) {
            self.add_overdue(app, task.at);
        }
    }

    fn add_overdue(&mut self, app: &Arc<str>, since: Time) {
        let overdue = self.report.apps.entry(app.clone()).or_insert(Overdue {
            tasks: 0,
            oldest: since,
        });
        overdue.tasks += 1;
        overdue.oldest = overdue.oldest.min(since);
    }
}
