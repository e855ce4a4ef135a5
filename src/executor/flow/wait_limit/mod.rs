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
mod pause;
mod sample;
mod slow_backend;

pub(super) use guests::Guest;

use std::time::Duration;

use self::burst::Burst;
use self::guests::Guests;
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
/// Their limit grows by its size divided by this at a time.
const UNEQUAL_GROWTH_DIVISOR: u32 = 5;
/// Timeouts in the queue of one backend divide the concurrency by this, down to the minimum.
const TIMEOUT_CUT_DIVISOR: u32 = 8;
const TIMEOUT_CUT_SIZE_MIN: u32 = 4;
/// That has helped if the latency falls to this share of the timeout.
const TIMEOUT_CUT_LATENCY_SHARE: f64 = 0.7;
/// It has one timeout to do so, or up to this many while timeouts stay frequent.
const DRAIN_TIMEOUTS_MAX: u32 = 3;
/// A cut must take at least this share, or its effect could not be told from chance.
const CUT_MIN: f64 = 0.2;
/// It takes at most this share, because the length of the jobs may have been taken for a wait.
const CUT_MAX: f64 = 0.86;
/// A cut has helped if the latency falls by this share of what was expected. Other nodes may not have cut yet.
const EFFECT_MIN: f64 = 0.25;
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

/// A cut that has yet to show its effect.
#[derive(Clone, Copy, Debug)]
struct Trial {
    size_before: u32,
    /// The highest latency that the next sample may have.
    latency_max: Duration,
    /// Whether the cut is meant for the queue of one backend.
    is_for_slow_backend: bool,
    is_for_timeouts: bool,
    /// Until then, that backend may be working through requests that have timed out. Slow results do not count.
    drained_at: Duration,
}

#[derive(Debug)]
struct Limit {
    size: u32,
    /// The concurrency before the first cut. The limit ends when it has grown back to that and is not reached.
    initial_size: u32,
    /// The latency of the sample before that cut.
    initial_latency: Duration,
    /// Whether the latency has fallen to half of that, or the timeouts of a burst have shown a queue.
    is_proven: bool,
    /// Whether it has taken over from the limit for a burst.
    is_for_burst: bool,
    /// Whether a backend has been suspected while it lasted. A limit that works hides the signs of that.
    has_unequal_backends: bool,
    trial: Option<Trial>,
    /// The latest step of growth, which doubles while there is no queue, up to half of the size.
    step: u32,
    /// The lowest latency since the last periodic growth began, or zero if a cut has helped since.
    latency_before_growth: Duration,
    next_growth: Duration,
}

