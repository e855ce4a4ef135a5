//! Batches proposed events into log entries: events that arrive while an entry is in flight share
//! the next one.
//!
//! Only the leader's proposer appends. It fills each entry from the queue (`queue`) in
//! priority order, and gives it one log timestamp. Events are encoded once, when they are queued. The
//! write is conditional on the leader id, so an entry built in one term is never appended in another.

use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use prometheus_client::metrics::histogram::Histogram;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

use super::queue::{Proposal, ProposalClass, ProposalQueue, group_by_app};
use super::result::ProposalResult;
use crate::bugs::{self, Bug};
use crate::model::{Clock, LogBatch, LogEvent, Time};
use crate::raft::common::buckets::latency_histogram;
use crate::raft::common::control_loop::{BEAT_INTERVAL, LoopMonitor, ticker};
use crate::raft::common::local_status::LocalStatus;
use crate::raft::consensus::apply_context::ApplyContext;
use crate::raft::consensus::dirty_state::DirtyThrottle;
use crate::raft::consensus::types::{EntryOutcomes, Payload, Raft, Types};
use crate::state::SharedState;

/// Maximum number of entries in flight. Two keep the disk and the network busy at the same time.
/// More only make the entries smaller: with four, the throughput of 64 clients fell by a tenth.
const MAX_ENTRIES_IN_FLIGHT: usize = 2;
/// How long to wait for an entry to be applied before reporting its outcome as unknown.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Queues proposed events and appends them to the Raft log in batches.
pub(crate) struct Proposer {
    queue: Mutex<ProposalQueue>,
    work: Notify,
    /// The term in which this node may propose; 0 for none. The leader loop sets it once the term's
    /// first entry is applied and the clocks of a majority agree.
    open_term: AtomicU64,
    /// This node's health flags, checked for clock skew before every entry. The leader loop steps
    /// down on skew too, but may not react immediately.
    local: Arc<LocalStatus>,
    /// Whether bulk submits wait for a follower's checkpoint.
    waits_for_follower: AtomicBool,
    last_stamp: AtomicU64,
    in_flight: Arc<Semaphore>,
    apply_ctx: Arc<ApplyContext>,
    clock: Arc<dyn Clock>,
    /// Time from proposing an entry to applying it.
    commit_latency: Histogram,
}

