//! Keeps a backlog from making other paths wait inside their receiver.
//!
//! A server with a few workers and a long queue rejects nothing. It queues whatever a backlog has in flight, and
//! every other request waits behind that. The backlog loses nothing by waiting on this node instead, as long as
//! it keeps the workers busy.
//!
//! A queue delays even the quickest requests, so the backlog is judged by the fastest of a few successes. The
//! receiver may just have become slower, so a cut is undone unless that latency falls with it.

use std::time::Duration;

use super::key::ScopeId;
use crate::bugs::{self, Bug};

/// The wait that a cut aims for. It leaves a short queue, so that no worker is idle.
const WAIT_TARGET: Duration = Duration::from_millis(250);
/// A longer wait leads to a cut.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(500);
/// The number of successes in a sample.
const SAMPLE_SIZE: u32 = 8;
/// A cut must take at least this share, or its effect could not be told from chance.
const CUT_MIN: f64 = 0.2;
/// It has helped if the latency falls by this share of what was expected. Other nodes may not have cut yet.
const EFFECT_MIN: f64 = 0.25;
/// After a useless limit, there is no other for this many round trips. Each further one multiplies that by the
/// factor, up to the maximum.
const PAUSE_ROUNDS: u32 = 32;
const PAUSE_FACTOR: u32 = 4;
const PAUSE_ROUNDS_MAX: u32 = 512;
/// The pause after a useless cut of a limit that has proven useful.
const SHORT_PAUSE_ROUNDS: u32 = 4;
/// If the latency rises by this factor despite the first cut, the queue was still filling.
const FILLING_FACTOR: f64 = 1.25;
/// Without a success for this many round trips, and at least this long, the deliveries in flight are stuck.
const STUCK_AFTER_ROUNDS: u32 = 2;
const STUCK_AFTER_MIN: Duration = Duration::from_secs(1);
/// Keys with nothing in flight may pass the limit this many times in each round trip, and at least this often.
const PASSES_PER_ROUND: u32 = 2;
const PASS_INTERVAL_MAX: Duration = Duration::from_millis(300);
/// What looks like a queue may be slower jobs. This often, a limit therefore grows until the latency rises.
const GROWTH_PERIOD: Duration = Duration::from_secs(30);
/// A limit ends after this long without a success, or after this many round trips if that is longer.
const END_AFTER: Duration = Duration::from_secs(30);
const END_AFTER_ROUNDS: u32 = 4;

/// A success of a path that keeps up with its tasks, beside a backlog. Times are on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guest {
    pub path: ScopeId,
    pub started: Duration,
    pub took: Duration,
    /// How much longer both it and the previous one took than the fastest success of the path.
    pub delay: Duration,
    /// Whether the jobs of the path need hardly any of a worker's time.
    pub is_light: bool,
}

impl Guest {
    pub fn is_recent(self, now: Duration) -> bool {
        now < self.started + self.took + END_AFTER
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    successes: u32,
    total: Duration,
    fastest: Duration,
}

impl Sample {
    fn add(&mut self, took: Duration) {
        if self.successes == 0 || took < self.fastest {
            self.fastest = took;
        }
        self.successes += 1;
        self.total += took;
    }
}

/// A cut that has yet to show its effect.
#[derive(Clone, Copy, Debug)]
struct Trial {
    size_before: u32,
    /// The next sample must have a success that is at least this fast.
    latency_max: Duration,
}

#[derive(Debug)]
struct Limit {
    size: u32,
    /// The concurrency before the first cut. The limit ends when it has grown back to that.
    initial_size: u32,
    /// The fastest success of the sample before that cut.
    initial_latency: Duration,
    /// Whether the latency has fallen to half of that, which chance hardly explains.
    is_proven: bool,
    trial: Option<Trial>,
    /// The latest step of growth, which doubles while there is no queue.
    step: u32,
    /// The fastest success since the last periodic growth began, or zero if a cut has helped since.
    latency_before_growth: Duration,
    next_growth: Duration,
}

/// Decides how many deliveries one path may have in flight. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct WaitLimit {
    limit: Option<Limit>,
    /// The fastest success since the last useless cut.
    lowest_latency: Duration,
    /// What the fastest success of a sample would take without a queue, according to the latest guest.
    own_latency: Duration,
    /// When that guest started.
    measured_at: Option<Duration>,
    /// The mean latency of the latest sample.
    round_trip: Duration,
    /// Only the deliveries that have started since the last change took effect are sampled.
    sample: Sample,
    changed_at: Duration,
    /// When the first of those started. Earlier guests have met the queue from before the change.
    settled_at: Option<Duration>,
    last_success: Duration,
    /// When a delivery last started although the limit was reached.
    last_pass: Duration,
    pause_rounds: u32,
    paused_until: Duration,
}

