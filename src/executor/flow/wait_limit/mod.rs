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
/// A limit that leaves a queue still grows by this fraction in each period, so that a wrong one does not last.
const GROWTH_DIVISOR: u32 = 8;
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
}

/// Decides how many deliveries one path may have in flight. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct WaitLimit {
    limit: Option<Limit>,
    /// The fastest success since the last useless limit.
    lowest_latency: Duration,
    /// What the fastest success of a sample would take without a queue, according to the latest guest.
    own_latency: Duration,
    /// When that guest started.
    measured_at: Option<Duration>,
    /// The mean latency of the latest sample.
    round_trip: Duration,
    /// Only the deliveries that have started since the last change are sampled.
    sample: Sample,
    changed_at: Duration,
    /// When the first of those started. Earlier guests have met the queue from before the change.
    settled_at: Option<Duration>,
    last_success: Duration,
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

    pub fn size(&self, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref()?;
        (now < self.ends_at()).then_some(limit.size)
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
        self.last_success = now;
        self.lowest_latency = self.lowest_latency.min(took);

        let Some(fastest) = self.add_to_sample(took, now) else {
            return;
        };
        if !self.has_cut_helped(fastest, now) {
            return;
        }

        let wait = guest.and_then(|guest| self.measure_wait(guest, fastest));
        let share = wait.map_or(0.0, |wait| self.share_to_cut(wait));
        if share >= CUT_MIN && now >= self.paused_until {
            self.cut(share, fastest, in_flight, now);
        } else {
            self.grow(fastest, now);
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
        limit.is_proven |= fastest < limit.initial_latency / 2;

        let Some(trial) = limit.trial.take() else {
            return true;
        };
        if fastest <= trial.latency_max || bugs::on(Bug::UselessWaitLimitKept) {
            return true;
        }

        // Among several backlogs, the cut of a small one has little effect although there is a queue.
        if limit.is_proven && !bugs::on(Bug::SmallCutEndsWaitLimit) {
            self.resize(trial.size_before, now);
            self.paused_until = now + SHORT_PAUSE_ROUNDS * self.round_trip;
            return false;
        }

        self.resize(u32::MAX, now);
        self.lowest_latency = fastest;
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

    /// At the same throughput, the concurrency is proportional to the latency (Little's law).
    fn share_to_cut(&self, wait: Duration) -> f64 {
        if wait <= WAIT_MAX {
            return 0.0;
        }
        (wait - WAIT_TARGET).div_duration_f64(self.round_trip)
    }

    fn cut(&mut self, share: f64, fastest: Duration, in_flight: u32, now: Duration) {
        let size_before = in_flight.min(self.size(now).unwrap_or(u32::MAX));
        let removed = (share * f64::from(size_before)) as u32;
        if removed == 0 {
            return;
        }

        let limit = self.limit.get_or_insert(Limit {
            size: in_flight,
            initial_size: in_flight,
            initial_latency: fastest,
            is_proven: false,
            trial: None,
            step: 0,
        });
        let expected_fall = self.round_trip * removed / size_before;
        limit.trial = Some(Trial {
            size_before,
            latency_max: fastest.saturating_sub(expected_fall.mul_f64(EFFECT_MIN)),
        });
        limit.step = 0;

        self.resize(size_before - removed, now);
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

        // The fastest of a few long jobs varies even without a queue.
        let noise = WAIT_TARGET / 2 + self.round_trip / 10;
        let has_queue =
            fastest >= own_latency + noise || bugs::on(Bug::WaitLimitIgnoresIdleWorkers);
        limit.step = if has_queue {
            0
        } else {
            (2 * limit.step).max(1)
        };

        let size = if !has_queue {
            limit.size + limit.step
        } else if now < self.changed_at + GROWTH_PERIOD {
            return;
        } else if limit.is_proven {
            limit.size + limit.size.div_ceil(GROWTH_DIVISOR)
        } else {
            limit.initial_size
        };
        self.resize(size, now);
    }

    fn resize(&mut self, size: u32, now: Duration) {
        self.limit.take_if(|limit| size >= limit.initial_size);
        if let Some(limit) = &mut self.limit {
            limit.size = size;
        }

        self.changed_at = now;
        self.settled_at = None;
    }
}

#[cfg(test)]
mod tests;
