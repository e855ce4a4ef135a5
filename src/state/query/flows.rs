//! Queries on flows: endpoints, the sizes of backlogs, and attempts under an outdated policy.

use std::ops::Bound;
use std::sync::Arc;

use crate::model::{
    Fence, NodeId, NormalizedUrl, RoutingDestination, RoutingFields, Seq, Stage, Task,
};
use crate::model::{Time, is_fetched};
use crate::state::apply::State;
use crate::state::record::flow_index::{DueEntry, FIRST_POSITION, FlowId, Position};
use crate::state::record::flow_scope::FlowScope;
use crate::state::record::task::TaskRecord;
use crate::state::store::StoreResult;
use crate::state::table::NamePage;
use crate::state::table::flows::policies::ActiveEndpoint;
use crate::state::table::flows::{EndpointBacklog, Flow, ResidentBacklog};

/// Maximum number of flows whose first task is read from the store to find a backlog's oldest.
const OLDEST_READS_MAX: usize = 16;
/// Maximum number of index entries that are read to count overdue tasks: about 10 ms of work.
const COUNTED_MAX: usize = 65_536;

/// An attempt that was triggered under a policy that has since changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutdatedAttempt {
    pub seq: Seq,
    pub fence: Fence,
    /// The node whose executor holds it, or `None` if it waits for a worker.
    pub holder: Option<NodeId>,
}

/// The position of a scan for outdated attempts.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutdatedScan {
    /// `None` for the attempts that have no flow, which come first.
    flow: Option<FlowId>,
    after: Option<Position>,
    pub done: bool,
}

/// Selects the tasks of one endpoint.
#[derive(Clone, Debug)]
pub struct EndpointFilter {
    prefix: String,
    /// The prefixes of the application's endpoints that take precedence.
    longer: Vec<String>,
}

impl EndpointFilter {
    pub(super) fn covers(&self, task: &Task) -> bool {
        let fields = RoutingFields::of(&task.spec).filter(|f| f.notification.is_none());
        let Some(RoutingDestination::Url(url)) = fields.map(|fields| fields.destination) else {
            return false;
        };
        let url = NormalizedUrl::parse(url);
        url.prefixes().any(|prefix| prefix == self.prefix)
            && !url
                .prefixes()
                .any(|prefix| self.longer.iter().any(|other| other == prefix))
    }
}

impl State {
    /// Returns `None` if there is no such endpoint.
    pub fn endpoint_filter(&self, app: &str, name: &str) -> Option<EndpointFilter> {
        let prefix = self.endpoint(app, name)?.prefix.as_str();
        let others = self.endpoints_of(app).map(|other| other.prefix.as_str());
        let longer = others.filter(|other| other.len() > prefix.len() && other.starts_with(prefix));
        Some(EndpointFilter {
            prefix: prefix.to_owned(),
            longer: longer.map(str::to_owned).collect(),
        })
    }

    pub fn endpoint(&self, app: &str, name: &str) -> Option<&Arc<ActiveEndpoint>> {
        self.table.flows.policies.endpoint(app, name)
    }

    /// Returns an application's endpoints, by name.
    pub fn endpoints_of(&self, app: &str) -> impl Iterator<Item = &Arc<ActiveEndpoint>> {
        self.table.flows.policies.endpoints_of(app)
    }

    /// Returns the applications that have endpoints, in order.
    pub fn apps_with_endpoints(&self) -> impl Iterator<Item = &Arc<str>> {
        self.table.flows.policies.apps()
    }

    /// Returns the endpoint that covers `url`.
    pub fn endpoint_for_url(&self, app: &str, url: &str) -> Option<&Arc<ActiveEndpoint>> {
        (self.table.flows.policies).matching(app, &NormalizedUrl::parse(url))
    }

    /// Returns the endpoint that covers a task. None covers a notification.
    pub fn endpoint_for(&self, task: &Task) -> Option<&Arc<ActiveEndpoint>> {
        self.endpoints_of(&task.key.app).next()?;
        let fields = RoutingFields::of(&task.spec).filter(|f| f.notification.is_none())?;
        match fields.destination {
            RoutingDestination::Url(url) => self.endpoint_for_url(&task.key.app, url),
            _ => None,
        }
    }

    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn endpoint_backlog(
        &self,
        app: &str,
        name: &str,
        now: Time,
    ) -> StoreResult<EndpointBacklog> {
        let (mut stats, resident, scopes) = self.table.endpoint_backlog(app, name, now)?;
        stats.oldest = self.oldest_of(resident, &scopes)?;
        Ok(stats)
    }