impl Proposer {
    /// `rate` limits each application's submits per second; 0 disables the limit.
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        local: Arc<LocalStatus>,
        apply_ctx: Arc<ApplyContext>,
        rate: u32,
    ) -> Proposer {
        Proposer {
            queue: Mutex::new(ProposalQueue::new(rate)),
            work: Notify::new(),
            open_term: AtomicU64::new(0),
            local,
            waits_for_follower: AtomicBool::new(false),
            last_stamp: AtomicU64::new(0),
            in_flight: Arc::new(Semaphore::new(MAX_ENTRIES_IN_FLIGHT)),
            apply_ctx,
            clock,
            commit_latency: latency_histogram(),
        }
    }

    /// Starts accepting proposals for the Raft term `term`. Passing 0 stops accepting them.
    pub(crate) fn open(&self, term: u64) {
        self.open_term.store(term, Ordering::SeqCst);
        self.work.notify_one();
    }

    pub(crate) fn is_open(&self) -> bool {
        self.term() != 0
    }

    /// Returns the term in which this node may propose now; 0 for none.
    fn term(&self) -> u64 {
        if self.local.is_clock_skewed() {
            0
        } else {
            self.open_term.load(Ordering::SeqCst)
        }
    }

    /// Waits until no entry is in flight. New proposals stay queued until the returned permit is
    /// dropped.
    pub(crate) async fn quiesce(&self) -> Option<OwnedSemaphorePermit> {
        let all = self.in_flight.clone();
        all.acquire_many_owned(MAX_ENTRIES_IN_FLIGHT as u32)
            .await
            .ok()
    }

    pub(crate) fn commit_latency(&self) -> Histogram {
        self.commit_latency.clone()
    }

    /// Proposes events on behalf of a client or peer. Rejects them if they need a higher feature
    /// level than the cluster's, or if this node is stalled.
    pub(crate) async fn propose_checked(
        &self,
        class: ProposalClass,
        events: &[LogEvent],
    ) -> Vec<ProposalResult> {
        let levels = &self.apply_ctx.levels;
        let needs = events.iter().map(LogEvent::level).max().unwrap_or_default();
        if self.is_open() && !levels.allows(needs) {
            let reached = levels.current();
            return vec![ProposalResult::Level { needs, reached }; events.len()];
        }
        let count = events.len();
        // Reject the proposal if this node's log or state machine is stuck. A submit on a full disk
        // is let through, so that the queue rejects it with the more specific "disk full" error.
        if self.local.is_blocked()
            && !(class == ProposalClass::Submit && lock(&self.queue).disk_full)
        {
            return vec![ProposalResult::NotLeader; count];
        }
        tokio::select! {
            biased;
            results = self.propose(class, events) => results,
            () = self.local.blocked() => vec![ProposalResult::Unknown; count],
        }
    }

    /// Queues events and waits for their results. Submits are queued per application, so they may
    /// end up in different entries.
    pub(crate) async fn propose(
        &self,
        class: ProposalClass,
        events: impl AsRef<[LogEvent]>,
    ) -> Vec<ProposalResult> {
        let events = events.as_ref();
        let count = events.len();
        if !self.is_open() {
            return vec![ProposalResult::NotLeader; count];
        }
        let mut results = vec![ProposalResult::Unknown; count];
        let mut pending = Vec::new();
        let batch_size = self.apply_ctx.dirty.max_batch_size();
        let parts = group_by_app(class, events);
        for (app, part) in &parts {
            for positions in part.chunks(batch_size) {
                let now = self.clock.steady();
                let (request, response) = Proposal::new(positions.iter().map(|n| &events[*n]), now);
                match lock(&self.queue).push(class, app, request.part_of(count), now) {
                    Ok(()) => pending.push((positions, response)),
                    Err(rejection) => positions
                        .iter()
                        .for_each(|n| results[*n] = rejection.clone()),
                }
            }
        }
        self.work.notify_one();
        for (positions, response) in pending {
            // A dropped reply channel means that the outcome is unknown.
            let replies = response.await.unwrap_or_default();
            for (n, result) in positions.iter().zip(replies) {
                results[*n] = result;
            }
        }
        results
    }

    /// Sets whether submits are rejected for lack of disk space.
    pub(crate) fn reject_submits(&self, reject: bool) {
        lock(&self.queue).disk_full = reject;
    }

    /// Sets whether bulk submits and purges wait for a follower's checkpoint.
    pub(crate) fn hold_bulk_submits(&self, hold: bool) {
        if self.waits_for_follower.swap(hold, Ordering::Relaxed) && !hold {
            self.work.notify_one();
        }
    }

    /// Returns whether a follower's checkpoint lags, so that bulk work has to wait.
    pub(crate) fn waits_for_follower(&self) -> bool {
        self.waits_for_follower.load(Ordering::Relaxed)
    }

    /// Appends queued events until shutdown.
    pub(crate) async fn run(
        self: Arc<Self>,
        raft: Raft,
        state: SharedState,
        stop: CancellationToken,
        monitor: LoopMonitor,
    ) {
        let mut idle = ticker(BEAT_INTERVAL);
        let mut checkpoints = self.apply_ctx.dirty.subscribe();
        // Attempt outcomes may wait briefly to share a log entry with other events. One timer is
        // enough for all of them, because the whole queue is examined again when it fires.
        let mut linger = pin!(None);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.work.notified() => {}
                _ = idle.tick() => {}
                () = timer_elapsed(linger.as_mut()) => linger.set(None),
                // Wake up when a checkpoint finishes, because submits that backpressure held back
                // during it can now be appended.
                Ok(()) = checkpoints.changed() => {}
            }
            loop {
                monitor.beat().await;
                let permit = stop.run_until_cancelled(self.in_flight.clone().acquire_owned());
                let Some(Ok(permit)) = permit.await else {
                    return;
                };
                if let Some(left) = self.linger_time() {
                    if linger.is_none() {
                        #[allow(clippy::disallowed_methods)]
                        // Set a timer, so that the queued attempt outcomes are appended even if no
                        // other event arrives to share their log entry.
                        linger.set(Some(tokio::time::sleep(left)));
                    }
                    break;
                }
                let requests = self.next_batch();
                if requests.is_empty() {
                    break;
                }
                self.append(&raft, &state, requests, permit).await;
            }
        }
    }

    /// Returns how much longer the queued outcomes may wait to be batched with other events. They
    /// never wait while a client is waiting for a task to finish.
    fn linger_time(&self) -> Option<Duration> {
        if self.apply_ctx.finished.receiver_count() > 0 {
            return None;
        }
        lock(&self.queue).linger_time(self.clock.steady())
    }

    /// Dequeues the requests for the next entry.
    fn next_batch(&self) -> Vec<Proposal> {
        let dirty = &self.apply_ctx.dirty;
        // Hold submits back for backpressure only while this node is still the leader. Otherwise
        // dequeue them so that they are rejected, because the checkpoint that they wait for may
        // never finish.
        let throttle = match self.is_open() {
            true if self.waits_for_follower() => dirty.submit_throttle().max(DirtyThrottle::Bulk),
            true => dirty.submit_throttle(),
            false => DirtyThrottle::None,
        };
        lock(&self.queue).next_batch(throttle, dirty.max_batch_size())
    }

    async fn append(
        self: &Arc<Self>,
        raft: &Raft,
        state: &SharedState,
        mut requests: Vec<Proposal>,
        permit: OwnedSemaphorePermit,
    ) {
        #[allow(clippy::disallowed_methods)]
        // This reads Raft's metrics, which may be slightly stale. At worst, a new leader starts
        // accepting proposals a moment later.
        let leader = raft.as_leader().ok();
        let now = self.clock.wall();
        // Read the clock first and the term second. `term()` returns 0 once the clock is known to
        // be skewed, so the proposal is then rejected instead of using a skewed timestamp.
        let open = self.term();
        let Some(leader) = leader.filter(|leader| leader.leader_id().term == open) else {
            return reject_not_leader(requests);
        };
        let events = requests.iter_mut().map(|r| std::mem::take(&mut r.events));
        let batch = LogBatch::encode_parts(self.stamp(state, now), now, &Vec::from_iter(events));
        let payload = Payload(batch.into());
        let (responder, response) = ProgressResponder::<Types, _>::complete_only();
        let start = self.clock.steady();
        let written = raft
            .write(payload)
            .with_leader(leader.to_committed_leader_id())
            .responder(responder);
        if written.await.is_err() {
            return; // The node is stopping. Dropping the replies reports an unknown outcome.
        }
        let proposer = self.clone();
        tokio::spawn(async move {
            let response = tokio::time::timeout(COMMIT_TIMEOUT, response).await;
            drop(permit);
            match response {
                Ok(Ok(Ok(response))) => {
                    let took = proposer.clock.steady().saturating_sub(start);
                    proposer.commit_latency.observe(took.as_secs_f64());
                    send_results(requests, response.log_id.index(), response.data);
                }
                Ok(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => reject_not_leader(requests),
                // The entry was overwritten by another leader, timed out, or the node is shutting
                // down. Dropping the requests tells their callers that the outcome is unknown.
                _ => drop(requests),
            }
        });
    }

    /// Returns the next log timestamp. It is monotonic across leaders too, because a leader applies
    /// the whole log before it proposes.
    fn stamp(&self, state: &SharedState, now: Time) -> Time {
        let applied = state.read(|state| state.stamp());
        let last = Time(self.last_stamp.load(Ordering::Relaxed));
        let stamp = if bugs::on(Bug::StampGoesBack) {
            now
        } else {
            now.max(applied).max(last)
        };
        self.last_stamp.store(stamp.0, Ordering::Relaxed);
        stamp
    }
}

