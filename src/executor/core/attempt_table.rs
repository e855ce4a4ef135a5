//! Tracks the phase of each attempt on this node: waiting, started, finished or withdrawn (held
//! back while a cancel or update of its task commits).
//!
//! A started attempt is tracked until the Raft log records its end ("closes" it), even if that is
//! long after its outcome was sent. Otherwise a cancel could wrongly succeed, or a reload from the
//! replicated state could start the attempt twice.

use std::collections::VecDeque;
use std::time::Duration;

use foldhash::HashMap;

use crate::bugs::{self, Bug};
use crate::executor::AttemptId;
use crate::model::limits::OUTCOME_GRACE;
use crate::model::{Fence, NodeId, Seq, Time};
use crate::state::OpenAttempt;

/// Maximum number of attempts that can be held back at once while a cancel or update of their task
/// commits. Each is normally held only for moments. Beyond this limit, the cancel or update is
/// rejected as "too late".
const WITHDRAWN_MAX: usize = 1 << 16;

/// The phase of a tracked attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptPhase {
    /// In the timer heap, not yet due.
    Held,
    /// The attempt is due but has not started: it is being read from the replicated state, waiting
    /// in its target's queue, or about to start.
    Queued,
    /// The attempt is due, but is kept out of the delivery queues because a cancel or update of its
    /// task is pending.
    Parked,
    /// The delivery is in flight. `closed` is set if the Raft log has meanwhile recorded the
    /// attempt as ended.
    Started { closed: bool },
    /// The attempt's outcome was sent for proposal at `since` (monotonic clock), but has not been
    /// applied from the Raft log yet.
    Finished { since: Duration },
}

#[derive(Clone, Copy, Debug)]
pub struct TrackedAttempt {
    pub at: Time,
    /// Hash of the task's key, which determines its shard.
    pub hash: u64,
    pub phase: AttemptPhase,
    /// Whether the attempt had to wait for an eligible node.
    pub waited_for_node: bool,
    /// Whether the attempt may have been in a queue already.
    pub was_queued: bool,
    /// Whether its start has been sent to the log, which then shows it as running.
    pub is_reported: bool,
    /// How often it has started, which wraps around. A start is reverted if nothing was sent.
    starts: u16,
}

/// Records that an attempt is held back from starting because cancels or updates of its task are
/// pending.
struct Withdrawal {
    /// When the most recent cancel or update asked to hold the attempt back, on the monotonic
    /// clock.
    since: Duration,
    /// Number of pending cancels and updates that hold the attempt back. Several can overlap.
    count: usize,
}

/// One start of an attempt.
#[derive(Clone, Copy)]
struct Start {
    id: AttemptId,
    number: u16,
    wall: Time,
    monotonic: Duration,
}

/// The attempts that this node tracks.
#[derive(Default)]
pub struct AttemptTable {
    entries: HashMap<AttemptId, TrackedAttempt>,
    withdrawn: HashMap<AttemptId, Withdrawal>,
    /// Started attempts whose start has not been recorded in the Raft log, oldest first. A start is
    /// only recorded if the attempt runs for long enough.
    unreported: VecDeque<Start>,
    /// For each started attempt that another node is executing, that node.
    remote_executors: HashMap<AttemptId, NodeId>,
}

impl AttemptTable {
    /// Starts tracking an attempt. Returns false if it is already tracked.
    pub fn add(&mut self, open: OpenAttempt) -> bool {
        let mut new = false;
        self.entries
            .entry((open.seq, open.fence))
            .or_insert_with(|| {
                new = true;
                TrackedAttempt {
                    at: open.at,
                    hash: open.hash,
                    phase: AttemptPhase::Held,
                    waited_for_node: false,
                    was_queued: false,
                    is_reported: false,
                    starts: 0,
                }
            });
        new
    }

    pub fn get(&self, id: AttemptId) -> Option<TrackedAttempt> {
        self.entries.get(&id).copied()
    }

