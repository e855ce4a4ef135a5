//! Keeps the flows' counts, caches and wakeups in step with their tasks.

use std::collections::BTreeMap;

use super::run_queue::Wakeup;
use super::{CacheBudget, Flow, FlowTable};
use crate::capacity::Capacity;
use crate::model::{Stage, Task, Time};
use crate::state::record::flow_index::{FlowId, FlowSlot, Position};
use crate::state::record::task::TaskRecord;

/// Maximum number of positions that are cached in advance for one flow.
const CACHED_MAX: Capacity = Capacity::new("cached positions", 4_096, 0..=8);
/// The same for a flow with a larger backlog than this. It is read on demand.
pub(super) const BACKLOG_CACHED_MAX: usize = 64;

impl CacheBudget {
    /// Returns how many positions may be cached in advance for `flow`.
    pub(super) fn capacity(&self, flow: &Flow) -> usize {
        match flow.descriptor.backlog > BACKLOG_CACHED_MAX as u64 {
            _ if self.entries >= self.entries_max => 0,
            true => BACKLOG_CACHED_MAX,
            false => CACHED_MAX.get(),
        }
    }
}

/// Adds 1 to the count of `key`, or subtracts 1. A count of 0 is not stored.
fn adjust_count<K: Ord + Clone>(counts: &mut BTreeMap<K, usize>, key: &K, add: bool) {
    match (counts.get_mut(key), add) {
        (Some(count), true) => *count += 1,
        (None, true) => drop(counts.insert(key.clone(), 1)),
        (Some(count), false) if *count > 1 => *count -= 1,
        (_, false) => drop(counts.remove(key)),
    }
}

impl FlowTable {
    /// Adds a waiting task to its flows.
    pub fn add_waiting(&mut self, record: &TaskRecord, slot: FlowSlot) {
        let task = &record.task;
        if record.is_backlogged(self.watermark) {
            self.adjust_backlog(slot.flow, 1);
        } else {
            self.next_uncounted = Some(self.next_uncounted.map_or(task.at, |at| at.min(task.at)));
        }
        self.add_position(slot.flow, record.position(slot));
        if let Some((flow, at)) = slot.expiry {
            self.add_position(flow, (at, task.seq));
        }
    }

    pub fn remove_waiting(&mut self, record: &TaskRecord, slot: FlowSlot) {
        let task = &record.task;
        if record.is_backlogged(self.watermark) {
            self.adjust_backlog(slot.flow, -1);
        }
        self.remove_position(slot.flow, record.position(slot));
        if let Some((flow, at)) = slot.expiry {
            self.remove_position(flow, (at, task.seq));
        }
    }

    pub(super) fn adjust_backlog(&mut self, id: FlowId, by: i64) {
        let Some(flow) = self.touched.add(&mut self.flows, id) else {
            return;
        };
        for count in [&mut flow.descriptor.backlog, &mut self.backlog] {
            *count = count.saturating_add_signed(by);
        }
    }

    fn add_position(&mut self, id: FlowId, position: Position) {
        let Some(flow) = self.touched.add(&mut self.flows, id) else {
            return;
        };
        flow.descriptor.waiting += 1;
        let capacity = if position.0 <= self.cache.until {
            self.cache.capacity(flow)
        } else {
            0
        };
        self.cache.entries -= flow.ahead.len();
        flow.ahead.insert(position, capacity);
        self.cache.entries += flow.ahead.len();
        if matches!(flow.wakeup, Wakeup::Load(_)) && flow.triggered.first() > Some(&position) {
            // After the clock was set back, the window may be full of attempts that are not due.
            self.run_queue.set(id, flow, Wakeup::Turn);
        }
        let at = flow.wakeup_time(position.0);
        self.run_queue.wake_by(id, flow, at);
    }

    fn remove_position(&mut self, id: FlowId, position: Position) {
        let Some(flow) = self.touched.add(&mut self.flows, id) else {
            return;
        };
        flow.descriptor.waiting = flow.descriptor.waiting.saturating_sub(1);
        self.cache.entries -= flow.ahead.len();
        flow.ahead.remove(position);
        self.cache.entries += flow.ahead.len();
        if flow.descriptor.waiting == 0 {
            self.run_queue.set(id, flow, Wakeup::Task);
        } else if flow.is_ordered() && matches!(flow.wakeup, Wakeup::Time(_)) {
            // The flow may have been waiting for this task's retry.
            self.run_queue.set(id, flow, Wakeup::Turn);
        }
    }

    /// Adds a triggered, running or accepted task to its flow, or removes it.
    pub fn count_open(&mut self, task: &Task, slot: Option<FlowSlot>, add: bool) {
        let step =
            |count: &mut usize| *count = count.saturating_add_signed(if add { 1 } else { -1 });
        let is_triggered = task.stage == Stage::Triggered;
        let Some(id) = slot.map(|slot| slot.flow) else {
            if is_triggered {
                step(&mut self.unassigned.triggered);
            }
            return;
        };
        let Some(flow) = self.touched.add(&mut self.flows, id) else {
            return;
        };
        let key = &flow.descriptor.group;
        if is_triggered {
            if add {
                flow.triggered.insert((task.at, task.seq))
            } else {
                flow.triggered.remove(&(task.at, task.seq))
            };
            step(&mut self.triggered);
            adjust_count(&mut self.triggered_by_app, &task.key.app, add);
        } else {
            step(&mut flow.in_progress);
            if add && key.is_ordered() {
                flow.ordered_in_progress.insert(task.seq)
            } else {
                flow.ordered_in_progress.remove(&task.seq)
            };
        }
        if task.stage.is_open() && key.is_limited() {
            let owners = self.owners.entry(key.clone()).or_default();
            adjust_count(owners, &task.owner, add);
            if owners.is_empty() {
                self.owners.remove(key);
            }
        }
        if !add && matches!(flow.wakeup, Wakeup::Load(load) if flow.load() <= load) {
            self.run_queue.set(id, flow, Wakeup::Turn);
        }
    }

    /// Keeps a flow from triggering tasks before `until`.
    pub fn defer(&mut self, id: FlowId, until: Time) {
        if let Some(flow) = self.touched.add(&mut self.flows, id) {
            flow.deferred_until = until;
        }
    }

    /// Adds a waiting task that has no flow, or removes it.
    pub fn count_unassigned(&mut self, position: Position, add: bool) {
        let unassigned = &mut self.unassigned;
        if add {
            unassigned.recent.insert(position);
            unassigned.ahead.insert(position, 0);
        } else {
            unassigned.recent.remove(&position);
            unassigned.ahead.remove(position);
        }
    }
}
