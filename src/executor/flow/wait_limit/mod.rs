//! Keeps a backlog from making other paths wait inside their receiver.
//!
//! A server with a few workers and a long queue rejects nothing. It queues whatever a backlog has in flight, and
//! every other request waits behind that. The backlog loses nothing by waiting on this node instead, as long as
//! it keeps the workers busy.
//!
//! A queue delays even the quickest requests, so the backlog is judged by the fastest of a few successes. The
//! receiver may just have become slower, so a cut is undone unless that latency falls with it. If only one of
//! its backends has a queue (`slow_backend.rs`), the backlog is judged by its slow successes instead.

mod burst;
mod guests;
mod limit;
mod pause;
mod sample;
mod slow_backend;
mod timeouts;

pub(super) use guests::Guest;

use std::time::Duration;

use self::burst::Burst;
use self::guests::Guests;
use self::limit::{Limit, Trial};
use self::pause::Pause;
use self::sample::Sample;
use self::slow_backend::SlowBackend;
use crate::bugs::{self, Bug};

/// The wait that a cut aims for. It leaves a short queue, so that no worker is idle.
const WAIT_TARGET: Duration = Duration::from_millis(250);
/// A longer wait leads to a cut.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(500);
/// With unequal backends, a cut aims for this wait instead. The weak one would otherwise often be idle.
const UNEQUAL_WAIT_TARGET: Duration = Duration::from_millis(500);
/// A cut must take at least this share, or its effect could not be told from chance.
const CUT_MIN: f64 = 0.2;
/// It takes at most this share, because the length of the jobs may have been taken for a wait.
const CUT_MAX: f64 = 0.86;
/// A cut has helped if the latency falls by this share of what was expected. Other nodes may not have cut yet.
const EFFECT_MIN: f64 = 0.25;
/// Without a success for this many round trips, and at least this long, the deliveries in flight are stuck.
const STUCK_AFTER_ROUNDS: u32 = 2;
const STUCK_AFTER_MIN: Duration = Duration::from_secs(1);
/// Keys with nothing in flight may pass the limit this many times in each round trip, and at least this often.
const PASSES_PER_ROUND: u32 = 2;
const PASS_INTERVAL_MAX: Duration = Duration::from_millis(300);
/// A limit ends after this long without a success, or after this many round trips if that is longer.
const END_AFTER: Duration = Duration::from_secs(30);
const END_AFTER_ROUNDS: u32 = 4;

/// Decides how many deliveries one path may have in flight. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct WaitLimit {
    limit: Option<Limit>,
    burst: Burst,
    backend: SlowBackend,
    guests: Guests,
    pause: Pause,
    /// The same for cuts that timeouts cause.
    timeout_pause: Pause,
    /// The mean latency of the latest sample.
    round_trip: Duration,
    /// Only the deliveries that have started since the last change took effect are sampled.
    sample: Sample,
    changed_at: Duration,
    /// When timeouts last caused a cut.
    timeout_cut_at: Option<Duration>,
    last_success: Duration,
    /// When a delivery last started although the limit was reached.
    last_pass: Duration,
}

impl WaitLimit {
    pub fn new(lowest_latency: Duration, now: Duration) -> WaitLimit {
        WaitLimit {
            guests: Guests::new(lowest_latency),
            last_success: now,
            ..WaitLimit::default()
        }
    }

    /// Returns when everything is forgotten, unless another delivery succeeds. Whole seconds need fewer timers.
    pub fn ends_at(&self) -> Duration {
        let end = self.last_success + END_AFTER.max(END_AFTER_ROUNDS * self.round_trip);
        Duration::from_secs(end.as_secs())
    }

    pub fn size(&self, now: Duration) -> Option<u32> {
        let sizes = [self.cut_size(now), self.burst.limit(now)];
        sizes.into_iter().flatten().min()
    }

    /// Stuck deliveries may use no worker, so each period without a success admits as many again.
    fn cut_size(&self, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref().filter(|_| now < self.ends_at())?;
        let periods = self.periods_without_success(now);
        Some(limit.size.saturating_mul(1 + periods))
    }

