//! Detects that this node cannot append or apply the log.
//!
//! A stalled node declines shards in its heartbeats, so the leader moves them as for a drain; a
//! stalled leader also transfers leadership. The criterion is *no progress on pending work*, never
//! the size of a backlog: one stuck entry in a quiet cluster is a stall, and a long but moving
//! backlog is not.
//!
//! Time is measured by counting periodic samples, so a suspension of the process is not mistaken
//! for a stuck disk.

use std::sync::Arc;
use std::time::Duration;

use super::DiskManager;
use crate::bugs::{self, Bug};
use crate::raft::common::node_health::Stall;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The node counts as stalled if log writes are pending and none completes for this long.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// The node counts as stalled if committed entries are waiting and none is applied for this long.
/// Longer than [`APPEND_TIMEOUT`], because backpressure makes a healthy state machine wait for
/// checkpoints.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// A disk is full below this many free bytes: file systems fail writes before they report zero.
const FULL_BELOW: u64 = 128 << 10;
/// Once a disk counts as full, it keeps counting as full until this many bytes are free, so that
/// the state does not flap.
const FULL_UNTIL: u64 = 512 << 10;
/// A node that lost its shards to a stall must stay healthy this long (its probation) before it
/// takes new ones.
const PROBATION_MIN: Duration = Duration::from_secs(5);
/// Upper bound on the time that a node must stay healthy before it takes shards again. That time
/// doubles with each repeated stall.
const PROBATION_MAX: Duration = Duration::from_secs(80);
/// If a node stalls again within this time of recovering, it must stay healthy twice as long as
/// before to get shards back. A later stall counts as a first one.
const RELAPSE_WINDOW: Duration = Duration::from_secs(300);

impl DiskManager {
    /// Periodically checks whether this node's log or state machine is stuck, and updates its
    /// health flags, until shutdown.
    pub(crate) async fn monitor_stalls(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut detector, mut probation) = (StallDetector::default(), Probation::default());
        let stop = &self.ctx.stop;
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let (before, now) = (self.local.stall(), self.ctx.now());
            let stall = detector.observe(self.sample());
            let stall = stall.filter(|_| !bugs::on(Bug::StallIgnored));
            let leader = stall.and_then(|_| self.nodes.remote_leader());
            self.replica.override_leader(leader);
            if before.is_some() && stall.is_none() && !self.replica.owns_shards(self.ctx.node) {
                probation.start(now);
            }
            self.local.set_probation(now < probation.until);
            if stall == before {
                continue;
            }
            match stall {
                Some(stall) => tracing::error!("this node is stalled: {stall}"),
                None => tracing::info!("this node is no longer stalled"),
            }
            self.local.set_stall(stall);
            self.nodes.announce_status();
        }
    }

    /// Reads the progress counters. Touches neither the disk nor the state lock, because both may
    /// hang.
    fn sample(&self) -> Sample {
        let (log, nodes) = (&self.replica.log, &self.nodes);
        let (accepted, durable) = log.write_counts();
        let committed = log.committed().map_or(0, |at| at.index);
        let leader = nodes
            .remote_leader()
            .and_then(|id| nodes.registry.report(id));
        Sample {
            accepted,
            durable,
            committed: committed.max(leader.map_or(0, |(report, _)| report.applied)),
            applied: self.replica.applied(),
            free: self.space.measured_free(),
        }
    }
}

#[derive(Clone, Copy, Default)]
struct Sample {
    /// Number of log writes accepted.
    accepted: u64,
    /// Number of log writes fsynced.
    durable: u64,
    /// The highest index known to be committed, here or on the leader.
    committed: u64,
    applied: u64,
    /// Free bytes on the disk, if known.
    free: Option<u64>,
}

/// Measures how long a progress counter, such as the applied index, has not advanced although work
/// is pending.
#[derive(Default)]
struct StuckTimer {
    last: u64,
    stuck_for: Duration,
}

impl StuckTimer {
    fn observe(&mut self, done: u64, target: u64) -> Duration {
        self.stuck_for = match done == self.last && done < target {
            true => self.stuck_for + SAMPLE_INTERVAL,
            false => Duration::ZERO,
        };
        self.last = done;
        self.stuck_for
    }
}