    /// Sets the phase of an attempt, if it is tracked.
    pub fn set_phase(&mut self, id: AttemptId, phase: AttemptPhase) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.phase = phase;
            entry.was_queued |= phase == AttemptPhase::Queued;
        }
    }

    /// Records that no node can execute the attempt at the moment.
    pub fn mark_waiting_for_node(&mut self, id: AttemptId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.waited_for_node = true;
        }
    }

    /// Records that the attempt was reloaded, so that it may have been dropped from a queue.
    pub fn mark_reloaded(&mut self, id: AttemptId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.was_queued = true;
        }
    }

    /// Lets an attempt be queued again although its start was reported.
    pub fn allow_resend(&mut self, id: AttemptId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.is_reported = false;
        }
    }

    /// Stops tracking an attempt.
    pub fn remove(&mut self, id: AttemptId) {
        self.remote_executors.remove(&id);
        self.entries.remove(&id);
    }

    /// Stops tracking an attempt that the Raft log has recorded as ended. If its delivery is still
    /// in flight, only marks it as closed.
    pub fn close(&mut self, id: AttemptId) {
        self.withdrawn.remove(&id);
        match self.entries.get_mut(&id) {
            Some(TrackedAttempt {
                phase: AttemptPhase::Started { closed },
                ..
            }) => *closed = true,
            Some(_) => drop(self.entries.remove(&id)),
            None => {}
        }
    }

    /// Marks the attempt as started.
    pub fn mark_started(&mut self, id: AttemptId, wall: Time, monotonic: Duration) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.phase = AttemptPhase::Started { closed: false };
            entry.starts = entry.starts.wrapping_add(1);
            self.unreported.push_back(Start {
                id,
                number: entry.starts,
                wall,
                monotonic,
            });
        }
    }

    /// Records that `node` executes the attempt.
    pub fn set_remote_executor(&mut self, id: AttemptId, node: NodeId) {
        self.remote_executors.insert(id, node);
    }

    /// Returns the other node that is executing the attempt, if there is one.
    pub fn remote_executor(&self, id: AttemptId) -> Option<NodeId> {
        self.remote_executors.get(&id).copied()
    }

    /// Records that the outcome was sent or the delivery was abandoned.
    pub fn mark_finished(&mut self, id: AttemptId, monotonic: Duration) {
        self.remote_executors.remove(&id);
        match self.get(id).map(|entry| entry.phase) {
            Some(AttemptPhase::Started { closed: true }) => self.remove(id),
            Some(AttemptPhase::Started { closed: false }) => {
                self.set_phase(id, AttemptPhase::Finished { since: monotonic })
            }
            _ => {}
        }
    }

    /// Keeps an attempt from starting, for a pending cancel or update. Returns `false` if that is
    /// too late.
    pub fn withdraw(&mut self, id: AttemptId, monotonic: Duration) -> bool {
        if let Some(AttemptPhase::Started { .. } | AttemptPhase::Finished { .. }) =
            self.get(id).map(|e| e.phase)
        {
            return bugs::on(Bug::BegunWithdrawn);
        }
        if self.withdrawn.len() >= WITHDRAWN_MAX && !self.withdrawn.contains_key(&id) {
            return false;
        }
        let withdrawal = self.withdrawn.entry(id).or_insert(Withdrawal {
            since: monotonic,
            count: 0,
        });
        withdrawal.since = monotonic;
        withdrawal.count += 1;
        true
    }

    /// Returns whether this node is still handling the attempt. That is true while the attempt is
    /// waiting or in flight. It also stays true for a grace period after the attempt finished or
    /// was withdrawn for a cancel or update, because the Raft log may not reflect that yet.
    ///
    /// After the grace period, a withdrawn attempt counts as lost, and the watchdog dispatches it
    /// again. This covers a cancel whose requester has gone. The executor cannot simply resume the
    /// attempt itself, because the cancel may still be on its way to the log.
    pub fn is_tracked(&self, id: AttemptId, monotonic: Duration) -> bool {
        let fresh = |since: Duration| monotonic.saturating_sub(since) < OUTCOME_GRACE.std();
        let withdrawn = self.withdrawn.get(&id).is_some_and(|w| fresh(w.since));
        let known = |entry: &TrackedAttempt| match entry.phase {
            AttemptPhase::Finished { since } => fresh(since),
            AttemptPhase::Parked => false,
            _ => true,
        };
        withdrawn || self.entries.get(&id).is_some_and(known)
    }

    /// Lifts one hold that a pending cancel or update had placed on the attempt. It can only start
    /// once all holds are lifted.
    pub fn restore(&mut self, id: AttemptId) {
        if let Some(withdrawal) = self.withdrawn.get_mut(&id) {
            withdrawal.count -= 1;
            if withdrawal.count == 0 || bugs::on(Bug::RestoredForAll) {
                self.withdrawn.remove(&id);
            }
        }
    }

    pub fn is_withdrawn(&self, id: AttemptId) -> bool {
        self.withdrawn.contains_key(&id)
    }

    /// Returns the started attempts that match `filter` and whose end is not yet in the Raft log. A
    /// node that takes over their shard must know them, or it would deliver them again. `filter`
    /// receives the attempt id and the hash of the task key. The result is sorted, because it is
    /// written to the log.
    pub fn started_unclosed(&self, filter: impl Fn(AttemptId, u64) -> bool) -> Vec<AttemptId> {
        let is_started = |entry: &TrackedAttempt| {
            let open = AttemptPhase::Started { closed: false };
            entry.phase == open || matches!(entry.phase, AttemptPhase::Finished { .. })
        };
        let matching = self.entries.iter();
        let matching = matching.filter(|(id, entry)| is_started(entry) && filter(**id, entry.hash));
        let mut ids: Vec<AttemptId> = matching.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    /// Returns up to `max` attempts that have been in flight for at least `age`. Each is returned
    /// only once.
    pub fn take_long_running(
        &mut self,
        monotonic: Duration,
        age: Duration,
        max: usize,
    ) -> Vec<(Seq, Fence, Time)> {
        let mut long_running = Vec::new();
        while let Some(&start) = self.unreported.front() {
            let id = start.id;
            let open = self.get(id).is_some_and(|entry| {
                entry.phase == AttemptPhase::Started { closed: false }
                    && entry.starts == start.number
            });
            if open
                && (monotonic.saturating_sub(start.monotonic) < age || long_running.len() == max)
            {
                break;
            }
            self.unreported.pop_front();
            if open && let Some(entry) = self.entries.get_mut(&id) {
                entry.is_reported = true;
                long_running.push((id.0, id.1, start.wall));
            }
        }
        long_running
    }

    /// Returns whether any started attempt may still need its start recorded in the Raft log. Only
    /// long-running attempts have their start recorded.
    pub fn has_unreported(&self) -> bool {
        !self.unreported.is_empty()
    }

    /// Returns up to `max` leftover attempts, whose end the Raft log has never recorded. These
    /// finished, or were held back for a cancel or update, earlier than `before`. Normally there
    /// are none.
    pub fn stale(&self, before: Duration, max: usize) -> Vec<AttemptId> {
        let ended = self
            .entries
            .iter()
            .filter_map(|(id, entry)| match entry.phase {
                AttemptPhase::Finished { since } if since < before => Some(*id),
                _ => None,
            });
        let withdrawn = self.withdrawn.iter().filter(|(_, w)| w.since < before);
        ended
            .chain(withdrawn.map(|(id, _)| *id))
            .take(max)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Epoch;

    const ID: AttemptId = (
        Seq(1),
        Fence {
            epoch: Epoch(1),
            attempt: 1,
        },
    );

    fn open((seq, fence): AttemptId) -> OpenAttempt {
        OpenAttempt {
            at: Time(5),
            seq,
            fence,
            hash: 7,
        }
    }

    #[test]
    fn started_attempt_is_tracked_until_closed() {
        let mut attempts = AttemptTable::default();
        assert!(attempts.add(open(ID)));
        attempts.mark_started(ID, Time(5), Duration::ZERO);
        attempts.mark_finished(ID, Duration::ZERO);
        assert!(!attempts.withdraw(ID, Duration::ZERO), "already started");
        assert!(!attempts.add(open(ID)), "a reload must not restart it");
        attempts.close(ID);
        assert!(attempts.get(ID).is_none());
    }

    #[test]
    fn stays_withdrawn_until_all_withdrawals_are_undone() {
        let mut attempts = AttemptTable::default();
        attempts.add(open(ID));
        assert!(attempts.withdraw(ID, Duration::ZERO));
        assert!(attempts.withdraw(ID, Duration::ZERO));
        attempts.restore(ID);
        assert!(attempts.is_withdrawn(ID), "one withdrawal remains");
        attempts.restore(ID);
        assert!(!attempts.is_withdrawn(ID));
    }

    /// An attempt is held back while a cancel commits. If the node that requested the cancel dies,
    /// the attempt must not stay blocked forever.
    #[test]
    fn abandoned_withdrawal_expires() {
        let mut attempts = AttemptTable::default();
        attempts.add(open(ID));
        assert!(attempts.withdraw(ID, Duration::ZERO));
        let late = OUTCOME_GRACE.std();
        assert!(attempts.is_tracked(ID, late), "not due yet");
        attempts.set_phase(ID, AttemptPhase::Parked);
        assert!(attempts.is_tracked(ID, late / 2));
        assert!(!attempts.is_tracked(ID, late), "must be redispatched");
    }

    #[test]
    fn closed_attempt_is_tracked_until_delivery_ends() {
        let mut attempts = AttemptTable::default();
        attempts.add(open(ID));
        attempts.mark_started(ID, Time(5), Duration::ZERO);
        attempts.close(ID);
        assert!(!attempts.withdraw(ID, Duration::ZERO));
        assert_eq!(
            attempts.started_unclosed(|_, _| true),
            [],
            "closed, so never repeated"
        );
        attempts.mark_finished(ID, Duration::ZERO);
        assert!(attempts.get(ID).is_none());
    }

    #[test]
    fn uncommitted_outcome_counts_as_started() {
        let mut attempts = AttemptTable::default();
        attempts.add(open(ID));
        attempts.mark_started(ID, Time(5), Duration::ZERO);
        attempts.mark_finished(ID, Duration::ZERO);
        assert_eq!(
            attempts.started_unclosed(|id, hash| (id, hash) == (ID, 7)),
            [ID]
        );
        attempts.close(ID);
        assert_eq!(attempts.started_unclosed(|_, _| true), []);
    }

    #[test]
    fn reports_running_attempts_once() {
        let mut attempts = AttemptTable::default();
        let other = (Seq(2), ID.1);
        for id in [ID, other] {
            attempts.add(open(id));
            attempts.mark_started(id, Time(5), Duration::ZERO);
        }
        attempts.mark_finished(ID, Duration::ZERO);
        let second = Duration::from_secs(1);
        assert!(attempts.take_long_running(second / 2, second, 9).is_empty());
        assert_eq!(
            attempts.take_long_running(second, second, 9),
            [(other.0, other.1, Time(5))]
        );
        assert!(attempts.take_long_running(second * 2, second, 9).is_empty());
    }
}
