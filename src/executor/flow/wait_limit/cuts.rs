//! Decides from a path's latencies and from those of its guests when its limit is cut, and by how much.

use std::time::Duration;

use super::guests::Waits;
use super::limit::Limit;
use super::sample::Sample;
use super::{Ending, Queue, WAIT_MAX, WAIT_TARGET, WaitLimit};
use crate::bugs::{self, Bug};

/// A backlog is cut for its own sake if its mean wait exceeds its timeout divided by this. The wait for the weakest
/// of several backends is a multiple of the mean.
const OWN_WAIT_DIVISOR: u32 = 5;
/// That wait is believed up to this multiple of the longest that a success has shown. The rest may be hangs.
const OWN_WAIT_FACTOR_MAX: f64 = 1.5;
/// The timeout is near if results that took over half of it add the timeout divided by this to the mean latency.
const SLOW_PART_DIVISOR: u32 = 8;
/// A cut that does not wait for a sample leaves this much more of the wait, because its estimate is rough.
const EARLY_CUT_MARGIN: Duration = Duration::from_millis(500);
/// A cut must take at least this share, or it would not be worth the risk.
const CUT_MIN: f64 = 0.2;
/// It takes at most this share, because the length of the jobs may have been taken for a wait.
const CUT_MAX: f64 = 0.86;
/// It leaves this many deliveries of a path that can be quick, or samples would take too long.
const QUICK_SIZE_MIN: u32 = 2;
/// The delay of a guest is not believed to leave less than this for the backlog's jobs.
const JOB_LENGTH_MIN: Duration = Duration::from_millis(150);
/// A guest's wait is believed up to this multiple of what the backlog's equally slow requests add to its latency.
const CONFIRMED_WAIT_FACTOR: u32 = 3;
/// A limit that exists is cut by at most this share for the path's own sake, unless requests time out.
const FURTHER_CUT_MAX: f64 = 0.5;

impl WaitLimit {
    /// Makes a first cut from the pace of the latest successes. A sample would take a whole round trip through
    /// the queue, by which time requests may have begun to time out.
    pub(super) fn cut_early(&mut self, success: Ending) {
        if self.queue == Queue::Unseen || self.limit.is_some() || !self.may_cut(success) {
            return;
        }

        let mut latency = self.sampler.latency_at_recent_pace();
        if self.queue == Queue::Suspected {
            // The pace is also low between the waves in which equally long jobs end.
            latency = latency.min(self.highest_latency);
        }

        let mut wait = latency.saturating_sub(self.lowest_latency);
        if !self.is_close_to_timeout(wait) {
            wait = wait.min(self.guests.delay()).min(self.highest_latency);
        }

        if self.pause.allows_cut(latency, success.now) && !bugs::on(Bug::FirstCutAwaitsSample) {
            let wait = wait.saturating_sub(EARLY_CUT_MARGIN);
            self.cut(success.in_flight, latency, wait, success.now);
        }
    }

    /// A path that is on time cannot afford a cut that may prove useless. But if its latency goes on rising, its
    /// tasks fall due faster than the receiver serves them, and it would time out before its slots are full.
    fn may_cut(&self, ending: Ending) -> bool {
        (ending.is_late || ending.now < self.rising_until) && !ending.is_blameless
    }

    fn is_close_to_timeout(&self, wait: Duration) -> bool {
        let longest_seen = self.highest_latency.saturating_sub(self.lowest_latency);
        let mut credible_wait = wait.min(longest_seen.mul_f64(OWN_WAIT_FACTOR_MAX));
        if bugs::on(Bug::HangsTakenForQueue) {
            credible_wait = wait;
        }

        credible_wait > self.timeout / OWN_WAIT_DIVISOR && !bugs::on(Bug::BacklogTimesOutInQueue)
    }

    /// Returns whether many requests time out or come close to that, as they do at the weakest of several backends.
    pub(super) fn is_timeout_near(&self, sample: Sample) -> bool {
        // Slow jobs replace their results slowly, and the queue that those have met may be long gone.
        let half = self.timeout / 2;
        let are_jobs_slow = self.lowest_latency > WAIT_MAX && !bugs::on(Bug::PastQueueCutsSlowJobs);
        let age = if are_jobs_slow { half } else { Duration::MAX };

        let slow_part = self.sampler.mean_due_to_results_from(half, age);
        let are_many_slow =
            slow_part > self.timeout / SLOW_PART_DIVISOR && self.highest_latency > half;
        (sample.are_timeouts_frequent || are_many_slow) && !bugs::on(Bug::QueueCreepsUpToTimeout)
    }

    /// Undoes the last cut, makes another or lets the limit grow, according to a complete sample.
    pub(super) fn adjust(&mut self, sample: Sample, ending: Ending) {
        let waits = self.guests.take_waits(ending.now);
        self.round_trip = sample.mean_of_returned;

        // A queue that has outgrown the timeout shows no other sign, but its last successes were close to that.
        let has_outgrown_timeout =
            sample.are_timeouts_frequent && self.highest_latency > self.timeout / 2;
        if has_outgrown_timeout && !bugs::on(Bug::FrequentTimeoutsShowNoQueue) {
            self.queue = self.queue.max(Queue::Suspected);
            self.pause.on_frequent_timeouts();
        }
        if self.queue == Queue::Unseen || !self.judge_last_cut(sample, ending) {
            return;
        }

        let guest_wait = self.wait_of_guests(sample, waits);

        let is_paused = !self.pause.allows_cut(sample.mean, ending.now);
        if self.may_cut(ending)
            && !is_paused
            && self.cut_for_waits(sample, waits, guest_wait, ending)
        {
            return;
        }

        self.grow(sample, waits, guest_wait, ending);
    }

