//! Tells from the requests of other paths how much of a backlog's latency is spent in a queue.

use std::time::Duration;

use super::sample::Sample;
use super::{WAIT_MAX, WAIT_TARGET};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::ScopeId;

/// A guest says something about the queue for this long.
const RECENT_FOR: Duration = Duration::from_secs(30);
/// The weights of a success in the mean and in the deviation of a path's usual latency.
const MEAN_WEIGHT: f32 = 1.0 / 8.0;
const DEVIATION_WEIGHT: f32 = 1.0 / 4.0;
/// A queue is suspected if this many guests in a row, of paths that are usually quick, are delayed by this much.
const SUSPICIOUS_GUESTS: u32 = 2;
const SUSPICIOUS_DELAY: Duration = Duration::from_secs(1);
/// The weight of a guest in the mean delay.
const DELAY_WEIGHT: f64 = 0.2;
/// A single delay counts for at most this multiple of that mean, because its own job may have been slow.
const DELAY_FACTOR_MAX: f64 = 1.5;
/// Guests do not wait if that mean is below this, after at least this many of them.
const NO_DELAY: Duration = Duration::from_millis(100);
const NO_DELAY_GUESTS: u32 = 5;
/// A long delay restrains the growth of a limit for this long. It stops it while the mean is above this.
const LONG_DELAY_COUNTS_FOR: Duration = Duration::from_secs(10);
const NOTICEABLE_DELAY: Duration = Duration::from_millis(200);
/// Lasting delays may account for this share of a backlog's latency even if it has never been that much quicker.
const UNSEEN_WAIT_SHARE_MAX: f64 = 0.85;

/// How long a path's successes take while no other path keeps its receiver busy, in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) struct UsualLatency {
    mean: Option<f32>,
    deviation: f32,
}

impl UsualLatency {
    pub fn record(&mut self, took: Duration) {
        let mean = self.mean.get_or_insert(took.as_secs_f32());
        let difference = took.as_secs_f32() - *mean;

        *mean += MEAN_WEIGHT * difference;
        self.deviation += DEVIATION_WEIGHT * (difference.abs() - self.deviation);
    }

    /// Returns a latency that few of those successes exceed.
    pub fn upper_bound(self) -> Option<Duration> {
        Duration::try_from_secs_f32(self.mean? + 2.0 * self.deviation).ok()
    }
}

/// A success of a path that keeps up with its tasks, beside a backlog. Times are on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor::flow) struct Guest {
    pub path: ScopeId,
    pub started: Duration,
    pub took: Duration,
    /// The fastest success of its path, and the upper bound of its [`UsualLatency`].
    pub fastest: Duration,
    pub usual: Option<Duration>,
}

impl Guest {
    /// Returns whether even the fastest job of its path would make others wait noticeably.
    pub fn is_slow(self) -> bool {
        self.fastest >= WAIT_TARGET
    }

    pub fn is_recent(self, now: Duration) -> bool {
        now < self.started + self.took + RECENT_FOR
    }

    fn delay(self) -> Duration {
        let expected = self.usual.unwrap_or_default().max(self.fastest);
        self.took.saturating_sub(expected)
    }
}

/// What the guests have met during one sample.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waits {
    longest_latency: Duration,
    pub longest_delay: Duration,
    /// It also includes earlier guests since the last cut.
    mean_delay: Duration,
    /// Whether several guests have had no wait.
    pub is_queue_empty: bool,
    /// Whether their mean delay is too long for a limit to grow.
    pub are_noticeable: bool,
    /// The latest delay of more than [`WAIT_MAX`], if that is recent.
    pub long_delay: Option<Duration>,
}

impl Waits {
    fn delay(self) -> Duration {
        self.longest_delay
            .min(self.mean_delay.mul_f64(DELAY_FACTOR_MAX))
    }

    /// Returns whether there have been guests, none of which took long.
    pub fn were_all_quick(self) -> bool {
        !self.longest_latency.is_zero() && self.longest_latency <= WAIT_MAX
    }

