//! Flows: from feature level 10, each unfinished task belongs to one, and the leader triggers each
//! flow only as far as it has credit. A task that cannot run stays on disk, untouched.
//!
//! ```text
//! group (application, policy)        flows
//! origin without an endpoint         one per path class
//! handlers                           one per handler
//! endpoint                           one per key, or per path class for tasks without a key
//! queue and priority                 one per key
//! notifications                      one per rule and webhook
//! ```
//!
//! A large path class whose URLs have ids is spread over further flows (`buckets.rs`).
//!
//! There can be any number of flows. Each is a row of the catalog, and memory holds only those that
//! have open attempts, have changed recently or can run soon (`residency.rs`). The leader finds the
//! others through `lines.rs`, and `room.rs` bounds how many have triggered attempts. Below feature
//! level 15, all flows are in memory and their number is capped (`capped.rs`).
//!
//! A change of policy *retires* the affected flows, and the leader moves their tasks to new ones. It
//! does the same for *unassigned* tasks, which date from before level 10.
//!
//! A due task that waits is part of its flow's *backlog*, and queries report it as `Triggered`. To
//! count these tasks without rewriting them, a replicated *watermark* moves through the index.

mod assignment;
#[cfg(test)]
mod audit;
mod backlog;
mod buckets;
pub mod capped;
mod credit;
mod drain_meter;
pub mod failing;
mod flow;
mod index_scans;
mod key_holders;
mod lane_index;
pub mod lines;
mod membership;
pub mod policies;
mod prefetch;
pub mod read_ahead;
mod residency;
mod retirement;
pub mod room;
pub mod run_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::capacity::Capacity;
use crate::model::{NodeId, Time};
use crate::state::record::catalog_changes::{FlowSummary, add_totals};
use crate::state::record::flow_descriptor::{FlowGroupKey, StoredFlows, flows_hash};
use crate::state::record::flow_index::{FIRST_POSITION, FlowId, Position};
use crate::state::record::flow_scope::{FlowScope, FlowTotals};
use crate::state::record::state_hash::StateHash;
use crate::state::record::{Memo, Memos};
use capped::CappedGroups;
use drain_meter::DrainMeter;
use lane_index::LaneIndex;
use lines::Lines;
use policies::Policies;
use read_ahead::ReadAhead;
use retirement::RetiredScopes;
use room::Room;
use run_queue::{RunQueue, Wakeup};

pub(crate) use assignment::expiry_time;
pub use backlog::EndpointBacklog;
pub(crate) use backlog::{ResidentBacklog, app_scopes};
pub(crate) use capped::FlowAdmission;
pub(crate) use credit::CreditHistory;
pub(crate) use flow::{Flow, FlowMap};
pub(crate) use index_scans::WatermarkStep;

/// The capacities of flows that affect the state machine's results at the current feature level.
pub(crate) const REPLICATED_CAPACITIES: [&Capacity; 5] = [
    &buckets::CLASS_TASKS,
    &index_scans::WATERMARK_STEP,
    &credit::WINDOW_MAX,
    &credit::BUDGET,
    &room::ACTIVE_FLOWS,
];

/// The tasks from before feature level 10 that have no flow yet.
#[derive(Debug, Default)]
pub(crate) struct Unassigned {
    /// The waiting ones that the store may not list yet.
    recent: BTreeSet<Position>,
    pub ahead: ReadAhead,
    pub triggered: usize,
}

/// The flows in memory, and the counts that are derived from the tasks of all flows.
pub(crate) struct FlowTable {
    /// Whether the cluster has reached `Level::FLOWS`.
    pub enabled: bool,
    /// Whether the cluster had reached `Level::ISOLATION` before the current log entry.
    pub has_isolation: bool,
    /// `None` from feature level 15.
    capped: Option<CappedGroups>,
    next_id: FlowId,
    /// See [`StoredFlows::watermark`].
    pub watermark: Position,
    pub flows: FlowMap,
    lanes: LaneIndex,
    /// The number of flows, in memory or not.
    pub count: u64,
    /// How many of them are overflow flows.
    pub overflows: u64,
    /// The retired ones among `flows`.
    pub retired: BTreeSet<FlowId>,
    retired_scopes: RetiredScopes,
    touched: TouchedFlows,
    pub policies: Policies,
    /// The memos that the current log entry has written or deleted. `prepare` has loaded flows by
    /// the old policies, so the new ones take effect at the end of the entry.
    new_policies: Vec<(Arc<str>, Option<Memo>)>,
    pub unassigned: Unassigned,
    /// The triggered attempts that a newer submit replaces, unless they have started.
    pub superseded: BTreeSet<Position>,
    /// The size of all backlogs.
    pub backlog: u64,
    triggered: usize,
    triggered_by_app: BTreeMap<Arc<str>, usize>,
    /// For each limited endpoint, the number of open attempts on each node.
    pub owners: BTreeMap<Arc<FlowGroupKey>, BTreeMap<NodeId, usize>>,
    pub room: Room,

