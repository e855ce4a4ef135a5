//! Moves flows between memory and the catalog, from feature level 15.
//!
//! A flow stays in memory while it has open attempts, and until a checkpoint has written its latest
//! change. The row of any other flow is therefore up to date, and its group's line lists it. Which
//! flows are in memory has no effect on the state machine's results.

use std::ops::Bound;

use super::run_queue::Wakeup;
use super::{Flow, FlowTable};
use crate::bugs::{self, Bug};
use crate::capacity::Capacity;
use crate::model::limits::FLOWS_CACHED;
use crate::model::{Span, Time};
use crate::state::record::catalog_changes::{CatalogChanges, ChangedFlow};
use crate::state::record::flow_index::{FIRST_POSITION, FlowId};
use crate::state::record::flow_row::{FlowRow, LineKind};
use crate::state::record::flow_scope::{FlowGroup, FlowScope, FlowTotals};
use crate::state::store::{Catalog, StoreFault, StoreResult};
use crate::state::table::Table;

pub(super) const CACHED: Capacity = Capacity::new("cached flows", FLOWS_CACHED, 0..=8);
/// The number of flows that one step of evictions examines. Takes a few milliseconds.
const EVICTION_STEP: Capacity = Capacity::new("eviction step", 4_096, 4..=64);
/// A flow is kept if its first task is due within this many milliseconds, before or after now.
const KEPT_WITHIN_MS: Capacity = Capacity::new("flows kept within", 1_000, 0..=100);

impl FlowTable {
    /// Moves the changes since the latest checkpoint began to `changes`.
    pub fn take_changes(&mut self, changes: &mut CatalogChanges) {
        let first_new = std::mem::replace(&mut self.unsaved.first_new, self.next_id);
        if !self.has_rows() {
            return;
        }
        let changed = |flow: &Flow| ChangedFlow {
            row: flow.to_row(),
            first: flow.ahead.lower_bound().unwrap_or(FIRST_POSITION),
        };
        let ids = std::mem::take(&mut self.unsaved.flows).into_iter();
        changes.flows =
            (ids.map(|id| (id, self.flows.get(&id).map(|flow| changed(flow))))).collect();
        changes.first_new_flow = Some(first_new);
        changes.totals = std::mem::take(&mut self.unsaved.totals);
    }

    /// Returns the number of flows and scopes that the next checkpoint has to write.
    pub fn unsaved(&self) -> usize {
        if self.has_rows() {
            self.unsaved.flows.len() + self.unsaved.totals.len()
        } else {
            0
        }
    }

    /// Called when reads have switched to a new checkpoint.
    pub fn on_checkpoint(&mut self) {
        self.lines.rewind(&self.flows);
        self.eviction_cursor = self.has_rows().then_some(FlowId::FIRST);
    }

    /// Returns whether the catalog may hold flows that are not in memory. Unlike
    /// [`FlowTable::is_complete`], this is the same on all replicas.
    pub fn exceeds_cache(&self) -> bool {
        self.has_rows() && self.count > CACHED.get() as u64
    }

    /// Adds a flow from the catalog, and returns what it waits for.
    fn insert_row(&mut self, id: FlowId, row: FlowRow) -> Wakeup {
        let ready = row.listed_at(LineKind::Ready);
        let needs_turn = row.has_attempts;
        let retired = self.is_retired(&row.group);
        let flow = Flow::from_row(row, retired);
        let wakeup = match ready {
            _ if retired || needs_turn => Wakeup::Turn,
            Some(at) => Wakeup::Time(flow.wakeup_time(at)),
            None => Wakeup::Load(0),
        };
        self.insert_in_memory(id, flow);
        wakeup
    }

    pub fn set_wakeup(&mut self, id: FlowId, wakeup: Wakeup) {
        if let Some(flow) = self.flows.get_mut(&id) {
            self.run_queue.set(id, flow, wakeup);
        }
    }
}

