//! Finds the concurrency that keeps a receiver busy, and its queue well short of the timeout.

use std::time::Duration;

use super::ceiling::Ceiling;
use super::{Admission, LIGHT_LATENCY, Observation, PROBE_PATIENCE, Standing};
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// The lowest latency is forgotten within this many timeouts, in case the receiver has become slower.
const LATENCY_MEMORY_TIMEOUTS: u32 = 120;
/// Probes exceed the window only for this long, since they may be what keeps a receiver's queue full.
const EXTRA_PROBES_FOR: Duration = Duration::from_secs(900);

/// The weight that the earlier successes keep when another is added to a [`Baseline`].
const BASELINE_DECAY: f64 = 0.95;
/// A receiver is back to normal if it takes at most this multiple of its earlier mean latency.
const NORMAL_LATENCY_FACTOR: f64 = 2.5;
/// A success that took this share of the timeout shows that a queue was building up.
const NEAR_TIMEOUT: f64 = 0.8;
/// A window's own queue at most doubles in a round trip, so it cannot raise the latency this abruptly.
const JUMP_FACTOR: u32 = 3;
/// Jobs that take more than the timeout divided by this are subject to the [`Ceiling`].
const SLOW_JOB_DIVISOR: u32 = 4;
/// Growing to this size would take light requests many round trips through the queue of another path.
const LIGHT_SIZE_MIN: u32 = 32;

/// What a scope's latest successes were like, however long ago they were. The sums are weighted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Baseline {
    successes: f64,
    concurrency: f64,
    seconds: f64,
    light_successes: f64,
    last_took: Duration,
}

impl Baseline {
    pub fn record(&mut self, concurrency: u32, took: Duration) {
        self.successes = self.successes * BASELINE_DECAY + 1.0;
        self.concurrency = self.concurrency * BASELINE_DECAY + f64::from(concurrency);
        self.seconds = self.seconds * BASELINE_DECAY + took.as_secs_f64();
        self.light_successes =
            self.light_successes * BASELINE_DECAY + f64::from(took < LIGHT_LATENCY);
        self.last_took = took;
    }

    /// Returns how much of a concurrency a success would prove. The front of a burst succeeds even if
    /// the receiver cannot keep up with it, so the baseline at most doubles in one round trip.
    pub fn provable(self, concurrency: u32) -> u32 {
        if bugs::on(Bug::BurstTakenForCapacity) {
            return concurrency;
        }
        let mean = self.concurrency / self.successes.max(1.0);
        concurrency.min((2.0 * mean) as u32 + 1)
    }

    fn is_normal(self, took: Duration) -> bool {
        took.as_secs_f64() <= NORMAL_LATENCY_FACTOR * self.seconds / self.successes
    }
}

#[derive(Debug)]
pub(super) struct Window {
    pub size: u32,
    pub timeout: Duration,
    /// Whether nothing has succeeded since the last cut.
    pub awaits_success: bool,
    /// The latency without a queue, and when it was seen.
    fastest: Duration,
    fastest_at: Duration,
    ceiling: Ceiling,
    last_cut: Duration,
    last_growth: Duration,
    /// The first of the latest series of latencies that have suggested a queue.
    first_queued: Option<Duration>,
    /// The lowest latency of that series, if the window's own growth cannot explain it.
    plateau: Option<Duration>,
    /// Whether the path's requests were so quick that a queue is probably due to another path. A timeout
    /// after a success disproves that.
    is_light: bool,
    /// If the receiver has stopped answering abruptly, its baseline until the next success.
    before_hang: Option<Baseline>,
    last_start: Duration,
    since: Duration,
}

impl Window {
    /// Starts at the smallest size, which lets the receiver's queue drain.
    pub fn new(timed_out: &Observation, baseline: Baseline) -> Window {
        let Observation { took, now, .. } = *timed_out;
        let is_abrupt = baseline.successes > 0.0 && baseline.last_took < took.mul_f64(NEAR_TIMEOUT);
        Window {
            size: Window::size_min(timed_out),
            timeout: took,
            awaits_success: true,
            fastest: took,
            fastest_at: now,
            ceiling: Ceiling::default(),
            last_cut: now,
            last_growth: now,
            first_queued: None,
            plateau: None,
            is_light: timed_out.standing.is_task
                && baseline.light_successes > baseline.successes / 2.0
                && !bugs::on(Bug::LightPathBlamed),
            before_hang: is_abrupt.then_some(baseline),
            last_start: now,
            since: now,
        }
    }

    /// A wider scope needs more than one slot, or a member that has recovered would wait for long.
    fn size_min(seen: &Observation) -> u32 {
        if seen.standing.is_task { 1 } else { 2 }
    }

    pub fn admission(&self, standing: Standing, in_flight: u32, now: Duration) -> Admission {
        let mut admission = Admission::below_limit(in_flight, self.size);
        if let Some(baseline) = self.before_hang
            && now < self.since + EXTRA_PROBES_FOR
        {
            // The probes of all nodes together must not overload a slow receiver.
            let patience = PROBE_PATIENCE.max(4 * baseline.last_took);
            admission = admission.at_the_latest(self.last_start + patience, standing, now);
        }
        if admission != Admission::AfterDelivery || bugs::on(Bug::LongJobFillsWindow) {
            return admission;
        }

        // Whatever still runs by then is a job with a longer timeout. Whole seconds need fewer timers.
        let outlasted = self.last_start + PROBE_PATIENCE.max(2 * self.timeout);
        Admission::from_time(Duration::from_secs(outlasted.as_secs()), now)
    }

