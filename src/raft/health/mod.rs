//! Judges this node's health by its progress.
//!
//! A node that does not write, commit, apply, trigger or deliver what it should is *stalled*,
//! whatever the cause. The consequences are the same for every stall:
//!
//! * it is not ready, and tells its peers why (`peers/impairment.rs`);
//! * it declines shards, so the leader moves them (`shards/assigner`);
//! * it steps down (`leader/step_down.rs`), and lets the others campaign first.
//!
//! The last two happen only if a healthier node can take over.

mod probation;
mod stall_detector;

use std::sync::Arc;
use std::time::Duration;

use super::common::control_loop::{ControlLoop, ticker};
use super::common::local_status::LocalStatus;
use super::common::stall::Stall;
use super::consensus::dirty_state::DirtyThrottle;
use super::consensus::replica::Replica;
use super::disk::DiskManager;
use super::peers::Peers;
use super::peers::health::LogPace;
use super::proposal::proposer::Proposer;
use crate::bugs::{self, Bug};
use probation::Probation;
use stall_detector::{SAMPLE_INTERVAL, StallDetector, StallSample};

/// Samples the node's progress. Touches neither the disk nor the state lock, because both may hang.
pub(crate) struct HealthMonitor {
    pub(crate) local: Arc<LocalStatus>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) disk: Arc<DiskManager>,
}

impl HealthMonitor {
    /// Updates the node's health flags until shutdown.
    pub(crate) async fn run(self) {
        let ctx = &self.replica.ctx;
        let mut ticks = ticker(SAMPLE_INTERVAL);
        let mut detector = StallDetector::default();
        let mut probation = Probation::default();
        // The term that this node led when its stall began.
        let mut led = None;
        while ctx.stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let before = self.local.stall();
            let stall = detector.observe(self.sample());
            let stall = stall.filter(|_| !bugs::on(Bug::StallIgnored));
            self.publish_pace(&detector, stall);
            self.local
                .set_outcomes_stuck(detector.is_hung(ControlLoop::Outcomes));
            self.replica
                .override_leader(stall.and_then(|_| self.peers.remote_leader()));
            if before.is_none() {
                led = self.replica.leader_term();
            } else if stall.is_none() {
                let was_deposed = led.is_some() && self.replica.leader_term().is_none();
                if was_deposed || !self.replica.owns_shards(ctx.node) {
                    probation.start(ctx.now());
                }
            }
            self.local.set_probation(probation.is_active(ctx.now()));
            if stall == before {
                continue;
            }
            self.local.set_stall(stall);
            self.peers.announce_status();
            match stall {
                Some(stall) => tracing::error!("this node is stalled: {stall}"),
                None => tracing::info!("this node is no longer stalled"),
            }
        }
    }

    fn publish_pace(&self, detector: &StallDetector, stall: Option<Stall>) {
        let is_throttled = self.proposer.waits_for_follower()
            || self.replica.apply_ctx.dirty.submit_throttle() != DirtyThrottle::None;
        self.peers.set_log_pace(LogPace {
            write_time: detector.write_time(),
            delays_proposals: is_throttled || stall.is_some() || detector.is_delayed(),
        });
    }

    fn sample(&self) -> StallSample {
        let log = &self.replica.log;
        let peers = &self.peers;
        let (accepted, durable) = log.write_counts();
        let logged = log.bounds().last.map_or(0, |at| at.index);
        let committed = log.committed().map_or(0, |at| at.index);
        let remote_leader = peers.remote_leader();
        let leader_report = remote_leader.and_then(|id| peers.registry.report(id));
        let leader = remote_leader.or_else(|| peers.live_leader().ok());
        let leader_health = leader.and_then(|id| peers.health_of(id));
        let can_lead = self.replica.leader_term().is_some()
            && !self.local.is_clock_skewed()
            && !self.local.is_stopping()
            && peers.is_majority(|id| peers.is_reachable(id));
        StallSample {
            accepted,
            durable,
            is_saving_vote: self.replica.election.is_saving_vote(),
            logged,
            committed: committed.max(leader_report.map_or(0, |(report, _)| report.applied)),
            applied: self.replica.applied(),
            should_commit: can_lead
                && (committed < logged
                    || (self.replica.applied() >= logged && !self.proposer.is_open())),
            is_leader_responsive: leader_health.is_some_and(|health| !health.pace.delays_proposals),
            is_cut_off: peers.is_cut_off(),
            lacks_descriptors: !self.replica.client.has_free_descriptors(),
            cluster_write_time: self.cluster_write_time(),
            rounds: std::array::from_fn(|n| self.replica.ctx.loops.rounds(ControlLoop::ALL[n])),
            free: self.disk.measured_free(),
        }
    }

    /// Returns the write time of the slowest node in the fastest majority, as far as it is known.
    fn cluster_write_time(&self) -> Duration {
        let voters = self.replica.voters();
        let reports = voters.iter().filter_map(|id| self.peers.health_of(*id));
        let mut times: Vec<Duration> = reports.map(|report| report.pace.write_time).collect();
        times.sort_unstable();
        times.truncate(voters.len() / 2 + 1);
        times.pop().unwrap_or_default()
    }
}
