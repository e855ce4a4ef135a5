//! Lists the tasks in one stage by time: finished tasks newest first, others by earliest due time.
//!
//! The store and the in-flight attempts are indexed in this order. Changes since the last
//! checkpoint are not, so they are scanned first, in batches, keeping the best candidates:
//!
//! ```text
//! changes being checkpointed ─► newer changes ─► store, until no stored task can make the page
//! ```

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::TaskFilter;
use crate::model::limits::SEARCHED_APPS_MAX;
use crate::model::{Key, Seq, Stage, Task, Time};
use crate::state::apply::State;
use crate::state::record::RetentionClass;
use crate::state::record::layer::Layer;
use crate::state::record::task::TaskRecord;
use crate::state::store::StoreResult;

/// Number of stored records read per step while the state is locked, at about 10 µs each.
const STORE_BATCH_SIZE: usize = if cfg!(test) { 3 } else { 128 };
/// If an application has at most this many tasks, a query reads all of them by key instead of using
/// the time index, where they may be scattered among millions of other applications' tasks.
const SMALL_APP_MAX: u64 = if cfg!(test) { 4 } else { 2_000 };
/// Number of in-memory records examined per step while the state is locked.
const MEMORY_BATCH_SIZE: usize = if cfg!(test) { 3 } else { 4_096 };

/// A task's position in a timeline: its time and sequence number.
pub type TimelinePosition = (Time, Seq);

/// One page of tasks in time order.
#[derive(Debug, Default)]
pub struct TimelinePage {
    pub tasks: Vec<Task>,
    /// Number of records read.
    pub examined: usize,
    /// The next page starts after this position. `None` on the last page.
    pub next: Option<TimelinePosition>,
}

/// The state of an incremental query that lists the tasks in one stage in time order.
#[derive(Debug)]
pub struct TimelineScan<'a> {
    filter: &'a TaskFilter,
    stage: Stage,
    is_newest_first: bool,
    /// Exclusive upper bound on the task's time.
    until: Time,
    limit: usize,
    /// The page starts after this position.
    start_after: Option<TimelinePosition>,
    step: TimelinePhase,
    /// Candidate tasks in page order. Holds one more than the page size, to detect whether another
    /// page exists.
    found: BTreeMap<(u64, u64), Task>,
    examined: usize,
    /// Where the scan stopped, if it stopped early because it had examined the maximum number of
    /// records.
    truncated_at: Option<TimelinePosition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum TimelinePhase {
    Begin,
    /// The application has few tasks, so all of them are read in key order. Holds the key after
    /// which to continue.
    SmallApp(Option<Key>),
    /// Scanning the changes that a checkpoint is writing, after this sequence number.
    Frozen(Option<Seq>),
    Dirty(Option<Seq>),
    /// Scanning the in-flight attempts, after this position.
    Open(Option<TimelinePosition>),
    Store(Option<TimelinePosition>),
}

