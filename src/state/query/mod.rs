//! Read-only queries: tasks by id, paginated lists and counts. No query scans all tasks in one
//! call.

pub mod consistency;
pub mod crowding;
mod dispatch;
pub mod dry_run;
pub mod flows;
pub mod forecast;
pub mod history;
mod list_scan;
mod notifications;
pub mod planner_input;
pub mod queues;
mod runnable;
pub mod schedules;
mod task_filter;
pub mod time_window;
pub mod timeline;

use std::cmp::Reverse;
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::TRIGGER_LEAD;
use crate::model::{Fence, Key, Level, NodeId, RequestId, Row, RowKind, Seq, Stage, Task, Time};
use crate::state::apply::shards::OpenAttempt;
use crate::state::apply::{MARKED_DONE, MARKED_DONE_EARLY, State};
use crate::state::record::delay_stats::DelayStats;
use crate::state::record::label_index::LabelHash;
use crate::state::record::task::TaskRecord;
use crate::state::record::upsert::Successor;
use crate::state::store::StoreFault;
use crate::state::table::{NamePage, TableLookup};

pub use dispatch::Dispatch;
pub use list_scan::{ListScan, TaskListPage};
pub use task_filter::TaskFilter;
pub(crate) use task_filter::message_group;

/// Number of keys that a list query examines before it releases the state lock. Reading a record
/// from disk takes about 10 µs. Small in tests, to exercise batch boundaries.
const LIST_BATCH_SIZE: usize = if cfg!(test) { 3 } else { 128 };

type StoreResult<T> = Result<T, StoreFault>;

/// Queries across memory and the store. An error means that the store cannot be read and the node
/// must stop.
impl State {
    /// Returns the last applied log index.
    pub fn applied(&self) -> u64 {
        self.core.applied
    }

    /// Returns the highest timestamp of any applied log entry.
    pub fn stamp(&self) -> Time {
        self.core.stamp
    }

    /// Returns the cluster's feature level, which determines the features that nodes may use. It is
    /// zero until the first leader is elected.
    pub fn level(&self) -> Level {
        self.core.level
    }

    /// Returns the time up to which all due tasks have been triggered.
    pub fn triggered_until(&self) -> Time {
        self.core.triggered_until
    }

    /// Returns lower bounds on two times: when the next waiting task is due, and when the next
    /// attempt times out.
    pub fn next_due_and_deadline(&self) -> StoreResult<(Option<Time>, Option<Time>)> {
        let beyond_horizon = self.table.first_beyond_horizon()?;
        let due = self
            .table
            .waiting
            .next()
            .into_iter()
            .chain(beyond_horizon)
            .min();
        Ok((due, self.table.deadlines.next()))
    }

    /// Returns a lower bound on when the leader has to trigger a task that is in memory. Every task
    /// that changed since the last checkpoint is.
    pub fn next_trigger_in_memory(&self) -> Option<Time> {
        let table = &self.table;
        if table.flows.enabled {
            return self.next_trigger_at();
        }
        let beyond_horizon = table.dirty.beyond_horizon.first().map(|(at, _)| *at);
        let due = table.waiting.next().into_iter().chain(beyond_horizon);
        let triggers = due.map(|at| Time(at.0.saturating_sub(TRIGGER_LEAD.0)));
        triggers.chain(table.deadlines.next()).min()
    }

    /// Returns whether any task is due by `until` or has timed out at `now`, in which case a
    /// `Trigger` event would have work to do.
    pub fn has_due(&mut self, until: Time, now: Time) -> StoreResult<bool> {
        if self.table.has_expired_deadline(now) {
            return Ok(true);
        }
        while !self.table.take_due(until, 0).1 {
            if self.table.horizon_covers(until) {
                return Ok(false);
            }
            self.table.advance_horizon(until)?;
        }
        Ok(true)
    }

    /// Returns the data for executing an attempt, or `None` if the attempt has finished or its
    /// fencing token is stale.
    pub fn dispatch(&self, seq: Seq, fence: Fence) -> StoreResult<Option<Dispatch>> {
        let dispatch = self.read_record(seq, |record| {
            let task = &record.task;
            let work = record.work();
            let has_number = work.since > 0
                || (self.table.has_work_items && seq.0 >= self.memos.purge_floor().first_seq);
            (task.fence == fence && task.stage.is_open()).then(|| Dispatch {
                seq,
                fence,
                work: if has_number {
                    work.number(task.created)
                } else {
                    0
                },
                failures: work
                    .backoff_step(task.tries)
                    .saturating_add(work.uncounted_tries),
                may_expire: task.may_expire() && !self.is_held_by_restore(&task.key.app),
                key: task.key.clone(),
                spec: task.spec.clone(),
                due: task.due,
                at: task.at,
                tries: task.tries,
                group: task.group,
                endpoint: self.endpoint_for(task).cloned(),
                done_on_202: self
                    .memo(&Dispatch::done_on_202_memo(&task.key.app))
                    .is_some(),
                outdated: self.is_outdated(record),
                level: self.core.level,
            })
        })?;
        Ok(dispatch.flatten())
    }

