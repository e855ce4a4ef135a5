//! The rules below feature level 15, where all flows are in memory and in each checkpoint's header.
//! They remain to replay old logs, and to run until the last node is upgraded.
//!
//! The number of flows is capped there. Tasks that get no flow of their own wait in their group's
//! *overflow* flow, from which the leader promotes them when they are due.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::policies::{OutdatedFlows, PolicyRoute, app_destination};
use super::{Flow, FlowTable};
use crate::bugs::{self, Bug};
use crate::capacity::Capacity;
use crate::model::Time;
use crate::model::limits::{FLOWS_MAX, GROUP_ACTIVE_FLOWS_MAX, GROUP_FLOWS_AHEAD_MAX};
use crate::state::record::flow_descriptor::{FlowDescriptor, FlowGroupKey, FlowGroupKind};
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_scope::{FlowTotals, RETIRED_LAYOUT};

const FLOWS: Capacity = Capacity::new("capped flows", FLOWS_MAX, 8..=32);
const GROUP_FLOWS_AHEAD: Capacity =
    Capacity::new("capped flows ahead", GROUP_FLOWS_AHEAD_MAX, 2..=4);
/// Tasks that are not due get new flows only within this fraction of [`FLOWS`].
const AHEAD_DIVISOR: usize = 4;

/// How readily a task gets a new flow, instead of waiting in its group's overflow flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlowAdmission {
    NotDue,
    Due,
    Always,
}

/// The number of flows with each key, whatever their destination.
#[derive(Default)]
pub(super) struct CappedGroups(BTreeMap<Arc<FlowGroupKey>, GroupSize>);

#[derive(Clone, Copy, Default)]
struct GroupSize {
    flows: usize,
    /// Those that are not retired.
    lanes: usize,
}

impl CappedGroups {
    pub fn add(&mut self, flow: &FlowDescriptor) {
        let size = self.0.entry(flow.group.clone()).or_default();
        size.flows += 1;
        size.lanes += usize::from(!flow.retired);
    }

    pub fn remove(&mut self, flow: &FlowDescriptor) {
        if let Some(size) = self.0.get_mut(&flow.group) {
            size.flows -= 1;
            size.lanes -= usize::from(!flow.retired);
            if size.flows == 0 {
                self.0.remove(&flow.group);
            }
        }
    }
}

impl FlowTable {
    /// Returns the overflow flow for a task whose lane has no flow, unless it may create one.
    pub(super) fn overflow_for(
        &mut self,
        route: &PolicyRoute,
        admission: FlowAdmission,
    ) -> Option<FlowId> {
        let key = &route.group;
        let lanes = self.capped.as_ref()?.0.get(key)?.lanes;
        let destination = match key.kind {
            FlowGroupKind::Default => app_destination(&key.app),
            _ => route.destination,
        };
        let overflow = self.find((key, destination), None);
        let has_room = |flows_max| lanes < GROUP_FLOWS_AHEAD.get() && self.flows.len() < flows_max;
        let admitted = match admission {
            FlowAdmission::Always => true,
            FlowAdmission::NotDue => has_room(FLOWS.get() / AHEAD_DIVISOR),
            FlowAdmission::Due => {
                let waiting = overflow.and_then(|id| self.flows.get(&id));
                has_room(FLOWS.get())
                    || (waiting.is_none_or(|flow| flow.descriptor.backlog == 0)
                        && lanes < GROUP_ACTIVE_FLOWS_MAX
                        && self.flows.len() < FLOWS.get())
            }
        };
        (!admitted).then(|| overflow.unwrap_or_else(|| self.create_flow(key, destination, None)))
    }

    /// Returns how many tasks the leader may promote from an overflow flow. There is no limit from
    /// feature level 15, so the overflow flows that are left then drain.
    pub fn promotions_allowed(&self, overflow: &Flow) -> usize {
        if self.has_rows() {
            return usize::MAX;
        }
        let active = self.room.active_with_key(&overflow.descriptor.group);
        (GROUP_ACTIVE_FLOWS_MAX.saturating_sub(active))
            .min(FLOWS.get().saturating_sub(self.flows.len()))
    }

    pub(super) fn retire_capped(&mut self, outdated: &OutdatedFlows) {
        let is_outdated = |flow: &FlowDescriptor| {
            let key = &flow.group;
            match outdated {
                OutdatedFlows::Queue(name) => key.queue.as_ref() == Some(name),
                OutdatedFlows::Endpoint { app, name } => {
                    key.app == *app && key.endpoint() == Some(name)
                }
                OutdatedFlows::Default { app, destination } => {
                    key.app == *app
                        && key.kind == FlowGroupKind::Default
                        && (flow.lane.is_none() || flow.destination == *destination)
                }
            }
        };
        let flows = self.flows.iter().map(|(id, flow)| (*id, &flow.descriptor));
        let flows = flows.filter(|(_, flow)| !flow.retired && is_outdated(flow));
        for (id, key) in Vec::from_iter(flows.map(|(id, flow)| (id, flow.group.clone()))) {
            if let Some(size) = self.capped.as_mut().and_then(|c| c.0.get_mut(&key))
                && !bugs::on(Bug::ReindexSkipped)
            {
                size.lanes -= 1;
                self.set_retired(id, true);
            }
        }
    }

    /// Switches to feature level 15, at the end of a log entry. The next checkpoint writes every
    /// flow as a row.
    pub fn remove_cap(&mut self, now: Time) {
        self.capped = None;
        self.unsaved.totals.clear();
        self.room = Default::default();
        for (id, flow) in &mut self.flows {
            let descriptor = &flow.descriptor;
            let layout = (self.policies).layout(&descriptor.group, descriptor.destination);
            flow.layout = layout
                .filter(|_| !descriptor.retired)
                .unwrap_or(RETIRED_LAYOUT);
            if descriptor.retired {
                self.retired_scopes.insert(flow.group().policy_scope());
            }
            flow.counted = FlowTotals::default();
            self.touched.0.push(*id);
        }
        self.count_touched(now);
    }
}
