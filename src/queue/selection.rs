//! Selects ready tasks for each waiting worker, round-robin across the queue's fairness keys and
//! within its concurrency and rate limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::fetch::Fetch;
use super::poll::WAKEUP_TIMEOUT;
use super::settings::{QueueSettings, settings_of};
use super::{AttemptId, OwnerState};
use crate::bugs::{self, Bug};
use crate::model::{Epoch, NodeId, Seq, Span, Time};
use crate::state::{FairnessGroup, QueueIndex, ReadyTask, State};

/// How long before its due time a task may be leased to a waiting worker. The response is delayed
/// until the due time, which hides the commit latency.
pub(super) const LEASE_AHEAD: Span = Span::millis(50);
/// Tasks that are leased before their due time share a response if they are due within this span of
/// each other.
const BATCH_WINDOW: Span = Span::millis(1);
/// How often a poll checks whether the outdated offers of a queue have been recalled.
const RECALL_WAIT: Duration = Duration::from_millis(50);
/// Size limit for the tasks of one response. A single larger task is still delivered.
const FETCH_BYTES_MAX: usize = 8 << 20;

/// Tasks whose worker leases have been proposed to Raft but not yet applied. They are tracked here
/// because the replicated state does not count them against the limits yet.
#[derive(Default)]
pub(super) struct PendingLeases {
    taken: BTreeSet<Seq>,
    /// The number of worker leases proposed but not yet applied, for each queue and for each
    /// (application, fairness key) pair within a queue.
    counts: BTreeMap<(Arc<str>, Option<FairnessGroup>), usize>,
}

impl PendingLeases {
    pub fn contains(&self, seq: Seq) -> bool {
        self.taken.contains(&seq)
    }

    fn count(&self, queue: &Arc<str>, app_key: Option<&FairnessGroup>) -> usize {
        let bucket = (queue.clone(), app_key.cloned());
        self.counts.get(&bucket).copied().unwrap_or(0)
    }

    fn add(&mut self, chosen: &SelectedTask) {
        self.taken.insert(chosen.ready.seq);
        for bucket in chosen.limit_keys() {
            *self.counts.entry(bucket).or_default() += 1;
        }
    }

    pub fn remove(&mut self, chosen: &SelectedTask) {
        self.taken.remove(&chosen.ready.seq);
        for bucket in chosen.limit_keys() {
            if let Some(count) = self.counts.get_mut(&bucket) {
                *count -= 1;
                if *count == 0 {
                    self.counts.remove(&bucket);
                }
            }
        }
    }
}

/// A task selected for a worker.
pub(super) struct SelectedTask {
    pub queue: Arc<str>,
    app_key: FairnessGroup,
    pub ready: ReadyTask,
    /// Identifies the period of queue ownership in which this task was checked against the queue's
    /// limits. If the epoch has changed by the time the lease is committed, the task is not sent to
    /// the worker.
    pub epoch: Epoch,
    pub first_lease: Span,
}

impl SelectedTask {
    pub fn id(&self) -> AttemptId {
        (self.ready.seq, self.ready.fence)
    }

    fn limit_keys(&self) -> [(Arc<str>, Option<FairnessGroup>); 2] {
        let app_keys = [None, Some(self.app_key.clone())];
        app_keys.map(|app_key| (self.queue.clone(), app_key))
    }
}

/// The state of one round of matching waiting polls with ready tasks.
pub(super) struct SelectionRound<'a> {
    state: &'a State,
    pub owner_state: &'a mut OwnerState,
    now: (Time, Duration),
    node: NodeId,
    settings: BTreeMap<Arc<str>, QueueSettings>,
    next: NextRound,
}

/// The delay before the matching loop next assigns tasks to waiting worker polls. The loop may be
/// woken earlier.
#[derive(Clone, Copy, Default)]
pub(super) struct NextRound(Option<Duration>);

impl NextRound {
    pub fn within(&mut self, pause: Duration) {
        self.0 = Some(self.0.map_or(pause, |next| next.min(pause)));
    }

    pub fn or(self, max: Duration) -> Duration {
        self.0.unwrap_or(max).min(max)
    }
}