impl Table {
    pub(crate) fn catalog(&self) -> Catalog<'_> {
        Catalog(&*self.store)
    }

    /// Returns whether the catalog's row of a flow is not up to date, or will not be after the
    /// running checkpoint.
    fn is_unsaved(&self, id: FlowId) -> bool {
        let frozen = self.frozen.as_ref();
        self.flows.unsaved.flows.contains(&id)
            || frozen.is_some_and(|layer| layer.catalog.flows.contains_key(&id))
    }

    /// Returns whether a flow that the catalog lists still exists, and is not in memory.
    pub(crate) fn is_only_stored(&self, id: FlowId) -> bool {
        !self.flows.flows.contains_key(&id) && !self.is_unsaved(id)
    }

    fn stored_row(&self, id: FlowId) -> StoreResult<Option<FlowRow>> {
        if self.flows.is_complete() || !self.is_only_stored(id) {
            return Ok(None);
        }
        let missing = || StoreFault(format!("flow {} is not in the store", id.0));
        self.catalog().flow(id)?.ok_or_else(missing).map(Some)
    }

    /// Reads a flow into memory, unless it is there or deleted. The caller must then set the wakeup
    /// that this returns, or give the flow a turn.
    pub(crate) fn read_flow(&mut self, id: FlowId) -> StoreResult<Option<Wakeup>> {
        let row = self.stored_row(id)?;
        Ok(row.map(|row| self.flows.insert_row(id, row)))
    }

    pub(crate) fn prefetch_flow(&mut self, id: FlowId) -> StoreResult<()> {
        if let Some(wakeup) = self.read_flow(id)? {
            self.flows.set_wakeup(id, wakeup);
        }
        Ok(())
    }

    /// Reads all flows at startup if they fit in the cache, so that look-ups need not ask the store.
    pub(crate) fn prefetch_all_flows(&mut self) -> StoreResult<()> {
        if self.flows.is_complete() || self.flows.exceeds_cache() {
            return Ok(());
        }
        for (id, row) in self.catalog().all_flows()? {
            let wakeup = self.flows.insert_row(id, row);
            if !bugs::on(Bug::WheelNotRebuilt) {
                self.flows.set_wakeup(id, wakeup);
            }
        }
        Ok(())
    }

    /// Passes a flow to `read`, without keeping it in memory.
    pub(crate) fn with_flow<T>(
        &self,
        id: FlowId,
        read: impl FnOnce(&Flow) -> T,
    ) -> StoreResult<Option<T>> {
        let stored = self.stored_row(id)?.map(|row| {
            let retired = self.flows.is_retired(&row.group);
            Flow::from_row(row, retired)
        });
        let resident = self.flows.flows.get(&id).map(Box::as_ref);
        Ok(stored.as_ref().or(resident).map(read))
    }

    /// Returns the flow that takes the new tasks of a lane, in memory or not.
    pub(crate) fn find_flow(
        &self,
        group: &FlowGroup,
        lane: Option<u64>,
    ) -> StoreResult<Option<FlowId>> {
        let found = self.flows.find((&group.key, group.destination), lane);
        if found.is_some() || self.flows.is_complete() {
            return Ok(found);
        }
        self.stored_flow_of_lane(group, lane)
    }

    pub(super) fn stored_flow_of_lane(
        &self,
        group: &FlowGroup,
        lane: Option<u64>,
    ) -> StoreResult<Option<FlowId>> {
        let stored = self.catalog().flow_of_lane(group, lane)?;
        Ok(stored.filter(|id| self.is_only_stored(*id)))
    }

    pub(crate) fn flow_totals(&self, scope: &FlowScope) -> StoreResult<FlowTotals> {
        Ok(self.catalog().scope(scope)?.totals + self.unsaved_totals(scope))
    }

    pub(super) fn unsaved_totals(&self, scope: &FlowScope) -> FlowTotals {
        let frozen = self.frozen.as_ref();
        let frozen = frozen.and_then(|layer| layer.catalog.totals.get(scope));
        let changes = frozen
            .into_iter()
            .chain(self.flows.unsaved.totals.get(scope));
        changes.fold(FlowTotals::default(), |sum, change| sum + *change)
    }

    /// Runs one step of the pass that follows each checkpoint and evicts the flows beyond the cache.
    pub(crate) fn evict_flows(&mut self, now: Time) {
        let within = Span(KEPT_WITHIN_MS.get() as u64);
        for _ in 0..EVICTION_STEP.get() {
            let flows = &mut self.flows;
            let from = flows.eviction_cursor.take();
            let Some(from) = from.filter(|_| flows.flows.len() > CACHED.get()) else {
                return;
            };
            let mut rest = flows.flows.range((Bound::Included(from), Bound::Unbounded));
            let Some((&id, flow)) = rest.next() else {
                return;
            };
            flows.eviction_cursor = Some(FlowId(id.0 + 1));
            let first = flow.ahead.lower_bound();
            if first.is_none_or(|(at, _)| at.since(now).max(now.since(at)) >= within) {
                self.evict_flow(id);
            }
        }
    }

    /// Evicts a flow, unless it has to stay in memory.
    pub(crate) fn evict_flow(&mut self, id: FlowId) {
        let has_attempts = self
            .flows
            .flows
            .get(&id)
            .is_some_and(|flow| flow.has_attempts());
        let is_unsaved = self.is_unsaved(id) && !bugs::on(Bug::UnsavedFlowEvicted);
        if has_attempts || is_unsaved || !self.flows.has_rows() {
            return;
        }
        if let Some(flow) = self.flows.remove_from_memory(id)
            && !bugs::on(Bug::EvictedFlowForgotten)
        {
            self.flows.lines.revisit(id, &flow);
        }
    }
}
