//! The sizes and ages of backlogs, for the API and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::policies::{key_lane, queue_groups};
use super::{Flow, FlowTable};
use crate::model::Time;
use crate::model::limits::BACKLOGGED_APPS_MAX;
use crate::state::record::catalog_key::LinePosition;
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_row::LineKind;
use crate::state::record::flow_scope::{FlowClass, FlowScope, FlowTotals, queue_destination};
use crate::state::store::{StoreResult, corrupt_row};
use crate::state::table::merge::complete_until;
use crate::state::table::{NamePage, Table};

/// Maximum number of entries that a search for a scope's oldest stored flow examines.
const OLDEST_EXAMINED_MAX: usize = 256;
/// The number of entries that it reads at a time.
const OLDEST_BATCH: usize = 8;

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

/// The flows in memory, within some scopes, that have due tasks that have not started.
#[derive(Debug, Default)]
pub(crate) struct ResidentBacklog {
    pub triggered: u64,
    pub first_triggered: Option<Time>,
    /// The flows in which due tasks wait for credit.
    pub flows: Vec<FlowId>,
}

impl ResidentBacklog {
    pub fn add(&mut self, id: FlowId, flow: &Flow) {
        self.triggered += flow.triggered.len() as u64;
        let first = flow.triggered.first().map(|(at, _)| *at);
        self.first_triggered = self.first_triggered.into_iter().chain(first).min();
        self.flows
            .extend((flow.descriptor.backlog > 0).then_some(id));
    }
}

/// Returns the scopes of an application's tasks, apart from its notifications.
pub(crate) fn app_scopes(app: &Arc<str>) -> [FlowScope; 2] {
    [FlowClass::Delivery, FlowClass::Queue].map(|class| FlowScope::App(class, app.clone()))
}

impl FlowTable {
    /// Takes note of a finished attempt, for its flow's priority and its endpoint's drain rate.
    pub fn record_attempt_end(&mut self, id: FlowId, failed: bool, now: Time) {
        let Some(flow) = self.flows.get_mut(&id) else {
            return;
        };
        flow.history.on_attempt_end(failed);
        flow.history.last_progress = now;
        let key = &flow.descriptor.group;
        if let Some(name) = key.endpoint().filter(|_| !flow.descriptor.retired) {
            let meter = self.drained.entry((key.app.clone(), name.clone()));
            meter.or_default().add(now);
        }
    }

    /// Returns the scopes of a queue: the current one, and those that are retired.
    pub fn queue_scopes(&self, queue: &str) -> Vec<FlowScope> {
        let layout = self.has_rows().then(|| self.policies.queue_layout(queue));
        let current = FlowScope::Queue(queue.into(), layout.unwrap_or_default());
        let retired = self.retired_scopes.of_destination(queue_destination(queue));
        retired.cloned().chain([current]).collect()
    }

    pub fn queue_backlog(&self, queue: &str) -> ResidentBacklog {
        let mut backlog = ResidentBacklog::default();
        for (id, flow) in self.of_destination(queue_destination(queue)) {
            backlog.add(id, flow);
        }
        backlog
    }
}

impl Table {
    /// Returns the number of due tasks in `scopes` that have no attempt.
    pub(crate) fn backlog_of(&self, scopes: &[FlowScope]) -> StoreResult<u64> {
        let backlog = |scope| Ok(self.flow_totals(scope)?.backlog as u64);
        scopes.iter().map(backlog).sum()
    }

    /// Like [`Table::backlog_of`] for one key of a queue, without its tasks in retired and overflow
    /// flows.
    pub(crate) fn key_backlog(
        &self,
        queue: &str,
        app: &Arc<str>,
        key: Option<&str>,
    ) -> StoreResult<u64> {
        let layout = self.flows.policies.queue_layout(queue);
        let mut backlog = 0;
        for group in queue_groups(&queue.into(), app, layout) {
            if let Some(id) = self.find_flow(&group, Some(key_lane(key)))? {
                backlog += (self.with_flow(id, |flow| flow.descriptor.backlog)?).unwrap_or(0);
            }
        }
        Ok(backlog)
    }

