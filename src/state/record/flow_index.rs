//! The flow index, which lists waiting tasks by (flow, time, sequence number), and the part of a
//! record that determines its entries.
//!
//! A waiting task has up to three entries: one in its flow, one in [`FlowId::BY_TIME`], and one in
//! its application's expiry flow.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::known_gaps::KnownGaps;
use crate::model::{Seq, Stage, Task, Time};

/// A place in a sequence of tasks that is ordered by time.
pub(crate) type Position = (Time, Seq);

/// The position before all others.
pub(crate) const FIRST_POSITION: Position = (Time(0), Seq(0));

/// Returns the position that directly follows `position`.
pub(crate) fn next_position((at, seq): Position) -> Position {
    match seq.0.checked_add(1) {
        Some(next) => (at, Seq(next)),
        None => (Time(at.0.saturating_add(1)), Seq(0)),
    }
}

/// The number of a flow. Numbers are assigned in log order and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct FlowId(pub(crate) u64);

impl FlowId {
    /// Lists the waiting tasks of all flows by due time. Its values are [`DueEntry`]s.
    pub(crate) const BY_TIME: FlowId = FlowId(0);
    pub(crate) const FIRST: FlowId = FlowId(1);
}

/// The key of an entry in the flow index.
pub(crate) type FlowKey = (FlowId, Position);

/// An entry of one flow, with `None` for a tombstone.
pub(crate) type FlowChange = (Position, Option<u64>);

/// An unfinished task's membership in a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FlowSlot {
    pub flow: FlowId,
    /// The task was already due when it began to wait, so it belongs to the backlog even if the
    /// watermark has not reached it.
    pub overdue: bool,
    /// The flow is ordered, so the task keeps its place while it waits for a retry.
    pub ordered: bool,
    /// The expiry flow that lists the waiting task, and the time at which it expires.
    pub expiry: Option<(FlowId, Time)>,
}

impl FlowSlot {
    /// Returns the index entries of a waiting task that has this `position` in its flow.
    pub fn entries(
        &self,
        task: &Task,
        position: Position,
    ) -> impl Iterator<Item = (FlowKey, u64)> + use<> {
        let due = DueEntry {
            flow: self.flow,
            retrying: task.stage == Stage::Retrying,
            overdue: self.overdue,
        };
        let expiry = self.expiry.map(|(flow, at)| ((flow, (at, task.seq)), 0));
        let always = [
            ((FlowId::BY_TIME, (task.at, task.seq)), due.pack()),
            ((self.flow, position), 0),
        ];
        always.into_iter().chain(expiry)
    }
}

/// What is needed to count a task as due without reading its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DueEntry {
    pub flow: FlowId,
    pub retrying: bool,
    /// See [`FlowSlot::overdue`].
    pub overdue: bool,
}

impl DueEntry {
    fn pack(self) -> u64 {
        self.flow.0 << 2 | u64::from(self.retrying) << 1 | u64::from(self.overdue)
    }

    pub fn unpack(value: u64) -> DueEntry {
        DueEntry {
            flow: FlowId(value >> 2),
            retrying: value & 2 != 0,
            overdue: value & 1 != 0,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum EntryChange {
    /// No older layer has the key, so removing it again leaves no tombstone.
    Added(u64),
    Replaced(u64),
    Removed,
}

impl EntryChange {
    fn value(self) -> Option<u64> {
        match self {
            EntryChange::Added(value) | EntryChange::Replaced(value) => Some(value),
            EntryChange::Removed => None,
        }
    }
}

/// The changes to the flow index between two checkpoints.
#[derive(Default)]
pub(crate) struct FlowIndexChanges {
    changes: BTreeMap<FlowKey, EntryChange>,
    /// The gaps in the index as seen through these changes, so with the older layers and the store.
    gaps: Mutex<KnownGaps<FlowKey>>,
}

impl FlowIndexChanges {
    /// Adds an entry whose key is not in the index.
    pub fn insert(&mut self, key: FlowKey, value: u64) {
        let gaps = self.gaps.get_mut().unwrap_or_else(PoisonError::into_inner);
        gaps.fill(key..(key.0, next_position(key.1)));
        (self.changes.entry(key))
            .and_modify(|change| *change = EntryChange::Replaced(value))
            .or_insert(EntryChange::Added(value));
    }

    pub fn remove(&mut self, key: FlowKey) {
        match self.changes.entry(key) {
            Entry::Occupied(entry) if matches!(entry.get(), EntryChange::Added(_)) => {
                entry.remove();
            }
            entry => *entry.or_insert(EntryChange::Removed) = EntryChange::Removed,
        }
    }

    pub fn gaps(&self) -> MutexGuard<'_, KnownGaps<FlowKey>> {
        self.gaps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the changes in key order. `None` removes the key.
    pub fn iter(&self) -> impl Iterator<Item = (FlowKey, Option<u64>)> {
        self.changes
            .iter()
            .map(|(key, change)| (*key, change.value()))
    }

    /// Returns the changes in one flow, from the position `from` up to the time `until`.
    pub fn range(
        &self,
        flow: FlowId,
        from: Position,
        until: Time,
    ) -> impl Iterator<Item = FlowChange> {
        let changes = self.changes.range((flow, from)..);
        changes
            .take_while(move |((of, (at, _)), _)| *of == flow && *at <= until)
            .map(|((_, position), change)| (*position, change.value()))
    }

    /// Returns the changes for the tasks that satisfy `keep`.
    pub fn filtered(&self, keep: impl Fn(&Seq) -> bool) -> FlowIndexChanges {
        let kept = self.changes.iter().filter(|((_, (_, seq)), _)| keep(seq));
        FlowIndexChanges {
            changes: kept.map(|(key, change)| (*key, *change)).collect(),
            gaps: Mutex::default(),
        }
    }
}
