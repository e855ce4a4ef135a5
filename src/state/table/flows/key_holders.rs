//! The task that holds an ordered key: one that has had an attempt and has not finished.
//!
//! An ordered flow is sorted by due time, which a submit or an edit can change at any moment. Its
//! holder therefore goes first wherever it is sorted. If the policy says so, a dead task stays the
//! holder until it is retried, replaced or purged.

use super::FlowTable;
use crate::model::{RoutingFields, Seq, Stage};
use crate::state::record::flow_index::FlowId;
use crate::state::record::task::TaskRecord;

impl FlowTable {
    pub fn set_holder(&mut self, id: FlowId, holder: Option<Seq>) {
        if let Some(flow) = self.flows.get_mut(&id) {
            flow.holder = holder;
            self.prune_candidates.push(id);
            self.wake(id);
        }
    }

    /// Returns the holders, which a checkpoint saves.
    pub fn holders(&self) -> Vec<(FlowId, Seq)> {
        let flows = self.flows.iter();
        flows
            .filter_map(|(id, flow)| Some((*id, flow.holder?)))
            .collect()
    }

    pub fn restore_holders(&mut self, holders: &[(FlowId, Seq)]) {
        for (id, seq) in holders {
            self.set_holder(*id, Some(*seq));
        }
    }

    /// Returns whether a finished task keeps its key.
    pub(super) fn blocks_key(&self, record: &TaskRecord) -> bool {
        let task = &record.task;
        task.stage == Stage::Dead
            && record.work().holds_key
            && (self.policies)
                .route(&task.key.app, RoutingFields::of(&task.spec).as_ref())
                .blocks_on_dead
    }

    /// Returns whether a task that is not indexed at the moment can hold the flow `id`.
    pub(super) fn can_hold(&self, id: FlowId) -> bool {
        let flow = self.flows.get(&id);
        flow.is_some_and(|flow| flow.is_ordered() && flow.holder.is_none() && flow.load() == 0)
    }

    /// Takes a task whose spec has changed out of its flow. It cannot take a hold to another key.
    pub fn leave_flow(&mut self, record: &mut TaskRecord) {
        if let Some(held) = record.held_flow().and_then(|id| self.flows.get(&id)) {
            let task = &record.task;
            let fields = RoutingFields::of(&task.spec);
            let route = self.policies.route(&task.key.app, fields.as_ref());
            if held.descriptor.lane != Some(route.lane) {
                record.release_key();
            }
        }
        record.extras.slot = None;
    }
}
