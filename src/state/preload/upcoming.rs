//! Predicts which stored tasks the next entries will name.
//!
//! The predictions come from the log and the indexes, so followers make the same ones as the leader,
//! and a backlog that does not move is never read.

use std::collections::BTreeMap;

use super::RecordName;
use crate::model::limits::RETIRE_MAX;
use crate::model::{FlowAction, LogEvent, Retire, Seq, Span, Time, TriggerFlows};
use crate::state::apply::State;
use crate::state::record::RetentionClass;
use crate::state::record::flow_index::{DueEntry, FlowId, Position, next_position};
use crate::state::store::{StoreReader, StoreResult};

/// Maximum number of tasks that one scan for due tasks lists. Looking them up holds the state lock
/// for about a millisecond.
pub(in crate::state) const DUE_SOON_MAX: usize = 4_096;
/// A task that is due soon is not read if its flow has one that is due this much earlier: that flow
/// is blocked, or works off a backlog.
const BEHIND_AFTER: Span = Span::seconds(10);
/// A flow's backlog is read ahead if triggers have taken this many tasks from it since the last scan.
/// For fewer, scanning the flow's index costs more than it saves.
pub(in crate::state) const DRAINING_TASKS_MIN: usize = 8;
/// Up to this many backlogs are scanned as soon as that is worthwhile for one of them.
pub(in crate::state) const FEW_FLOWS_MAX: usize = 16;
/// More backlogs are scanned together, once this many tasks have been taken. Their records are usually
/// interleaved in the store, so each flow alone would decode a whole block for every task.
pub(in crate::state) const JOINT_SCAN_TASKS: usize = 4_096;
/// After this many tasks without a scan, the counts start again.
pub(in crate::state) const UNSCANNED_TASKS_MAX: usize = 2 * JOINT_SCAN_TASKS;
/// A scan lists this multiple of the tasks that have been taken. A flow that regains credit gets two
/// triggers in a row.
pub(in crate::state) const READ_AHEAD_FACTOR: usize = 3;
/// How many events ahead a running purge is read.
const PURGES_AHEAD: usize = 2;

/// What the latest entries show about the next ones.
#[derive(Default)]
pub(crate) struct Upcoming {
    /// The flows that have worked off some of their backlog since the last scan.
    draining: BTreeMap<FlowId, Drain>,
    /// The sum of their tasks.
    drained_tasks: usize,
    /// The latest purge. The leader repeats it until nothing is left.
    purge: Option<Retire>,
    /// How far purges have read the store, by retention class. Unlike the table's cursor, this
    /// outlasts a checkpoint, so that no scan passes over tasks that are purged already.
    purge_cursor: [Option<Position>; 2],
}

/// What triggers have taken from a flow's backlog.
#[derive(Default)]
struct Drain {
    tasks: usize,
    last: Option<Position>,
    /// The latest due time that they may take.
    until: Time,
}

impl Drain {
    fn is_worth_scanning(&self) -> bool {
        self.tasks >= DRAINING_TASKS_MIN
    }
}

/// Up to `max` entries of an index, from the position `after` up to the time `until`.
struct IndexRange {
    index: Index,
    after: Option<Position>,
    until: Time,
    max: usize,
}

#[derive(Clone, Copy)]
enum Index {
    Flow(FlowId),
    Finished(RetentionClass),
}

/// Ranges of the store's indexes that any thread can read.
pub(crate) struct IndexScan {
    ranges: Vec<IndexRange>,
    reader: Box<dyn StoreReader>,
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
        self.purge.is_some() || self.is_backlog_scan_due()
    }

    fn note_trigger(&mut self, state: &State, trigger: &TriggerFlows) {
        // If the scans cannot keep up, as during a replay, they must not grow without bound.
        if self.drained_tasks >= UNSCANNED_TASKS_MAX {
            self.take_backlog_ranges();
        }

        let backlogged = trigger.tasks.iter().filter_map(|(seq, action)| {
            let has_waited = matches!(
                action,
                FlowAction::TriggerAfterBacklog | FlowAction::TriggerAfterPause
            );
            let record = has_waited.then(|| state.table.record(*seq))??;
            let slot = record.waiting_slot()?;
            Some((slot.flow, record.position(slot)))
        });

        for (flow, position) in backlogged {
            let drain = self.draining.entry(flow).or_default();
            drain.tasks += 1;
            drain.last = Some(position);
            drain.until = trigger.until;
            self.drained_tasks += 1;
        }
    }

    fn is_backlog_scan_due(&self) -> bool {
        if self.draining.len() <= FEW_FLOWS_MAX {
            self.draining.values().any(Drain::is_worth_scanning)
        } else {
            self.drained_tasks >= JOINT_SCAN_TASKS
        }
    }

    fn take_backlog_ranges(&mut self) -> Vec<IndexRange> {
        self.drained_tasks = 0;

        std::mem::take(&mut self.draining)
            .into_iter()
            .filter(|(_, drain)| drain.is_worth_scanning())
            .map(|(flow, drain)| IndexRange {
                index: Index::Flow(flow),
                after: drain.last,
                until: drain.until,
                max: READ_AHEAD_FACTOR * drain.tasks,
            })
            .collect()
    }

    /// Returns a scan for the next tasks of the backlogs and the purge that were noted since the
    /// last scan.
    pub fn take_scan(&mut self, state: &State) -> Option<IndexScan> {
        let mut ranges = Vec::new();
        if self.is_backlog_scan_due() {
            ranges = self.take_backlog_ranges();
        }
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
        })
    }

    /// Lists the tasks of the flows and then those of the purges, roughly in the order in which they will
    /// be needed.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn read(mut self) -> StoreResult<Vec<ListedTask>> {
        let mut listed = Vec::new();
        let mut finished = Vec::new();
        for range in self.ranges {
            match range.index {
                Index::Flow(flow) => {
                    let from = range.after.map_or((Time(0), Seq(0)), next_position);
                    let entries = (self.reader).flow_entries(flow, from, range.until, range.max)?;
                    listed.extend(entries.into_iter().map(|(position, value)| ListedTask {
                        position,
                        flow: (flow == FlowId::BY_TIME).then(|| DueEntry::unpack(value).flow),
                    }));
                }
                Index::Finished(class) => {
                    let rows =
                        (self.reader).finished(class, range.after, range.until, range.max)?;
                    finished.extend(rows.into_iter().map(|position| ListedTask {
                        position,
                        flow: None,
                    }));
                }
            }
        }

        // This brings together the tasks of different flows that share a block.
        listed.sort_by_key(|task| task.position);
        listed.append(&mut finished);
        Ok(listed)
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
    pub(crate) fn missing_of(&self, listed: Vec<ListedTask>) -> Vec<RecordName> {
        let is_on_time = |task: &ListedTask| {
            let flow = task.flow.and_then(|id| self.table.flows.flows.get(&id));
            let first = flow.and_then(|flow| flow.ahead.lower_bound());
            first.is_none_or(|(at, _)| task.position.0.since(at) < BEHIND_AFTER)
        };
        let on_time = listed.into_iter().filter(is_on_time);
        let names = on_time.map(|task| RecordName::Seq(task.position.1));
        names.filter(|name| self.is_missing(name)).collect()
    }
}