impl WaitLimit {
    pub fn new(lowest_latency: Duration, guest: Guest) -> WaitLimit {
        WaitLimit {
            lowest_latency,
            settled_at: Some(guest.started),
            ..WaitLimit::default()
        }
    }

    /// Returns when everything is forgotten, unless another delivery succeeds. Whole seconds need fewer timers.
    pub fn ends_at(&self) -> Duration {
        let end = self.last_success + END_AFTER.max(END_AFTER_ROUNDS * self.round_trip);
        Duration::from_secs(end.as_secs())
    }

    /// Stuck deliveries may use no worker, so each period without a success admits as many again.
    pub fn size(&self, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref().filter(|_| now < self.ends_at())?;
        Some(limit.size * (1 + self.periods_without_success(now)))
    }

    /// Returns when the size rises next if nothing succeeds.
    pub fn next_rise(&self, now: Duration) -> Duration {
        let periods = self.periods_without_success(now) + 1;
        self.last_success + periods * self.stuck_after()
    }

    /// Returns when a key that has nothing in flight may pass the limit.
    pub fn next_pass(&self) -> Duration {
        self.last_pass + PASS_INTERVAL_MAX.min(self.round_trip / PASSES_PER_ROUND)
    }

    /// Records the start of a delivery that meets this many others.
    pub fn on_start(&mut self, others: usize, now: Duration) {
        if self.size(now).is_some_and(|size| others >= size as usize) {
            self.last_pass = now;
        }
    }

    fn stuck_after(&self) -> Duration {
        if bugs::on(Bug::StuckRequestsFillWaitLimit) {
            return END_AFTER;
        }
        STUCK_AFTER_MIN.max(STUCK_AFTER_ROUNDS * self.round_trip)
    }

    fn periods_without_success(&self, now: Duration) -> u32 {
        let silence = now.saturating_sub(self.last_success);
        (silence.as_nanos() / self.stuck_after().as_nanos()) as u32
    }

    /// Records a success that has left `in_flight` deliveries, including itself. `guest` is the latest one, if
    /// the path may be cut for it.
    pub fn on_success(
        &mut self,
        took: Duration,
        in_flight: u32,
        guest: Option<Guest>,
        now: Duration,
    ) {
        self.make_room_for_stuck_deliveries(took, in_flight, now);
        self.last_success = now;
        self.lowest_latency = self.lowest_latency.min(took);

        let Some(fastest) = self.add_to_sample(took, now) else {
            return;
        };
        if !self.has_cut_helped(fastest, now) {
            return;
        }

        let wait = guest.and_then(|guest| self.measure_wait(guest, fastest));
        let size = in_flight.min(self.size(now).unwrap_or(u32::MAX));
        let excess = wait.map_or(0, |wait| self.excess(size, wait));
        if excess > 0 && now >= self.paused_until {
            self.cut(size, excess, fastest, now);
        } else {
            self.grow(fastest, now);
        }
    }

    /// Raises the limit if a success shows that the deliveries in flight have not been in a queue.
    fn make_room_for_stuck_deliveries(&mut self, took: Duration, in_flight: u32, now: Duration) {
        let Some((limit, size)) = self.limit.as_ref().zip(self.size(now)) else {
            return;
        };
        if in_flight <= limit.size {
            return;
        }

        let has_overtaken_all =
            now >= self.changed_at + took && took < self.lowest_latency + WAIT_TARGET / 2;
        if has_overtaken_all && !bugs::on(Bug::StuckRequestsFillWaitLimit) {
            self.resize(limit.size + in_flight, now);
        } else if size > limit.size {
            self.resize(size.min(in_flight), now);
        }
    }

    /// Returns the latency of the fastest success if this one completes a sample.
    fn add_to_sample(&mut self, took: Duration, now: Duration) -> Option<Duration> {
        let started = now.saturating_sub(took);
        if started < self.changed_at {
            return None;
        }
        self.settled_at.get_or_insert(started);

        self.sample.add(took);
        if self.sample.successes < SAMPLE_SIZE {
            return None;
        }

        let sample = std::mem::take(&mut self.sample);
        self.round_trip = sample.total / SAMPLE_SIZE;
        Some(sample.fastest)
    }