    /// Returns how much of a sample's mean latency they put down to a queue. The backlog's fastest success took
    /// `lowest_latency`, and its jobs are believed to take at least `job_length`.
    pub fn in_queue_of(
        self,
        sample: Sample,
        lowest_latency: Duration,
        job_length: Duration,
    ) -> Duration {
        // A single queue delays even the backlog's quickest requests, and a guest may never have seen it empty.
        let common_delay = sample.fastest.saturating_sub(lowest_latency);
        let common_wait = common_delay.min(self.longest_latency);

        // The queue of one backend raises only the mean.
        let uneven_wait = self.delay().min(sample.mean.saturating_sub(job_length));

        // The backlog may never have seen the queue empty either.
        let lasting_delay = self.longest_delay.min(self.mean_delay);
        let mut unseen_wait = lasting_delay.min(sample.mean.mul_f64(UNSEEN_WAIT_SHARE_MAX));
        if bugs::on(Bug::LateNodeKeepsQueue) {
            unseen_wait = Duration::ZERO;
        }

        common_wait.max(uneven_wait).max(unseen_wait)
    }
}

/// What one backlog has learned from its guests.
#[derive(Debug, Default)]
pub(super) struct Guests {
    /// When the latest guest ended.
    last_end: Duration,
    /// How many in a row have been suspiciously slow.
    suspicious: u32,
    /// When the first delivery since the last cut started. Earlier guests have met the queue from before it.
    settled_at: Option<Duration>,
    /// The number of guests since then.
    count: u32,
    /// The latest long delay, and until when it restrains growth.
    long_delay: Duration,
    long_delay_until: Duration,
    waits: Waits,
}

impl Guests {
    pub fn on_cut(&mut self) {
        self.settled_at = None;
        self.suspicious = 0;
        self.count = 0;
        self.waits = Waits::default();
    }

    pub fn on_start(&mut self, now: Duration) {
        self.settled_at.get_or_insert(now);
    }

    /// Takes note of the latest guest, unless it has been seen before.
    pub fn record(&mut self, guest: Option<Guest>) {
        let Some(guest) = guest.filter(|guest| guest.started + guest.took > self.last_end) else {
            return;
        };
        self.last_end = guest.started + guest.took;

        let delay = guest.delay();
        if guest.usual.is_some_and(|usual| usual < WAIT_TARGET) && delay > SUSPICIOUS_DELAY {
            self.suspicious = self.suspicious.saturating_add(1);
        } else {
            self.suspicious = 0;
        }
        if self.settled_at.is_none_or(|at| guest.started < at) {
            return;
        }

        if delay > WAIT_MAX {
            self.long_delay = delay;
            self.long_delay_until = self.last_end + LONG_DELAY_COUNTS_FOR;
        }
        self.count = self.count.saturating_add(1);
        let weight = DELAY_WEIGHT.max(1.0 / f64::from(self.count));

        let waits = &mut self.waits;
        waits.longest_latency = waits.longest_latency.max(guest.took);
        waits.longest_delay = waits.longest_delay.max(delay);
        waits.mean_delay = waits.mean_delay.mul_f64(1.0 - weight) + delay.mul_f64(weight);
        waits.is_queue_empty = self.count >= NO_DELAY_GUESTS && waits.mean_delay < NO_DELAY;
    }

    /// Returns whether paths that are usually quick have become slow beside the backlog.
    pub fn show_queue(&self) -> bool {
        self.suspicious >= SUSPICIOUS_GUESTS
    }

    /// Returns how long the guests have been delayed since the last sample.
    pub fn delay(&self) -> Duration {
        self.waits.delay()
    }

    /// Returns what the guests have met since the last call.
    pub fn take_waits(&mut self, now: Duration) -> Waits {
        let mut waits = std::mem::take(&mut self.waits);
        self.waits.mean_delay = waits.mean_delay;

        waits.are_noticeable = waits.mean_delay > NOTICEABLE_DELAY;
        waits.long_delay = (now < self.long_delay_until).then_some(self.long_delay);
        waits
    }
}
