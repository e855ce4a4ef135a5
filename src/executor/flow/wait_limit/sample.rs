//! Measures the mean latency of a path's deliveries.
//!
//! Quick deliveries return first, so the latest results may say nothing about those that are in flight. The
//! number in flight divided by the rate at which they end is the mean latency too (Little's law), and includes
//! them. A sample takes the higher of the two.

use std::collections::VecDeque;
use std::time::Duration;

use super::Ending;
use crate::bugs::{self, Bug};

/// A sample needs as many results as there are deliveries in flight, within these bounds.
const SIZE_MIN: u32 = 6;
const SIZE_ENOUGH: u32 = 12;
/// It grows up to this size while its error is large.
const SIZE_MAX: u32 = 32;
/// Its standard error counts as large above this share of its mean, plus this time.
const ERROR_SHARE: f64 = 0.15;
const ERROR_MARGIN: Duration = Duration::from_millis(30);
/// It spans a round trip, and at least this time.
const LENGTH_MIN: Duration = Duration::from_secs(1);
/// If its mean exceeds that of its results by this factor, the slow deliveries are still in flight, as they are at
/// the weakest of several backends. It then spans this many round trips.
const INCOMPLETE_FACTOR: f64 = 1.5;
const INCOMPLETE_ROUNDS: f64 = 3.0;
/// Timeouts are frequent from this many among the last 128 results. Slow jobs time out in shorter waves.
const FREQUENT_TIMEOUTS: u32 = 28;
/// The latencies of this many results are kept, across samples.
const REMEMBERED_RESULTS: usize = 64;
/// The mean according to the pace is the less exact one, so it counts with this factor.
const PACE_FACTOR: f64 = 0.9;
/// The weight of a sample in the usual variance, and of a result in the recent pace.
const SAMPLE_WEIGHT: f64 = 0.15;
const RESULT_WEIGHT: f64 = 0.04;

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub mean: Duration,
    /// The same without regard to the deliveries that are still in flight.
    pub mean_of_returned: Duration,
    /// The standard error of the mean.
    pub error: Duration,
    pub fastest: Duration,
    pub timeouts: u32,
    pub are_timeouts_frequent: bool,
}

impl Sample {
    /// Returns the mean plus this many standard errors.
    pub fn upper_bound(self, errors: f64) -> Duration {
        self.mean + self.error.mul_f64(errors)
    }
}

/// The seconds that deliveries have spent in flight, and how many of them have ended meanwhile.
#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    seconds: f64,
    ends: f64,
}

impl Pace {
    /// Adds an end, after multiplying what it has by `decay`.
    fn add(&mut self, seconds: f64, decay: f64) {
        self.seconds = self.seconds * decay + seconds;
        self.ends = self.ends * decay + 1.0;
    }

    fn latency(self) -> f64 {
        self.seconds / self.ends.max(1.0)
    }
}

/// A sample that is not complete yet. Latencies are in seconds.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    count: u32,
    timeouts: u32,
    fastest: Duration,
    sum: f64,
    squares: f64,
    /// It is measured from the first result on.
    pace: Pace,
}

impl Tally {
    fn add(&mut self, took: Duration, has_timed_out: bool) {
        if self.count == 0 || took < self.fastest {
            self.fastest = took;
        }

        self.count += 1;
        self.timeouts += u32::from(has_timed_out);
        self.sum += took.as_secs_f64();
        self.squares += took.as_secs_f64().powi(2);
    }

    fn mean_of_returned(&self) -> f64 {
        self.sum / f64::from(self.count)
    }

    /// Equally long jobs end in waves, which makes the pace uneven, so it counts for at most `longest`.
    fn mean(&self, longest: Duration) -> f64 {
        let mean = self.mean_of_returned();
        if bugs::on(Bug::QuickBackendHidesQueue) {
            return mean;
        }
        let by_pace = PACE_FACTOR * self.pace.latency();
        mean.max(by_pace.min(longest.as_secs_f64()))
    }

    fn variance(&self) -> f64 {
        let count = f64::from(self.count);
        (self.squares / count - (self.sum / count).powi(2)).max(0.0)
    }
}

#[derive(Clone, Copy, Debug)]
struct PastResult {
    took: Duration,
    ended: Duration,
}

/// Takes one sample after the other. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    tally: Tally,
    /// When the first delivery since the last change of the limit started. Earlier ones are not sampled.
    since: Option<Duration>,
    last_sample: Duration,
    /// When a delivery last started or ended, and the seconds spent in flight between the last end and then.
    last_event: Duration,
    seconds_in_flight: f64,
    /// A few results often lack the slow ones, and their own variance then understates their error.
    usual_variance: f64,
    recent_pace: Pace,
    /// The latest successes and timeouts, whatever the limit was.
    latest: VecDeque<PastResult>,
    /// One bit for each of the last 128 results, which is set for a timeout.
    latest_timeouts: u128,
    /// The slowest success or timeout.
    longest: Duration,
}