impl<'a> SelectionRound<'a> {
    pub fn new(
        state: &'a State,
        owner_state: &'a mut OwnerState,
        now: (Time, Duration),
        node: NodeId,
    ) -> SelectionRound<'a> {
        SelectionRound {
            state,
            owner_state,
            now,
            node,
            settings: BTreeMap::new(),
            next: NextRound::default(),
        }
    }

    pub fn next(&mut self) -> &mut NextRound {
        &mut self.next
    }

    /// Selects tasks for a poll. `None` means that the poll should return now and be retried:
    /// either it was only waiting for tasks to become ready and some are, or this node owns none of
    /// its queues.
    pub fn serve(&mut self, fetch: &Fetch) -> Option<Vec<SelectedTask>> {
        let wanted = fetch.max as usize;
        let mut chosen = Vec::new();
        let mut owns_any = false;
        for queue in &fetch.queues {
            if self.state.queue_owner_node(queue) != self.node {
                continue;
            }
            owns_any = true;
            if wanted > 0 {
                self.owner_state.waiting.wakeups.claimed(queue);
            }
            let Some(contents) = self.state.queue(queue) else {
                continue;
            };
            let Some(until) = self.lease_horizon(contents) else {
                continue;
            };
            if until > self.now.0 && !chosen.is_empty() {
                continue;
            }
            if wanted == 0 {
                if self.should_wake((queue, contents), fetch, until) {
                    return None;
                }
                continue;
            }
            let left = wanted - chosen.len();
            let more = self.select_from_queue((queue, contents), fetch, (left, until));
            let early = until > self.now.0 && !more.is_empty();
            chosen.extend(more);
            if early || chosen.len() >= wanted {
                break;
            }
        }
        owns_any.then_some(chosen)
    }

    /// Returns whether to tell a waiting poll that tasks are ready. That is so only if the queue
    /// has more tasks available than there are polls already woken for them.
    fn should_wake(&mut self, queue: (&Arc<str>, &QueueIndex), fetch: &Fetch, until: Time) -> bool {
        let woken = self
            .owner_state
            .waiting
            .wakeups
            .unclaimed(queue.0, self.now.1);
        let available = self
            .select_from_queue(queue, fetch, (woken + 1, until))
            .len();
        if available > woken {
            self.owner_state.waiting.wakeups.add(queue.0, self.now.1);
        } else if available > 0 {
            self.next.within(WAKEUP_TIMEOUT);
        }
        available > woken
    }

    /// Returns the cut-off for leasing from this queue: tasks due up to that time may be leased
    /// now. It can be slightly in the future, to hide commit latency. Returns `None` if no task is
    /// due soon.
    fn lease_horizon(&mut self, contents: &QueueIndex) -> Option<Time> {
        let now = self.now.0;
        let next_due = contents.next_due(Some(now));
        if let Some(next_due) = next_due {
            // Whatever is leased in this round, make sure that matching runs again in time to lease
            // the next task that falls due.
            let pause = next_due.since(now.plus(LEASE_AHEAD)).std();
            self.next.within(pause.max(Duration::from_millis(1)));
        }
        match contents.next_due(None)? {
            first if first <= now => Some(now),
            first if first <= now.plus(LEASE_AHEAD) => Some(first.plus(BATCH_WINDOW)),
            _ => None,
        }
    }

    /// Selects up to `wanted` tasks due by `until` from one queue, and reserves them unless the
    /// poll only checks for ready tasks.
    fn select_from_queue(
        &mut self,
        (queue, contents): (&Arc<str>, &QueueIndex),
        fetch: &Fetch,
        (wanted, until): (usize, Time),
    ) -> Vec<SelectedTask> {
        let state = self.state;
        let next = &mut self.next;
        let settings = self
            .settings
            .entry(queue.clone())
            .or_insert_with(|| settings_of(state, queue).0);
        let (wall, monotonic) = self.now;
        if let Some(pause) = settings.active_pause(None, wall) {
            if let Some(end) = pause.until {
                next.within(end.since(wall).std());
            }
            return Vec::new();
        }
        if state.has_unordered_offers(queue) {
            next.within(RECALL_WAIT);
            return Vec::new();
        }
        let limits = settings.queue_limits();
        let OwnerState {
            waiting,
            pending,
            rate_limiter: rates,
            ..
        } = &mut *self.owner_state;
        let mut max = wanted;
        if let Some(concurrency) = limits.concurrency {
            max = max.min(
                (concurrency as usize)
                    .saturating_sub(contents.slots_used() + pending.count(queue, None)),
            );
        }
        let queue_bucket = (queue.clone(), None);
        if let Some(rate) = limits.rate {
            let (left, after) = rates.available(&queue_bucket, rate, monotonic);
            max = max.min(left);
            if left < wanted {
                next.within(after);
            }
        }
        if max == 0 {
            return Vec::new();
        }
        let key_capacity = |app_key: &FairnessGroup, leased: usize| {
            let app = &app_key.0;
            let key = app_key.1.as_deref();
            let covered = fetch.apps.is_empty() || fetch.apps.contains(app);
            if !covered || state.paused(app).is_some() || settings.active_pause(key, wall).is_some()
            {
                return 0;
            }
            let limits = settings.key_limits(key);
            let mut left = usize::MAX;
            if let Some(concurrency) = limits.concurrency
                && !bugs::on(Bug::KeyLimitIgnored)
            {
                let taken = leased + pending.count(queue, Some(app_key));
                left = (concurrency as usize).saturating_sub(taken);
            }
            if let Some(rate) = limits.rate {
                let bucket = (queue.clone(), Some(app_key.clone()));
                let (allowed, after) = rates.available(&bucket, rate, monotonic);
                left = left.min(allowed);
                if allowed == 0 {
                    next.within(after);
                }
            }
            left
        };
        let after = waiting.cursors.get(queue);
        let eligible = |ready: &ReadyTask| {
            ready.at <= until && until < ready.expires_at && !pending.contains(ready.seq)
        };
        let (chosen, last) = contents.choose(max, after, eligible, key_capacity);
        let epoch = state.queue_owner(queue).epoch;
        let first_lease = settings.first_lease();
        let chosen = chosen.into_iter().map(|(app_key, ready)| {
            let queue = queue.clone();
            SelectedTask {
                queue,
                app_key,
                ready,
                epoch,
                first_lease,
            }
        });
        let mut bytes = 0;
        let fits = |task: &SelectedTask| {
            let first = bytes == 0;
            bytes += task.ready.bytes as usize;
            first || bytes <= FETCH_BYTES_MAX
        };
        let chosen: Vec<SelectedTask> = chosen.take_while(fits).collect();
        if fetch.max == 0 {
            // This poll only checks whether tasks are ready, so reserve nothing.
            return chosen;
        }
        if let Some(last) = last {
            waiting.cursors.insert(queue.clone(), last);
        }
        rates.consume(&queue_bucket, chosen.len());
        for task in &chosen {
            rates.consume(&(queue.clone(), Some(task.app_key.clone())), 1);
            pending.add(task);
        }
        chosen
    }
}
