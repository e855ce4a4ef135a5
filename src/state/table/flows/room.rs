//! Bounds the number of *active* flows, from feature level 15: those that have triggered attempts and
//! none in progress. Such attempts take memory on every node for as long as they cannot start.
//!
//! A flow may become active while this sum over the active flows of its class is below a limit:
//!
//! ```text
//! all of them + those of its application + 2 × those of its group
//! ```
//!
//! A group therefore gets at most a quarter of the room, and an application at most half. Three
//! things keep flows that cannot start from holding on to the rest:
//!
//! * Flows that are late or not in memory get only half the limit; see [`RoomTier`].
//! * A queue that workers poll has some room regardless, whatever the idle queues hold.
//! * The node that holds a blocked attempt defers it when room is short (`query/crowding.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Flow;
use crate::bugs::{self, Bug};
use crate::capacity::Capacity;
use crate::model::Time;
use crate::model::limits::{ACTIVE_FLOWS_MAX, DEMAND_LIFETIME, POLLED_FLOWS_MIN};
use crate::state::record::flow_descriptor::FlowGroupKey;
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_scope::{FlowClass, FlowGroup, FlowScope};

pub(super) const ACTIVE_FLOWS: Capacity = Capacity::new("active flows", ACTIVE_FLOWS_MAX, 8..=64);
const POLLED_FLOWS: Capacity = Capacity::new("polled flows", POLLED_FLOWS_MIN, 1..=4);
/// How much the sum grows, at most, with each active flow.
const FLOW_WEIGHT: usize = 4;

/// Who asks for room. The value is the fraction of [`ACTIVE_FLOWS_MAX`] that is the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoomTier {
    /// The state machine, for a task that is due on arrival. It cannot know whether other flows are
    /// in line, so it stays well below their limit.
    Immediate = 4,
    /// The leader, for the flows in line.
    InLine = 2,
    /// The leader, for a flow that is on time and overtakes the line.
    OnTime = 1,
}

/// A queue that workers poll, and the one application that they serve, if they do not serve all.
pub type PolledQueue = (Arc<str>, Option<Arc<str>>);

#[derive(Default)]
pub(crate) struct Room {
    /// The number of active flows in each scope that has any.
    active: BTreeMap<FlowScope, usize>,
    pub flows: BTreeSet<(FlowClass, FlowId)>,

    // The remaining fields are local to this node.
    /// By how many flows those that were on time are ahead of those in line, for each scope that was
    /// short of room. Bounding this keeps the line moving.
    overtaken: BTreeMap<FlowScope, usize>,
    /// When each queue stops counting as polled.
    polled: BTreeMap<PolledQueue, Time>,
    next_expiry: Time,
}

impl Room {
    /// Takes note of whether a flow is active at the end of a log entry. Returns whether it has given
    /// up its room.
    pub(super) fn update(&mut self, id: FlowId, flow: &mut Flow, now: Time) -> bool {
        let entry = (flow.descriptor.group.class(), id);
        if flow.is_active() && self.flows.insert(entry) {
            flow.history.last_progress = now;
            for scope in flow.group().scopes() {
                *self.active.entry(scope).or_default() += 1;
            }
        } else if !flow.is_active() && self.flows.remove(&entry) {
            for scope in flow.group().scopes() {
                if decrement(&mut self.active, &scope) {
                    self.overtaken.remove(&scope);
                }
            }
            return true;
        }
        false
    }

    pub fn active(&self, scope: &FlowScope) -> usize {
        self.active.get(scope).copied().unwrap_or(0)
    }

    /// Returns the number of active flows with this key, whatever their destination.
    pub(super) fn active_with_key(&self, key: &FlowGroupKey) -> usize {
        let has_key = |scope: &FlowScope| matches!(scope, FlowScope::Group(g) if *g.key == *key);
        let scopes = self.active.iter().filter(|(scope, _)| has_key(scope));
        scopes.map(|(_, count)| count).sum()
    }

    /// Returns how many more flows of a scope may become active. Deterministic for
    /// [`RoomTier::Immediate`].
    pub fn free(&self, scope: &FlowScope, tier: RoomTier) -> usize {
        let of_class = |class: &FlowClass| self.active(&FlowScope::Class(*class));
        let (used, reserved) = match scope {
            FlowScope::Class(class) => (of_class(class), 0),
            FlowScope::App(class, _) => (of_class(class) + self.active(scope), 0),
            FlowScope::Queue(name, _) if self.has_demand(name, scope) => return usize::MAX,
            FlowScope::Queue(..) => return 0,
            FlowScope::Group(group) => {
                let own = self.active(scope);
                let used = of_class(&group.key.class()) + self.active(&group.app_scope()) + 2 * own;
                let is_entitled = tier != RoomTier::Immediate && self.is_entitled(group);
                let reserved = if is_entitled { POLLED_FLOWS.get() } else { 0 };
                (used, reserved.saturating_sub(own))
            }
        };
        let limit = ACTIVE_FLOWS.get() / tier as usize;
        (limit.saturating_sub(used).div_ceil(FLOW_WEIGHT)).max(reserved)
    }

