//! The sizes of backlogs, for the API and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::FlowTable;
use super::policies::key_lane;
use crate::model::Time;
use crate::state::record::flow_descriptor::FlowGroupKind;
use crate::state::record::flow_index::FlowId;

/// The drain rate is an average over this many seconds.
const DRAIN_SECONDS: u64 = 10;

/// The due tasks of an endpoint that have not started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct EndpointBacklog {
    pub tasks: u64,
    /// The earliest due time among them.
    pub oldest: Option<Time>,
    /// The number of tasks that are known to be running, or accepted and not yet completed.
    pub in_progress: u64,
    /// Finished attempts per second, over the last ten seconds.
    pub drain_rate: f64,
    /// The number of tasks in retired flows of the application, which may yet move to or from the
    /// endpoint.
    pub reindexing: u64,
}

/// The due tasks of an application that have not started, apart from its notifications.
#[derive(Debug, Default)]
pub(crate) struct AppBacklog {
    pub tasks: u64,
    pub first_triggered: Option<Time>,
    /// The flows in which due tasks wait for credit.
    pub flows: Vec<FlowId>,
}

/// Counts finished attempts per second, as (second, count).
#[derive(Default)]
pub(super) struct DrainMeter([(u64, u32); DRAIN_SECONDS as usize + 1]);

impl DrainMeter {
    fn add(&mut self, now: Time) {
        let second = now.0 / 1_000;
        let bucket = &mut self.0[(second % (DRAIN_SECONDS + 1)) as usize];
        *bucket = (second, if bucket.0 == second { bucket.1 + 1 } else { 1 });
    }

    /// Leaves out the current second, which is incomplete.
    fn rate(&self, now: Time) -> f64 {
        let second = now.0 / 1_000;
        let window = second.saturating_sub(DRAIN_SECONDS)..second;
        let recent = self.0.iter().filter(|(at, _)| window.contains(at));
        f64::from(recent.map(|(_, count)| count).sum::<u32>()) / DRAIN_SECONDS as f64
    }
}

impl FlowTable {
    /// Takes note of a finished attempt, for its flow's priority and its endpoint's drain rate.
    pub fn record_attempt_end(&mut self, id: FlowId, failed: bool, now: Time) {
        if let Some(flow) = self.flows.get_mut(&id) {
            flow.history.on_attempt_end(failed);
        }
        if let Some(key) = self.flows.get(&id).map(|flow| &flow.descriptor.group)
            && let Some(name) = key.endpoint()
            && !self.retired.contains(&id)
        {
            let meter = self.drained.entry((key.app.clone(), name.clone()));
            meter.or_default().add(now);
        }
    }

    /// Returns an endpoint's statistics, and its flows that have a backlog. `oldest` covers only the
    /// triggered attempts, because the backlog's first task may be on disk.
    pub fn endpoint_backlog(
        &self,
        app: &str,
        name: &str,
        now: Time,
    ) -> (EndpointBacklog, Vec<FlowId>) {
        let meter = self.drained.get(&(app.into(), name.into()));
        let retired = self.retired.iter().filter_map(|id| self.flows.get(id));
        let retired = retired.filter(|flow| {
            let group = &flow.descriptor.group;
            *group.app == *app && group.queue.is_none()
        });
        let mut stats = EndpointBacklog {
            drain_rate: meter.map_or(0.0, |meter| meter.rate(now)),
            reindexing: (retired.map(|f| f.descriptor.waiting + f.triggered.len() as u64)).sum(),
            ..EndpointBacklog::default()
        };
        let mut backlogged = Vec::new();
        for id in self.endpoint_flows(app, name) {
            let Some(flow) = self.flows.get(&id) else {
                continue;
            };
            stats.tasks += flow.descriptor.backlog + flow.triggered.len() as u64;
            stats.in_progress += flow.in_progress as u64;
            let first = flow.triggered.first().map(|(at, _)| *at);
            stats.oldest = stats.oldest.into_iter().chain(first).min();
            backlogged.extend((flow.descriptor.backlog > 0).then_some(id));
        }
        (stats, backlogged)
    }

    pub fn app_backlogs(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<Arc<str>, AppBacklog> {
        let mut backlogs = BTreeMap::<_, AppBacklog>::new();
        let groups = self.groups.iter().filter(|(key, group)| {
            (group.backlog > 0 || group.active > 0)
                && !matches!(
                    key.kind,
                    FlowGroupKind::Expiry | FlowGroupKind::Notification
                )
                && is_wanted(&key.app)
        });
        for (key, group) in groups {
            let backlog = backlogs.entry(key.app.clone()).or_default();
            for (id, flow) in group
                .members
                .iter()
                .filter_map(|id| self.flows.get_key_value(id))
            {
                backlog.tasks += flow.descriptor.backlog + flow.triggered.len() as u64;
                let first = flow.triggered.first().map(|(at, _)| *at);
                backlog.first_triggered = backlog.first_triggered.into_iter().chain(first).min();
                backlog
                    .flows
                    .extend((flow.descriptor.backlog > 0).then_some(*id));
            }
        }
        backlogs
    }

    /// Returns the number of a queue's due tasks that are not yet offered to workers.
    pub fn queue_backlog(&self, queue: &str) -> u64 {
        let groups = self.groups_of(Some(queue), None);
        groups.map(|(_, group)| group.backlog).sum()
    }

    /// Like [`FlowTable::queue_backlog`] for one key, without the tasks in overflow flows.
    pub fn key_backlog(&self, queue: &str, app: &str, key: Option<&str>) -> u64 {
        let lane = Some(key_lane(key));
        let groups = self.groups_of(Some(queue), Some(app));
        let flows = groups.filter_map(|(_, group)| self.flows.get(group.lanes.get(&lane)?));
        flows.map(|flow| flow.descriptor.backlog).sum()
    }

    /// Returns a queue's flows that have a backlog.
    pub fn backlogged_flows_of(&self, queue: &str) -> Vec<FlowId> {
        let groups = self.groups_of(Some(queue), None);
        let groups = groups.filter(|(_, group)| group.backlog > 0);
        let has_backlog =
            |id: &FlowId| self.flows.get(id).is_some_and(|f| f.descriptor.backlog > 0);
        let members = groups.flat_map(|(_, group)| group.members.iter().copied());
        members.filter(has_backlog).collect()
    }

    /// Returns the queues that have a backlog, in order, possibly with repetitions.
    pub fn backlogged_queues(&self) -> impl Iterator<Item = &Arc<str>> {
        let groups = self.groups.iter().filter(|(_, group)| group.backlog > 0);
        groups.filter_map(|(key, _)| key.queue.as_ref())
    }
}