/// Waits for the timer, or forever if there is none.
async fn timer_elapsed(linger: Pin<&mut Option<Sleep>>) {
    match linger.as_pin_mut() {
        Some(linger) => linger.await,
        None => std::future::pending().await,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn reject_not_leader(requests: Vec<Proposal>) {
    for request in requests {
        let count = request.count();
        // Ignore a send error: the caller may have been cancelled.
        let _ = request.reply.send(vec![ProposalResult::NotLeader; count]);
    }
}

fn send_results(requests: Vec<Proposal>, index: u64, reply: EntryOutcomes) {
    let mut outcomes = reply.0.into_iter();
    for request in requests {
        let results = outcomes.by_ref().take(request.count());
        let results = results
            .map(|outcome| ProposalResult::Committed { index, outcome })
            .collect();
        let _ = request.reply.send(results);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Level;
    use crate::raft::common::cadence::Cadence;
    use crate::state::{MemoryStore, State};
    use futures::FutureExt as _;

    struct FixedClock;

    impl Clock for FixedClock {
        fn wall(&self) -> Time {
            Time(1_000)
        }

        fn wall_us(&self) -> u64 {
            1_000_000
        }

        fn steady(&self) -> Duration {
            Duration::ZERO
        }
    }

    fn proposer() -> Proposer {
        let apply_ctx = Arc::new(ApplyContext::new(&Cadence::default(), Level::NEWEST, None));
        Proposer::new(Arc::new(FixedClock), Arc::default(), apply_ctx, 0)
    }

    #[test]
    fn stamps_are_monotonic_across_leaders() {
        let state = SharedState::new(State::new(Box::<MemoryStore>::default()));
        let first = proposer();
        assert_eq!(first.stamp(&state, Time(1_000)), Time(1_000));
        assert_eq!(first.stamp(&state, Time(700)), Time(1_000), "I-10");
        let batch = LogBatch {
            stamp: Time(1_000),
            now: Time(700),
            events: Vec::new(),
        };
        state.write(|state| state.apply(1, batch, &mut Vec::new()));
        let next = proposer();
        assert_eq!(next.stamp(&state, Time(800)), Time(1_000), "I-10");
        assert_eq!(next.stamp(&state, Time(1_200)), Time(1_200));
    }

    /// Regression test: a leader whose clock had jumped back by hours kept proposing for three
    /// seconds until it stepped down, so a delay computed from that clock expired immediately.
    #[test]
    fn skewed_clock_closes_proposer() {
        let proposer = proposer();
        proposer.open(7);
        assert_eq!(proposer.term(), 7);
        proposer.local.set_clock_skewed(true);
        assert!(!proposer.is_open() && proposer.term() == 0);
        let event = || -> Vec<LogEvent> {
            let app = "shop".into();
            let by = "test".into();
            vec![crate::model::ResumeApp { app, by }.into()]
        };
        let rejection = proposer
            .propose(ProposalClass::Cancel, event())
            .now_or_never();
        assert!(
            matches!(rejection.unwrap()[..], [ProposalResult::NotLeader]),
            "rejected immediately"
        );
        proposer.open(8);
        assert_eq!(
            proposer.term(),
            0,
            "opening a new term does not override the skew"
        );
        proposer.local.set_clock_skewed(false);
        assert_eq!(proposer.term(), 8);
        let queued = proposer
            .propose(ProposalClass::Cancel, event())
            .now_or_never();
        assert!(queued.is_none(), "queued for the next entry");
    }
}
