//! Counts what triggers take from the backlogs of flows, and decides when to read those ahead.

use std::collections::BTreeMap;

use super::index_range::{Index, IndexRange};
use crate::model::{Span, Time};
use crate::state::record::flow_index::{FlowId, Position};

/// A flow's backlog is read ahead once triggers have taken this many tasks from it.
pub(in crate::state) const OWN_SCAN_TASKS: usize = 64;
/// Backlogs that take smaller turns are read ahead together, once this many tasks have been taken from them.
/// Their records are usually interleaved in the store, so each flow alone would decode a block for every task.
pub(in crate::state) const JOINT_SCAN_TASKS: usize = 4_096;
/// That leaves out the flows with fewer tasks than this. Scanning their indexes costs more than it saves.
pub(in crate::state) const DRAINING_TASKS_MIN: usize = 8;
/// The counts start again after this time. The records of slower backlogs would expire before they are needed.
pub(in crate::state) const COUNTED_FOR: Span = Span::seconds(3);
/// They also start again at this many tasks, if the scans cannot keep up, as during a replay.
pub(in crate::state) const UNSCANNED_TASKS_MAX: usize = 2 * JOINT_SCAN_TASKS;
/// A scan lists this multiple of the tasks that have been taken. A flow that regains credit gets two
/// triggers in a row.
pub(in crate::state) const READ_AHEAD_FACTOR: usize = 3;

/// What triggers have lately taken from backlogs, as far as no scan has followed it.
#[derive(Default)]
pub(super) struct Drains {
    by_flow: BTreeMap<FlowId, Drain>,
    /// The sum of their tasks.
    tasks: usize,
    /// Whether one of them has reached [`OWN_SCAN_TASKS`].
    has_fast_flow: bool,
    /// The latest due times that the first and the last of those triggers could take.
    since: Time,
    until: Time,
}

#[derive(Default)]
struct Drain {
    tasks: usize,
    last: Option<Position>,
}

impl Drains {
    pub fn begin_trigger(&mut self, until: Time) {
        let is_outdated = until.since(self.since) > COUNTED_FOR;
        if self.tasks == 0 || self.tasks >= UNSCANNED_TASKS_MAX || is_outdated {
            *self = Drains {
                since: until,
                ..Drains::default()
            };
        }
        self.until = until;
    }

    pub fn count(&mut self, flow: FlowId, position: Position) {
        let drain = self.by_flow.entry(flow).or_default();
        drain.tasks += 1;
        drain.last = Some(position);

        self.tasks += 1;
        self.has_fast_flow |= drain.tasks >= OWN_SCAN_TASKS;
    }

    pub fn is_scan_due(&self) -> bool {
        self.has_fast_flow || self.tasks >= JOINT_SCAN_TASKS
    }

    /// Returns the next tasks of the flows whose scan is due, and forgets those flows.
    pub fn take_ranges(&mut self) -> Vec<IndexRange> {
        if !self.is_scan_due() {
            return Vec::new();
        }

        let is_joint = self.tasks >= JOINT_SCAN_TASKS;
        let mut ranges = Vec::new();
        self.by_flow.retain(|flow, drain| {
            if !is_joint && drain.tasks < OWN_SCAN_TASKS {
                return true;
            }

            self.tasks -= drain.tasks;
            if drain.tasks >= DRAINING_TASKS_MIN {
                ranges.push(IndexRange {
                    index: Index::Flow(*flow),
                    after: drain.last,
                    until: self.until,
                    max: READ_AHEAD_FACTOR * drain.tasks,
                });
            }
            false
        });

        self.has_fast_flow = false;
        ranges
    }
}
