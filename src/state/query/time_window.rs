//! Finds the tasks that have history events in a time window.
//!
//! There is no index by event time. However, a task's events lie between its submission and its
//! end, and finished tasks are indexed by finish time. The scan therefore visits unfinished tasks
//! and those that finished since the start of the window.
//!
//! The scan runs in steps, between which log entries are applied and checkpoints move records. It
//! uses this order, so that no record moves to a place that was already scanned:
//!
//! * By stage: dead, in flight, retrying, accepted, done or cancelled, archived.
//! * Within each stage: the newest in-memory changes, the changes being checkpointed, the store.
//!
//! The scan examines a bounded number of tasks and reports whether it was complete.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::model::limits::AROUND_EXAMINED_MAX;
use crate::model::{Row, Seq, Stage, Task, Time};
use crate::state::apply::State;
use crate::state::query::history::TaskHistory;
use crate::state::record::RetentionClass;
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::layer::Layer;
use crate::state::store::StoreFault;
use crate::state::table::Table;

/// Number of tasks examined per step, while the state is locked.
const BATCH_SIZE: usize = if cfg!(test) { 3 } else { 128 };

type StoreResult<T> = Result<T, StoreFault>;
type ScanPosition = (Time, Seq);

/// A category of tasks that the scan visits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScanCategory {
    Finished(RetentionClass),
    Open,
    /// Waiting for a retry, or in a backlog.
    Retrying,
    /// Accepted by the receiver and awaiting completion.
    Accepted,
    Archived,
}

impl ScanCategory {
    /// Returns whether the category is scanned by finish time, from the start of the window.
    fn is_by_finish_time(&self) -> bool {
        matches!(self, ScanCategory::Finished(_) | ScanCategory::Archived)
    }

