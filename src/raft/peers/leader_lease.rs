//! The leader lease: the period after a quorum's acknowledgement in which no other leader can
//! exist. The dispatch leases that the leader grants to shard owners count from the same
//! acknowledgement.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::Peers;
use crate::raft::common::control_loop::ControlLoop;

/// How many times the leader renews its lease within one lease duration: often enough that one late
/// renewal is harmless, rarely enough that an idle node can sleep.
const RENEWALS_PER_LEASE: u32 = 10;
/// The machine is taken to have been suspended if the clock that keeps running during suspension
/// advances this much more than the clock that stops.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(25);

impl Peers {
    /// Keeps renewing the leader lease from Raft's quorum acknowledgements, until shutdown. Skips
    /// renewal while this node's clock is skewed. Also ignores acknowledgements from before the
    /// machine was suspended, because openraft's clock stops during suspension and makes them look
    /// too recent.
    pub(crate) async fn renew_leader_lease(self: Arc<Self>) {
        let mut suspensions = SuspendDetector::new(self.ctx.now());
        let monitor = self.ctx.loops.watch(ControlLoop::Lease);
        loop {
            monitor.beat().await;
            let period = self.ctx.timing.leases().owner_lease() / RENEWALS_PER_LEASE;
            #[allow(clippy::disallowed_methods)] // Acknowledgements are too frequent to wait for.
            let pause = tokio::time::sleep(period);
            tokio::select! {
                () = self.ctx.stop.cancelled() => return,
                () = pause => {}
                () = self.became_leader.notified() => {}
            }
            let monotonic = self.ctx.now();
            suspensions.update(monotonic);
            if self.local.is_clock_skewed() || !self.proposer.is_open() {
                continue;
            }
            if let Some(age) = self
                .quorum_age()
                .filter(|age| suspensions.is_after_resume(*age))
            {
                let contact = monotonic.saturating_sub(age);
                // The leader is part of its own quorum, so it must not vote during these leases
                // either, even if it is deposed.
                self.replica
                    .vote_hold
                    .hold(contact, self.ctx.timing.waits());
                self.leases.record_quorum(contact);
                let lease = self.ctx.timing.leases().owner_lease();
                self.executor.renew_lease(contact + lease);
            }
        }
    }

    /// Renews the leader lease as soon as this node becomes leader, so that it can grant dispatch
    /// leases to shard owners without delay.
    pub(crate) fn start_leases(&self) {
        self.became_leader.notify_one();
    }

    /// Returns the time since a quorum last acknowledged this leader, by openraft's clock.
    pub(super) fn quorum_age(&self) -> Option<Duration> {
        #[allow(clippy::disallowed_methods)]
        // It does not matter if these Raft metrics are slightly stale, because they are read again
        // at the next renewal.
        let leader = self.replica.raft()?.as_leader().ok()?;
        if self.replica.voters() == [self.ctx.node] {
            return Some(Duration::ZERO);
        }
        leader
            .last_quorum_acked()
            .map(|at| openraft::Instant::elapsed(&at))
    }
}

/// Detects that the machine was suspended, by comparing a clock that stops during suspension with
/// one that keeps running. This matters because, by the clock that stops, events from before a
/// suspension look more recent than they are.
struct SuspendDetector {
    started: Instant,
    steady_started: Duration,
    suspended: Duration,
    /// When the latest suspension was detected.
    last_resume: Option<Instant>,
}

impl SuspendDetector {
    fn new(monotonic: Duration) -> SuspendDetector {
        SuspendDetector {
            started: Instant::now(),
            steady_started: monotonic,
            suspended: Duration::ZERO,
            last_resume: None,
        }
    }

    /// Records a suspension of the machine if `monotonic`, which keeps running during suspension,
    /// has advanced further than Tokio's clock, which stops.
    fn update(&mut self, monotonic: Duration) {
        let total = monotonic.saturating_sub(self.steady_started);
        let gap = total.saturating_sub(self.started.elapsed());
        if gap > self.suspended + SUSPEND_THRESHOLD {
            self.suspended = gap;
            self.last_resume = Some(Instant::now());
        }
    }

    /// Returns whether an event of the given age happened after the latest suspension was detected.
    fn is_after_resume(&self, age: Duration) -> bool {
        self.last_resume
            .is_none_or(|last_resume| age < last_resume.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ignores_acknowledgements_before_suspension() {
        const S: Duration = Duration::from_secs(1);
        let mut suspensions = SuspendDetector::new(S);
        tokio::time::advance(S).await;
        suspensions.update(S * 2);
        assert!(suspensions.is_after_resume(S), "no suspension yet");
        // Ten seconds pass, nine of them in suspension.
        tokio::time::advance(S).await;
        suspensions.update(S * 12);
        assert!(
            !suspensions.is_after_resume(Duration::ZERO),
            "may predate the suspension"
        );
        tokio::time::advance(S).await;
        suspensions.update(S * 13);
        assert!(suspensions.is_after_resume(S / 2) && !suspensions.is_after_resume(S * 3 / 2));
    }
}
