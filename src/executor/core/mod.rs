//! The executor's state under its single lock: the timer heap of attempts that are not yet due, the
//! delivery queues and permits, the dispatch lease (this node's time-limited right to start
//! attempts), and the attempts held back for a pending cancel or update. The decision to start an
//! attempt is made here, atomically.
//!
//! This module does no I/O, reads no clock and calls nothing outside, so the lock is held briefly
//! and each rule can be tested in isolation.

mod attempt_table;
mod detours;
mod outbound;
mod placement;
mod prepared_cache;
mod queueing;
mod refusals;
mod released_shards;
mod reload;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use super::AttemptId;
use super::flow::{AttemptRef, FlowKey, FlowLimits, Flows};
use crate::bugs::{self, Bug};
use crate::model::{Change, Epoch, Fence, NodeId, Seq, Time};
use crate::state::{OpenAttempt, ShardRelease};
use attempt_table::{AttemptPhase, AttemptTable};
use detours::Detours;
pub(super) use outbound::Delegation;
use outbound::OutboundAttempts;
use prepared_cache::PreparedCache;
use refusals::Refusals;
use released_shards::ReleasedShards;

pub(super) use placement::PlacementChoice;
pub(super) use queueing::Batch;

/// The result of [`Core::try_start`], which atomically checks whether an attempt may start and
/// marks it as started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartDecision {
    /// The attempt has started, and the caller must deliver it. Only one caller gets this result
    /// for each start.
    Started,
    /// The attempt must not start: it has already ended, it is held back for a pending cancel or
    /// update, or its shard is moving to another node.
    Dropped,
    /// The attempt cannot start yet, and will be tried again later.
    Deferred,
}

/// All mutable executor state, guarded by one mutex.
pub(super) struct Core {
    node: NodeId,
    held_max: usize,
    heap: BinaryHeap<Reverse<(Time, Seq, Fence)>>,
    /// The (due time, task sequence number) of the earliest unfinished attempt that may have been
    /// left out of memory. The next reload from the replicated state starts here.
    first_missing: Option<(Time, Seq)>,
    /// While attempts that did not fit into memory are being reloaded: the (due time, task sequence
    /// number) at which the reload started.
    reloading_from: Option<(Time, Seq)>,
    pub attempts: AttemptTable,
    pub flows: Flows,
    pub prepared: PreparedCache,
    /// Counts changes of policy. An attempt that was read before one must be read again.
    pub policy_generation: u64,
    pub outbound: OutboundAttempts,
    pub detours: Detours,
    pub refusals: Refusals,
    /// When the dispatch lease ends, on the monotonic clock. This node may start attempts only
    /// before then.
    lease_end: Option<Duration>,
    released: ReleasedShards,
    /// The epoch (generation number) of the first assignment of shards to nodes since this process
    /// started. Attempts from older epochs were dispatched before the restart.
    first_epoch: Option<Epoch>,
    pub stopping: bool,
    /// Set to make the timer loop check whether queued attempts can start.
    pub dispatch_requested: bool,
    /// When the periodic check last ran, on the monotonic clock.
    last_housekeeping: Duration,
    /// Whether the timer loop should look for queued attempts that have expired.
    scan_overdue: bool,
}

impl Core {
    pub fn new(settings: &super::Settings) -> Core {
        let held_max = settings.held_max.max(4);
        Core {
            node: settings.node,
            held_max,
            heap: BinaryHeap::new(),
            first_missing: None,
            reloading_from: None,
            attempts: AttemptTable::default(),
            flows: Flows::new(FlowLimits {
                per_target: settings.per_target,
                total: settings.total,
                bytes: settings.bytes,
                queued: held_max,
                breaker: settings.breaker,
            }),
            prepared: PreparedCache::default(),
            policy_generation: 0,
            outbound: OutboundAttempts::default(),
            detours: Detours::default(),
            refusals: Refusals::default(),
            lease_end: None,
            released: ReleasedShards::default(),
            first_epoch: None,
            stopping: false,
            dispatch_requested: false,
            last_housekeeping: Duration::ZERO,
            scan_overdue: false,
        }
    }

