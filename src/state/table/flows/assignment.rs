//! Assigns each unfinished task to a flow. Deterministic: it reads only replicated state.

use std::sync::Arc;

use super::FlowTable;
use super::policies::{PolicyRoute, app_destination};
use crate::bugs::{self, Bug};
use crate::model::limits::{FLOWS_MAX, GROUP_ACTIVE_FLOWS_MAX, GROUP_FLOWS_AHEAD_MAX};
use crate::model::{RoutingDestination, RoutingFields, Stage, Task, Time};
use crate::state::record::flow_descriptor::{FlowDescriptor, FlowGroupKey, FlowGroupKind};
use crate::state::record::flow_index::{FlowId, FlowSlot};
use crate::state::record::task::TaskRecord;

/// Tasks that are not due get new flows only while there are fewer than this many in total, which
/// leaves the rest of [`FLOWS_MAX`] to tasks that are.
const FLOWS_AHEAD_MAX: usize = FLOWS_MAX / 4;

/// How readily a task gets a new flow, instead of waiting in its group's overflow flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowAdmission {
    NotDue,
    Due,
    Always,
}

/// Returns when a task that has not started is dead-lettered. `max_age` counts only in a queue: an
/// HTTP task that is late is still delivered, unless its circuit breaker is open.
pub(crate) fn expiry_time(task: &Task, fields: &RoutingFields<'_>) -> Option<Time> {
    let expires = fields.expires_at.filter(|_| task.may_expire());
    let is_queued = matches!(fields.destination, RoutingDestination::Queue { .. });
    let age = fields.max_age.filter(|_| is_queued);
    expires
        .into_iter()
        .chain(age.map(|age| task.due.plus(age)))
        .min()
}

impl FlowTable {
    /// Updates the slot of a record that is not indexed at the moment. `admission` is `None` to
    /// decide by the task's stage and time.
    pub fn assign(&mut self, record: &mut TaskRecord, now: Time, admission: Option<FlowAdmission>) {
        let task = &record.task;
        if !self.enabled || matches!(task.stage, Stage::Running | Stage::Accepted) {
            return;
        }
        if task.stage.is_final() && !self.blocks_key(record) {
            record.extras.slot = None;
            record.release_key();
            return;
        }
        let is_waiting = task.stage.is_waiting();
        let holds_key = record.work().holds_key;
        let admission = match admission {
            Some(admission) => admission,
            None if !is_waiting || holds_key => FlowAdmission::Always,
            None if task.at <= now.max(self.watermark.0) => FlowAdmission::Due,
            None => FlowAdmission::NotDue,
        };
        let current = self.current_flow(record);
        let needs_fields = is_waiting || current.is_none();
        let fields = needs_fields
            .then(|| RoutingFields::of(&task.spec))
            .flatten();
        let flow = current.unwrap_or_else(|| self.admit(task, fields.as_ref(), admission));
        let expires_at = fields.filter(|_| is_waiting && !bugs::on(Bug::BacklogNeverExpires));
        let expires_at = expires_at.and_then(|fields| expiry_time(task, &fields));
        let ordered = |flow: &super::Flow| flow.descriptor.group.is_ordered();
        record.extras.slot = Some(FlowSlot {
            flow,
            overdue: is_waiting && task.at <= now,
            ordered: self.flows.get(&flow).is_some_and(ordered) && !bugs::on(Bug::RetryLosesOrder),
            expiry: expires_at.map(|at| (self.expiry_flow(&task.key.app), at.max(task.at))),
        });
        if holds_key && !self.can_hold(flow) {
            record.release_key();
            record.extras.slot.take_if(|_| record.task.stage.is_final());
        }
    }

    /// Returns a record's flow, if attempts can still be triggered from it.
    pub fn current_flow(&self, record: &TaskRecord) -> Option<FlowId> {
        let id = record.extras.slot?.flow;
        self.flows.get(&id)?.takes_attempts().then_some(id)
    }

    /// Returns the flow for a task by the current policies, and creates it if necessary.
    pub fn admit(
        &mut self,
        task: &Task,
        fields: Option<&RoutingFields<'_>>,
        admission: FlowAdmission,
    ) -> FlowId {
        let PolicyRoute {
            group: key,
            lane,
            destination,
            ..
        } = self.policies.route(&task.key.app, fields);
        let Some(group) = self.groups.get(&key) else {
            return self.create_flow(key, Some(lane), destination);
        };
        if let Some(id) = group.lanes.get(&Some(lane)) {
            return *id;
        }
        let overflow = group.overflow();
        let has_room =
            |flows_max| group.lanes.len() < GROUP_FLOWS_AHEAD_MAX && self.flows.len() < flows_max;
        let admitted = match admission {
            FlowAdmission::Always => true,
            FlowAdmission::NotDue => has_room(FLOWS_AHEAD_MAX),
            FlowAdmission::Due => {
                let waiting = overflow.and_then(|id| self.flows.get(&id));
                has_room(FLOWS_MAX)
                    || (waiting.is_none_or(|flow| flow.descriptor.backlog == 0)
                        && group.lanes.len() < GROUP_ACTIVE_FLOWS_MAX
                        && self.flows.len() < FLOWS_MAX)
            }
        };
        match (admitted, overflow) {
            (true, _) => self.create_flow(key, Some(lane), destination),
            (false, Some(overflow)) => overflow,
            (false, None) if key.kind == FlowGroupKind::Default => {
                self.create_flow(key, None, app_destination(&task.key.app))
            }
            (false, None) => self.create_flow(key, None, destination),
        }
    }

    fn expiry_flow(&mut self, app: &Arc<str>) -> FlowId {
        let key = FlowGroupKey {
            queue: None,
            app: app.clone(),
            kind: FlowGroupKind::Expiry,
        };
        let existing = self
            .groups
            .get(&key)
            .and_then(|group| group.members.first());
        (existing.copied()).unwrap_or_else(|| self.create_flow(key, Some(0), 0))
    }

    fn create_flow(&mut self, group: FlowGroupKey, lane: Option<u64>, destination: u64) -> FlowId {
        let id = self.next_id;
        self.next_id.0 += 1;
        let descriptor = FlowDescriptor {
            group: Arc::new(group),
            lane,
            destination,
            retired: false,
            waiting: 0,
            backlog: 0,
        };
        self.insert_flow(id, descriptor);
        self.prune_candidates.push(id);
        id
    }
}
