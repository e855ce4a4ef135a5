//! Flows: from feature level 10, each unfinished task belongs to one, and the leader triggers each
//! flow only as far as it has credit. A task that cannot run stays on disk, untouched.
//!
//! ```text
//! group (application, policy)        flows
//! no endpoint                        one per origin and path class, and one per handler
//! endpoint                           one per key, or per path class for tasks without a key
//! queue and priority                 one per key
//! notifications                      one per rule and webhook
//! ```
//!
//! Flows are held in memory, so their number is bounded. Tasks that get no flow of their own wait in
//! their group's *overflow* flow, from which the leader promotes them when they are due. A change of
//! policy *retires* the affected flows, and the leader moves their tasks to new ones. It does the
//! same for *unassigned* tasks, which date from before level 10.
//!
//! A due task that waits is part of its flow's *backlog*, and queries report it as `Triggered`. To
//! count these tasks without rewriting them, a replicated *watermark* moves through the index.

mod assignment;
#[cfg(test)]
mod audit;
mod backlog;
mod credit;
pub mod failing;
mod index_scans;
mod key_holders;
mod membership;
pub mod policies;
pub mod read_ahead;
pub mod run_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::{NodeId, Seq, Time};
use crate::state::record::flow_descriptor::{
    FlowDescriptor, FlowGroupKey, FlowGroupKind, StoredFlows, flows_hash,
};
use crate::state::record::flow_index::{FIRST_POSITION, FlowId, Position};
use crate::state::record::state_hash::StateHash;
use crate::state::record::{Memo, Memos};
use backlog::DrainMeter;
use policies::{OutdatedFlows, Policies};
use read_ahead::ReadAhead;
use run_queue::{RunQueue, Wakeup};

pub(crate) use assignment::{FlowAdmission, expiry_time};
pub(crate) use backlog::AppBacklog;
pub use backlog::EndpointBacklog;
pub(crate) use credit::CreditHistory;
pub(crate) use index_scans::WatermarkStep;

/// One flow.
#[derive(Debug)]
pub(crate) struct Flow {
    pub descriptor: FlowDescriptor,
    /// The attempts that are triggered and not known to have started.
    pub triggered: BTreeSet<Position>,
    /// The number of running and accepted tasks.
    in_progress: usize,
    /// Those tasks, if the group is ordered.
    pub ordered_in_progress: BTreeSet<Seq>,
    /// The task that no other may overtake; see `key_holders.rs`.
    pub holder: Option<Seq>,

    // The remaining fields are local to this node.
    pub ahead: ReadAhead,
    pub wakeup: Wakeup,
    pub history: CreditHistory,
}

impl Flow {
    /// Returns whether the flow triggers one task at a time.
    pub fn is_ordered(&self) -> bool {
        self.takes_attempts() && self.descriptor.group.is_ordered()
    }

    /// Returns whether tasks are triggered from this flow, instead of moving to another first.
    pub fn takes_attempts(&self) -> bool {
        self.descriptor.lane.is_some() && !self.descriptor.retired
    }

    /// Returns the number of tasks that use up the flow's credit.
    pub fn load(&self) -> usize {
        self.triggered.len()
            + if self.is_ordered() {
                self.in_progress
            } else {
                0
            }
    }

    /// Returns when the leader has to act on a task whose position has the time `at`.
    pub fn wakeup_time(&self, at: Time) -> Time {
        // An ordered flow gets no lead, since a task that is due earlier may still arrive.
        if self.is_ordered() || self.descriptor.group.kind == FlowGroupKind::Expiry {
            at
        } else {
            run_queue::trigger_time(at)
        }
    }

    fn is_empty(&self) -> bool {
        self.descriptor.waiting == 0
            && self.triggered.is_empty()
            && self.in_progress == 0
            && self.holder.is_none()
    }
}

/// The flows with one [`FlowGroupKey`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FlowGroup {
    /// The flows that are not retired, by lane.
    lanes: BTreeMap<Option<u64>, FlowId>,
    members: BTreeSet<FlowId>,
    /// The number of flows that have triggered attempts.
    pub active: usize,
    backlog: u64,
    /// For a limited endpoint, the number of open attempts on each node.
    pub owners: BTreeMap<NodeId, usize>,
}

