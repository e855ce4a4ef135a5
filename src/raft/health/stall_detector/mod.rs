//! Decides from periodic samples of a node's counters whether it is stalled.
//!
//! The criterion is *no progress on pending work*, never the size of a backlog: one stuck entry in a
//! quiet cluster is a stall, and a long but moving backlog is not. Time is measured by counting
//! samples, so a suspension of the process is not mistaken for a stall.

use std::collections::VecDeque;
use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::raft::common::control_loop::{BEAT_INTERVAL, ControlLoop};
use crate::raft::common::stall::Stall;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The node counts as stalled if log writes are pending and none completes for this long.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// The node counts as stalled if committed entries are waiting and none is applied for this long.
/// Longer than [`APPEND_TIMEOUT`], because backpressure makes a healthy state machine wait for
/// checkpoints.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The node counts as stalled if it has not applied an entry that was committed this long ago.
const LAG_MAX: Duration = Duration::from_secs(6);
/// A leader counts as stalled if it should commit and does not for this long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// A control loop counts as hung after this long without a round.
const LOOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The deadlines above grow by the time of this many of the cluster's log writes, so that a cluster
/// of equally slow nodes keeps working. The longest step, a new leader's first commit, takes four.
const ALLOWANCE_WRITES: u32 = 4;
const ALLOWANCE_MAX: Duration = Duration::from_secs(30);
/// A disk is slow if its writes take this much longer than the allowance for the cluster's.
const SLOW_WRITE: Duration = Duration::from_secs(1);
/// How long a disk must be slow, which gives the peers time to report that theirs are too.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk that has been idle this long no longer counts as slow, since nothing would show that it
/// has recovered.
const SLOW_DISK_MEMORY: Duration = Duration::from_secs(30);
/// A disk is full below this many free bytes: file systems fail writes before they report zero.
const FULL_BELOW: u64 = 128 << 10;
/// Once a disk counts as full, it keeps counting as full until this many bytes are free, so that
/// the state does not flap.
const FULL_UNTIL: u64 = 512 << 10;
/// The node counts as stalled if no sample has found a free file descriptor for this long.
const DESCRIPTORS_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's progress counters at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct StallSample {
    /// Number of log writes accepted.
    pub accepted: u64,
    /// Number of log writes fsynced.
    pub durable: u64,
    /// Whether the pending write is a vote, which takes two fsyncs.
    pub is_saving_vote: bool,
    /// The last index in this node's log.
    pub logged: u64,
    /// The highest index known to be committed, here or on the leader.
    pub committed: u64,
    pub applied: u64,
    /// Whether this node leads and hears a majority, and has uncommitted entries or accepts none.
    pub should_commit: bool,
    /// Whether a leader is known that has no reason to delay a proposal.
    pub is_leader_responsive: bool,
    /// Whether broken links keep this node from working with a majority.
    pub is_cut_off: bool,
    pub lacks_descriptors: bool,
    /// How long a log write takes on most voters.
    pub cluster_write_time: Duration,
    /// The rounds of each running [`ControlLoop`].
    pub rounds: [Option<u64>; ControlLoop::ALL.len()],
    /// Free bytes on the disk, if known.
    pub free: Option<u64>,
}

/// Measures how long a counter has not advanced although work is pending.
#[derive(Default)]
struct StuckTimer {
    last: u64,
    stuck_for: Duration,
}

impl StuckTimer {
    fn observe(&mut self, counter: u64, is_pending: bool) -> Duration {
        let is_stuck = is_pending && counter == self.last;
        self.stuck_for = if is_stuck {
            self.stuck_for + SAMPLE_INTERVAL
        } else {
            Duration::ZERO
        };
        self.last = counter;
        self.stuck_for
    }
}

/// The deadlines of one node.
#[derive(Default)]
pub(super) struct StallDetector {
    /// What the cluster's slowness adds to every deadline.
    allowance: Duration,
    append: StuckTimer,
    apply: StuckTimer,
    commit: StuckTimer,
    loops: [StuckTimer; ControlLoop::ALL.len()],
    /// How long the latest log writes took.
    write_times: [Duration; 3],
    idle_disk: StuckTimer,
    slow_disk: StuckTimer,
    descriptors: StuckTimer,
    /// The commit index in each sample since the oldest one that is not applied yet.
    unapplied: VecDeque<u64>,
    is_full: bool,
    is_append_stuck: bool,
    /// The commit index when the node was last stuck. The node counts as stalled until it has
    /// applied that index.
    catch_up_to: u64,
}

impl StallDetector {
    /// Returns the stall that the samples so far show. If there are several, returns the one that
    /// may cause the others.
    pub(super) fn observe(&mut self, sample: StallSample) -> Option<Stall> {
        if !bugs::on(Bug::SlownessNotShared) {
            self.allowance = (sample.cluster_write_time * ALLOWANCE_WRITES).min(ALLOWANCE_MAX);
        }
        // These two compare the sample with the previous one, which `observe_log` replaces.
        let hung = self.observe_loops(&sample);
        let disk = self.observe_disk(&sample);
        let log = self.observe_log(&sample);
        let lag = self.observe_lag(&sample);
        let commit = self.observe_commits(&sample);
        let is_log_stuck = log.is_some();
        let network = sample.is_cut_off.then_some(Stall::Network { is_log_stuck });
        let is_starved =
            self.descriptors.observe(0, sample.lacks_descriptors) >= DESCRIPTORS_TIMEOUT;
        let descriptors = is_starved.then_some(Stall::Descriptors { is_log_stuck });
        let stalls = [descriptors, network, log, disk, hung, commit, lag];
        stalls.into_iter().flatten().next()
    }

