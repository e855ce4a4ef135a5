//! Predicts which stored tasks the next entries will name.
//!
//! The predictions come from the log and the indexes, so followers make the same ones as the leader,
//! and a backlog that does not move is never read.

use super::RecordName;
use super::drains::Drains;
use super::index_range::{Index, IndexRange};
use crate::model::limits::RETIRE_MAX;
use crate::model::{FlowAction, LogEvent, Retire, Seq, Span, Time, TriggerFlows};
use crate::state::apply::State;
use crate::state::record::RetentionClass;
use crate::state::record::flow_index::{DueEntry, FlowId, Position, next_position};
use crate::state::store::{StoreReader, StoreResult};

/// Maximum number of tasks that one scan for due tasks lists.
pub(in crate::state) const DUE_SOON_MAX: usize = 4_096;
/// A task that is due soon is not read if its flow has one that is due this much earlier: that flow
/// is blocked, or works off a backlog.
const BEHIND_AFTER: Span = Span::seconds(10);
/// Maximum number of ranges that one step of a scan reads. Entries that need a record wait for it.
pub(in crate::state) const RANGES_PER_STEP: usize = 64;
/// How many events ahead a running purge is read.
const PURGES_AHEAD: usize = 2;

/// What the latest entries show about the next ones.
#[derive(Default)]
pub(crate) struct Upcoming {
    drains: Drains,
    /// The latest purge. The leader repeats it until nothing is left.
    purge: Option<Retire>,
    /// How far purges have read the store, by retention class. Unlike the table's cursor, this
    /// outlasts a checkpoint, so that no scan passes over tasks that are purged already.
    purge_cursor: [Option<Position>; 2],
}

/// Ranges of the store's indexes that any thread can read.
pub(crate) struct IndexScan {
    ranges: Vec<IndexRange>,
    reader: Box<dyn StoreReader>,
    /// What the steps so far have found in the flows, and among the finished tasks.
    waiting: Vec<ListedTask>,
    finished: Vec<ListedTask>,
}

/// A task that an [`IndexScan`] has found.
pub(crate) struct ListedTask {
    position: Position,
    /// The task's flow, if the task was found by its due time.
    flow: Option<FlowId>,
}

impl Upcoming {
    /// Takes note of an entry that is prepared but not yet applied. Returns whether it suggests
    /// more work for [`Upcoming::take_scan`].
    pub fn note(&mut self, state: &State, events: &[LogEvent]) -> bool {
        for event in events {
            match event {
                LogEvent::TriggerFlows(trigger) => self.note_trigger(state, trigger),
                LogEvent::Retire(purge) => {
                    self.purge = Some(purge.clone());
                    for (known, cursor) in
                        self.purge_cursor.iter_mut().zip(state.table.purge_cursor)
                    {
                        *known = cursor.or(*known);
                    }
                }
                _ => {}
            }
        }
        self.purge.is_some() || self.drains.is_scan_due()
    }

    fn note_trigger(&mut self, state: &State, trigger: &TriggerFlows) {
        let backlogged = trigger.tasks.iter().filter_map(|(seq, action)| {
            let has_waited = matches!(
                action,
                FlowAction::TriggerAfterBacklog | FlowAction::TriggerAfterPause
            );
            let record = has_waited.then(|| state.table.record(*seq))??;
            let slot = record.waiting_slot()?;
            Some((slot.flow, record.position(slot)))
        });

        self.drains.begin_trigger(trigger.until);
        for (flow, position) in backlogged {
            self.drains.count(flow, position);
        }
    }

    /// Returns a scan for the next tasks of the backlogs and the purge that were noted since the
    /// last scan.
    pub fn take_scan(&mut self, state: &State) -> Option<IndexScan> {
        let mut ranges = self.drains.take_ranges();
        if let Some(purge) = self.purge.take() {
            ranges.extend(self.purge_ranges(state, &purge, PURGES_AHEAD));
        }
        IndexScan::new(state, ranges)
    }

