//! The part of each worker lease that is not replicated: its deadline and its latest progress.
//!
//! Safety: a lease must last as long as its worker was promised, although extensions are not
//! logged. Let `L` be the queue's longest lease and `G` be [`OWNERSHIP_GRACE`].
//!
//! * A node grants or extends a lease at time `t` only if it is known to have owned the queue at
//!   some `s ≥ t − G`. The promised deadline is at most `t + L`.
//! * Its successor takes over at some `u ≥ s`, and gives every inherited lease until `u + G + L`.
//! * Therefore `u + G + L ≥ s + G + L ≥ t + L`, and no lease expires early.
//!
//! This assumes that monotonic clocks run at the same rate, and that `L` is not lowered in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::AttemptId;
use super::fetch::{Fetch, GrantedTask};
use super::messages::ExtensionRequest;
use super::settings::settings_of;
use super::workers::{Scope, covers};
use crate::model::{Epoch, NodeId, Progress, Time};
use crate::state::State;

/// How long a queue's owner keeps extending workers' leases while it cannot confirm with a leader
/// that it still owns the queue. Longer than an election takes.
pub(super) const OWNERSHIP_GRACE: Duration = Duration::from_secs(10);
/// Minimum interval between writing two of a worker's progress reports for the same attempt to the
/// Raft log.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// As an attempt gets older, its progress reports are stored less often: the interval between them
/// grows to the attempt's age divided by this number. That keeps the history of long attempts
/// short.
const PROGRESS_AGE_DIVISOR: u32 = 4;

pub(super) struct Lease {
    pub queue: Arc<str>,
    pub app: Arc<str>,
    pub worker: Option<Arc<str>>,
    pub started: (Time, Duration),
    pub deadline: Duration,
    /// The queue's ownership epoch when `deadline` was set. The deadline is valid only in that
    /// epoch. `None` once the queue has moved to another node.
    epoch: Option<Epoch>,
    /// How many responses carried this lease and may have reached the worker. There can be several,
    /// because a retried request receives the same leases again.
    deliveries: u32,
    /// Whether an event that ends this lease has been proposed. From then on, the lease can be
    /// neither extended nor sent to the worker again.
    pub ending: bool,
    unsaved_progress: Option<Arc<str>>,
    progress_saved_at: Duration,
}

impl Lease {
    fn new(
        queue: &Arc<str>,
        app: &Arc<str>,
        worker: Option<Arc<str>>,
        now: (Time, Duration),
    ) -> Lease {
        Lease {
            queue: queue.clone(),
            app: app.clone(),
            worker,
            started: now,
            deadline: now.1,
            epoch: None,
            deliveries: 1,
            ending: false,
            unsaved_progress: None,
            progress_saved_at: now.1,
        }
    }

    pub fn progress(&self, (seq, fence): AttemptId) -> Option<Progress> {
        let progress = self.unsaved_progress.clone()?;
        Some(Progress {
            seq,
            fence,
            progress,
        })
    }
}

/// Identifies a worker's request for tasks across retries: the worker's name, the applications that
/// its token may access, and the request's idempotency key.
type RequestKey = (Arc<str>, Scope, Arc<str>);

fn request_key(fetch: &Fetch) -> Option<RequestKey> {
    let request = fetch.request.clone()?;
    Some((fetch.worker.clone(), fetch.apps.clone(), request))
}

#[derive(Default)]
pub(super) struct LeaseTable {
    leases: BTreeMap<AttemptId, Lease>,
    /// The tasks sent in response to each worker request that had an idempotency key, so that a
    /// retry receives the same tasks. Kept until their initial lease duration has passed.
    responses: BTreeMap<RequestKey, Vec<GrantedTask>>,
}

impl LeaseTable {
    /// Records a lease that is being sent to a worker.
    pub fn grant(
        &mut self,
        fetch: &Fetch,
        task: &GrantedTask,
        (queue, epoch): (&Arc<str>, Epoch),
        now: (Time, Duration),
    ) {
        let lease = Lease {
            deadline: now.1 + task.expires_at.since(now.0).std(),
            epoch: Some(epoch),
            ..Lease::new(queue, &task.key.app, Some(fetch.worker.clone()), now)
        };
        self.leases.insert(task.id(), lease);
        if let Some(key) = request_key(fetch) {
            self.responses.entry(key).or_default().push(task.clone());
        }
    }

    /// If `fetch` is a retry (it has the idempotency key of an earlier request), returns the tasks
    /// that the earlier request received and whose leases are still valid.
    pub fn replay(&mut self, fetch: &Fetch, state: &State, now: Time) -> Vec<GrantedTask> {
        let earlier = request_key(fetch).and_then(|key| self.responses.get(&key));
        let mut tasks = Vec::new();
        for task in earlier.into_iter().flatten() {
            if let Some(lease) = self.leases.get_mut(&task.id())
                && !lease.ending
                && now < task.expires_at
                && state.lease_of(&lease.queue, task.seq, task.fence).is_some()
            {
                lease.deliveries += 1;
                tasks.push(task.clone());
            }
        }
        tasks
    }

    /// Records that a response carrying these leases did not reach its worker. Returns the leases
    /// that can now be released. A lease is kept if it was also sent in the response to a retried
    /// request, which may have arrived.
    pub fn undelivered(&mut self, mut attempts: Vec<AttemptId>) -> Vec<AttemptId> {
        attempts.retain(|id| {
            self.leases.get_mut(id).is_some_and(|lease| {
                lease.deliveries = lease.deliveries.saturating_sub(1);
                lease.ending |= lease.deliveries == 0;
                lease.deliveries == 0
            })
        });
        attempts
    }

