//! Reference model of when a task is triggered without the leader: the windows of flows, the room for
//! active flows, and deferrals. Written from docs/reference/flow-control.md.

use std::collections::{BTreeMap, BTreeSet};

use super::flow_routing::{Flow, Group, WINDOW_MIN};
use super::flows::Members;
use super::{EntryInfo, Model, set_contains};

/// A task is triggered without the leader only if it is due within this time.
const IMMINENT_MS: u64 = 250;
const DEFERRAL_MAX_MS: u64 = 300_000;
const BUCKET_WINDOW_MIN: usize = 2;

/// How much of the shared budgets the flows use.
#[derive(Default)]
pub struct Usage {
    /// The number of triggered tasks, by application.
    triggered: BTreeMap<String, usize>,
    /// The flows that had triggered tasks and none in progress at the end of the previous entry.
    active: BTreeSet<Flow>,
    /// The flows that the current entry has changed.
    changed: BTreeSet<Flow>,
}

impl Usage {
    /// Takes note that a task joins a flow, or leaves it.
    pub(super) fn on_member(&mut self, flow: &Flow, stage: &str, joins: bool) {
        if !self.changed.contains(flow) {
            self.changed.insert(flow.clone());
        }
        if stage == "triggered" {
            let count = self.triggered.entry(flow.app.clone()).or_default();
            *count = if joins { *count + 1 } else { *count - 1 };
            if *count == 0 {
                self.triggered.remove(&flow.app);
            }
        }
    }
}

impl Model {
    /// Returns whether a task that is due at `instant` may be triggered without the leader.
    pub(super) fn has_credit(&self, at: EntryInfo, seq: u64, instant: u64) -> bool {
        let Some(flow) = self.route_attempt(seq) else {
            return true;
        };
        let empty = Members::default();
        let members = self.flows.get(&flow).unwrap_or(&empty);
        let pauses = self.pauses.get(&flow.app);
        let is_deferred = (at.now + 1..=at.now + DEFERRAL_MAX_MS).contains(&members.deferred_until);
        instant <= at.now + IMMINENT_MS
            && !flow.is_ordered()
            && !is_deferred
            && members.backlog.iter().all(|other| *other == seq)
            && members.triggered.len() < self.window(&flow)
            && (members.has_attempts() || self.has_room(&flow))
            && pauses.and_then(|all| all.values().last()) != Some(&true)
            && !self.policies.is_paused(&flow)
            && !self.is_handing_over(&flow)
    }

    /// Returns how many attempts the flow may have triggered but not started.
    fn window(&self, flow: &Flow) -> usize {
        let budget = self.capacities.triggered_budget;
        let of_all: usize = self.usage.triggered.values().sum();
        let of_app = self.usage.triggered.get(&flow.app).unwrap_or(&0);
        let free = budget.saturating_sub(of_all + of_app);

        let share = match flow.bucket {
            _ if of_all >= 2 * budget => 1,
            None => (free / 2).max(WINDOW_MIN),
            Some(_) if self.largest_window(flow) < self.capacities.flow_window => BUCKET_WINDOW_MIN,
            Some(_) => {
                let share = free.saturating_sub(budget / 4) / 2;
                share.max(free / 128).max(BUCKET_WINDOW_MIN)
            }
        };
        share.min(self.largest_window(flow))
    }

    pub(super) fn largest_window(&self, flow: &Flow) -> usize {
        let by_rate = self.policies.rate_window(flow).unwrap_or(usize::MAX);
        by_rate.min(self.capacities.flow_window)
    }

    /// Returns whether a flow may become active without the leader.
    fn has_room(&self, flow: &Flow) -> bool {
        let is_queue = |flow: &Flow| matches!(flow.group, Group::Queue { .. });
        let weight = |other: &Flow| {
            1 + usize::from(other.app == flow.app) + 2 * usize::from(other.is_in_group_of(flow))
        };
        let active = self.usage.active.iter();
        let competitors = active.filter(|other| is_queue(other) == is_queue(flow));
        !self.has_layouts
            || competitors.map(weight).sum::<usize>() < self.capacities.active_flows / 4
    }

    pub(super) fn defer_flow(&mut self, at: EntryInfo, seq: u64, until: u64) {
        let flow = self.tasks[&seq].current_flow();
        if let Some(members) = flow.and_then(|flow| self.flows.get_mut(flow)) {
            members.deferred_until = until.min(at.now + DEFERRAL_MAX_MS);
        }
    }

    /// Takes note of which flows are active at the end of an entry. An empty one loses its deferral.
    pub(super) fn update_usage(&mut self) {
        for flow in std::mem::take(&mut self.usage.changed) {
            let members = self.flows.entry(flow.clone()).or_default();
            if members.is_empty() {
                members.deferred_until = 0;
            }
            let is_active = !members.triggered.is_empty()
                && members.in_progress.is_empty()
                && flow.group != Group::Notification;
            set_contains(&mut self.usage.active, flow, is_active);
        }
    }
}