    /// Returns whether an attempt has finished or been superseded. Returns `false` if this node
    /// lags and has not applied the attempt's trigger yet.
    pub fn is_attempt_finished(&self, seq: Seq, fence: Fence) -> StoreResult<bool> {
        if seq.0 >= self.core.next_seq {
            return Ok(false);
        }
        let finished = |TaskRecord { task, .. }: &TaskRecord| {
            if task.fence == fence {
                !task.stage.is_open()
            } else {
                task.fence > fence
            }
        };
        Ok(self.read_record(seq, finished)?.unwrap_or(true))
    }

    /// Returns the attempts that were dispatched to `node` and not reported as started, in (time,
    /// seq) order after the cursor `after`. Used to refill an executor queue that overflowed.
    pub fn open_after(
        &self,
        node: NodeId,
        after: Option<(Time, Seq)>,
        limit: usize,
    ) -> Vec<OpenAttempt> {
        self.unstarted_attempts(node, after).take(limit).collect()
    }

    pub fn task(&self, key: &Key) -> StoreResult<Option<Task>> {
        match self.seq(key)? {
            Some(seq) => self.task_by_seq(seq),
            None => Ok(None),
        }
    }

    /// Returns whether a submit of `key` can create a task, as opposed to finding or changing one.
    pub fn would_create(
        &self,
        key: &Key,
        may_replace: bool,
        request: Option<RequestId>,
    ) -> StoreResult<bool> {
        let Some(seq) = self.seq(key)? else {
            return Ok(true);
        };
        let creates = self.read_record(seq, |record| {
            let state = record.extras.upsert.as_ref();
            let is_repeat =
                (state.zip(request)).is_some_and(|(state, id)| state.requests.contains(&id));
            may_replace && record.task.stage.is_final() && !is_repeat
        })?;
        Ok(creates.unwrap_or(true))
    }

    /// Returns a task, and the submit that will replace it when it finishes.
    pub fn task_with_successor(&self, key: &Key) -> StoreResult<Option<(Task, Option<Successor>)>> {
        let Some(seq) = self.seq(key)? else {
            return Ok(None);
        };
        self.read_record(seq, |record| {
            let upsert = record.extras.upsert.as_ref();
            let successor = upsert.and_then(|upsert| upsert.successor.clone());
            (record.reported(self.table.flows.watermark), successor)
        })
    }