    /// Returns an endpoint's statistics without `oldest`, and where to look for that.
    pub(crate) fn endpoint_backlog(
        &self,
        app: &str,
        name: &str,
        now: Time,
    ) -> StoreResult<(EndpointBacklog, ResidentBacklog, Vec<FlowScope>)> {
        let flows = &self.flows;
        let meter = flows.drained.get(&(app.into(), name.into()));
        let mut stats = EndpointBacklog {
            drain_rate: meter.map_or(0.0, |meter| meter.rate(now)),
            ..EndpointBacklog::default()
        };
        let mut groups = BTreeSet::from_iter(
            flows
                .policies
                .endpoint_groups(app, name)
                .map(|group| flows.current_group((*group.key).clone(), group.destination)),
        );
        let retired = flows.retired.iter().filter_map(|id| flows.flows.get(id));
        for flow in retired.filter(|flow| flow.descriptor.group.queue.is_none()) {
            if *flow.descriptor.group.app == *app {
                let waiting = if flows.has_rows() {
                    0
                } else {
                    flow.descriptor.waiting
                };
                stats.reindexing += waiting + flow.triggered.len() as u64;
                groups.insert(flow.group());
            }
        }
        for scope in flows.retired_scopes.iter() {
            if let FlowScope::Group(group) = scope
                && *group.key.app == *app
            {
                stats.reindexing += self.flow_totals(scope)?.waiting as u64;
                groups.insert(group.clone());
            }
        }
        groups.retain(|group| group.key.endpoint().is_some_and(|of| **of == *name));
        let mut resident = ResidentBacklog::default();
        for destination in BTreeSet::from_iter(groups.iter().map(|group| group.destination)) {
            for (id, flow) in flows.of_destination(destination) {
                if flow
                    .descriptor
                    .group
                    .endpoint()
                    .is_some_and(|of| **of == *name)
                {
                    resident.add(id, flow);
                    stats.in_progress += flow.in_progress as u64;
                }
            }
        }
        let scopes = Vec::from_iter(groups.into_iter().map(FlowScope::Group));
        stats.tasks = self.backlog_of(&scopes)? + resident.triggered;
        Ok((stats, resident, scopes))
    }

    /// Returns the backlogs in memory of the applications `named`. With `others`, adds up to
    /// [`BACKLOGGED_APPS_MAX`] more: those whose tasks have waited longest by `now`.
    pub(crate) fn app_backlogs(
        &self,
        named: &BTreeSet<Arc<str>>,
        others: bool,
        now: Time,
    ) -> StoreResult<BTreeMap<Arc<str>, ResidentBacklog>> {
        let is_backlogged = |flow: &Flow| {
            (flow.descriptor.backlog > 0 || !flow.triggered.is_empty())
                && flow.descriptor.group.class() != FlowClass::Internal
        };
        let flows = || {
            self.flows
                .flows
                .iter()
                .filter(|(_, flow)| is_backlogged(flow))
        };
        let mut apps = named.clone();
        if others {
            let mut waiting = self.stored_backlogged_apps(now)?;
            waiting.extend(flows().filter_map(|(_, flow)| {
                let first = flow.triggered.first().copied().into_iter();
                let (at, _) = first.chain(flow.ahead.lower_bound()).min()?;
                Some((at, flow.descriptor.group.app.clone()))
            }));
            waiting.sort_unstable_by_key(|(at, _)| *at);
            for (_, app) in waiting {
                if apps.len() == named.len() + BACKLOGGED_APPS_MAX {
                    break;
                }
                apps.insert(app);
            }
        }
        let empty = |app| (app, ResidentBacklog::default());
        let mut backlogs = BTreeMap::from_iter(apps.into_iter().map(empty));
        for (id, flow) in flows() {
            if let Some(backlog) = backlogs.get_mut(&flow.descriptor.group.app) {
                backlog.add(*id, flow);
            }
        }
        Ok(backlogs)
    }

    /// Returns the applications at the front of the classes' lines, with their times there.
    fn stored_backlogged_apps(&self, now: Time) -> StoreResult<Vec<(Time, Arc<str>)>> {
        let mut apps = Vec::new();
        if self.flows.is_complete() {
            return Ok(apps);
        }
        for class in [FlowClass::Delivery, FlowClass::Queue].map(FlowScope::Class) {
            let row = self.catalog().scope(&class)?;
            for kind in LineKind::ALL {
                let Some(from) = row.first[kind as usize].map(LinePosition::before) else {
                    continue;
                };
                for entry in
                    (self.catalog()).line((&class, kind), &from, now, BACKLOGGED_APPS_MAX)?
                {
                    if let Some(FlowScope::App(_, app)) = entry.scope() {
                        apps.push((entry.at, app));
                    }
                }
            }
        }
        Ok(apps)
    }