    /// Returns the in-memory record of a worker lease in a queue that this node owns, creating it
    /// if necessary. A lease granted before this node took over the queue gets a deadline no
    /// earlier than any that the previous owner could have promised.
    fn track(
        &mut self,
        state: &State,
        (queue, app): (&Arc<str>, &Arc<str>),
        id: AttemptId,
        now: (Time, Duration),
    ) -> &mut Lease {
        let lease = self.leases.entry(id).or_insert_with(|| {
            // Ignore a read error: the lease expires even without the worker's name, and the
            // background corruption scan reports an unreadable store.
            let worker = state.lease_holder(id.0, id.1).ok().flatten();
            Lease::new(queue, app, worker, now)
        });
        let epoch = Some(state.queue_owner(queue).epoch);
        if lease.epoch != epoch {
            let settings = settings_of(state, queue).0;
            let longest = settings.lease().max(settings.first_lease());
            lease.deadline = lease.deadline.max(now.1 + OWNERSHIP_GRACE + longest.std());
            lease.epoch = epoch;
            lease.ending = false;
        }
        lease
    }

    /// Brings the in-memory table of worker leases in line with the replicated state: drops leases
    /// that have ended, and adds those of queues that this node has taken over.
    pub fn reconcile(&mut self, state: &State, node: NodeId, now: (Time, Duration)) {
        self.leases.retain(|id, lease| {
            if state.queue_owner_node(&lease.queue) != node {
                lease.epoch = None;
            }
            state
                .queue(&lease.queue)
                .is_some_and(|queue| queue.has_slot(*id))
        });
        self.responses.retain(|_, tasks| {
            tasks.retain(|task| now.0 < task.expires_at && self.leases.contains_key(&task.id()));
            !tasks.is_empty()
        });
        for (name, queue) in state.queues_of(node) {
            for (id, (app, _)) in queue.slots() {
                self.track(state, (name, app), id, now);
            }
        }
    }

    /// Extends a lease in a queue that this node owns. Returns the new deadline, or `None` if it
    /// has ended.
    pub fn extend(
        &mut self,
        state: &State,
        worker: &Arc<str>,
        request: &ExtensionRequest,
        now: (Time, Duration),
    ) -> Option<Time> {
        let queue = &request.queue;
        let id = (request.seq, request.fence);
        let app = &state.lease_of(queue, id.0, id.1)?.fairness_group.0;
        let lease = self.track(state, (queue, app), id, now);
        if lease.ending {
            return None;
        }
        let duration = settings_of(state, queue).0.lease();
        // Never shorten the deadline: if this response is lost, the worker relies on the previous
        // one.
        lease.deadline = lease.deadline.max(now.1 + duration.std());
        lease.worker = Some(worker.clone());
        if request.progress.is_some() {
            lease.unsaved_progress.clone_from(&request.progress);
        }
        Some(now.0.plus(duration))
    }

    /// The leases of the queues that this node owned at the last [`LeaseTable::reconcile`].
    pub fn owned(&mut self) -> impl Iterator<Item = (&AttemptId, &mut Lease)> {
        self.leases
            .iter_mut()
            .filter(|(_, lease)| lease.epoch.is_some())
    }

    pub fn held_by(&self, worker: &Arc<str>, scope: &[Arc<str>]) -> Vec<AttemptId> {
        let held = self.leases.iter().filter(|(_, lease)| {
            lease.worker.as_ref() == Some(worker) && covers(scope, std::slice::from_ref(&lease.app))
        });
        held.map(|(id, _)| *id).collect()
    }

    pub fn count_by_worker(&self) -> BTreeMap<&str, u32> {
        let mut counts = BTreeMap::new();
        let owned = self.leases.values().filter(|lease| lease.epoch.is_some());
        for worker in owned.filter_map(|lease| lease.worker.as_deref()) {
            *counts.entry(worker).or_default() += 1;
        }
        counts
    }

    pub fn progress_of(&self, attempts: &[AttemptId]) -> Vec<Progress> {
        let unsaved = |id: &AttemptId| self.leases.get(id)?.progress(*id);
        attempts.iter().filter_map(unsaved).collect()
    }

    pub fn all_progress(&self) -> Vec<Progress> {
        self.progress_due(Duration::MAX)
    }

    /// Returns the workers' buffered progress reports that must now be written to the Raft log:
    /// enough time has passed since the attempt's last stored report, or the queue has moved to
    /// another node.
    pub fn progress_due(&self, now: Duration) -> Vec<Progress> {
        let due = self.leases.iter().filter(|(_, lease)| {
            let age = now.saturating_sub(lease.started.1);
            let interval = PROGRESS_INTERVAL.max(age / PROGRESS_AGE_DIVISOR);
            lease.epoch.is_none() || now.saturating_sub(lease.progress_saved_at) >= interval
        });
        due.filter_map(|(id, lease)| lease.progress(*id)).collect()
    }

    pub fn progress_saved(&mut self, report: &Progress, now: Duration) {
        if let Some(lease) = self.leases.get_mut(&(report.seq, report.fence)) {
            lease
                .unsaved_progress
                .take_if(|latest| *latest == report.progress);
            lease.progress_saved_at = now;
        }
    }
}