    /// Returns what a done task returned, if anything.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn result_of(&self, task: &Task) -> StoreResult<Option<Arc<str>>> {
        if task.stage != Stage::Done {
            return Ok(None);
        }
        let rows = self.table.history(task.seq)?;
        let done = rows.iter().rfind(|row| row.kind == RowKind::Done);
        Ok(done.and_then(|row| match &row.end {
            Some(end) => end.answer.clone(),
            // An external completion stores its result as the outcome.
            None => task
                .outcome
                .clone()
                .filter(|text| ![MARKED_DONE, MARKED_DONE_EARLY].contains(&&**text)),
        }))
    }

    /// Returns the message in the HTTP response that caused a task's current error.
    pub(crate) fn message_of(&self, task: &Task) -> StoreResult<Option<String>> {
        // The error of a broadcast has a status per node: `node 2: HTTP 500`.
        let has_status = |error: &&str| error.starts_with("HTTP ") || error.contains(": HTTP ");
        let Some(error) = task.error.as_deref().filter(has_status) else {
            return Ok(None);
        };
        let caused_error = |row: &Row| {
            let cause = row.end.as_ref().and_then(|end| end.error.as_deref());
            row.kind != RowKind::Stale && cause.is_some_and(|cause| error.starts_with(cause))
        };
        let row = self.table.last_row(task.seq, caused_error)?;
        Ok(row.and_then(|row| row.end?.message()))
    }

    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>> {
        match self.table.lookup_key(key) {
            TableLookup::Found(seq) => Ok(Some(seq)),
            TableLookup::Absent => Ok(None),
            TableLookup::NotCached => self.table.store.seq(key),
        }
    }

    /// Returns a task as the API reports it: if it is backlogged, it is `Triggered` and has no
    /// owner.
    pub fn task_by_seq(&self, seq: Seq) -> StoreResult<Option<Task>> {
        self.read_record(seq, |record| record.reported(self.table.flows.watermark))
    }

    fn read_record<T>(
        &self,
        seq: Seq,
        read: impl FnOnce(&TaskRecord) -> T,
    ) -> StoreResult<Option<T>> {
        match self.table.lookup_record(seq) {
            TableLookup::Found(record) => Ok(Some(read(record))),
            TableLookup::Absent => Ok(None),
            TableLookup::NotCached => match self.table.preloaded.get(seq) {
                Some(record) => Ok(Some(read(record))),
                None => Ok(self.table.store.record(seq)?.as_ref().map(read)),
            },
        }
    }

    /// Returns a task and its history, oldest event first.
    pub fn task_with_history(&self, key: &Key) -> StoreResult<Option<(Task, Vec<Row>)>> {
        let Some(seq) = self.seq(key)? else {
            return Ok(None);
        };
        let Some(task) = self.task_by_seq(seq)? else {
            return Ok(None);
        };
        Ok(Some((task, self.table.history(seq)?)))
    }

    /// Runs one bounded step of a list query, and returns whether the page is complete.
    ///
    /// A page examines a limited number of records, so it may be short or empty although
    /// more tasks follow. With a label filter, only the tasks in one label's index are examined.
    pub fn list_step(&self, listing: &mut ListScan<'_>) -> StoreResult<bool> {
        let filter = listing.filter;
        let label = match listing.label {
            Some(label) => label,
            None => {
                let rarest = self.rarest_label(filter, listing.from.as_ref())?;
                *listing.label.insert(rarest)
            }
        };
        let page = &mut listing.page;
        let max = LIST_BATCH_SIZE.min(filter.page_budget() - page.examined);
        let batch = self.table.keys_after(label, listing.from.as_ref(), max)?;
        let last_examined = batch.keys.last().map(|(key, _)| key.clone());
        for (key, seq) in batch.keys {
            if !filter.matches_app(&key) {
                listing.from = filter.next_app_after(&key);
                return Ok(listing.from.is_none());
            }
            page.examined += 1;
            let found = if bugs::on(Bug::ListSkipsFar) {
                self.table.reported(seq)
            } else {
                self.task_by_seq(seq)?
            };
            if let Some(task) = found
                && self.matches(filter, &task)?
            {
                page.tasks.push(task);
                if page.tasks.len() == listing.limit {
                    page.next = Some(key);
                    return Ok(true);
                }
            }
        }
        let Some(next) = batch.next else {
            return Ok(true);
        };
        // A cursor must not name a task of an application that is not selected.
        let (from, cursor) = if filter.matches_app(&next) {
            (Some(next.clone()), Some(next))
        } else {
            (filter.next_app_after(&next), last_examined)
        };
        if from.is_some() && page.examined == filter.page_budget() {
            page.next = cursor;
            return Ok(true);
        }
        listing.from = from;
        Ok(listing.from.is_none())
    }

    /// Runs a list query to completion.
    #[cfg(test)]
    pub(crate) fn list(
        &self,
        filter: &TaskFilter,
        after: Option<&Key>,
        limit: usize,
    ) -> StoreResult<TaskListPage> {
        let mut listing = ListScan::new(filter, after, limit);
        while !self.list_step(&mut listing)? {}
        Ok(listing.into_page())
    }

    /// Chooses the filter label that probably matches the fewest tasks. Reads one batch of task
    /// keys from each label's index and picks the label with the smallest batch. If all batches are
    /// full, picks the one that ends at the highest key, because its tasks are the sparsest.
    fn rarest_label(
        &self,
        filter: &TaskFilter,
        from: Option<&Key>,
    ) -> StoreResult<Option<LabelHash>> {
        let labels = filter.labels.iter();
        let mut labels = labels.map(|(name, value)| LabelHash::new(name, value));
        if filter.labels.len() < 2 {
            return Ok(labels.next_back());
        }
        let mut rarest = None;
        for label in labels {
            let mut batch = self.table.keys_after(Some(label), from, LIST_BATCH_SIZE)?;
            let within = |(key, _): &(Key, Seq)| filter.matches_app(key);
            batch.keys.truncate(batch.keys.partition_point(within));
            let next = batch.next.filter(|next| filter.matches_app(next));
            let count = next.is_none().then_some(batch.keys.len());
            let rank = (count.unwrap_or(usize::MAX), Reverse(next));
            if rarest.as_ref().is_none_or(|(least, _)| rank < *least) {
                rarest = Some((rank, label));
            }
        }
        Ok(rarest.map(|(_, label)| label))
    }

    /// Returns the number of tasks ever created.
    pub fn submitted(&self) -> u64 {
        self.core.next_seq - 1
    }

    /// Returns recent scheduling delay statistics.
    pub fn delay_stats(&self) -> &DelayStats {
        &self.delay_stats
    }

    /// Examines up to about `max` applications after `after`, and returns the task counts of those
    /// that have tasks.
    pub fn stats_by_app(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> StoreResult<NamePage<(Arc<str>, [u64; 8])>> {
        self.table.app_counts_after(after, max)
    }

    /// Returns the number of tasks in each stage, indexed as [`Stage::ALL`].
    pub fn total_stats(&self) -> [u64; 8] {
        self.table.counts.total
    }

    /// Like [`State::total_stats`], for one application or for all.
    pub fn stats(&self, app: Option<&str>) -> StoreResult<[u64; 8]> {
        app.map_or(Ok(self.total_stats()), |app| self.table.app_counts(app))
    }
}