    /// Judges the latest cut if it is on trial. Undoes it and returns false if the latency has not fallen.
    fn has_cut_helped(&mut self, fastest: Duration, now: Duration) -> bool {
        let Some(limit) = &mut self.limit else {
            return true;
        };
        limit.latency_before_growth = limit.latency_before_growth.min(fastest);
        limit.is_proven |= fastest < limit.initial_latency / 2;

        let Some(trial) = limit.trial.take() else {
            return true;
        };
        if fastest <= trial.latency_max || bugs::on(Bug::UselessWaitLimitKept) {
            limit.latency_before_growth = Duration::ZERO;
            return true;
        }

        if !limit.is_proven && fastest > limit.initial_latency.mul_f64(FILLING_FACTOR) {
            limit.initial_latency = fastest;
            return true;
        }

        // The path's jobs may be slower than those that it had earlier.
        if !bugs::on(Bug::QuickReplyLeavesWorkersIdle) {
            self.lowest_latency = fastest;
        }

        // Among several backlogs, the cut of a small one has little effect although there is a queue.
        if limit.is_proven && !bugs::on(Bug::SmallCutEndsWaitLimit) {
            self.resize(trial.size_before, now);
            self.paused_until = now + SHORT_PAUSE_ROUNDS * self.round_trip;
            return false;
        }

        self.resize(u32::MAX, now);
        self.pause_rounds =
            (PAUSE_FACTOR * self.pause_rounds).clamp(PAUSE_ROUNDS, PAUSE_ROUNDS_MAX);
        if !bugs::on(Bug::UselessWaitLimitRepeated) {
            self.paused_until = now + self.pause_rounds * self.round_trip;
        }
        false
    }

    /// Returns how long a guest has waited in a queue that it shares with this path, unless it is out of date.
    fn measure_wait(&mut self, guest: Guest, fastest: Duration) -> Option<Duration> {
        let started = Some(guest.started);
        if started < self.settled_at || started == self.measured_at {
            return None;
        }

        // Either path may never have seen the queue empty, so the rise in the latency of one is enough.
        let mut wait = guest.took.min(fastest - self.lowest_latency);
        if !bugs::on(Bug::LateNodeKeepsQueue) {
            wait = wait.max(guest.delay.min(fastest));
        }

        self.own_latency = fastest - wait;
        self.measured_at = started;
        Some(wait)
    }

    /// Returns how many of `size` deliveries to cut. At the same throughput, their number is proportional to
    /// the latency (Little's law).
    fn excess(&self, size: u32, wait: Duration) -> u32 {
        if wait <= WAIT_MAX {
            return 0;
        }

        let share = (wait - WAIT_TARGET).div_duration_f64(self.round_trip);
        if share < CUT_MIN {
            return 0;
        }
        (share * f64::from(size)) as u32
    }

    fn cut(&mut self, size_before: u32, removed: u32, fastest: Duration, now: Duration) {
        let limit = self.limit.get_or_insert(Limit {
            size: size_before,
            initial_size: size_before,
            initial_latency: fastest,
            is_proven: false,
            trial: None,
            step: 0,
            latency_before_growth: Duration::ZERO,
            next_growth: now + GROWTH_PERIOD,
        });
        let expected_fall = self.round_trip * removed / size_before;
        limit.trial = Some(Trial {
            size_before,
            latency_max: fastest.saturating_sub(expected_fall.mul_f64(EFFECT_MIN)),
        });
        limit.step = 0;

        // The keys that pass the limit while the queue drains would hide the effect.
        self.resize(size_before - removed, now + expected_fall);
    }

    fn grow(&mut self, fastest: Duration, now: Duration) {
        let Some(limit) = &mut self.limit else {
            return;
        };

        let is_measured = self.measured_at.is_some_and(|at| now < at + END_AFTER);
        let own_latency = if is_measured {
            self.own_latency
        } else {
            self.lowest_latency
        };

        if now >= limit.next_growth && !bugs::on(Bug::SlowerJobsKeepWaitLimit) {
            limit.latency_before_growth = fastest;
            limit.next_growth = now + GROWTH_PERIOD;
        }

        // The fastest of a few long jobs varies even without a queue.
        let noise = WAIT_TARGET / 2 + self.round_trip / 10;
        let has_queue = fastest >= own_latency.max(limit.latency_before_growth) + noise;
        if has_queue || bugs::on(Bug::WaitLimitIgnoresIdleWorkers) {
            limit.step = 0;
            return;
        }

        limit.step = (2 * limit.step).max(1);
        let size = limit.size + limit.step;
        self.resize(size, now);
    }

    /// Sets the size, which takes full effect at the given time.
    fn resize(&mut self, size: u32, effective_at: Duration) {
        self.limit.take_if(|limit| size >= limit.initial_size);
        if let Some(limit) = &mut self.limit {
            limit.size = size;
        }

        self.changed_at = effective_at;
        self.settled_at = None;
    }
}

#[cfg(test)]
mod tests;