impl<'a> TimelineScan<'a> {
    /// Starts a query for up to `limit` tasks after a position. Returns `None` if the time index
    /// cannot serve it: the filter names no stage, or names `accepted`, which is not indexed.
    pub fn new(
        filter: &'a TaskFilter,
        start_after: Option<TimelinePosition>,
        until: Time,
        limit: usize,
    ) -> Option<TimelineScan<'a>> {
        let stage = filter.stage.filter(|stage| *stage != Stage::Accepted)?;
        Some(TimelineScan {
            filter,
            stage,
            is_newest_first: stage.is_final(),
            until,
            limit,
            start_after,
            step: TimelinePhase::Begin,
            found: BTreeMap::new(),
            examined: 0,
            truncated_at: None,
        })
    }

    /// Lists finished tasks in the order in which they finished.
    #[must_use]
    pub fn oldest_first(mut self) -> TimelineScan<'a> {
        self.is_newest_first = false;
        self
    }

    /// Returns the page. Call this after the last step of the query.
    pub fn into_page(mut self) -> TimelinePage {
        if let Some(truncated_at) = self.truncated_at.map(|position| self.rank(position)) {
            self.found.retain(|rank, _| *rank <= truncated_at);
        }
        let more = self.found.len() > self.limit;
        let tasks: Vec<Task> = self.found.into_values().take(self.limit).collect();
        let last = tasks.last().map(|task| (task.at, task.seq));
        TimelinePage {
            next: if more { last } else { self.truncated_at },
            tasks,
            examined: self.examined,
        }
    }

    /// Returns the sort key for a position. Lower ranks come first.
    fn rank(&self, (at, seq): TimelinePosition) -> (u64, u64) {
        if self.is_newest_first {
            (!at.0, !seq.0)
        } else {
            (at.0, seq.0)
        }
    }

    fn add_candidate(&mut self, state: &State, task: &Task) -> StoreResult<()> {
        let rank = self.rank((task.at, task.seq));
        if task.at < self.until
            && (self.start_after).is_none_or(|start_after| self.rank(start_after) < rank)
            && !self.is_beyond(rank)
            && self.filter.matches_app(&task.key)
            && state.matches(self.filter, task)?
        {
            self.found.insert(rank, task.clone());
            if self.found.len() > self.limit + 1 {
                self.found.pop_last();
            }
        }
        Ok(())
    }

    /// Returns whether a task with the sort key `rank` cannot be on this page, because the page is
    /// already full of tasks that sort before it.
    fn is_beyond(&self, rank: (u64, u64)) -> bool {
        let last = self.found.last_key_value();
        self.found.len() > self.limit && last.is_some_and(|(last, _)| rank > *last)
    }

    /// Records that `count` more index entries, ending at `last`, were examined. Returns whether
    /// the scan can stop.
    fn record_batch(&mut self, count: usize, last: Option<TimelinePosition>) -> bool {
        self.examined += count;
        if self.examined >= self.filter.page_budget() {
            let earlier = self
                .truncated_at
                .filter(|at| last.is_none_or(|last| self.rank(*at) < self.rank(last)));
            self.truncated_at = earlier.or(last);
        }
        // The scan can stop if the batch's last index entry is already outside the time range or
        // would not fit on the page, because the same holds for all later ones.
        let beyond = last.is_some_and(|last| {
            let later = !self.is_newest_first && last.0 >= self.until;
            later || self.is_beyond(self.rank(last))
        });
        count < STORE_BATCH_SIZE || beyond || self.truncated_at.is_some()
    }

    /// Reads the next batch of positions from the store's index of finished or waiting tasks.
    fn stored_positions(
        &self,
        state: &State,
        after: Option<TimelinePosition>,
    ) -> StoreResult<Vec<TimelinePosition>> {
        let table = &state.table;
        let max = STORE_BATCH_SIZE;
        match RetentionClass::of(self.stage) {
            Some(class) if self.is_newest_first => table.store.finished_before(class, after, max),
            Some(class) => table.store.finished(class, after, self.until, max),
            None if self.stage == Stage::Triggered => {
                table.stored_waiting_after(after, self.until.min(state.backlog_end()), max, false)
            }
            None => table.stored_waiting_after(after, self.until, max, true),
        }
    }

    fn add_record(&mut self, state: &State, record: &TaskRecord) -> StoreResult<()> {
        let watermark = state.table.flows.watermark;
        if !record.is_backlogged(watermark) {
            self.add_candidate(state, &record.task)
        } else if self.stage == Stage::Triggered {
            self.add_candidate(state, &record.reported(watermark))
        } else {
            Ok(())
        }
    }
}

/// Returns one batch of the changed tasks in `layer` after `after`, and the last sequence number if
/// more may follow.
fn layer_tasks(
    layer: &Layer,
    after: Option<Seq>,
) -> (impl Iterator<Item = &TaskRecord>, Option<Seq>) {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let cells = || {
        layer
            .deltas
            .range((from, Bound::Unbounded))
            .take(MEMORY_BATCH_SIZE)
    };
    let more = cells().nth(MEMORY_BATCH_SIZE - 1).map(|(seq, _)| *seq);
    let records = cells().filter_map(|(_, cell)| cell.record.as_ref());
    (records.map(Box::as_ref), more)
}