#[derive(Default)]
struct StallDetector {
    append: StuckTimer,
    apply: StuckTimer,
    full: bool,
    /// The commit index when the node was last stuck. The node counts as stalled until it has
    /// applied that index.
    catch_up_to: u64,
}

impl StallDetector {
    fn observe(&mut self, sample: Sample) -> Option<Stall> {
        let append = self.append.observe(sample.durable, sample.accepted) >= APPEND_TIMEOUT;
        let apply = self.apply.observe(sample.applied, sample.committed) >= APPLY_TIMEOUT;
        let needed = if self.full { FULL_UNTIL } else { FULL_BELOW };
        self.full = sample.free.is_some_and(|free| free < needed);
        if append || apply {
            self.catch_up_to = sample.committed;
        }
        if append {
            Some(Stall::Append)
        } else if sample.applied < self.catch_up_to {
            Some(Stall::Apply)
        } else {
            self.full.then_some(Stall::DiskFull)
        }
    }
}

/// Exponential backoff that keeps shards away from a node whose disk fails intermittently.
#[derive(Default)]
struct Probation {
    length: Duration,
    until: Duration,
}

impl Probation {
    fn start(&mut self, now: Duration) {
        self.length = match now < self.until + RELAPSE_WINDOW {
            true => (self.length * 2).clamp(PROBATION_MIN, PROBATION_MAX),
            false => PROBATION_MIN,
        };
        self.until = now + self.length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(detector: &mut StallDetector, sample: Sample, time: Duration) -> Option<Stall> {
        let samples = time.as_millis() / SAMPLE_INTERVAL.as_millis();
        (0..samples).fold(None, |_, _| detector.observe(sample))
    }

    #[test]
    fn one_pending_write_stalls_an_idle_node() {
        let (mut detector, mut sample) = (StallDetector::default(), Sample::default());
        assert_eq!(hold(&mut detector, sample, RELAPSE_WINDOW), None);
        sample.accepted = 1;
        assert_eq!(
            hold(&mut detector, sample, APPEND_TIMEOUT - SAMPLE_INTERVAL),
            None
        );
        assert_eq!(detector.observe(sample), Some(Stall::Append));
        sample.durable = 1;
        assert_eq!(detector.observe(sample), None);
    }

    #[test]
    fn growing_backlog_with_slow_progress_is_not_a_stall() {
        let mut detector = StallDetector::default();
        for step in 1..100 {
            let sample = Sample {
                accepted: step * 10_000,
                durable: step,
                committed: step * 10_000,
                applied: step,
                free: None,
            };
            assert_eq!(hold(&mut detector, sample, Duration::from_secs(2)), None);
        }
    }

    #[test]
    fn stall_lasts_until_missed_entries_are_applied() {
        let mut detector = StallDetector::default();
        let at = |applied, committed| Sample {
            applied,
            committed,
            ..Sample::default()
        };
        assert_eq!(
            hold(&mut detector, at(0, 9), APPLY_TIMEOUT),
            Some(Stall::Apply)
        );
        assert_eq!(detector.observe(at(8, 12)), Some(Stall::Apply));
        assert_eq!(detector.observe(at(9, 15)), None);
    }

    #[test]
    fn full_disk_has_hysteresis() {
        let mut detector = StallDetector::default();
        let full = Some(Stall::DiskFull);
        for (free, stall) in [
            (FULL_BELOW, None),
            (0, full),
            (FULL_BELOW, full),
            (FULL_UNTIL, None),
        ] {
            let sample = Sample {
                free: Some(free),
                ..Sample::default()
            };
            assert_eq!(detector.observe(sample), stall, "{free} bytes free");
        }
    }

    #[test]
    fn probation_backs_off_and_resets() {
        let mut probation = Probation::default();
        for seconds in [5, 10, 20, 40, 80, 80] {
            probation.start(probation.until);
            assert_eq!(probation.length.as_secs(), seconds);
        }
        probation.start(probation.until + RELAPSE_WINDOW);
        assert_eq!(probation.length, PROBATION_MIN);
    }
}