    /// Returns a scan for the tasks that `prepare` will read for the purges among `events`.
    pub fn purge_scan(&self, state: &State, events: &[LogEvent]) -> Option<IndexScan> {
        let purges = events.iter().filter_map(|event| match event {
            LogEvent::Retire(purge) => Some(self.purge_ranges(state, purge, 1)),
            _ => None,
        });
        IndexScan::new(state, purges.flatten().collect())
    }

    fn purge_ranges(&self, state: &State, purge: &Retire, repeats: usize) -> [IndexRange; 2] {
        // One more task tells whether any remain.
        let tasks = repeats * purge.max.min(RETIRE_MAX) as usize + 1;
        let cutoffs = [
            (RetentionClass::Finished, purge.finished_up_to),
            (RetentionClass::Dead, purge.dead_up_to),
        ];
        cutoffs.map(|(class, until)| IndexRange {
            index: Index::Finished(class),
            after: self.purge_cursor[class as usize],
            until,
            max: state.table.finished_rows_needed(class, tasks),
        })
    }
}

impl IndexScan {
    fn new(state: &State, mut ranges: Vec<IndexRange>) -> Option<IndexScan> {
        ranges.retain(|range| range.max > 0 && range.after.is_none_or(|(at, _)| at <= range.until));
        (!ranges.is_empty()).then(|| IndexScan {
            ranges,
            reader: state.table.store.reader(),
            waiting: Vec::new(),
            finished: Vec::new(),
        })
    }

    pub fn is_complete(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Reads some more of the ranges.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn step(mut self) -> StoreResult<IndexScan> {
        for range in self.ranges.drain(..self.ranges.len().min(RANGES_PER_STEP)) {
            match range.index {
                Index::Flow(flow) => {
                    let from = range.after.map_or((Time(0), Seq(0)), next_position);
                    let entries = (self.reader).flow_entries(flow, from, range.until, range.max)?;
                    self.waiting
                        .extend(entries.into_iter().map(|(position, value)| ListedTask {
                            position,
                            flow: (flow == FlowId::BY_TIME).then(|| DueEntry::unpack(value).flow),
                        }));
                }
                Index::Finished(class) => {
                    let rows =
                        (self.reader).finished(class, range.after, range.until, range.max)?;
                    self.finished
                        .extend(rows.into_iter().map(|position| ListedTask {
                            position,
                            flow: None,
                        }));
                }
            }
        }
        Ok(self)
    }

    /// Returns the tasks of the flows and then those of the purges, roughly in the order in which they will
    /// be needed.
    pub fn into_tasks(mut self) -> Vec<ListedTask> {
        // This brings together the tasks of different flows that share a block.
        self.waiting.sort_by_key(|task| task.position);
        self.waiting.append(&mut self.finished);
        self.waiting
    }
}

impl State {
    /// Returns a scan for the tasks that fall due by `until`, or `None` if there are none.
    pub(crate) fn due_soon_scan(&self, until: Time) -> Option<IndexScan> {
        let flows = &self.table.flows;
        let first_due = flows
            .next_uncounted
            .filter(|at| flows.enabled && *at <= until)?;
        let after = flows.watermark.max((first_due, Seq(0)));
        if after >= (until, Seq(u64::MAX)) {
            return None;
        }
        let range = IndexRange {
            index: Index::Flow(FlowId::BY_TIME),
            after: Some(after),
            until,
            max: DUE_SOON_MAX,
        };
        IndexScan::new(self, vec![range])
    }

    /// Returns those of the `listed` tasks that are not in memory and can run soon.
    pub(crate) fn missing_of(&self, listed: &[ListedTask]) -> Vec<RecordName> {
        let is_on_time = |task: &&ListedTask| {
            let flow = task.flow.and_then(|id| self.table.flows.flows.get(&id));
            let first = flow.and_then(|flow| flow.ahead.lower_bound());
            first.is_none_or(|(at, _)| task.position.0.since(at) < BEHIND_AFTER)
        };
        let on_time = listed.iter().filter(is_on_time);
        let names = on_time.map(|task| RecordName::Seq(task.position.1));
        names.filter(|name| self.is_missing(name)).collect()
    }
}