    /// Applies one change reported by the state machine.
    pub fn change(&mut self, change: &Change, wall: Time) {
        match *change {
            Change::Triggered {
                seq,
                fence,
                at,
                owner,
                hash,
            } if owner == self.node => self.hold(OpenAttempt {
                at,
                seq,
                fence,
                hash,
            }),
            Change::Assigned { node, epoch, .. } if node == self.node => {
                self.first_epoch.get_or_insert(epoch);
            }
            Change::Closed { seq, fence } => {
                self.prepared.take((seq, fence));
                self.attempts.close((seq, fence));
            }
            Change::Paused { .. } if bugs::on(Bug::PausedAppCalled) => {}
            Change::Paused { ref apps } => {
                for app in self.flows.set_paused(apps.clone(), wall) {
                    self.reread(Some(&app));
                }
            }
            _ => {}
        }
    }

    /// Drops the queued attempts of an application, or of all, so that they are read from the
    /// replicated state again.
    pub fn reread(&mut self, app: Option<&str>) {
        self.policy_generation += 1;
        for app in app.map_or_else(|| self.flows.apps(), |app| vec![app.into()]) {
            let (dropped, reload_from) = self.flows.drop_app(&app);
            for AttemptRef { id, .. } in dropped {
                self.prepared.take(id);
                self.attempts.remove(id);
            }
            reload_from.inspect(|position| self.mark_missing(*position));
        }
        self.dispatch_requested = true;
    }

    /// Adds an attempt to the timer heap, where it waits until it is due. If memory is full, only
    /// records that it must be reloaded from the replicated state later.
    pub fn hold(&mut self, open: OpenAttempt) {
        let at = open.at;
        let id = (open.seq, open.fence);
        let older = self
            .first_epoch
            .is_some_and(|since| open.fence.epoch < since);
        if older || self.released.contains(id, open.hash) || self.attempts.get(id).is_some() {
            return;
        }
        if self.waiting() >= self.held_max {
            self.mark_missing((at, id.0));
            return;
        }
        self.attempts.add(open);
        self.heap.push(Reverse((at, id.0, id.1)));
    }

    /// Returns the number of attempts in memory that have not started.
    pub fn waiting(&self) -> usize {
        self.heap.len() + self.flows.queued()
    }

    /// Returns the number of entries in the timer heap.
    pub fn held(&self) -> usize {
        self.heap.len()
    }

    /// Returns the earliest time in the timer heap.
    pub fn next_at(&self) -> Option<Time> {
        self.heap.peek().map(|Reverse((at, ..))| *at)
    }

    /// Removes up to `max` due attempts from the timer heap.
    pub fn pop_due(&mut self, now: Time, max: usize) -> Vec<AttemptRef> {
        let mut due = Vec::new();
        let early = bugs::on(Bug::EarlyDispatch);
        while due.len() < max && self.next_at().is_some_and(|at| at <= now || early) {
            let Some(Reverse((_, seq, fence))) = self.heap.pop() else {
                break;
            };
            let id = (seq, fence);
            let held = self
                .attempts
                .get(id)
                .filter(|e| e.phase == AttemptPhase::Held);
            // Take the due time from the attempt's entry and not from the timer heap, where it may
            // have been postponed.
            let Some((at, is_requeued)) = held.map(|entry| (entry.at, entry.was_queued)) else {
                continue;
            };
            if self.admit(id) {
                self.attempts.set_phase(id, AttemptPhase::Queued);
                due.push(AttemptRef {
                    is_requeued,
                    ..AttemptRef::new(id, at, now)
                });
            }
        }
        due
    }

    /// Returns whether a waiting attempt may proceed towards delivery. If a cancel or update of its
    /// task is pending, the attempt is parked until that is resolved. If its shard is moving to
    /// another node, it is dropped.
    pub fn admit(&mut self, id: AttemptId) -> bool {
        let entry = self.attempts.get(id);
        if entry.is_some_and(|entry| self.released.contains(id, entry.hash)) {
            self.attempts.remove(id);
            return false;
        }
        if self.attempts.is_withdrawn(id) {
            self.attempts.set_phase(id, AttemptPhase::Parked);
            return false;
        }
        true
    }