    /// Returns whether a flow may go ahead of the line, and counts it if so. Flows that are behind
    /// leave half of these places to those that are on time.
    pub fn overtake(&mut self, group: &FlowGroup, admitted: usize, is_behind: bool) -> bool {
        let own = FlowScope::Group(group.clone());
        if self.free(&own, RoomTier::OnTime) <= admitted {
            return false;
        }
        let wider = [FlowScope::Class(group.key.class()), group.app_scope()];
        let is_full = |scope: &FlowScope| self.free(scope, RoomTier::InLine) == 0;
        let scope = wider.into_iter().find(is_full).unwrap_or(own);
        if self.active(&scope) == 0 {
            return true;
        }
        let overtaken = self.overtaken.entry(scope).or_default();
        let places = ACTIVE_FLOWS.get() / RoomTier::InLine as usize / FLOW_WEIGHT;
        let may_overtake = *overtaken < if is_behind { places / 2 } else { places };
        *overtaken += usize::from(may_overtake);
        may_overtake
    }

    /// Takes note that a flow has had its turn in line.
    pub fn on_line_moved(&mut self, group: &FlowGroup) {
        if !self.overtaken.is_empty() {
            for scope in group.scopes() {
                decrement(&mut self.overtaken, &scope);
            }
        }
    }

    /// Returns whether so many flows of a class are active that some of its groups may lack room.
    pub fn is_crowded(&self, class: FlowClass) -> bool {
        let active = self.active(&FlowScope::Class(class));
        active * FLOW_WEIGHT >= ACTIVE_FLOWS.get() / RoomTier::InLine as usize
    }

    /// Returns whether queues have more active flows than they could get without workers.
    pub fn is_overdrawn(&self) -> bool {
        self.active(&FlowScope::Class(FlowClass::Queue)) > ACTIVE_FLOWS.get()
    }

    pub(super) fn add_demand(&mut self, queue: PolledQueue, now: Time) {
        if !bugs::on(Bug::DemandIgnored) {
            self.polled.insert(queue, now.plus(DEMAND_LIFETIME));
        }
    }

    pub(super) fn expire_demand(&mut self, now: Time) {
        if now >= self.next_expiry || self.next_expiry > now.plus(DEMAND_LIFETIME) {
            self.polled.retain(|_, until| *until > now);
            self.next_expiry = now.plus(DEMAND_LIFETIME);
        }
    }

    pub(super) fn polled(&self) -> impl Iterator<Item = &PolledQueue> {
        self.polled.keys()
    }

    /// Returns whether workers poll for the tasks of a group.
    pub fn is_polled(&self, group: &FlowGroup) -> bool {
        let queue = group.key.queue.as_ref();
        queue.is_some_and(|name| self.polled.contains_key(&(name.clone(), None)))
            || self.is_entitled(group)
    }

    /// Returns whether a group gets [`POLLED_FLOWS_MIN`] active flows regardless of the others.
    fn is_entitled(&self, group: &FlowGroup) -> bool {
        let queue = group.key.queue.as_ref().filter(|_| !self.polled.is_empty());
        queue.is_some_and(|name| {
            (self.polled).contains_key(&(name.clone(), Some(group.key.app.clone())))
                || self.has_demand(name, &FlowScope::Queue(name.clone(), group.layout))
        })
    }

    /// Returns whether workers poll a queue for all applications, and may need more of them. The
    /// limit is beyond what the queue can have got before they came.
    fn has_demand(&self, name: &Arc<str>, scope: &FlowScope) -> bool {
        self.polled.contains_key(&(name.clone(), None))
            && self.active(scope) < ACTIVE_FLOWS.get() + POLLED_FLOWS.get()
    }
}

/// Returns whether the count has reached zero, which is not stored.
fn decrement(counts: &mut BTreeMap<FlowScope, usize>, scope: &FlowScope) -> bool {
    match counts.get_mut(scope) {
        Some(count) if *count > 1 => {
            *count -= 1;
            false
        }
        _ => counts.remove(scope).is_some(),
    }
}