    /// Returns how much of a sample's mean latency its guests put down to a queue.
    pub(super) fn wait_of_guests(&self, sample: Sample, waits: Waits) -> Duration {
        let job_length = JOB_LENGTH_MIN.max(self.lowest_latency);
        let wait = waits.in_queue_of(sample, self.lowest_latency, job_length);

        let common_delay = sample.fastest.saturating_sub(self.lowest_latency);
        wait.min(common_delay.max(self.confirmed_wait(waits.longest_delay)))
    }

    /// Returns the longest mean wait that a guest's delay can stand for. The guest may have been slow by itself,
    /// but if it has waited, so have many of the backlog's requests.
    pub(super) fn confirmed_wait(&self, delay: Duration) -> Duration {
        if bugs::on(Bug::GuestDelayUnconfirmed) {
            return Duration::MAX;
        }

        // Timeouts alone confirm nothing, because those tasks may hang.
        if self.highest_latency < delay / 2 {
            return Duration::ZERO;
        }
        CONFIRMED_WAIT_FACTOR * self.sampler.mean_due_to_results_from(delay, Duration::MAX)
    }

    /// Cuts the limit if the guests or the path itself wait for too long, and returns whether it has.
    fn cut_for_waits(
        &mut self,
        sample: Sample,
        waits: Waits,
        guest_wait: Duration,
        ending: Ending,
    ) -> bool {
        let Ending { in_flight, now, .. } = ending;
        let size = in_flight.min(self.cut_size(now).unwrap_or(u32::MAX));

        let own_wait = self.own_wait(sample, waits);
        let is_for_guests = own_wait <= guest_wait || !self.is_close_to_timeout(own_wait);
        if is_for_guests && guest_wait.max(waits.longest_delay) <= WAIT_MAX {
            return false;
        }

        // The jobs may have become slower instead, and a trial at a tiny size would take long.
        let wait = if is_for_guests { guest_wait } else { own_wait };
        let mut believed_wait = wait;
        if !is_for_guests && self.limit.is_some() && sample.timeouts == 0 {
            believed_wait = wait.min(WAIT_TARGET + sample.mean.mul_f64(FURTHER_CUT_MAX));
        }
        if !self.cut(size, sample.mean, believed_wait, now) {
            return false;
        }

        // The limit must not grow back to this latency.
        if (is_for_guests || self.is_timeout_near(sample))
            && let Some(limit) = &mut self.limit
        {
            limit.lower_own_latency(sample.mean.saturating_sub(wait));
        }
        true
    }

    /// Returns how long the path's own requests seem to wait in a queue.
    fn own_wait(&self, sample: Sample, waits: Waits) -> Duration {
        let own_latency = match &self.limit {
            None => Some(self.lowest_latency),
            // What the limit has learned may include much of a queue.
            Some(_) if self.is_timeout_near(sample) => Some(self.lowest_latency),
            Some(limit) if sample.timeouts > 0 => limit.own_latency.or(Some(self.lowest_latency)),
            // The first sample under a limit shows what the jobs take.
            Some(limit) => limit.own_latency,
        };
        let wait = sample
            .mean
            .saturating_sub(own_latency.unwrap_or(sample.mean));

        // A queue that delays even the quickest of them would not spare a guest.
        let is_common = sample.fastest.saturating_sub(self.lowest_latency) > WAIT_MAX;
        let has_spared_guests = self.limit.is_some() && is_common && waits.were_all_quick();
        if waits.is_queue_empty || (has_spared_guests && sample.timeouts == 0) {
            return Duration::ZERO;
        }
        wait
    }

    /// Cuts `size` deliveries with a mean `latency` so that their `wait` falls to the target, and returns whether
    /// that was worthwhile. At the same throughput, their number is proportional to the latency (Little's law).
    fn cut(&mut self, size: u32, latency: Duration, wait: Duration, now: Duration) -> bool {
        let excess = wait.saturating_sub(WAIT_TARGET);
        if excess.is_zero() || excess < latency.mul_f64(CUT_MIN) {
            return false;
        }

        let share = excess.div_duration_f64(latency).min(CUT_MAX);
        let size_min = if self.lowest_latency < WAIT_TARGET {
            QUICK_SIZE_MIN
        } else {
            1
        };
        let new_size = size_min.max(size - (share * f64::from(size)) as u32);
        if new_size >= size {
            return false;
        }

        // The queue of a burst is still filling, which would hide the effect of the first cut.
        let needs_trial = self.limit.is_some() || self.queue != Queue::Proven;
        let limit = self.limit.get_or_insert(Limit::new(size, latency, now));
        if needs_trial || bugs::on(Bug::FillingQueueEndsWaitLimit) {
            limit.start_trial(size, latency, new_size <= QUICK_SIZE_MIN);
        }
        limit.cut_to(new_size, now);

        self.round_trip = latency;
        self.on_cut();
        true
    }

    pub(super) fn on_cut(&mut self) {
        self.lead.stop_following();
        self.newcomer = None;
        self.sampler.restart();
        self.guests.on_cut();
    }
}
