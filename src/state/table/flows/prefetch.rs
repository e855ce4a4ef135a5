//! Reads the flows that a log entry may touch, because the state machine takes a flow that is not in
//! memory for one that does not exist.

use std::sync::Arc;

use super::assignment::expiry_group;
use crate::bugs::{self, Bug};
use crate::model::{RoutingFields, Seq};
use crate::state::record::flow_descriptor::FlowGroupKey;
use crate::state::store::StoreResult;
use crate::state::table::Table;

impl Table {
    /// Reads the flows that a task of `app` with this spec would join.
    pub(crate) fn prefetch_route(&mut self, app: &Arc<str>, spec: &[u8]) -> StoreResult<()> {
        if self.flows.is_complete() {
            return Ok(());
        }
        let fields = RoutingFields::of(spec);
        let route = self.flows.policies.route(app, fields.as_ref());
        let group = (&route.group, route.destination);

        let mut lanes = [Some(route.lane), self.flows.bucket_lane(&route)];
        if bugs::on(Bug::BucketNotLoaded) {
            lanes[1] = None;
        }
        for lane in lanes.into_iter().flatten() {
            self.prefetch_lane(group, lane)?;
            self.prefetch_paired_lane(group, lane)?;
        }
        self.prefetch_expiry_flow(app, fields.as_ref())
    }

    /// Reads the flows that a task in memory is in, and those that it may move to until it finishes.
    pub(crate) fn prefetch_flows_of(&mut self, seq: Seq) -> StoreResult<()> {
        if self.flows.is_complete() {
            return Ok(());
        }
        let record = self.record(seq);
        let record = record.filter(|r| r.extras.slot.is_some() || !r.task.stage.is_final());
        let Some(record) = record else {
            return Ok(());
        };
        let slot = record.extras.slot;
        let app = record.task.key.app.clone();
        let spec = record.task.spec.clone();
        if let Some(slot) = slot {
            self.prefetch_flow(slot.flow)?;
            if let Some((expiry, _)) = slot.expiry {
                self.prefetch_flow(expiry)?;
            }
        }

        // Only the flow's own lanes matter, unless the task may yet move from its class to a bucket.
        let flow = slot.and_then(|slot| self.flows.flows.get(&slot.flow));
        if let Some(flow) = flow.filter(|flow| flow.takes_attempts())
            && !self.flows.may_overflow_to_bucket(flow)
            && let Some(lane) = flow.descriptor.lane
        {
            let group = flow.group();
            self.prefetch_paired_lane((&group.key, group.destination), lane)?;
            self.prefetch_expiry_flow(&app, RoutingFields::of(&spec).as_ref())
        } else {
            self.prefetch_route(&app, &spec)
        }
    }

    fn prefetch_expiry_flow(
        &mut self,
        app: &Arc<str>,
        fields: Option<&RoutingFields<'_>>,
    ) -> StoreResult<()> {
        if fields.is_some_and(|fields| fields.expires_at.is_some() || fields.max_age.is_some()) {
            self.prefetch_lane((&expiry_group(app), 0), 0)?;
        }
        Ok(())
    }

    fn prefetch_paired_lane(&mut self, group: (&FlowGroupKey, u64), lane: u64) -> StoreResult<()> {
        match self.flows.paired_lane(group.0, lane) {
            Some(paired) => self.prefetch_lane(group, paired),
            None => Ok(()),
        }
    }

    fn prefetch_lane(&mut self, group: (&FlowGroupKey, u64), lane: u64) -> StoreResult<()> {
        if self.flows.find(group, Some(lane)).is_some() || bugs::on(Bug::LaneNotLoaded) {
            return Ok(());
        }
        let group = self.flows.current_group(group.0.clone(), group.1);
        match self.stored_flow_of_lane(&group, Some(lane))? {
            Some(id) => self.prefetch_flow(id),
            None => Ok(()),
        }
    }

    /// Panics if the current log entry has created a flow for a lane that has one in the catalog.
    pub(crate) fn assert_no_duplicate_flows(&self) {
        let flows = &self.flows;
        let touched = flows.touched.0.iter().filter_map(|id| flows.flows.get(id));
        for flow in touched.filter(|flow| flow.counted.flows == 0 && !flows.is_complete()) {
            let stored = self.stored_flow_of_lane(&flow.group(), flow.descriptor.lane);
            assert!(
                !matches!(stored, Ok(Some(_))),
                "`prepare` did not load {stored:?} for {flow:?}"
            );
        }
    }
}
