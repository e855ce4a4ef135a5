//! Keeps workers supplied while there is not enough room to offer the tasks of every queue and key.
//!
//! The owner tells the leader which queues workers poll. It also defers the offered tasks of keys
//! that are at a limit or paused, and those of queues that no worker polls any more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::fetch::Fetch;
use super::rate_limiter::QueueRateLimiter;
use super::settings::{QueueSettings, settings_of};
use super::{Inner, sleep};
use crate::model::limits::DEMAND_LIFETIME;
use crate::model::{Defer, Demand, LogEvent, NodeId, Span, Ticket, Time};
use crate::raft::{Cluster, ProposalClass};
use crate::state::{Crowding, CrowdingFlow, CrowdingScan, FlowClass, State, StoreFault};

/// Demand is announced this many times within its lifetime, so that one lost event does no harm.
const ANNOUNCEMENTS_PER_LIFETIME: u32 = 3;
/// A paused key is deferred for at most this long, because it can be resumed at any time.
const PAUSED_SLEEP: Span = Span::seconds(30);

type PolledQueue = (Arc<str>, Option<Arc<str>>);

/// The queues that this node has recently announced as polled.
#[derive(Default)]
pub(super) struct AnnouncedQueues {
    /// When each is due to be announced again.
    due: BTreeMap<PolledQueue, Duration>,
    pending: Vec<PolledQueue>,
}

impl AnnouncedQueues {
    /// Takes note of a poll for queues, of which `node` may own some.
    pub fn add(&mut self, fetch: &Fetch, state: &State, node: NodeId, now: Duration) {
        let interval = DEMAND_LIFETIME.std() / ANNOUNCEMENTS_PER_LIFETIME;
        for queue in (fetch.queues.iter()).filter(|queue| state.queue_owner_node(queue) == node) {
            let all_apps = fetch.apps.is_empty().then_some(None);
            for app in fetch.apps.iter().cloned().map(Some).chain(all_apps) {
                let polled = (queue.clone(), app);
                if self.due.get(&polled).is_none_or(|due| *due <= now) {
                    self.due.insert(polled.clone(), now + interval);
                    self.pending.push(polled);
                }
            }
        }
    }

    pub fn take_events(&mut self) -> Vec<LogEvent> {
        let pending = std::mem::take(&mut self.pending);
        let chunks = pending.chunks(Demand::QUEUES_MAX).map(<[_]>::to_vec);
        chunks.map(|queues| Demand { queues }.into()).collect()
    }
}

/// Returns whether a queue has due tasks but offers none, perhaps because no worker has polled it.
pub(super) fn may_lack_room(state: &State, queue: &str) -> Result<bool, StoreFault> {
    Ok(state.is_crowded(FlowClass::Queue)
        && state.queue(queue).is_none_or(|queue| queue.ready() == 0)
        && state.queue_ready(queue)? > 0)
}

impl Inner {
    pub(super) async fn run_deferrals(&self) {
        let mut scan = CrowdingScan::new(FlowClass::Queue, self.node);
        while let Some(cluster) = self.cluster.upgrade() {
            let events = self.deferrals(&cluster, &mut scan);
            if !events.is_empty() {
                // If this fails, the next pass finds the same attempts.
                cluster.propose(ProposalClass::Cancel, events).await;
            }
            drop(cluster);
            sleep(scan.pause()).await;
        }
    }

    fn deferrals(&self, cluster: &Cluster, scan: &mut CrowdingScan) -> Vec<LogEvent> {
        let now = (self.clock.wall(), self.clock.steady());
        let mut owner_state = self.lock();
        owner_state.announced.due.retain(|_, due| *due > now.1);
        let attempts = cluster.read(|state| {
            let mut settings = SettingsCache::default();
            let has_key_limits = |queue: &str| settings.of(state, queue).limits_keys();
            let mut attempts = Vec::new();
            for flow in state.crowding_flows(scan, now.0, has_key_limits)? {
                let rates = &mut owner_state.rate_limiter;
                if let Some(until) = blocked_until(state, &flow, (&mut settings, rates), now) {
                    let held = state.attempts_to_defer(flow.id, self.node)?;
                    // A lease that is on its way has used up the key's token, and must get there.
                    if !(held.iter()).any(|(seq, _)| owner_state.pending.contains(*seq)) {
                        attempts.extend(held.into_iter().map(|(seq, fence)| (seq, fence, until)));
                    }
                }
            }
            Ok(attempts)
        });
        // A store error stops the node.
        let attempts = attempts.unwrap_or_default();
        let chunks = attempts.chunks(Defer::ATTEMPTS_MAX).map(<[_]>::to_vec);
        chunks.map(|attempts| Defer { attempts }.into()).collect()
    }
}

#[derive(Default)]
struct SettingsCache(BTreeMap<Arc<str>, QueueSettings>);

impl SettingsCache {
    fn of(&mut self, state: &State, queue: &str) -> &QueueSettings {
        let settings = self.0.entry(queue.into());
        settings.or_insert_with(|| settings_of(state, queue).0)
    }
}

/// Returns until when to defer a flow, if at all.
fn blocked_until(
    state: &State,
    flow: &CrowdingFlow,
    (settings, rates): (&mut SettingsCache, &mut QueueRateLimiter),
    (now, monotonic): (Time, Duration),
) -> Option<Time> {
    let is_stalled = flow.stalled_for >= Defer::SHORTEST;
    if flow.crowding == Crowding::OtherGroups {
        return is_stalled.then_some(now);
    }
    let ticket = Ticket::of(&flow.task.spec)?;
    let settings = settings.of(state, ticket.queue);
    if settings.active_pause(None, now).is_some() {
        // No other key of the queue could use the room.
        return None;
    }
    if let Some(pause) = ticket
        .key
        .and_then(|key| settings.active_pause(Some(key), now))
    {
        let latest = now.plus(PAUSED_SLEEP);
        return Some(pause.until.map_or(latest, |until| until.min(latest)));
    }
    let limits = settings.key_limits(ticket.key);
    let group = (flow.task.key.app.clone(), ticket.key.map(Arc::from));
    // The leases are those of the key's tasks with another priority.
    let (_, leased) = state.queue(ticket.queue)?.fairness_group_counts(&group);
    if is_stalled && limits.concurrency.is_some_and(|max| leased >= max as usize) {
        return Some(now.plus(Defer::SHORTEST));
    }
    let bucket = (ticket.queue.into(), Some(group));
    let (tokens, next) = rates.available(&bucket, limits.rate?, monotonic);
    let wait = Span::from(next);
    (tokens == 0 && wait >= Defer::SHORTEST).then(|| now.plus(wait))
}