    fn contains(self, task: &Task, at: Time) -> bool {
        match self {
            ScanCategory::Finished(class) => {
                RetentionClass::of(task.stage) == Some(class) && task.at == at
            }
            ScanCategory::Open => task.stage.is_open(),
            ScanCategory::Retrying => matches!(task.stage, Stage::Retrying | Stage::Triggered),
            ScanCategory::Accepted => task.stage == Stage::Accepted,
            ScanCategory::Archived => false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScanSource {
    Dirty,
    Frozen,
    Store,
}

const CATEGORIES: [ScanCategory; 6] = [
    ScanCategory::Finished(RetentionClass::Dead),
    ScanCategory::Open,
    ScanCategory::Retrying,
    ScanCategory::Accepted,
    ScanCategory::Finished(RetentionClass::Finished),
    ScanCategory::Archived,
];
const SOURCES: [ScanSource; 3] = [ScanSource::Dirty, ScanSource::Frozen, ScanSource::Store];

/// A time-window scan in progress.
#[derive(Debug)]
pub struct TimeWindowScan {
    from: Time,
    until: Time,
    app: Option<String>,
    /// Identifies what is being scanned now: an index into all combinations of a task category
    /// ([`CATEGORIES`]) and a storage location ([`SOURCES`]).
    step: usize,
    after: ScanPosition,
    /// Tasks examined in the current category.
    examined_in_category: usize,
    seen: BTreeSet<Seq>,
    /// The stored tasks that have an attempt in flight or await completion, read once and sorted.
    stored_open: Option<Vec<Seq>>,
    /// Total number of tasks examined.
    pub examined: usize,
    /// Whether the scan saw every candidate task. False if it stopped at its limit on the number of
    /// tasks examined.
    pub complete: bool,
    /// Set if the scan of finished tasks hit its limit on examined tasks. Tasks that finished after
    /// this time may have been missed.
    pub truncated_at: Option<Time>,
}

impl TimeWindowScan {
    /// Starts a scan of one application, or all, for activity between `from` and `until` inclusive.
    pub fn new(from: Time, until: Time, app: Option<&str>) -> TimeWindowScan {
        TimeWindowScan {
            from,
            until,
            app: app.map(str::to_owned),
            step: 0,
            after: (from, Seq(0)),
            examined_in_category: 0,
            seen: BTreeSet::new(),
            stored_open: None,
            examined: 0,
            complete: true,
            truncated_at: None,
        }
    }

    fn go_to_step(&mut self, step: usize) {
        if step / SOURCES.len() > self.step / SOURCES.len() {
            self.examined_in_category = 0;
        }
        self.step = step;
        self.after = if CATEGORIES
            .get(step / SOURCES.len())
            .is_some_and(ScanCategory::is_by_finish_time)
        {
            (self.from, Seq(0))
        } else {
            (Time(0), Seq(0))
        };
    }

    /// Returns whether a task could have activity in the time window: it belongs to the requested
    /// application and was created before the window ended.
    fn may_match(&self, task: &Task) -> bool {
        task.created <= self.until && self.app.as_deref().is_none_or(|app| app == &*task.key.app)
    }

    fn has_row_in_window(&self, rows: &[Row]) -> bool {
        let within = |row: &Row| (self.from..=self.until).contains(&row.at);
        rows.iter().any(within)
    }
}

impl State {
    /// Runs one bounded step of a scan, passing each match to `each`. Returns whether the scan has
    /// finished.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn time_window_step(
        &self,
        scan: &mut TimeWindowScan,
        each: &mut dyn FnMut(&TaskHistory),
    ) -> StoreResult<bool> {
        let category = scan.step / SOURCES.len();
        let source = scan.step % SOURCES.len();
        let Some(category) = CATEGORIES.get(category).copied() else {
            return Ok(true);
        };
        let examined = match category {
            ScanCategory::Archived => self.scan_archived_tasks(SOURCES[source], scan, each)?,
            _ => self.scan_live_tasks(category, SOURCES[source], scan, each)?,
        };
        scan.examined_in_category += examined;
        scan.examined += examined;
        if scan.examined_in_category >= AROUND_EXAMINED_MAX {
            scan.complete = false;
            if category.is_by_finish_time() {
                let reached = scan.after.0;
                scan.truncated_at = Some(scan.truncated_at.map_or(reached, |at| at.min(reached)));
            }
            scan.go_to_step((scan.step / SOURCES.len() + 1) * SOURCES.len());
        } else if examined < BATCH_SIZE {
            scan.go_to_step(scan.step + 1);
        }
        Ok(false)
    }

    fn scan_live_tasks(
        &self,
        category: ScanCategory,
        source: ScanSource,
        scan: &mut TimeWindowScan,
        each: &mut dyn FnMut(&TaskHistory),
    ) -> StoreResult<usize> {
        // Skip the `Retrying` and `Accepted` stages if they have no tasks, as is usual. Searching
        // for them would examine many other tasks.
        let counts = self.stats(scan.app.as_deref())?;
        let has_retries = counts[Stage::Retrying as usize] > 0;
        let has_backlog = self.table.flows.backlog > 0 && counts[Stage::Triggered as usize] > 0;
        let positions = match (category, source) {
            (ScanCategory::Retrying, _) if !has_retries && !has_backlog => Vec::new(),
            (ScanCategory::Retrying, ScanSource::Store) => {
                let until = if has_retries {
                    Time::MAX
                } else {
                    self.backlog_end()
                };
                (self.table).stored_waiting_after(
                    Some(scan.after),
                    until,
                    BATCH_SIZE,
                    !has_backlog,
                )?
            }
            (ScanCategory::Accepted, _) if counts[Stage::Accepted as usize] == 0 => Vec::new(),
            (ScanCategory::Accepted, ScanSource::Store) => self.table.stored_open_after(scan)?,
            _ => self.table.positions_after(category, source, scan.after)?,
        };
        for (at, seq) in &positions {
            scan.after = (*at, *seq);
            let Some(task) = self.task_by_seq(*seq)? else {
                continue;
            };
            if category.contains(&task, *at) && scan.may_match(&task) && scan.seen.insert(*seq) {
                let rows = self.table.history(*seq)?;
                if scan.has_row_in_window(&rows) {
                    let purged = false;
                    each(&TaskHistory { task, rows, purged });
                }
            }
        }
        Ok(positions.len())
    }

    fn scan_archived_tasks(
        &self,
        source: ScanSource,
        scan: &mut TimeWindowScan,
        each: &mut dyn FnMut(&TaskHistory),
    ) -> StoreResult<usize> {
        let floor = self.history_floor();
        let after = scan.after.max((floor, Seq(u64::MAX)));
        let entries = self.table.archived_after(source, after, floor)?;
        let examined = entries.len();
        for (archived, rows) in entries {
            scan.after = archived.position();
            let task = archived.task;
            if !self.table.is_erased(source, &task.key)
                && scan.may_match(&task)
                && scan.has_row_in_window(&rows)
                && scan.seen.insert(task.seq)
            {
                let purged = true;
                each(&TaskHistory { task, rows, purged });
            }
        }
        Ok(examined)
    }
}

impl Table {
    /// Returns whether a layer that is newer than `source` has erased the archived tasks with `key`.
    fn is_erased(&self, source: ScanSource, key: &crate::model::Key) -> bool {
        let newer = match source {
            ScanSource::Dirty => 0,
            ScanSource::Frozen => 1,
            ScanSource::Store => 2,
        };
        let mut layers = self.unwritten_layers().take(newer);
        layers.any(|layer| layer.erased_keys.contains(key))
    }

    fn layer(&self, source: ScanSource) -> Option<&Layer> {
        match source {
            ScanSource::Dirty => Some(&self.dirty),
            ScanSource::Frozen => self.frozen.as_deref(),
            ScanSource::Store => None,
        }
    }

    /// Returns the (time, sequence number) of up to [`BATCH_SIZE`] tasks of `category` in `source`,
    /// starting after the cursor `after`.
    fn positions_after(
        &self,
        category: ScanCategory,
        source: ScanSource,
        after: ScanPosition,
    ) -> StoreResult<Vec<ScanPosition>> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let layer = self.layer(source);
        Ok(match (category, source) {
            (ScanCategory::Open, ScanSource::Dirty) => {
                // Ignore the initial cursor (sequence number 0) and scan from the very beginning.
                // In-flight attempts are ordered by their due time, which may be before the queried
                // time window.
                let after = Some(after).filter(|after| after.1 != Seq(0));
                self.open_after(after, BATCH_SIZE)
            }
            (ScanCategory::Finished(class), ScanSource::Store) => {
                self.store
                    .finished(class, Some(after), Time::MAX, BATCH_SIZE)?
            }
            (ScanCategory::Finished(class), _) => layer.map_or_else(Vec::new, |layer| {
                let ended = layer.finished[class as usize].range(range);
                ended.take(BATCH_SIZE).copied().collect()
            }),
            (ScanCategory::Retrying | ScanCategory::Accepted, _) => {
                layer.map_or_else(Vec::new, |layer| {
                    let cells = layer
                        .deltas
                        .range((Bound::Excluded(after.1), Bound::Unbounded));
                    cells
                        .take(BATCH_SIZE)
                        .map(|(seq, _)| (Time(0), *seq))
                        .collect()
                })
            }
            _ => Vec::new(),
        })
    }

    /// Returns the next batch of stored tasks that have an attempt in flight or await completion.
    /// The store returns these only all at once and unordered, so `scan` caches them.
    fn stored_open_after(&self, scan: &mut TimeWindowScan) -> StoreResult<Vec<ScanPosition>> {
        if scan.stored_open.is_none() {
            let mut stored_open = self.store.open_tasks()?;
            stored_open.sort_unstable();
            scan.stored_open = Some(stored_open);
        }
        let stored_open = scan.stored_open.as_deref().unwrap_or_default();
        let rest = &stored_open[stored_open.partition_point(|seq| *seq <= scan.after.1)..];
        Ok(rest
            .iter()
            .take(BATCH_SIZE)
            .map(|seq| (Time(0), *seq))
            .collect())
    }

    fn archived_after(
        &self,
        source: ScanSource,
        after: ScanPosition,
        floor: Time,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        if source == ScanSource::Store {
            return self
                .store
                .image()?
                .unexpired_archived_after(floor, Some(after), BATCH_SIZE);
        }
        let layer = self.layer(source).into_iter();
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let archived = layer
            .flat_map(|layer| layer.archived.range(range))
            .take(BATCH_SIZE);
        archived
            .map(|((_, seq), archived)| Ok((archived.clone(), self.history(*seq)?)))
            .collect()
    }
}