    pub fn on_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    pub fn on_end(&mut self, seen: &Observation, in_flight: u32) {
        match seen.signal {
            Signal::Success => self.ceiling.on_success(seen),
            Signal::Error => self.ceiling.on_response(seen),
            Signal::TimedOut => self.ceiling.on_timeout(seen, self.size),
            _ => {}
        }

        if seen.signal == Signal::Success {
            self.awaits_success = false;
            self.on_success(seen, in_flight);
        } else if seen.signal == Signal::Inconclusive && seen.took >= self.timeout / 2 {
            // Later deliveries have overtaken this one, so it was not stuck in a queue.
            self.size += u32::from(self.size <= in_flight + 1);
        } else if seen.signal == Signal::TimedOut && seen.started() >= self.last_cut {
            // The deliveries that are in flight will report the same overload.
            self.size = self.size.div_ceil(2).max(Window::size_min(seen));
            self.timeout = seen.took;
            self.last_cut = seen.now;
            self.is_light &= self.awaits_success;
            self.awaits_success = true;
        }
    }

    /// The size doubles once more before its effect shows, so a queue may use only an eighth of the
    /// time that is left until the timeout.
    fn suggests_queue(&self, took: Duration, normal: Duration) -> bool {
        took.saturating_sub(normal) > self.timeout.saturating_sub(normal) / 8
    }

    fn size_max(&self) -> u32 {
        let are_jobs_slow = self.fastest > self.timeout / SLOW_JOB_DIVISOR;
        if are_jobs_slow && !bugs::on(Bug::PoolSizeForgotten) {
            self.ceiling.size_max()
        } else {
            u32::MAX
        }
    }

    fn on_success(&mut self, seen: &Observation, in_flight: u32) {
        let age = seen.now.saturating_sub(self.fastest_at);
        let forgotten = age / LATENCY_MEMORY_TIMEOUTS;
        self.fastest = seen.took.min(self.fastest + forgotten);
        self.fastest_at = seen.now;

        let is_queueing = self.suggests_queue(seen.took, self.fastest);
        let first_queued = self.first_queued.unwrap_or(seen.took);
        self.first_queued = is_queueing.then_some(first_queued);

        // A window of two has not built the queue either, and would otherwise crawl for a long time.
        let has_jumped = first_queued > JUMP_FACTOR * self.fastest;
        let jump = (has_jumped || self.size <= 2).then_some(first_queued);
        let plateau = self.plateau.or(jump).filter(|_| is_queueing);
        self.plateau = plateau.map(|lowest| lowest.min(seen.took));

        // The tasks may simply have become slower. One more per round trip finds that out safely,
        // because only a queue makes the latency grow further. Near the timeout, it must hardly grow at all.
        let is_steady = seen.took < first_queued * 3 / 2 || bugs::on(Bug::QueueTakenForSlowTasks);
        let is_flat = plateau.is_some_and(|lowest| !self.suggests_queue(seen.took, lowest))
            && !bugs::on(Bug::FlatLatencyTakenForQueue);
        let is_step_due = is_steady
            && (seen.took < self.timeout / 2 || is_flat)
            && seen.started() >= self.last_growth
            && !bugs::on(Bug::SlowTasksTakenForQueue);
        let is_blameless = self.is_light && seen.has_neighbours;
        let may_grow =
            !is_queueing || is_blameless || is_step_due || bugs::on(Bug::QueueingIgnored);

        // If another limit keeps the slots unused, the latency says nothing about a larger size.
        let used = in_flight + 1;
        let is_used = if bugs::on(Bug::UnusedWindowGrows) {
            self.size <= 4 * used
        } else {
            self.size <= used + used.div_ceil(2)
        };

        let size_max = self.size_max();
        if is_used && self.size < size_max && may_grow {
            self.size = size_max.min(self.size.max(in_flight + 1) + 1);
            self.last_growth = seen.now;
        }

        if is_blameless {
            self.size = self.size.max(LIGHT_SIZE_MIN);
        }

        // Twice the earlier concurrency works off the backlog. A mistake is costly, so try that only once.
        if let Some(baseline) = self.before_hang.take()
            && baseline.is_normal(seen.took)
            && !bugs::on(Bug::ConcurrencyForgotten)
        {
            self.size += (2.0 * baseline.concurrency / baseline.successes) as u32;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::flow::controller::full_queue::tests::result;

    #[test]
    fn window_stops_growing_once_a_high_latency_has_risen_by_half() {
        let grows_at = |took| {
            let mut window = Window::new(
                &result(Signal::TimedOut, 10_000, 10_000),
                Baseline::default(),
            );
            window.size = 10;
            window.on_end(&result(Signal::Success, 100, 11_000), 9);
            window.on_end(&result(Signal::Success, 2_000, 14_000), 10);

            let before = window.size;
            window.on_end(&result(Signal::Success, took, 18_000), before - 1);
            window.size > before
        };

        assert!(grows_at(2_999));
        assert!(!grows_at(3_000));
    }
}