impl FlowGroup {
    pub fn overflow(&self) -> Option<FlowId> {
        self.lanes.get(&None).copied()
    }
}

/// The tasks from before feature level 10 that have no flow yet.
#[derive(Debug, Default)]
pub(crate) struct Unassigned {
    /// The waiting ones that the store may not list yet.
    recent: BTreeSet<Position>,
    pub ahead: ReadAhead,
    pub triggered: usize,
}

/// All flows, and the counts that are derived from their tasks.
pub(crate) struct FlowTable {
    /// Whether the cluster has reached `Level::FLOWS`.
    pub enabled: bool,
    next_id: FlowId,
    /// See [`StoredFlows::watermark`].
    pub watermark: Position,
    pub flows: BTreeMap<FlowId, Flow>,
    groups: BTreeMap<Arc<FlowGroupKey>, FlowGroup>,
    pub retired: BTreeSet<FlowId>,
    /// The flows to delete at the end of the log entry, if they are empty then.
    prune_candidates: Vec<FlowId>,
    pub policies: Policies,
    pub unassigned: Unassigned,
    /// The triggered attempts that a newer submit replaces, unless they have started.
    pub superseded: BTreeSet<Position>,
    /// The size of all backlogs.
    pub backlog: u64,
    triggered: usize,
    triggered_by_app: BTreeMap<Arc<str>, usize>,

    // The remaining fields are local to this node.
    pub run_queue: RunQueue,
    /// A lower bound on the due time of the first task that the watermark has yet to count.
    pub next_uncounted: Option<Time>,
    /// Until when the tasks that are not due yet have used up the rate for re-indexing.
    pub reindexed_until: Time,
    cache: CacheBudget,
    drained: BTreeMap<(Arc<str>, Arc<str>), DrainMeter>,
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
    /// Restores the table from a checkpoint. The caller must add the tasks with open attempts.
    pub fn open(stored: StoredFlows, memos: &Memos, enabled: bool) -> FlowTable {
        let mut table = FlowTable {
            enabled,
            next_id: stored.next_id,
            watermark: stored.watermark,
            flows: BTreeMap::new(),
            groups: BTreeMap::new(),
            retired: BTreeSet::new(),
            prune_candidates: Vec::new(),
            policies: Policies::default(),
            unassigned: Unassigned::default(),
            superseded: BTreeSet::new(),
            backlog: 0,
            triggered: 0,
            triggered_by_app: BTreeMap::new(),
            run_queue: RunQueue::default(),
            next_uncounted: enabled.then_some(FIRST_POSITION.0),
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
            table.insert_flow(id, descriptor);
        }
        table
    }

    /// Returns what a checkpoint saves.
    pub fn stored(&self) -> StoredFlows {
        let flows = self.flows.iter();
        StoredFlows {
            next_id: self.next_id,
            watermark: self.watermark,
            flows: flows.map(|(id, f)| (*id, f.descriptor.clone())).collect(),
        }
    }

    pub fn hash(&self) -> StateHash {
        flows_hash(self.next_id, self.watermark)
    }

    pub fn group(&self, key: &FlowGroupKey) -> Option<&FlowGroup> {
        self.groups.get(key)
    }

    /// Returns the groups of a queue, or an application's groups that have no queue.
    fn groups_of(
        &self,
        queue: Option<&str>,
        app: Option<&str>,
    ) -> impl Iterator<Item = (&Arc<FlowGroupKey>, &FlowGroup)> {
        let first = FlowGroupKey::first(queue, app.unwrap_or_default());
        let groups = self.groups.range::<FlowGroupKey, _>(&first..);
        groups.take_while(move |(key, _)| {
            key.queue.as_deref() == queue && app.is_none_or(|app| app == &*key.app)
        })
    }

