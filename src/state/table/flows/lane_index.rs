//! Finds the flows in memory by destination and lane.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::state::record::flow_descriptor::{FlowDescriptor, FlowGroupKey, FlowGroupKind};
use crate::state::record::flow_index::FlowId;

/// Holds (destination, hash of the group's key, lane, flow).
#[derive(Default)]
pub(super) struct LaneIndex(BTreeSet<(u64, u64, Option<u64>, FlowId)>);

/// Leaves out the queue, which the destination covers.
fn hash(key: &FlowGroupKey) -> u64 {
    let kind = match &key.kind {
        FlowGroupKind::Queue { priority } => u64::from(*priority),
        FlowGroupKind::Endpoint { name, .. } => xxh3_64_with_seed(name.as_bytes(), 0),
        _ => 0,
    };
    xxh3_64_with_seed(key.app.as_bytes(), kind)
}

impl LaneIndex {
    pub fn insert(&mut self, id: FlowId, flow: &FlowDescriptor) {
        self.0
            .insert((flow.destination, hash(&flow.group), flow.lane, id));
    }

    pub fn remove(&mut self, id: FlowId, flow: &FlowDescriptor) {
        self.0
            .remove(&(flow.destination, hash(&flow.group), flow.lane, id));
    }

    /// Returns the flows with this lane, among which may be retired ones and those of other groups.
    pub fn candidates(
        &self,
        (key, destination): (&FlowGroupKey, u64),
        lane: Option<u64>,
    ) -> impl Iterator<Item = FlowId> {
        let hash = hash(key);
        let entry = |id| (destination, hash, lane, FlowId(id));
        self.0.range(entry(0)..=entry(u64::MAX)).map(|(.., id)| *id)
    }

    pub fn of_destination(&self, destination: u64) -> impl Iterator<Item = FlowId> {
        let entries = self.0.range((destination, 0, None, FlowId(0))..);
        let entries = entries.take_while(move |(of, ..)| *of == destination);
        entries.map(|(.., id)| *id)
    }
}
