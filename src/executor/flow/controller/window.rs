//! Finds the concurrency that keeps a receiver busy, and its queue well short of the timeout.

use std::time::Duration;

use super::Observation;
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// The time in which the lowest latency is forgotten, in case the receiver has become slower.
const LATENCY_MEMORY: Duration = Duration::from_secs(1_200);

#[derive(Debug)]
pub(super) struct Window {
    pub size: u32,
    timeout: Duration,
    /// The latency without a queue, and when it was seen.
    fastest: Duration,
    fastest_at: Duration,
    last_cut: Duration,
}

impl Window {
    /// Starts at the smallest size, which lets the receiver's queue drain.
    pub fn new(timed_out: &Observation) -> Window {
        let Observation { took, now, .. } = *timed_out;
        Window {
            size: Window::size_min(timed_out),
            timeout: took,
            fastest: took,
            fastest_at: now,
            last_cut: now,
        }
    }

    /// A wider scope needs more than one slot, or a member that has recovered would wait for long.
    fn size_min(seen: &Observation) -> u32 {
        if seen.standing.is_task { 1 } else { 2 }
    }

    pub fn on_end(&mut self, seen: &Observation, in_flight: u32) {
        if seen.signal == Signal::Success {
            let forgotten = seen
                .now
                .saturating_sub(self.fastest_at)
                .div_duration_f64(LATENCY_MEMORY);
            self.fastest = seen
                .took
                .min(self.fastest + self.timeout.mul_f64(forgotten));
            self.fastest_at = seen.now;

            // The size doubles once more before its effect shows, so stop at an eighth.
            let is_queueing =
                seen.took - self.fastest > self.timeout.saturating_sub(self.fastest) / 8;
            if self.size <= 4 * (in_flight + 1) && (!is_queueing || bugs::on(Bug::QueueingIgnored))
            {
                self.size += 1;
            }
        } else if seen.signal == Signal::Inconclusive && seen.took >= self.timeout / 2 {
            // Later deliveries have overtaken this one, so it was not stuck in a queue.
            self.size += u32::from(self.size <= in_flight + 1);
        } else if seen.signal == Signal::TimedOut && seen.started() >= self.last_cut {
            // The deliveries that are in flight will report the same overload.
            self.size = self.size.div_ceil(2).max(Window::size_min(seen));
            self.timeout = seen.took;
            self.last_cut = seen.now;
        }
    }
}
