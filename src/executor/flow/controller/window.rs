//! Finds the concurrency that keeps a receiver busy, and its queue well short of the timeout.

use std::time::Duration;

use super::{Admission, Observation, PROBE_PATIENCE};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// The time in which the lowest latency is forgotten, in case the receiver has become slower.
const LATENCY_MEMORY: Duration = Duration::from_secs(1_200);

/// The share of the timeout that deliveries should take on average if they have to queue.
const TARGET_LATENCY: f64 = 0.55;
/// The weight that the earlier successes keep when another is added to a [`Throughput`].
const THROUGHPUT_DECAY: f64 = 0.95;

/// What the latest successes show about a receiver's capacity, however long ago they were.
///
/// By Little's law, the rate of a queue is its length divided by the time spent in it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Throughput {
    successes: f64,
    concurrency: f64,
    seconds: f64,
}

impl Throughput {
    pub fn record(&mut self, concurrency: u32, took: Duration) {
        self.successes = self.successes * THROUGHPUT_DECAY + 1.0;
        self.concurrency = self.concurrency * THROUGHPUT_DECAY + f64::from(concurrency);
        self.seconds = self.seconds * THROUGHPUT_DECAY + took.as_secs_f64();
    }

    /// Returns the time that the receiver needs for each further delivery.
    fn interval(self) -> Duration {
        Duration::from_secs_f64(self.seconds / self.concurrency.max(1.0))
    }

    /// Returns the concurrency that would meet the target latency, up to twice what has been tried.
    fn safe_concurrency(self, timeout: Duration) -> u32 {
        let tried = self.concurrency / self.successes;
        let safe = TARGET_LATENCY * timeout.div_duration_f64(self.interval());
        safe.min(2.0 * tried) as u32
    }
}

#[derive(Debug)]
pub(super) struct Window {
    pub size: u32,
    timeout: Duration,
    /// The latency without a queue, and when it was seen.
    fastest: Duration,
    fastest_at: Duration,
    last_cut: Duration,
    throughput: Throughput,
    /// Whether a delivery has succeeded since the last cut. Until then, deliveries are probes.
    has_succeeded: bool,
    last_start: Duration,
}

impl Window {
    /// Starts at the smallest size, which lets the receiver's queue drain.
    pub fn new(timed_out: &Observation, throughput: Throughput) -> Window {
        let Observation { took, now, .. } = *timed_out;
        Window {
            size: Window::size_min(timed_out),
            timeout: took,
            fastest: took,
            fastest_at: now,
            last_cut: now,
            throughput,
            has_succeeded: false,
            last_start: now,
        }
    }

    /// A wider scope needs more than one slot, or a member that has recovered would wait for long.
    fn size_min(seen: &Observation) -> u32 {
        if seen.standing.is_task { 1 } else { 2 }
    }

    pub fn admission(&self, in_flight: u32, now: Duration) -> Admission {
        let admission = Admission::below_limit(in_flight, self.size);
        if self.has_succeeded {
            return admission;
        }

        // The probes of all nodes together must still let the queue of a slow receiver drain.
        let patience = PROBE_PATIENCE.max(4 * self.throughput.interval());
        admission.at_the_latest(self.last_start + patience, now)
    }

    pub fn on_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    /// `ahead` of the scope's deliveries were in flight when this one started. Now `in_flight` are in the
    /// window, and `exempt` beside it.
    pub fn on_end(&mut self, seen: &Observation, ahead: u32, in_flight: u32, exempt: u32) {
        if seen.signal == Signal::Success {
            self.throughput.record(ahead + 1, seen.took);
            self.on_success(seen, in_flight, exempt);
        } else if seen.signal == Signal::Inconclusive && seen.took >= self.timeout / 2 {
            // Later deliveries have overtaken this one, so it was not stuck in a queue.
            self.size += u32::from(self.size <= in_flight + 1);
        } else if seen.signal == Signal::TimedOut && seen.started() >= self.last_cut {
            // The deliveries that are in flight will report the same overload.
            self.size = self.size.div_ceil(2).max(Window::size_min(seen));
            self.timeout = seen.took;
            self.last_cut = seen.now;
            self.has_succeeded = false;
        }
    }

    fn on_success(&mut self, seen: &Observation, in_flight: u32, exempt: u32) {
        let age = seen.now.saturating_sub(self.fastest_at);
        let forgotten = self.timeout.mul_f64(age.div_duration_f64(LATENCY_MEMORY));
        self.fastest = seen.took.min(self.fastest + forgotten);
        self.fastest_at = seen.now;
        self.has_succeeded = true;

        // The size doubles once more before its effect shows, so stop at an eighth.
        let is_queueing = seen.took - self.fastest > self.timeout.saturating_sub(self.fastest) / 8;
        if self.size <= 4 * (in_flight + 1) && (!is_queueing || bugs::on(Bug::QueueingIgnored)) {
            self.size = self.size.max(in_flight + 1) + 1;
        }
        if !bugs::on(Bug::ConcurrencyForgotten) {
            let safe = self.throughput.safe_concurrency(self.timeout);
            self.size = self.size.max(safe.saturating_sub(exempt));
        }
    }
}