    /// Returns the earliest due time up to `until` among the flows of `scopes` that are not in memory.
    /// If many flows have changed since the last checkpoint, the result can be as early as it was
    /// then.
    pub(crate) fn oldest_stored(
        &self,
        scopes: &[FlowScope],
        until: Time,
    ) -> StoreResult<Option<Time>> {
        let mut oldest = None;
        for scope in scopes.iter().filter(|_| !self.flows.is_complete()) {
            let row = self.catalog().scope(scope)?;
            for kind in LineKind::ALL {
                if let Some(first) = row.first[kind as usize] {
                    let mut budget = OLDEST_EXAMINED_MAX;
                    let range = (first, oldest.unwrap_or(until));
                    oldest = (self.first_stored((scope, kind), range, &mut budget)?).or(oldest);
                }
            }
        }
        Ok(oldest)
    }

    /// Returns the first time within `range` at which a line, or the line of a descendant, lists a
    /// flow that is not in memory. Returns a lower bound if `budget` runs out.
    fn first_stored(
        &self,
        line: (&FlowScope, LineKind),
        (from, mut until): (Time, Time),
        budget: &mut usize,
    ) -> StoreResult<Option<Time>> {
        let mut found = None;
        let mut from = LinePosition::before(from);
        loop {
            let mut entries = self.catalog().line(line, &from, until, OLDEST_BATCH + 1)?;
            let next = entries.get(OLDEST_BATCH).cloned();
            entries.truncate(OLDEST_BATCH);
            for entry in entries {
                if found.is_some_and(|found| found <= entry.at) {
                    return Ok(found);
                }
                let Some(left) = budget.checked_sub(1) else {
                    return Ok(Some(entry.at));
                };
                *budget = left;
                let first = if let FlowScope::Group(_) = line.0 {
                    let id = entry.flow().ok_or_else(corrupt_row)?;
                    self.is_only_stored(id).then_some(entry.at)
                } else {
                    let child = entry.scope().ok_or_else(corrupt_row)?;
                    self.first_stored((&child, line.1), (entry.at, until), budget)?
                };
                found = first.or(found);
                until = found.unwrap_or(until);
            }
            let Some(next) = next else { return Ok(found) };
            from = next;
        }
    }

    /// Examines up to `max` queues after the name `after`, and returns those that have a backlog.
    pub(crate) fn backlogged_queues(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> StoreResult<NamePage<Arc<str>>> {
        let name_of = |scope: &FlowScope| match scope {
            FlowScope::Queue(name, _) => Some(name.clone()),
            _ => None,
        };
        let changed = |totals: &BTreeMap<FlowScope, FlowTotals>| -> Vec<Arc<str>> {
            let from = match after {
                Some(name) => Bound::Excluded(FlowScope::Queue(name.into(), u64::MAX)),
                None => Bound::Included(FlowScope::Queue("".into(), 0)),
            };
            let scopes = totals.range((from, Bound::Unbounded));
            scopes
                .map_while(|(scope, _)| name_of(scope))
                .take(max)
                .collect()
        };
        let stored = BTreeMap::from_iter(self.catalog().queues_after(after, max)?);
        let frozen = self.frozen.as_ref();
        let sources = [
            stored.keys().filter_map(name_of).collect(),
            frozen.map_or_else(Vec::new, |layer| changed(&layer.catalog.totals)),
            changed(&self.flows.unsaved.totals),
        ];
        let next = complete_until(&sources, max).cloned();
        let mut items = Vec::new();
        for name in BTreeSet::from_iter(sources.into_iter().flatten()) {
            let scopes = self.flows.queue_scopes(&name);
            // The page may have only some of the last queue's scopes.
            if Some(&name) == next.as_ref() {
                items.extend((self.backlog_of(&scopes)? > 0).then_some(name));
                break;
            }
            let has_backlog = |scope: &FlowScope| {
                let stored = stored.get(scope).map_or(0, |row| row.totals.backlog);
                stored + self.unsaved_totals(scope).backlog > 0
            };
            items.extend(scopes.iter().any(has_backlog).then_some(name));
        }
        Ok(NamePage { items, next })
    }
}
