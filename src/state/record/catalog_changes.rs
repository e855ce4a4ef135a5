//! What a checkpoint changes in the catalog, and the summary that its header keeps of it.

use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::Memo;
use super::flow_index::{FlowId, Position};
use super::flow_row::FlowRow;
use super::flow_scope::{FlowScope, FlowTotals};
use super::state_hash::StateHash;

/// The changes since the previous checkpoint. Counts are differences, so that the state machine need
/// not read them. The checkpoint's writer turns all this into rows.
#[derive(Default)]
pub(crate) struct CatalogChanges {
    /// `None` for a deleted flow.
    pub flows: BTreeMap<FlowId, Option<ChangedFlow>>,
    /// The previous checkpoint has nothing of the flows from this one on.
    pub first_new_flow: Option<FlowId>,
    pub totals: BTreeMap<FlowScope, FlowTotals>,
    pub task_counts: BTreeMap<Arc<str>, [i64; 8]>,
    /// The new values, not differences.
    pub schedule_counts: BTreeMap<Arc<str>, u64>,
    pub memos: BTreeMap<Arc<str>, Option<Memo>>,
}

pub(crate) struct ChangedFlow {
    /// Without its head, which may be on disk.
    pub row: FlowRow,
    /// A lower bound on the position of its first waiting task.
    pub first: Position,
}

/// What a node needs to know of the catalog without reading it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CatalogSummary {
    /// By stage.
    pub tasks: [u64; 8],
    pub flows: FlowSummary,
    pub memos_hash: StateHash,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FlowSummary {
    pub count: u64,
    /// How many of the flows are overflow flows from before feature level 15.
    pub overflows: u64,
    pub backlog: u64,
    /// The scopes that a change of policy has retired, and that may still have flows.
    pub retired: Vec<FlowScope>,
}

impl CatalogChanges {
    pub fn is_empty(&self) -> bool {
        self.flows.is_empty()
            && self.totals.is_empty()
            && self.task_counts.is_empty()
            && self.schedule_counts.is_empty()
            && self.memos.is_empty()
    }
}

/// Adds `change` to the entry of `key`. An entry that becomes zero is removed.
pub(crate) fn add_totals(
    totals: &mut BTreeMap<FlowScope, FlowTotals>,
    key: FlowScope,
    change: FlowTotals,
) {
    use std::collections::btree_map::Entry;
    match totals.entry(key) {
        Entry::Vacant(entry) => drop(entry.insert(change)),
        Entry::Occupied(entry) if *entry.get() + change == FlowTotals::default() => {
            entry.remove();
        }
        Entry::Occupied(mut entry) => *entry.get_mut() = *entry.get() + change,
    }
}
