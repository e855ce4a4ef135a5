//! Assigns each unfinished task to a flow. Deterministic: it reads only replicated state.

use std::sync::Arc;

use super::policies::PolicyRoute;
use super::{Flow, FlowAdmission, FlowTable};
use crate::bugs::{self, Bug};
use crate::model::{RoutingDestination, RoutingFields, Stage, Task, Time};
use crate::state::record::flow_descriptor::{FlowDescriptor, FlowGroupKey, FlowGroupKind};
use crate::state::record::flow_index::{FlowId, FlowSlot};
use crate::state::record::flow_scope::FlowGroup;
use crate::state::record::task::TaskRecord;

/// Returns the group of an application's expiry flow, whose destination and lane are 0.
pub(super) fn expiry_group(app: &Arc<str>) -> FlowGroupKey {
    FlowGroupKey {
        queue: None,
        app: app.clone(),
        kind: FlowGroupKind::Expiry,
    }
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
        let flow = match current {
            Some(current) if is_waiting => self.change_lane(current, task, fields.as_ref()),
            Some(current) => current,
            None => self.admit(task, fields.as_ref(), admission),
        };
        let expires_at = fields.filter(|_| is_waiting && !bugs::on(Bug::BacklogNeverExpires));
        let expires_at = expires_at.and_then(|fields| expiry_time(task, &fields));
        let ordered =
            (self.flows.get(&flow)).is_some_and(|flow| flow.descriptor.group.is_ordered());
        record.extras.slot = Some(FlowSlot {
            flow,
            overdue: is_waiting && task.at <= now,
            ordered: ordered && !bugs::on(Bug::RetryLosesOrder),
            expiry: expires_at.map(|at| (self.expiry_flow(&task.key.app), at.max(task.at))),
        });
        if holds_key && !self.can_hold(flow) {
            record.release_key();
            record.extras.slot.take_if(|_| record.task.stage.is_final());
        }
    }

    /// Returns the lane for the retries of the tasks in `lane`, or the other way round.
    ///
    /// Nodes hold retries back for much longer than first attempts. In one flow they would fill the
    /// window, and keep the untried tasks on disk.
    pub(super) fn paired_lane(&self, group: &FlowGroupKey, lane: u64) -> Option<u64> {
        let is_unordered_delivery = matches!(
            group.kind,
            FlowGroupKind::Default | FlowGroupKind::Endpoint { ordered: false, .. }
        );
        let is_paired =
            self.has_isolation && is_unordered_delivery && !bugs::on(Bug::RetriesFillWindow);
        is_paired.then_some(!lane)
    }

    /// Returns the flow in which a task of flow `id` waits from now on.
    fn change_lane(
        &mut self,
        id: FlowId,
        task: &Task,
        fields: Option<&RoutingFields<'_>>,
    ) -> FlowId {
        let is_paired = |flow: &Flow| self.paired_lane(&flow.descriptor.group, 0).is_some();
        let Some(current) = self.flows.get(&id).filter(|flow| is_paired(flow)) else {
            return id;
        };
        let failures = current.history.failures;

        // A task stays in its bucket, or it would escape that flow's deferrals.
        let route = self.policies.route(&task.key.app, fields);
        let lane = match self.bucket_lane_of(current) {
            Some(bucket) => self.lane_for_attempt(task, &route, bucket),
            None => self.choose_lane(task, &route),
        };
        let id = self.flow_of_lane(&route, lane, FlowAdmission::Always);

        // Both flows have the same receiver, so a new one need not find out again that it is failing.
        if let Some(flow) = self.flows.get_mut(&id).filter(|flow| flow.is_empty()) {
            flow.history.failures = failures;
        }
        id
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
        let route = self.policies.route(&task.key.app, fields);
        let lane = self.choose_lane(task, &route);
        self.flow_of_lane(&route, lane, admission)
    }

    /// Returns the lane of the task's key or path class, or that of its bucket.
    fn choose_lane(&self, task: &Task, route: &PolicyRoute) -> u64 {
        let lane = self.lane_for_attempt(task, route, route.lane);
        let Some(bucket) = self.bucket_lane(route) else {
            return lane;
        };
        let bucket = self.lane_for_attempt(task, route, bucket);

        let flow_of = |lane| {
            let id = self.find((&route.group, route.destination), Some(lane))?;
            self.flows.get(&id)
        };

        // In the flow of its class, the task could overtake those that wait in its bucket.
        let has_earlier_tasks = flow_of(bucket).is_some_and(|flow| flow.descriptor.waiting > 0);
        if has_earlier_tasks || flow_of(lane).is_some_and(|class| self.is_class_full(class)) {
            bucket
        } else {
            lane
        }
    }

    /// Returns `lane`, or the one that is paired with it if the task waits for a retry.
    fn lane_for_attempt(&self, task: &Task, route: &PolicyRoute, lane: u64) -> u64 {
        let is_retry = task.error.is_some() && !task.stage.is_final();
        match self.paired_lane(&route.group, lane) {
            Some(paired) if is_retry => paired,
            _ => lane,
        }
    }

    fn flow_of_lane(&mut self, route: &PolicyRoute, lane: u64, admission: FlowAdmission) -> FlowId {
        self.find((&route.group, route.destination), Some(lane))
            .or_else(|| self.overflow_for(route, admission))
            .unwrap_or_else(|| self.create_flow(&route.group, route.destination, Some(lane)))
    }

    fn expiry_flow(&mut self, app: &Arc<str>) -> FlowId {
        let key = expiry_group(app);
        (self.find((&key, 0), Some(0))).unwrap_or_else(|| self.create_flow(&key, 0, Some(0)))
    }

    /// Returns the group to which the current policies add flows.
    pub(super) fn current_group(&self, key: FlowGroupKey, destination: u64) -> FlowGroup {
        let layout = self.policies.layout(&key, destination);
        FlowGroup {
            destination,
            layout: layout.filter(|_| self.has_rows()).unwrap_or_default(),
            key: Arc::new(key),
        }
    }

    pub(super) fn create_flow(
        &mut self,
        key: &FlowGroupKey,
        destination: u64,
        lane: Option<u64>,
    ) -> FlowId {
        let id = self.next_id;
        self.next_id.0 += 1;
        let group = self.current_group(key.clone(), destination);
        let descriptor = FlowDescriptor {
            group: group.key,
            lane,
            destination,
            retired: false,
            waiting: 0,
            backlog: 0,
        };
        self.add_flow(id, Flow::new(descriptor, group.layout));
        id
    }
}