    /// Returns when the size rises next if nothing succeeds.
    pub fn next_rise(&self, now: Duration) -> Duration {
        let periods = self.periods_without_success(now) + 1;
        let end_of_period = self.last_success + periods * self.stuck_after();

        if self.burst.limit(now).is_some() {
            return end_of_period.min(self.burst.limited_until);
        }
        end_of_period
    }

    /// Returns whether the limit keeps a burst from timing out.
    pub fn holds_burst(&self, now: Duration) -> bool {
        let limit = self.limit.as_ref();
        self.burst.limit(now).is_some() || limit.is_some_and(|limit| limit.is_for_burst)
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

    /// Records the success of one of `in_flight` deliveries. `guest` is the latest one, if the path may be cut
    /// for it.
    pub fn on_success(
        &mut self,
        took: Duration,
        timeout: Duration,
        in_flight: u32,
        guest: Option<Guest>,
        now: Duration,
    ) {
        self.make_room_for_stuck_deliveries(took, in_flight, now);
        if self.round_trip.is_zero() {
            self.round_trip = took;
        }
        self.last_success = now;
        self.guests.lowest_latency = self.guests.lowest_latency.min(took);
        self.burst.on_success(took, timeout, in_flight, now);
        self.backend.on_success(took, timeout, now);

        self.add_to_sample(took, in_flight, guest, now);
    }

    /// Raises the limit if a success shows that the deliveries in flight have not been in a queue.
    fn make_room_for_stuck_deliveries(&mut self, took: Duration, in_flight: u32, now: Duration) {
        let Some((limit, size)) = self.limit.as_ref().zip(self.cut_size(now)) else {
            return;
        };
        if in_flight <= limit.size {
            return;
        }

        let has_overtaken_all = now >= self.changed_at + took
            && took < self.guests.lowest_latency + WAIT_TARGET / 2
            && !self.are_backends_unequal(now);
        if has_overtaken_all && !bugs::on(Bug::StuckRequestsFillWaitLimit) {
            self.resize(limit.size + in_flight, now);
        } else if size > limit.size {
            self.resize(size.min(in_flight), now);
        }
    }

    fn are_backends_unequal(&self, now: Duration) -> bool {
        let limit = self.limit.as_ref();
        self.backend.is_suspected(now) || limit.is_some_and(|limit| limit.has_unequal_backends)
    }

    fn slow_backend_trial(&self) -> Option<Trial> {
        let trial = self.limit.as_ref()?.trial;
        trial.filter(|trial| trial.is_for_slow_backend)
    }

    /// Adds a result to the sample, and adjusts the limit if that completes it.
    fn add_to_sample(
        &mut self,
        took: Duration,
        in_flight: u32,
        guest: Option<Guest>,
        now: Duration,
    ) {
        let started = now.saturating_sub(took);
        if started < self.changed_at {
            return;
        }

        let trial = self.slow_backend_trial();
        if trial.is_some_and(|trial| started < trial.drained_at && took > trial.latency_max) {
            self.backend.suspect_of_timeouts(took, now);
            self.sample = Sample::default();
            return;
        }
        if let Some(limit) = &mut self.limit {
            limit.has_unequal_backends |= self.backend.is_suspected(now);
        }
        let is_unequal = trial.is_some() || self.are_backends_unequal(now);

        self.guests.offer(guest, started, is_unequal);
        self.sample.add(took, now);
        let Some(sample) = self.sample.take_if_complete(in_flight, is_unequal, now) else {
            return;
        };

        let has_slow_backend = trial.is_some() || self.backend.has_queue(now);
        let latency = if has_slow_backend {
            self.round_trip = sample.weighted_mean();
            self.round_trip
        } else {
            self.round_trip = sample.mean();
            sample.fastest
        };
        if !self.has_cut_helped(latency, now) {
            return;
        }

        let is_proven = self.limit.as_ref().is_some_and(|limit| limit.is_proven);
        let wait = self.guests.measure_wait(latency, is_proven, is_unequal);
        let size = in_flight.min(self.cut_size(now).unwrap_or(u32::MAX));
        let removed = wait.map_or(0, |wait| self.excess(size, wait, has_slow_backend));
        if removed == 0 || !self.pause.allows_cut(latency, now) {
            self.grow(latency, in_flight, is_unequal, now);
            return;
        }

        let expected_fall = self.round_trip * removed / size;
        let trial = Trial {
            size_before: size,
            latency_max: latency.saturating_sub(expected_fall.mul_f64(EFFECT_MIN)),
            is_for_slow_backend: has_slow_backend,
            is_for_timeouts: false,
            drained_at: now,
        };
        self.start_trial(trial, latency, now);

        // The keys that pass the limit while the queue drains would hide the effect.
        self.resize(size - removed, now + expected_fall);
    }

    /// Judges the latest cut if it is on trial. Undoes it and returns false if the latency has not fallen.
    fn has_cut_helped(&mut self, latency: Duration, now: Duration) -> bool {
        let Some(limit) = &mut self.limit else {
            return true;
        };
        let Some(trial) = limit.end_trial(latency) else {
            return true;
        };

        if trial.is_for_timeouts {
            self.backend.clear_of_timeouts();
            self.timeout_pause
                .after_useless_limit(latency, self.round_trip, now);
        } else if !trial.is_for_slow_backend && !bugs::on(Bug::QuickReplyLeavesWorkersIdle) {
            // The path's jobs may be slower than those that it had earlier.
            self.guests.lowest_latency = latency;
        }

        // Among several backlogs, the cut of a small one has little effect although there is a queue.
        if limit.is_proven && !bugs::on(Bug::SmallCutEndsWaitLimit) {
            self.resize(trial.size_before, now);
            self.pause.after_useless_cut(latency, self.round_trip, now);
            return false;
        }

        self.limit = None;
        self.start_sample(now);
        self.pause
            .after_useless_limit(latency, self.round_trip, now);
        false
    }

    /// Returns how many of `size` deliveries to cut. At the same throughput, their number is proportional to
    /// the latency (Little's law).
    fn excess(&self, size: u32, wait: Duration, has_slow_backend: bool) -> u32 {
        if wait <= WAIT_MAX {
            return 0;
        }

        let target = if has_slow_backend {
            UNEQUAL_WAIT_TARGET
        } else {
            WAIT_TARGET
        };
        let share = (wait - target).div_duration_f64(self.round_trip);
        if share < CUT_MIN {
            return 0;
        }

        let is_proven = self.limit.as_ref().is_some_and(|limit| limit.is_proven);
        if !has_slow_backend || is_proven || bugs::on(Bug::SlowBackendCutTooSmall) {
            return (share.min(CUT_MAX) * f64::from(size)) as u32;
        }

        // Requests keep moving from the other backends to the queue of the slow one, which would hide the
        // effect of a smaller cut. A larger one would make the sample take too long.
        let initial_size = self.limit.as_ref().map_or(size, |limit| limit.initial_size);
        let size_min = initial_size - (CUT_MAX * f64::from(initial_size)) as u32;
        let removed = size.saturating_sub(size_min);
        if f64::from(removed) < CUT_MIN * f64::from(size) {
            return 0;
        }
        removed
    }

    fn start_trial(&mut self, trial: Trial, latency: Duration, now: Duration) {
        let limit = self
            .limit
            .get_or_insert(Limit::new(trial.size_before, latency, now));
        limit.trial = Some(trial);
        limit.step = 0;
    }

    fn grow(&mut self, latency: Duration, in_flight: u32, is_unequal: bool, now: Duration) {
        // A path may have had only a share of the slots when it was cut, and could take all of them by now.
        self.limit
            .take_if(|limit| limit.size > in_flight && limit.size >= limit.initial_size);
        let Some(limit) = &mut self.limit else {
            return;
        };

        // The fastest of a few long jobs varies even without a queue.
        let noise = WAIT_TARGET / 2 + self.round_trip / 10;
        let own_latency = self.guests.own_latency(now);
        if let Some(size) = limit.step_up(latency, own_latency, noise, is_unequal, now) {
            self.resize(size, now);
        }
    }

    /// Sets the size, which takes full effect at the given time.
    fn resize(&mut self, size: u32, effective_at: Duration) {
        if let Some(limit) = &mut self.limit {
            limit.size = size;
        }
        self.start_sample(effective_at);
    }

    fn start_sample(&mut self, changed_at: Duration) {
        self.changed_at = changed_at;
        self.sample = Sample::default();
        self.guests.on_change();
    }
}

#[cfg(test)]
mod tests;