    fn insert_flow(&mut self, id: FlowId, mut descriptor: FlowDescriptor) {
        let entry = self.groups.entry(descriptor.group);
        descriptor.group = entry.key().clone();
        let group = entry.or_default();
        group.members.insert(id);
        group.backlog += descriptor.backlog;
        self.backlog += descriptor.backlog;
        if descriptor.retired {
            self.retired.insert(id);
        } else {
            group.lanes.insert(descriptor.lane, id);
        }
        let mut flow = Flow {
            descriptor,
            triggered: BTreeSet::new(),
            in_progress: 0,
            ordered_in_progress: BTreeSet::new(),
            holder: None,
            ahead: ReadAhead::default(),
            wakeup: Wakeup::Task,
            history: CreditHistory::default(),
        };
        if flow.descriptor.waiting > 0 && !bugs::on(Bug::WheelNotRebuilt) {
            flow.ahead = ReadAhead::unloaded();
            self.run_queue.set(id, &mut flow, Wakeup::Turn);
        }
        self.flows.insert(id, flow);
    }

    /// Deletes the flows that the current log entry has left empty.
    pub fn prune(&mut self) {
        for id in std::mem::take(&mut self.prune_candidates) {
            if !self.flows.get(&id).is_some_and(Flow::is_empty) {
                continue;
            }
            let Some(mut flow) = self.flows.remove(&id) else {
                continue;
            };
            self.run_queue.set(id, &mut flow, Wakeup::Task);
            self.retired.remove(&id);
            let descriptor = flow.descriptor;
            if let Some(group) = self.groups.get_mut(&descriptor.group) {
                group.members.remove(&id);
                if !descriptor.retired {
                    group.lanes.remove(&descriptor.lane);
                }
                if group.members.is_empty() {
                    self.groups.remove(&descriptor.group);
                }
            }
        }
        self.run_queue.sweep(&self.flows);
    }

    /// Applies a written or deleted memo, if it holds a policy.
    pub fn update_policy(&mut self, name: &str, memo: Option<&Memo>) {
        for outdated in self.policies.update(name, memo) {
            for id in self.outdated_flows(&outdated) {
                self.retire(id);
            }
        }
        if let Some((app, name)) = crate::model::Endpoint::parse_memo_name(name) {
            let flows: Vec<FlowId> = self.endpoint_flows(app, name).collect();
            flows.into_iter().for_each(|id| self.wake(id));
            if memo.is_none() {
                self.drained.remove(&(app.into(), name.into()));
            }
        }
    }

    fn endpoint_flows(&self, app: &str, name: &str) -> impl Iterator<Item = FlowId> {
        let first = FlowGroupKey {
            kind: FlowGroupKind::Endpoint {
                name: name.into(),
                ordered: false,
                limited: false,
            },
            ..FlowGroupKey::first(None, app)
        };
        let groups = self.groups.range::<FlowGroupKey, _>(&first..);
        groups
            .take_while(move |(key, _)| key.app == first.app && key.endpoint() == first.endpoint())
            .flat_map(|(_, group)| group.members.iter().copied())
    }

    fn outdated_flows(&self, outdated: &OutdatedFlows) -> Vec<FlowId> {
        match outdated {
            OutdatedFlows::Queue(name) => {
                let groups = self.groups_of(Some(name), None);
                groups.flat_map(|(_, g)| g.members.clone()).collect()
            }
            OutdatedFlows::Endpoint { app, name } => self.endpoint_flows(app, name).collect(),
            OutdatedFlows::Default { app, destination } => {
                let group = self.groups.get(&FlowGroupKey::first(None, app));
                let lanes = group.into_iter().flat_map(|group| &group.lanes);
                let is_affected = |(lane, id): &(&Option<u64>, &FlowId)| {
                    let flow = self.flows.get(id);
                    lane.is_none() || flow.is_some_and(|f| f.descriptor.destination == *destination)
                };
                lanes.filter(is_affected).map(|(_, id)| *id).collect()
            }
        }
    }

    fn retire(&mut self, id: FlowId) {
        let flow = self.flows.get_mut(&id);
        let Some(flow) =
            flow.filter(|flow| !flow.descriptor.retired && !bugs::on(Bug::ReindexSkipped))
        else {
            return;
        };
        flow.descriptor.retired = true;
        if let Some(group) = self.groups.get_mut(&flow.descriptor.group) {
            group.lanes.remove(&flow.descriptor.lane);
        }
        self.retired.insert(id);
        self.wake(id);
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
    }
}