impl Sampler {
    pub fn new(now: Duration) -> Sampler {
        Sampler {
            last_event: now,
            ..Sampler::default()
        }
    }

    pub fn restart(&mut self) {
        self.tally = Tally::default();
        self.since = None;
    }

    /// Begins a sample with a delivery that starts now, unless one has begun.
    pub fn begin(&mut self, now: Duration) {
        self.since.get_or_insert(now);
    }

    /// Records the start of a delivery that meets this many others.
    pub fn on_start(&mut self, others: usize, now: Duration) {
        self.advance(others as f64, now);
    }

    fn advance(&mut self, in_flight: f64, now: Duration) {
        let interval = now.saturating_sub(self.last_event);
        self.seconds_in_flight += in_flight * interval.as_secs_f64();
        self.last_event = now;
    }

    /// Returns how long a new delivery can be expected to take.
    pub fn latency_at_recent_pace(&self) -> Duration {
        Duration::from_secs_f64(self.recent_pace.latency())
    }

    /// Returns whether any of the last 128 results is a timeout.
    pub fn has_timeouts(&self) -> bool {
        self.latest_timeouts != 0
    }

    /// Returns how much some of the latest results add to the mean of all of them. Those took at least `latency`,
    /// and have ended within `age`.
    pub fn mean_due_to_results_from(&self, latency: Duration, age: Duration) -> Duration {
        let since = self.last_event.saturating_sub(age);
        let is_counted = |result: &&PastResult| result.took >= latency && result.ended >= since;

        let counted = self.latest.iter().filter(is_counted);
        counted.map(|result| result.took).sum::<Duration>() / self.latest.len().max(1) as u32
    }

    /// Counts the end of a delivery for the pace.
    pub fn count(&mut self, ending: Ending) {
        self.advance(f64::from(ending.in_flight), ending.now);
        let seconds = std::mem::take(&mut self.seconds_in_flight);

        self.recent_pace.add(seconds, 1.0 - RESULT_WEIGHT);
        if self.tally.count > 0 {
            self.tally.pace.add(seconds, 1.0);
        }
    }

    /// Records a success or a timeout, and returns the sample if that completes it.
    pub fn record(&mut self, ending: Ending, has_timed_out: bool) -> Option<Sample> {
        self.count(ending);
        self.longest = self.longest.max(ending.took);
        if self.latest.len() == REMEMBERED_RESULTS {
            self.latest.pop_front();
        }
        self.latest.push_back(PastResult {
            took: ending.took,
            ended: ending.now,
        });
        self.latest_timeouts = self.latest_timeouts << 1 | u128::from(has_timed_out);

        let since = self.since.filter(|since| ending.started() >= *since)?;
        self.tally.add(ending.took, has_timed_out);

        let length = ending.now.saturating_sub(since.max(self.last_sample));
        if !self.is_complete(length, ending.in_flight) {
            return None;
        }

        let tally = std::mem::take(&mut self.tally);
        self.last_sample = ending.now;
        self.usual_variance += SAMPLE_WEIGHT * (tally.variance() - self.usual_variance);

        let variance = tally.variance().max(self.usual_variance);
        Some(Sample {
            mean: Duration::from_secs_f64(tally.mean(self.longest)),
            mean_of_returned: Duration::from_secs_f64(tally.mean_of_returned()),
            error: Duration::from_secs_f64((variance / f64::from(tally.count)).sqrt()),
            fastest: tally.fastest,
            timeouts: tally.timeouts,
            are_timeouts_frequent: tally.timeouts > 0
                && self.latest_timeouts.count_ones() >= FREQUENT_TIMEOUTS,
        })
    }

    fn is_complete(&self, length: Duration, in_flight: u32) -> bool {
        if self.tally.count < in_flight.clamp(SIZE_MIN, SIZE_ENOUGH) || length < LENGTH_MIN {
            return false;
        }

        let mean = self.tally.mean(self.longest);
        let lacks_slow_results = mean > INCOMPLETE_FACTOR * self.tally.mean_of_returned()
            && self.tally.timeouts == 0
            && !bugs::on(Bug::SampleLacksSlowBackend);
        let rounds = if lacks_slow_results {
            INCOMPLETE_ROUNDS
        } else {
            1.0
        };

        let error = (self.usual_variance / f64::from(self.tally.count)).sqrt();
        let is_exact = error < ERROR_SHARE * mean + ERROR_MARGIN.as_secs_f64();
        length.as_secs_f64() >= rounds * mean && (is_exact || self.tally.count >= SIZE_MAX)
    }
}
