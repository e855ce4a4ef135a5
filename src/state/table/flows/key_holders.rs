//! The task that holds an ordered key: one that has had an attempt and has not finished.
//!
//! An ordered flow is sorted by due time, which a submit or an edit can change at any moment. Its
//! holder therefore goes first wherever it is sorted. If the policy says so, a dead task stays the
//! holder until it is retried, replaced or purged.

use super::FlowTable;
use crate::model::{RoutingFields, Stage, Task};
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_row::{KeyHolder, NEVER};
use crate::state::record::task::TaskRecord;

impl FlowTable {
    pub fn set_holder(&mut self, id: FlowId, holder: Option<&Task>) {
        if let Some(flow) = self.touched.add(&mut self.flows, id) {
            flow.holder = holder.map(|task| KeyHolder {
                seq: task.seq,
                at: if task.stage == Stage::Dead {
                    NEVER
                } else {
                    task.at
                },
            });
            self.wake(id);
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