impl State {
    /// Runs one bounded step of a time-ordered list query, and returns whether the page is
    /// complete.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn timeline_step(&self, page: &mut TimelineScan<'_>) -> StoreResult<bool> {
        let table = &self.table;
        let counts = self.stats(page.filter.app.as_deref())?;
        // Stop early if the number of tasks found equals the number of tasks in this stage. After
        // the first page this may never happen, because the tasks of earlier pages are skipped.
        if page.found.len() as u64 >= counts[page.stage as usize] {
            page.truncated_at = None;
            return Ok(true);
        }
        match page.step.clone() {
            TimelinePhase::Begin => {
                let small =
                    page.filter.app.is_some() && counts.iter().sum::<u64>() <= SMALL_APP_MAX;
                page.step = match (small, page.stage.is_open()) {
                    (true, _) => TimelinePhase::SmallApp(page.filter.start_key()),
                    (false, true) => TimelinePhase::Open(page.start_after),
                    (false, false) => TimelinePhase::Frozen(None),
                };
                Ok(false)
            }
            TimelinePhase::SmallApp(after) => {
                let batch = table.keys_after(None, after.as_ref(), STORE_BATCH_SIZE)?;
                for (key, seq) in &batch.keys {
                    if !page.filter.matches_app(key) {
                        return Ok(true);
                    }
                    page.examined += 1;
                    if let Some(task) = self.task_by_seq(*seq)? {
                        page.add_candidate(self, &task)?;
                    }
                }
                let next = batch.next.filter(|next| page.filter.matches_app(next));
                page.step = TimelinePhase::SmallApp(next.clone());
                Ok(next.is_none())
            }
            TimelinePhase::Frozen(after) => {
                let mut more = None;
                if let Some(frozen) = table.frozen.as_deref() {
                    let (tasks, last) = layer_tasks(frozen, after);
                    more = last;
                    // Skip tasks that changed again after the checkpoint began: the newest changes
                    // are scanned next.
                    let mut tasks =
                        tasks.filter(|record| !table.dirty.deltas.contains_key(&record.task.seq));
                    tasks.try_for_each(|record| page.add_record(self, record))?;
                }
                page.step = more.map_or(TimelinePhase::Dirty(None), |last| {
                    TimelinePhase::Frozen(Some(last))
                });
                Ok(false)
            }
            TimelinePhase::Dirty(after) => {
                let (mut tasks, more) = layer_tasks(&table.dirty, after);
                tasks.try_for_each(|record| page.add_record(self, record))?;
                let next = || TimelinePhase::Store(page.start_after);
                page.step = more.map_or_else(next, |last| TimelinePhase::Dirty(Some(last)));
                Ok(false)
            }
            TimelinePhase::Open(after) => {
                let positions = table.open_after(after, STORE_BATCH_SIZE);
                let done = self.examine_positions(page, &positions)?;
                // Backlogged tasks are reported as triggered, but are indexed as waiting.
                if done && page.stage == Stage::Triggered && table.flows.backlog > 0 {
                    page.step = TimelinePhase::Frozen(None);
                    return Ok(false);
                }
                Ok(done)
            }
            TimelinePhase::Store(after) => {
                let positions = page.stored_positions(self, after)?;
                self.examine_positions(page, &positions)
            }
        }
    }

    /// Loads the task for each time-index entry in `positions` and considers it for the page. Skips
    /// an entry if its task's time or stage has since changed, because the scan finds that task at
    /// its new position.
    fn examine_positions(
        &self,
        page: &mut TimelineScan<'_>,
        positions: &[TimelinePosition],
    ) -> StoreResult<bool> {
        for (at, seq) in positions {
            if let Some(task) = self.task_by_seq(*seq)?.filter(|task| task.at == *at) {
                page.add_candidate(self, &task)?;
            }
        }
        let last = positions.last().copied();
        page.step = match page.step {
            TimelinePhase::Open(_) => TimelinePhase::Open(last),
            _ => TimelinePhase::Store(last),
        };
        Ok(page.record_batch(positions.len(), last))
    }

    /// Counts the tasks that were due before `before` and are not known to have started. Also returns
    /// whether the count is only a lower bound.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn count_delayed(&self, before: Time) -> StoreResult<(usize, bool)> {
        let open = self.table.open().range(..(before, Seq(0)));
        let queued = self.table.queues.positions().range(..(before, Seq(0)));
        let attempts = open.filter(|(_, open)| !open.started).count() + queued.count();
        let (backlog, more) = self.count_backlog_before(before)?;
        Ok((attempts + backlog as usize, more))
    }

    /// Returns the applications that `filter` names, or else all that have tasks. Returns `None` if
    /// those are more than [`SEARCHED_APPS_MAX`].
    fn searched_apps(&self, filter: &TaskFilter) -> StoreResult<Option<Vec<Arc<str>>>> {
        let mut apps = match (&filter.app, &filter.among_apps) {
            (Some(app), _) => return Ok(Some(vec![app.as_str().into()])),
            (None, Some(apps)) => {
                return Ok(Some(apps.iter().map(|app| app.as_str().into()).collect()));
            }
            (None, None) => Vec::new(),
        };
        let mut after = None;
        loop {
            let page = self.stats_by_app(after.as_deref(), SEARCHED_APPS_MAX + 1)?;
            apps.extend(page.items.into_iter().map(|(app, _)| app));
            if page.next.is_none() || apps.len() > SEARCHED_APPS_MAX {
                return Ok((apps.len() <= SEARCHED_APPS_MAX).then_some(apps));
            }
            after = page.next;
        }
    }

    /// Returns up to `limit` matching tasks whose id starts with `prefix`, or `None` if `filter` has
    /// to name an application because there are too many to search.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn find_by_id_prefix(
        &self,
        filter: &TaskFilter,
        prefix: &str,
        limit: usize,
    ) -> StoreResult<Option<Vec<Task>>> {
        let Some(apps) = self.searched_apps(filter)? else {
            return Ok(None);
        };
        let mut found = Vec::new();
        for app in &apps {
            let exact = Key {
                app: app.clone(),
                id: prefix.into(),
            };
            let exactly = self.seq(&exact)?.map(|seq| (exact.clone(), seq));
            let remaining = limit - found.len();
            let following = self.table.keys_after(None, Some(&exact), remaining)?.keys;
            let has_prefix = |(key, _): &(Key, Seq)| key.app == *app && key.id.starts_with(prefix);
            let following = following.into_iter().take_while(has_prefix);
            for (_, seq) in exactly.into_iter().chain(following) {
                if let Some(task) = self.task_by_seq(seq)?
                    && self.matches(filter, &task)?
                {
                    found.push(task);
                }
            }
            if found.len() >= limit {
                found.truncate(limit);
                break;
            }
        }
        Ok(Some(found))
    }
}