    // The remaining fields are local to this node.
    unsaved: UnsavedFlows,
    /// The first flow that the current pass of evictions has yet to examine.
    eviction_cursor: Option<FlowId>,
    pub run_queue: RunQueue,
    pub lines: Lines,
    /// A lower bound on the due time of the first task that the watermark has yet to count.
    pub next_uncounted: Option<Time>,
    /// Under backpressure, no event only moves the watermark before this time.
    pub counting_paused_until: Time,
    /// Until when the tasks that are not due yet have used up the rate for re-indexing.
    pub reindexed_until: Time,
    cache: CacheBudget,
    drained: BTreeMap<(Arc<str>, Arc<str>), DrainMeter>,
}

/// The flows that the current log entry has changed.
#[derive(Default)]
struct TouchedFlows(Vec<FlowId>);

impl TouchedFlows {
    /// Returns a flow that is about to change.
    fn add<'a>(&mut self, flows: &'a mut FlowMap, id: FlowId) -> Option<&'a mut Flow> {
        // Replicas would diverge by the content of their caches.
        debug_assert!(flows.contains_key(&id), "`prepare` did not load {id:?}");
        let flow = flows.get_mut(&id)?;
        if !std::mem::replace(&mut flow.is_touched, true) {
            self.0.push(id);
        }
        Some(flow)
    }
}

/// What has changed since the latest checkpoint began.
struct UnsavedFlows {
    /// Those that are not in memory are deleted.
    flows: BTreeSet<FlowId>,
    /// The flows from this one on were created since then.
    first_new: FlowId,
    /// Differences from the catalog. Below feature level 15, they are the totals themselves.
    totals: BTreeMap<FlowScope, FlowTotals>,
}

/// The limits and the size of all [`ReadAhead`] caches.
#[derive(Default)]
struct CacheBudget {
    /// Later positions are not cached in advance.
    until: Time,
    entries_max: usize,
    entries: usize,
    /// The last flow that the current pass of loading has visited.
    cursor: Option<FlowId>,
}

impl FlowTable {
    /// Restores the table from a checkpoint. `summary` is `None` below feature level 15. The caller
    /// must add the tasks with open attempts, and then call [`FlowTable::finish_opening`].
    pub fn open(
        stored: StoredFlows,
        summary: Option<FlowSummary>,
        memos: &Memos,
        enabled: bool,
    ) -> FlowTable {
        let capped = summary.is_none().then(CappedGroups::default);
        let summary = summary.unwrap_or_default();
        let mut table = FlowTable {
            enabled,
            has_isolation: false,
            capped,
            next_id: stored.next_id,
            watermark: stored.watermark,
            flows: BTreeMap::new(),
            lanes: LaneIndex::default(),
            count: summary.count,
            overflows: summary.overflows,
            retired: BTreeSet::new(),
            retired_scopes: RetiredScopes::from_iter(summary.retired),
            touched: TouchedFlows::default(),
            policies: Policies::default(),
            new_policies: Vec::new(),
            unassigned: Unassigned::default(),
            superseded: BTreeSet::new(),
            backlog: summary.backlog,
            triggered: 0,
            triggered_by_app: BTreeMap::new(),
            owners: BTreeMap::new(),
            room: Room::default(),
            unsaved: UnsavedFlows {
                flows: BTreeSet::new(),
                first_new: stored.next_id,
                totals: BTreeMap::new(),
            },
            eviction_cursor: None,
            run_queue: RunQueue::default(),
            lines: Lines::default(),
            next_uncounted: enabled.then_some(FIRST_POSITION.0),
            counting_paused_until: Time(0),
            reindexed_until: Time(0),
            cache: CacheBudget::default(),
            drained: BTreeMap::new(),
        };
        if enabled {
            table.unassigned.ahead = ReadAhead::unloaded();
        }
        for (name, memo) in memos {
            table.policies.update(name, Some(memo));
        }
        for (id, descriptor) in stored.flows {
            let is_waiting = descriptor.waiting > 0;
            table.add_flow(id, Flow::new(descriptor, 0));
            if is_waiting && !bugs::on(Bug::WheelNotRebuilt) {
                table.wake(id);
            }
        }
        table
    }

    pub fn finish_opening(&mut self, now: Time) {
        self.count_touched(now);
        self.unsaved.flows.clear();
    }

    /// Returns whether flows are rows of the catalog, as they are from feature level 15.
    pub fn has_rows(&self) -> bool {
        self.capped.is_none()
    }

    /// Returns whether all flows are in memory.
    pub fn is_complete(&self) -> bool {
        self.flows.len() as u64 == self.count
    }