    /// Returns the median duration of the latest log writes.
    pub(super) fn write_time(&self) -> Duration {
        let mut times = self.write_times;
        times.sort_unstable();
        times[times.len() / 2]
    }

    pub(super) fn is_hung(&self, which: ControlLoop) -> bool {
        self.loops[which as usize].stuck_for >= LOOP_TIMEOUT + self.allowance
            && !bugs::on(Bug::HungLoopIgnored)
    }

    /// Returns whether an entry or a control loop has been waiting for longer than is usual.
    pub(super) fn is_delayed(&self) -> bool {
        let proposer = &self.loops[ControlLoop::Proposer as usize];
        self.commit.stuck_for.max(self.apply.stuck_for) > SAMPLE_INTERVAL
            || proposer.stuck_for > BEAT_INTERVAL
    }

    fn observe_log(&mut self, sample: &StallSample) -> Option<Stall> {
        let syncs = if sample.is_saving_vote { 2 } else { 1 };
        let append = self
            .append
            .observe(sample.durable, sample.durable < sample.accepted);
        let apply = self
            .apply
            .observe(sample.applied, sample.applied < sample.committed);
        // A vote that queues behind a stuck write must not end the stall.
        self.is_append_stuck = append >= APPEND_TIMEOUT * syncs + self.allowance
            || (self.is_append_stuck && !append.is_zero());
        if self.is_append_stuck || apply >= APPLY_TIMEOUT + self.allowance {
            self.catch_up_to = sample.committed;
        }
        if self.is_append_stuck {
            return Some(Stall::Append);
        }
        (sample.applied < self.catch_up_to).then_some(Stall::Apply)
    }

    fn observe_disk(&mut self, sample: &StallSample) -> Option<Stall> {
        if sample.durable != self.append.last {
            // A write that just one sample has seen may have taken no time at all.
            let took = Some(self.append.stuck_for).filter(|took| *took > SAMPLE_INTERVAL);
            self.write_times.rotate_left(1);
            self.write_times[2] = took.unwrap_or_default();
        }
        let is_in_use = self.idle_disk.observe(sample.durable, true) < SLOW_DISK_MEMORY;
        let is_slow = is_in_use
            && self.write_time() >= SLOW_WRITE + self.allowance
            && !bugs::on(Bug::SlowDiskIgnored);
        let slow_for = self.slow_disk.observe(0, is_slow);
        let needed = if self.is_full { FULL_UNTIL } else { FULL_BELOW };
        self.is_full = sample.free.is_some_and(|free| free < needed);
        if self.is_full {
            return Some(Stall::DiskFull);
        }
        (slow_for >= SLOW_DISK_TIMEOUT).then_some(Stall::SlowDisk)
    }

    fn observe_lag(&mut self, sample: &StallSample) -> Option<Stall> {
        let samples_max = (LAG_MAX + self.allowance).div_duration_f64(SAMPLE_INTERVAL) as usize;
        self.unapplied.push_front(sample.committed);
        self.unapplied.truncate(samples_max + 1);
        self.unapplied.retain(|index| *index > sample.applied);
        let is_lagging = self.unapplied.len() > samples_max && !bugs::on(Bug::LagIgnored);
        is_lagging.then_some(Stall::Lagging)
    }

    fn observe_commits(&mut self, sample: &StallSample) -> Option<Stall> {
        let stuck_for = self.commit.observe(sample.committed, sample.should_commit);
        let is_stuck =
            stuck_for >= COMMIT_TIMEOUT + self.allowance && !bugs::on(Bug::CommitStallIgnored);
        is_stuck.then_some(Stall::Commit)
    }

    /// A loop's timer stands still while the loop may be waiting for something with its own deadline.
    fn observe_loops(&mut self, sample: &StallSample) -> Option<Stall> {
        let waits_for_log = sample.applied == self.apply.last && sample.applied < sample.logged;
        for &which in ControlLoop::ALL {
            let may_wait = match which {
                ControlLoop::Lease => false,
                ControlLoop::Outcomes | ControlLoop::Queue => !sample.is_leader_responsive,
                ControlLoop::Delivery => self.apply.stuck_for > SAMPLE_INTERVAL,
                _ => waits_for_log,
            };
            let timer = &mut self.loops[which as usize];
            let rounds = sample.rounds[which as usize];
            if !may_wait || rounds != Some(timer.last) {
                timer.observe(rounds.unwrap_or(0), rounds.is_some());
            }
        }
        let hung = ControlLoop::ALL.iter().find(|which| self.is_hung(**which));
        hung.copied().map(Stall::Hung)
    }
}

#[cfg(test)]
mod tests;