impl Limit {
    fn new(size: u32, latency: Duration, now: Duration) -> Limit {
        Limit {
            size,
            initial_size: size,
            initial_latency: latency,
            is_proven: false,
            is_for_burst: false,
            has_unequal_backends: false,
            trial: None,
            step: 0,
            latency_before_growth: Duration::ZERO,
            next_growth: now + GROWTH_PERIOD,
        }
    }
}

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

    /// Records a timeout that nothing has overtaken. It confirms a limit for a burst, which then stays.
    pub fn on_timeout_in_order(&mut self, timeout: Duration, now: Duration) {
        let Some(size) = self.burst.limit(now) else {
            return;
        };
        if bugs::on(Bug::BurstRepeatedAfterTimeouts) {
            return;
        }

        // A trial would fail, because the receiver still has to work through the requests that have timed out.
        let size = size.min(self.cut_size(now).unwrap_or(u32::MAX)).max(1);
        self.limit = Some(Limit {
            is_proven: true,
            is_for_burst: true,
            ..Limit::new(self.burst.size, timeout, now)
        });
        self.round_trip = timeout;
        self.resize(size, now);
    }

    /// Records a timeout that quicker successes have overtaken. It is one of `in_flight` deliveries.
    pub fn on_overtaken_timeout(
        &mut self,
        took: Duration,
        in_flight: u32,
        has_guest_timed_out: bool,
        now: Duration,
    ) {
        self.backend.on_timeout(now);

        // The timeouts of a brief fault would all have started before the cut.
        let is_after_cut = self.timeout_cut_at.is_none_or(|at| now >= at + took);
        if is_after_cut && self.slow_backend_trial().is_some() {
            self.backend.suspect_of_timeouts(took, now);
        }

        let has_evidence = self.backend.explains_timeouts(now) || has_guest_timed_out;
        let is_due_to_queue = self.backend.are_timeouts_frequent()
            && (has_evidence || bugs::on(Bug::HangsTakenForSlowBackend))
            && !bugs::on(Bug::SlowBackendKeepsTimingOut);
        let size = in_flight.min(self.cut_size(now).unwrap_or(u32::MAX));
        let may_cut =
            size > TIMEOUT_CUT_SIZE_MIN && self.timeout_pause.is_over(now) && is_after_cut;

        if is_due_to_queue
            && let Some(cut_at) = self.timeout_cut_at
            && let Some(trial) = self.limit.as_mut().and_then(|limit| limit.trial.as_mut())
        {
            let drained_at = (now + took / 2).min(cut_at + DRAIN_TIMEOUTS_MAX * took);
            trial.drained_at = trial.drained_at.max(drained_at);
        }

        if is_due_to_queue && may_cut {
            self.cut_for_timeouts(size, took, now);
        } else if self.slow_backend_trial().is_some() || self.are_backends_unequal(now) {
            self.add_to_sample(took, in_flight, None, now);
        }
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
        limit.latency_before_growth = limit.latency_before_growth.min(latency);
        limit.is_proven |= latency < limit.initial_latency / 2;

        let Some(trial) = limit.trial.take() else {
            return true;
        };
        if latency <= trial.latency_max || bugs::on(Bug::UselessWaitLimitKept) {
            limit.latency_before_growth = Duration::ZERO;
            return true;
        }

        if !limit.is_proven && latency > limit.initial_latency.mul_f64(FILLING_FACTOR) {
            limit.initial_latency = latency;
            return true;
        }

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
        (share.min(CUT_MAX) * f64::from(size)) as u32
    }

    /// `took` is the timeout, or the time after which a gateway has given up.
    fn cut_for_timeouts(&mut self, size: u32, took: Duration, now: Duration) {
        self.timeout_cut_at = Some(now);
        self.round_trip = took;

        // A cut that is still on trial is undone together with this one.
        let pending = self.slow_backend_trial();
        let trial = Trial {
            size_before: pending.map_or(size, |trial| trial.size_before),
            latency_max: took.mul_f64(TIMEOUT_CUT_LATENCY_SHARE),
            is_for_slow_backend: true,
            is_for_timeouts: true,
            drained_at: now + took,
        };
        self.start_trial(trial, took, now);
        self.resize(TIMEOUT_CUT_SIZE_MIN.max(size / TIMEOUT_CUT_DIVISOR), now);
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

        if now >= limit.next_growth && !bugs::on(Bug::SlowerJobsKeepWaitLimit) {
            limit.latency_before_growth = latency;
            limit.next_growth = now + GROWTH_PERIOD;
        }

        // The fastest of a few long jobs varies even without a queue.
        let noise = WAIT_TARGET / 2 + self.round_trip / 10;
        let own_latency = self.guests.own_latency(now);
        let has_risen = latency >= own_latency.max(limit.latency_before_growth) + noise;
        if has_risen || bugs::on(Bug::WaitLimitIgnoresIdleWorkers) {
            limit.step = 0;
            return;
        }

        // The queue of one backend shows only once it is long, so a large step would overshoot.
        limit.step = if is_unequal && !bugs::on(Bug::WaitLimitOutgrowsSlowBackend) {
            (limit.size / UNEQUAL_GROWTH_DIVISOR).max(1)
        } else {
            (2 * limit.step).min(limit.size / 2).max(1)
        };
        let size = limit.size + limit.step;
        self.resize(size, now);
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
