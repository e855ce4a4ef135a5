//! Derives the leader's own lease from Raft's quorum acknowledgements. Every lease granted to an
//! owner is based on the same quorum time.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::Nodes;

/// Renewals per lease length: enough that one late renewal is harmless, few enough that an idle
/// node can sleep.
const RENEWALS_PER_LEASE: u32 = 10;
/// The machine was suspended if the clock that counts suspended time gains this much on the clock
/// that does not.
const SUSPEND_THRESHOLD: Duration = Duration::from_millis(25);

impl Nodes {
    /// Renews the leader's lease until shutdown. Nothing is renewed while the clock is skewed, or
    /// from an acknowledgement that predates a suspension, because openraft would understate its
    /// age.
    pub(crate) async fn renew_leader_lease(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(self.ctx.timing.owner_lease() / RENEWALS_PER_LEASE);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut suspensions = SuspendDetector::new(self.ctx.now());
        loop {
            tokio::select! {
                () = self.ctx.stop.cancelled() => return,
                _ = ticks.tick() => {}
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
                self.leases.record_quorum(contact);
                self.executor.renew_lease(contact);
            }
        }
    }

    /// Renews the lease immediately on becoming leader, so that owners can be granted leases.
    pub(crate) fn start_leases(&self) {
        self.became_leader.notify_one();
    }

    /// Returns the time since a quorum last acknowledged this leader, by openraft's clock.
    fn quorum_age(&self) -> Option<Duration> {
        #[allow(clippy::disallowed_methods)]
        // Polled, so a stale value is corrected at the next tick.
        let leader = self.replica.raft()?.as_leader().ok()?;
        if self.replica.voters() == [self.ctx.node] {
            return Some(Duration::ZERO);
        }
        leader
            .last_quorum_acked()
            .map(|at| openraft::Instant::elapsed(&at))
    }
}

/// Detects machine suspension by comparing a clock that stops during it with one that does not. The
/// former understates the age of anything before a suspension.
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

    /// Compares the two clocks and records a suspension if they have diverged.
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