    /// Returns the number of a queue's due tasks that no worker holds.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn queue_ready(&self, queue: &str) -> StoreResult<u64> {
        let offered = self.queue(queue).map_or(0, |queue| queue.ready());
        let scopes = self.table.flows.queue_scopes(queue);
        Ok(offered as u64 + self.table.backlog_of(&scopes)?)
    }

    /// Like [`State::queue_ready`] for one fairness key.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn queue_key_ready(
        &self,
        queue: &str,
        app: &Arc<str>,
        key: Option<&str>,
    ) -> StoreResult<u64> {
        let group = (app.clone(), key.map(Arc::from));
        let offered = self.queue(queue);
        let offered = offered.map_or(0, |queue| queue.fairness_group_counts(&group).0);
        Ok(offered as u64 + self.table.key_backlog(queue, app, key)?)
    }

    /// Returns the earliest due time among the tasks of [`State::queue_ready`].
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn queue_oldest(&self, queue: &str) -> StoreResult<Option<Time>> {
        let flows = &self.table.flows;
        let resident = ResidentBacklog {
            first_triggered: self.queue(queue).and_then(|queue| queue.next_due(None)),
            ..flows.queue_backlog(queue)
        };
        self.oldest_of(resident, &flows.queue_scopes(queue))
    }

    /// Examines up to `max` queues after the name `after`, and returns those that have due tasks
    /// beyond the ones offered to workers.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn backlogged_queues(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> StoreResult<NamePage<Arc<str>>> {
        self.table.backlogged_queues(after, max)
    }

    /// Returns the earliest due time among the unstarted tasks of `scopes`, whose flows in memory are
    /// `resident`.
    pub(super) fn oldest_of(
        &self,
        resident: ResidentBacklog,
        scopes: &[FlowScope],
    ) -> StoreResult<Option<Time>> {
        let oldest = self.oldest_in(resident.flows, resident.first_triggered)?;
        let stored = (self.table).oldest_stored(scopes, oldest.unwrap_or(self.backlog_end()))?;
        Ok(stored.or(oldest))
    }

    /// Returns the earliest of `oldest` and the first positions of `flows`.
    pub(super) fn oldest_in(
        &self,
        flows: Vec<FlowId>,
        mut oldest: Option<Time>,
    ) -> StoreResult<Option<Time>> {
        let bound = |id: FlowId| Some((self.table.flows.flows.get(&id)?.ahead.lower_bound()?, id));
        let mut bounds: Vec<(Position, FlowId)> = flows.into_iter().filter_map(bound).collect();
        if bounds.len() > OLDEST_READS_MAX {
            bounds.select_nth_unstable(OLDEST_READS_MAX);
            bounds.truncate(OLDEST_READS_MAX);
        }
        bounds.sort_unstable();
        for (from, id) in bounds {
            if oldest.is_some_and(|oldest| oldest <= from.0) {
                break;
            }
            let first = self.table.scan_flow(id, from, Time(u64::MAX), 1)?.pop();
            let Some(((mut at, seq), _)) = first else {
                continue;
            };
            // A retried task is sorted by its first due time, but has not waited since then.
            if self
                .table
                .flows
                .flows
                .get(&id)
                .is_some_and(|flow| flow.is_ordered())
            {
                at = self
                    .task_by_seq(seq)?
                    .map_or(at, |task| task.due.min(task.at));
            }
            oldest = Some(oldest.map_or(at, |oldest| oldest.min(at)));
        }
        Ok(oldest)
    }

    /// Returns the task that holds up the ordered key of the waiting task `seq`, unless that is
    /// first itself.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn first_of_ordered_key(&self, seq: Seq) -> StoreResult<Option<Task>> {
        let slot = self
            .read_record(seq, |record| record.extras.slot)?
            .flatten();
        let Some(id) = slot.map(|slot| slot.flow) else {
            return Ok(None);
        };
        let front = self.table.with_flow(id, |flow: &Flow| {
            let holder = flow.holder.map(|holder| holder.seq);
            let open = holder.or(flow.ordered_in_progress.first().copied());
            let open = open.or(flow.triggered.first().map(|(_, seq)| *seq));
            flow.is_ordered().then(|| (open, flow.ahead.lower_bound()))
        })?;
        let first = match front.flatten() {
            None => None,
            Some((Some(open), _)) => Some(open),
            Some((None, from)) => {
                let from = from.unwrap_or(FIRST_POSITION);
                let first = self.table.scan_flow(id, from, Time(u64::MAX), 1)?.pop();
                first.map(|((_, seq), _)| seq)
            }
        };
        (first.filter(|first| *first != seq)).map_or(Ok(None), |first| self.task_by_seq(first))
    }

    /// Returns whether no other task of its ordered key may start before this one.
    pub fn holds_key(&self, seq: Seq) -> StoreResult<bool> {
        let held = self.read_record(seq, |record| record.held_flow())?;
        Ok(held.flatten().is_some())
    }

    /// Returns the number of due tasks that wait for credit, and the number of flows.
    pub fn backlog_and_flows(&self) -> (u64, usize) {
        (self.table.flows.backlog, self.table.flows.count as usize)
    }

    /// Counts the backlogged tasks that were due before `before`. Also returns whether the count is
    /// only a lower bound.
    pub(super) fn count_backlog_before(&self, before: Time) -> StoreResult<(u64, bool)> {
        let flows = &self.table.flows;
        if flows.backlog == 0 {
            return Ok((0, false));
        }
        let count = |from: Position, until: Time| -> StoreResult<(u64, bool)> {
            let entries = self
                .table
                .scan_flow(FlowId::BY_TIME, from, until, COUNTED_MAX)?;
            let backlogged = entries.iter().filter(|(position, value)| {
                *position <= flows.watermark || DueEntry::unpack(*value).overdue
            });
            Ok((backlogged.count() as u64, entries.len() == COUNTED_MAX))
        };
        match count((before, Seq(0)), self.backlog_end())? {
            (later, false) => Ok((flows.backlog.saturating_sub(later), false)),
            (_, true) => count(FIRST_POSITION, Time(before.0.saturating_sub(1))),
        }
    }

    /// Returns a time that no backlogged task is due after.
    pub(super) fn backlog_end(&self) -> Time {
        self.table.flows.watermark.0.max(self.core.stamp)
    }

    /// Returns whether a newer submit waits to replace an attempt that may not have started.
    pub fn has_superseded_attempts(&self) -> bool {
        !self.table.flows.superseded.is_empty()
    }

    /// Returns whether any attempt has to be recalled.
    pub fn has_outdated_attempts(&self) -> bool {
        let flows = &self.table.flows;
        let has_attempts = |id| flows.flows.get(id).is_some_and(|f| !f.triggered.is_empty());
        flows.enabled
            && (flows.unassigned.triggered > 0
                || self.has_superseded_attempts()
                || flows.retired.iter().any(has_attempts))
    }

    /// Returns whether an ordered queue still offers tasks that were triggered under earlier settings.
    /// Workers would get those out of order, so they have to wait for the recall.
    pub fn has_unordered_offers(&self, queue: &str) -> bool {
        let flows = &self.table.flows;
        let mut retired = flows.retired.iter().filter_map(|id| flows.flows.get(id));
        flows.policies.is_ordered_queue(queue)
            && retired.any(|flow| {
                !flow.triggered.is_empty() && flow.descriptor.group.queue.as_deref() == Some(queue)
            })
    }

    /// Returns whether an open attempt must not start, because another policy now covers it.
    pub(super) fn is_outdated(&self, record: &TaskRecord) -> bool {
        match record.extras.slot {
            Some(slot) => self.table.flows.retired.contains(&slot.flow),
            None => self.endpoint_for(&record.task).is_some(),
        }
    }

    /// Examines up to `max` more attempts, and returns those that have to be recalled.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn outdated_attempts(
        &self,
        scan: &mut OutdatedScan,
        max: usize,
    ) -> StoreResult<Vec<OutdatedAttempt>> {
        let flows = &self.table.flows;
        let after = scan.after.map_or(Bound::Unbounded, Bound::Excluded);
        let positions: Vec<Position> = match scan.flow {
            None if flows.unassigned.triggered == 0 => {
                let superseded = flows.superseded.range((after, Bound::Unbounded));
                superseded.take(max).copied().collect()
            }
            None => self.table.open_after(scan.after, max),
            Some(id) => {
                let flow = flows.flows.get(&id).into_iter();
                let triggered = flow.flat_map(|f| f.triggered.range((after, Bound::Unbounded)));
                triggered.take(max).copied().collect()
            }
        };
        let mut found = Vec::new();
        for (_, seq) in &positions {
            let record = self.read_record(*seq, |record| {
                let task = &record.task;
                let flow = record.extras.slot.map(|slot| slot.flow);
                let is_wanted =
                    flow == scan.flow || (scan.flow.is_none() && record.is_superseded());
                (task.stage == Stage::Triggered && is_wanted).then(|| OutdatedAttempt {
                    seq: task.seq,
                    fence: task.fence,
                    holder: (!is_fetched(&task.spec)).then_some(task.owner),
                })
            })?;
            found.extend(record.flatten());
        }
        scan.after = positions.last().copied();
        if positions.len() < max {
            let from = scan.flow.map_or(Bound::Unbounded, Bound::Excluded);
            let next = flows
                .retired
                .range((from, Bound::Unbounded))
                .next()
                .copied();
            *scan = OutdatedScan {
                flow: next,
                after: None,
                done: next.is_none(),
            };
        }
        Ok(found)
    }
}