    /// Returns what a checkpoint's header saves.
    pub fn stored(&self) -> (StoredFlows, Option<FlowSummary>) {
        let mut stored = StoredFlows {
            next_id: self.next_id,
            watermark: self.watermark,
            flows: Vec::new(),
        };
        if !self.has_rows() {
            let flows = self.flows.iter();
            stored.flows = flows.map(|(id, f)| (*id, f.descriptor.clone())).collect();
        }
        let summary = self.has_rows().then(|| FlowSummary {
            count: self.count,
            overflows: self.overflows,
            backlog: self.backlog,
            retired: self.retired_scopes.iter().cloned().collect(),
        });
        (stored, summary)
    }

    pub fn hash(&self) -> StateHash {
        flows_hash(self.next_id, self.watermark)
    }

    /// Returns the flow in memory that takes the new tasks of a lane.
    pub fn find(&self, group: (&FlowGroupKey, u64), lane: Option<u64>) -> Option<FlowId> {
        self.lanes.candidates(group, lane).find(|id| {
            let flow = self.flows.get(id).map(|flow| &flow.descriptor);
            flow.is_some_and(|flow| !flow.retired && *flow.group == *group.0)
        })
    }

    /// Returns the flows in memory that have this destination.
    pub fn of_destination(&self, destination: u64) -> impl Iterator<Item = (FlowId, &Flow)> {
        let ids = self.lanes.of_destination(destination);
        ids.filter_map(|id| Some((id, &**self.flows.get(&id)?)))
    }

    /// Adds a flow that no count includes yet.
    fn add_flow(&mut self, id: FlowId, flow: Flow) {
        self.count += 1;
        self.overflows += u64::from(flow.descriptor.lane.is_none());
        self.backlog += flow.descriptor.backlog;
        if let Some(capped) = &mut self.capped {
            capped.add(&flow.descriptor);
        }
        self.insert_in_memory(id, flow);
        self.touched.add(&mut self.flows, id);
    }

    fn insert_in_memory(&mut self, id: FlowId, flow: Flow) {
        self.lanes.insert(id, &flow.descriptor);
        if flow.descriptor.retired {
            self.retired.insert(id);
        }
        self.flows.insert(id, Box::new(flow));
    }

    fn remove_from_memory(&mut self, id: FlowId) -> Option<Box<Flow>> {
        let mut flow = self.flows.remove(&id)?;
        self.run_queue.set(id, &mut flow, Wakeup::Task);
        self.lanes.remove(id, &flow.descriptor);
        self.retired.remove(&id);
        self.cache.entries -= flow.ahead.len();
        Some(flow)
    }

    /// Completes a log entry whose timestamp is `now`.
    pub fn finish_entry(&mut self, now: Time) {
        self.count_touched(now);
        for (name, memo) in std::mem::take(&mut self.new_policies) {
            self.apply_policy(&name, memo.as_ref());
        }
        self.run_queue.sweep(&self.flows);
        self.room.expire_demand(now);
    }

    /// Updates the totals and the room for the changed flows, and deletes the empty ones.
    fn count_touched(&mut self, now: Time) {
        for id in std::mem::take(&mut self.touched.0) {
            let Some(flow) = self.flows.get_mut(&id) else {
                continue;
            };
            flow.is_touched = false;
            let is_empty = flow.is_empty();
            let totals = if is_empty {
                FlowTotals::default()
            } else {
                flow.totals()
            };
            let change = totals - std::mem::replace(&mut flow.counted, totals);
            if change != FlowTotals::default() {
                let scopes = flow.group().scopes();
                scopes.for_each(|scope| add_totals(&mut self.unsaved.totals, scope, change));
            }
            if self.room.update(id, flow, now) {
                self.lines.on_room_freed(flow);
            }
            if self.has_rows() {
                self.unsaved.flows.insert(id);
            }
            if is_empty {
                self.delete_flow(id);
            }
        }
    }

    fn delete_flow(&mut self, id: FlowId) {
        let Some(flow) = self.remove_from_memory(id) else {
            return;
        };
        self.count -= 1;
        self.overflows -= u64::from(flow.descriptor.lane.is_none());
        if id >= self.unsaved.first_new {
            self.unsaved.flows.remove(&id);
        }
        match &mut self.capped {
            Some(capped) => capped.remove(&flow.descriptor),
            None if flow.descriptor.retired => {
                self.retired_scopes.recheck(flow.group().policy_scope())
            }
            None => {}
        }
    }

    fn wake(&mut self, id: FlowId) {
        if let Some(flow) = self.flows.get_mut(&id) {
            self.run_queue.set(id, flow, Wakeup::Turn);
        }
    }

    /// Wakes the flows that a pause of `app` has blocked.
    pub fn resume(&mut self, app: &str) {
        if bugs::on(Bug::BacklogNotWoken) {
            return;
        }
        for (id, flow) in &mut self.flows {
            if flow.wakeup == Wakeup::Resume && *flow.descriptor.group.app == *app {
                self.run_queue.set(*id, flow, Wakeup::Turn);
            }
        }
        self.lines.rewind(&self.flows);
    }
}