    /// Atomically checks that a queued attempt may start, and marks it as started. It may start if
    /// it is due, no cancel or update is pending, its shard is not moving away, its application is
    /// not paused, and this node has had recent contact with the leader (the dispatch lease).
    ///
    /// The caller holds a concurrency permit, and keeps it only on [`StartDecision::Started`].
    pub fn try_start(
        &mut self,
        key: &FlowKey,
        reference: AttemptRef,
        wall: Time,
        monotonic: Duration,
    ) -> StartDecision {
        let id = reference.id;
        if !self.is_queued(id) || !self.admit(id) {
            return StartDecision::Dropped;
        }
        if wall < reference.at && !bugs::on(Bug::EarlyDispatch) {
            self.hold_until(id, reference.at);
            return StartDecision::Deferred;
        }
        if !self.may_start(monotonic) || (self.flows.is_paused(key) && !reference.overdue) {
            self.flows.put_back(
                key,
                AttemptRef {
                    overdue: false,
                    ..reference
                },
            );
            return StartDecision::Deferred;
        }
        self.attempts.mark_started(id, wall, monotonic);
        StartDecision::Started
    }

    /// Lifts one hold that a pending cancel or update had placed on the attempt. If no hold remains
    /// and the attempt fell due in the meantime, it returns to the timer heap to be started.
    pub fn restore(&mut self, id: AttemptId) {
        self.attempts.restore(id);
        if let Some(entry) = self.attempts.get(id)
            && entry.phase == AttemptPhase::Parked
            && !self.attempts.is_withdrawn(id)
        {
            self.hold_until(id, entry.at);
        }
    }

    /// Stops starting attempts in the given shards, which are about to move to another node.
    /// Returns the attempts that have already started and whose end is not yet recorded in the Raft
    /// log.
    pub fn release(&mut self, release: &ShardRelease) -> Vec<AttemptId> {
        self.released.add(release);
        let mut requested = ReleasedShards::default();
        requested.add(release);
        self.attempts
            .started_unclosed(|id, hash| requested.contains(id, hash))
    }

    /// Handles a new Raft term: resumes the shards that an earlier leader had asked this node to
    /// stop working on, and reloads their attempts.
    pub fn new_term(&mut self, term: u64) {
        if self.released.cancel_before(term) {
            self.mark_missing((Time(0), Seq(0)));
        }
    }

    /// Extends the dispatch lease (this node's time-limited right to start attempts) after a
    /// contact with the leader. Returns true if the lease had expired and is now valid again.
    pub fn renew_lease(&mut self, until: Duration, monotonic: Duration) -> bool {
        let was_valid = self.may_start(monotonic);
        self.lease_end = self.lease_end.max(Some(until));
        !was_valid && self.may_start(monotonic)
    }

    /// Returns when this node must stop starting attempts unless it hears from the leader again
    /// (the end of its dispatch lease), on the monotonic clock.
    pub fn lease_expiry(&self) -> Duration {
        self.lease_end.unwrap_or_default()
    }

    /// Postpones an attempt until `until`, by putting it back into the timer heap.
    pub fn hold_until(&mut self, id: AttemptId, until: Time) {
        self.attempts.set_phase(id, AttemptPhase::Held);
        self.heap.push(Reverse((until, id.0, id.1)));
    }

    /// Returns whether this node may start attempts: it is not shutting down, and its last contact
    /// with the leader is recent enough (the dispatch lease has not expired).
    pub fn may_start(&self, monotonic: Duration) -> bool {
        let leased = |end: Duration| monotonic < end;
        let skip_check = bugs::on(Bug::LeaseIgnored)
            // Seeded bug, for testing the simulator: attempts start before this process has been
            // granted any lease.
            || bugs::on(Bug::ReplayFires) && self.lease_end.is_none();
        !self.stopping && (skip_check || self.lease_end.is_some_and(leased))
    }
}

#[cfg(test)]
mod tests;
