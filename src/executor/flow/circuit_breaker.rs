//! A circuit breaker: stops deliveries to a failing origin or path, then probes it.
//!
//! ```text
//!            the latest deliveries have all failed, and `percent` of the window
//!   closed ─────────────────────────────────────────────────────────────────► open
//!     ▲                                                                       │
//!     │ enough probes succeeded      open time elapsed, or a probe succeeded  │
//!     └─────────────────────────────── half-open ◄────────────────────────────┘
//!                                         └─► a probe failed first: open, for twice as long
//! ```
//!
//! Failures can be the fault of their tasks, but a success shows that the receiver is up. So failures
//! that alternate with successes do not open the breaker. And while it is not closed, it allows one
//! *early probe* at a time, until one fails, so that new work need not wait for the open time.
//!
//! The breaker reads no clock; callers pass in monotonic time. Attempts wait while it is open, and
//! fail only if their start deadline passes meanwhile.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// Circuit breaker thresholds and timings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BreakerSettings {
    /// Failure rate within the window, in percent, at which the breaker opens. 0 disables the
    /// breaker.
    pub percent: u32,
    /// Minimum number of failures in a row, within the window, before the breaker can open.
    pub least: u32,
    pub window: Duration,
    /// How long the breaker stays open the first time. The duration doubles, up to `open_max`, each
    /// time the breaker reopens without having closed.
    pub open: Duration,
    pub open_max: Duration,
    /// Number of concurrent probes while half-open, and of successes needed to close.
    pub probes: u32,
}

impl Default for BreakerSettings {
    fn default() -> BreakerSettings {
        BreakerSettings {
            percent: 50,
            least: 20,
            window: Duration::from_secs(10),
            open: Duration::from_secs(1),
            open_max: Duration::from_secs(15),
            probes: 3,
        }
    }
}

/// Number of buckets in the sliding window. The oldest bucket expires as a whole.
const BUCKETS: usize = 10;

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerState {
    Closed,
    Open {
        /// When the breaker becomes half-open, on the monotonic clock.
        until: Duration,
    },
    HalfOpen,
}

impl BreakerState {
    /// Returns the state's name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            BreakerState::Closed => "closed",
            BreakerState::Open { .. } => "open",
            BreakerState::HalfOpen => "half_open",
        }
    }
}

/// What a delivery remembers of the breaker at its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BreakerGeneration {
    /// How often the breaker had opened or closed. A result is ignored if it has done so since.
    number: u32,
    is_early_probe: bool,
}

/// The circuit breaker of one origin or path class.
#[derive(Clone, Debug)]
pub(super) struct CircuitBreaker {
    state: BreakerState,
    generation: u32,
    failures_in_a_row: u32,
    allows_early_probe: bool,
    /// The window's buckets: (bucket number, successes, failures).
    buckets: [(u64, u32, u32); BUCKETS],
    /// Number of times the breaker has opened since it was last closed.
    open_count: u32,
    half_open_since: Duration,
    probes_in_flight: u32,
    probe_successes: u32,
}

impl Default for CircuitBreaker {
    fn default() -> CircuitBreaker {
        CircuitBreaker {
            state: BreakerState::Closed,
            generation: 0,
            failures_in_a_row: 0,
            allows_early_probe: false,
            buckets: [(0, 0, 0); BUCKETS],
            open_count: 0,
            half_open_since: Duration::ZERO,
            probes_in_flight: 0,
            probe_successes: 0,
        }
    }
}

impl CircuitBreaker {
    pub fn state(&self) -> BreakerState {
        self.state
    }

    /// Returns the state that [`CircuitBreaker::poll`] would lead to.
    pub fn state_at(&self, now: Duration) -> BreakerState {
        match self.state {
            BreakerState::Open { until } if until <= now => BreakerState::HalfOpen,
            state => state,
        }
    }

    /// Returns whether the breaker is half-open, or its open time ended less than `span` ago.
    pub fn was_open_within(&self, span: Duration, now: Duration) -> bool {
        match self.state {
            BreakerState::Closed => false,
            BreakerState::Open { until } => now < until + span,
            BreakerState::HalfOpen => now < self.half_open_since + span,
        }
    }

    /// Returns whether one more delivery may start.
    pub fn admits(&self, settings: &BreakerSettings) -> bool {
        match self.state {
            BreakerState::Closed => true,
            BreakerState::Open { .. } => false,
            BreakerState::HalfOpen => self.probes_in_flight < settings.probes.max(1),
        }
    }

    /// Moves to half-open if the open time has elapsed, and returns whether it did.
    pub fn poll(&mut self, now: Duration) -> bool {
        match self.state {
            BreakerState::Open { until } if until <= now => {
                self.half_open(now);
                true
            }
            _ => false,
        }
    }

    /// Records the start of a delivery.
    pub fn on_start(&mut self) -> BreakerGeneration {
        self.probes_in_flight += u32::from(self.state == BreakerState::HalfOpen);
        BreakerGeneration {
            number: self.generation,
            is_early_probe: false,
        }
    }

    pub fn allows_early_probe(&self) -> bool {
        self.allows_early_probe
    }

    /// Records the start of a delivery that [`CircuitBreaker::allows_early_probe`] has allowed.
    pub fn on_early_probe(&mut self) -> BreakerGeneration {
        self.allows_early_probe = false;
        BreakerGeneration {
            number: self.generation,
            is_early_probe: true,
        }
    }

    /// Records the end of a delivery: success (`Some(true)`), failure (`Some(false)`), or no
    /// information about the target (`None`). Returns true if the number of deliveries that the
    /// breaker allows may have changed.
    pub fn on_finish(
        &mut self,
        settings: &BreakerSettings,
        generation: BreakerGeneration,
        signal: Option<bool>,
        now: Duration,
    ) -> bool {
        if generation.number != self.generation || settings.percent == 0 {
            return false;
        }
        self.failures_in_a_row = match signal {
            Some(true) => 0,
            Some(false) => self.failures_in_a_row.saturating_add(1),
            None => self.failures_in_a_row,
        };
        if self.state != BreakerState::Closed {
            self.on_probe_finish(settings, generation.is_early_probe, signal, now);
            return true;
        }
        let Some(success) = signal else {
            return false;
        };
        self.record(settings, success, now);
        let (calls, failed) = self.window_counts(settings, now);
        let trips = failed.min(self.failures_in_a_row) >= settings.least.max(1)
            && u64::from(failed) * 100 >= u64::from(settings.percent) * u64::from(calls)
            && !bugs::on(Bug::BreakerNeverOpens);
        if trips {
            self.next_generation();
            self.open(settings, now);
        }
        trips
    }

    fn on_probe_finish(
        &mut self,
        settings: &BreakerSettings,
        is_early: bool,
        signal: Option<bool>,
        now: Duration,
    ) {
        if is_early {
            self.allows_early_probe |= signal != Some(false);
        } else {
            self.probes_in_flight = self.probes_in_flight.saturating_sub(1);
        }
        match signal {
            Some(true) if self.probe_successes + 1 >= settings.probes.max(1) => {
                self.next_generation();
                self.state = BreakerState::Closed;
            }
            Some(true) => {
                self.probe_successes += 1;
                self.open_count = 0;
                self.allows_early_probe = true;
                self.half_open(now);
            }
            Some(false) if self.state == BreakerState::HalfOpen && !is_early => {
                if self.probe_successes == 0 || self.failures_in_a_row >= settings.least {
                    self.open(settings, now);
                }
            }
            Some(false) | None => {}
        }
    }

    /// Returns the numbers of deliveries and of failures in the window.
    pub fn window_counts(&self, settings: &BreakerSettings, now: Duration) -> (u32, u32) {
        let oldest = bucket_number(settings, now).saturating_sub(BUCKETS as u64 - 1);
        let inside = self.buckets.iter().filter(|(at, ..)| *at >= oldest);
        inside.fold((0, 0), |(calls, failed), (_, good, bad)| {
            (calls + good + bad, failed + bad)
        })
    }

    fn record(&mut self, settings: &BreakerSettings, success: bool, now: Duration) {
        let at = bucket_number(settings, now);
        let slot = &mut self.buckets[(at % BUCKETS as u64) as usize];
        if slot.0 != at {
            *slot = (at, 0, 0);
        }
        if success {
            slot.1 = slot.1.saturating_add(1);
        } else {
            slot.2 = slot.2.saturating_add(1);
        }
    }

    fn open(&mut self, settings: &BreakerSettings, now: Duration) {
        let doubled = settings
            .open
            .saturating_mul(1u32 << self.open_count.min(20));
        let until = now.saturating_add(doubled.min(settings.open_max.max(settings.open)));
        self.open_count = self.open_count.saturating_add(1);
        self.state = BreakerState::Open { until };
        self.probe_successes = 0;
        self.allows_early_probe = true;
    }

    fn half_open(&mut self, now: Duration) {
        self.state = BreakerState::HalfOpen;
        self.half_open_since = now;
    }

    /// Forgets all results, including those of the deliveries in flight.
    fn next_generation(&mut self) {
        *self = CircuitBreaker {
            generation: self.generation.wrapping_add(1),
            ..CircuitBreaker::default()
        };
    }
}

/// Returns the number of the bucket that contains `now`. Starts at 1, so that 0 marks an unused
/// bucket.
fn bucket_number(settings: &BreakerSettings, now: Duration) -> u64 {
    let length = (settings.window.as_millis() as u64 / BUCKETS as u64).max(1);
    now.as_millis() as u64 / length + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const S: BreakerSettings = BreakerSettings {
        percent: 50,
        least: 4,
        window: Duration::from_secs(10),
        open: Duration::from_secs(2),
        open_max: Duration::from_secs(5),
        probes: 2,
    };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn call(breaker: &mut CircuitBreaker, success: bool, now: Duration) -> bool {
        assert!(breaker.admits(&S));
        let generation = breaker.on_start();
        breaker.on_finish(&S, generation, Some(success), now)
    }

    fn tripped(now: Duration) -> CircuitBreaker {
        let mut breaker = CircuitBreaker::default();
        (0..4).for_each(|_| {
            call(&mut breaker, false, now);
        });
        breaker
    }

    #[test]
    fn opens_at_failure_rate_within_window() {
        let mut breaker = CircuitBreaker::default();
        assert!(!(0..3).any(|_| call(&mut breaker, false, at(1))), "too few");
        assert!(
            !call(&mut breaker, true, at(12)),
            "old failures have expired"
        );
        assert!(!(0..2).any(|_| call(&mut breaker, true, at(12))));
        assert!(!(0..2).any(|_| call(&mut breaker, true, at(12))));
        assert!(!(0..4).any(|_| call(&mut breaker, false, at(13))), "4 of 9");
        assert!(call(&mut breaker, false, at(13)), "5 of 10");
        assert_eq!(breaker.state(), BreakerState::Open { until: at(15) });
        assert!(!breaker.admits(&S) && !breaker.poll(at(14)));
        assert!(breaker.poll(at(15)) && breaker.admits(&S));
    }

    #[test]
    fn failures_between_successes_do_not_open_it() {
        let mut breaker = CircuitBreaker::default();
        assert!(!(0..100).any(|n| call(&mut breaker, n % S.least == 0, at(1))));
    }

    #[test]
    fn early_probes_continue_until_one_fails() {
        let mut breaker = tripped(at(0));
        let probe = |breaker: &mut CircuitBreaker, success| {
            assert!(breaker.allows_early_probe());
            let generation = breaker.on_early_probe();
            assert!(!breaker.allows_early_probe(), "one at a time");
            breaker.on_finish(&S, generation, Some(success), at(1));
            breaker.state()
        };
        assert_eq!(probe(&mut breaker, true), BreakerState::HalfOpen);
        assert_eq!(probe(&mut breaker, true), BreakerState::Closed);
        let mut breaker = tripped(at(0));
        assert_eq!(
            probe(&mut breaker, false),
            BreakerState::Open { until: at(2) }
        );
        assert!(!breaker.allows_early_probe());
    }

    #[test]
    fn probes_close_or_reopen_with_back_off() {
        let mut breaker = tripped(at(0));
        for (now, until) in [(2, 6), (6, 11), (11, 16)] {
            assert!(breaker.poll(at(now)));
            assert!(call(&mut breaker, false, at(now)));
            let open = BreakerState::Open { until: at(until) };
            assert_eq!(breaker.state(), open, "2, 4, 5, 5 s");
        }
        breaker.poll(at(16));
        let one = breaker.on_start();
        let two = breaker.on_start();
        assert!(!breaker.admits(&S), "two probes at once");
        breaker.on_finish(&S, one, Some(true), at(17));
        assert!(breaker.admits(&S));
        breaker.on_finish(&S, two, Some(true), at(17));
        assert_eq!(breaker.state(), BreakerState::Closed);
        assert_eq!(breaker.window_counts(&S, at(17)), (0, 0));
        (0..4).for_each(|_| {
            call(&mut breaker, false, at(18));
        });
        let again = BreakerState::Open { until: at(20) };
        assert_eq!(breaker.state(), again, "the back-off is reset");
    }

    #[test]
    fn ignores_stale_and_neutral_results() {
        let mut breaker = CircuitBreaker::default();
        let before = breaker.on_start();
        (0..4).for_each(|_| {
            call(&mut breaker, false, at(0));
        });
        breaker.poll(at(2));
        assert!(!breaker.on_finish(&S, before, Some(false), at(2)));
        let probe = breaker.on_start();
        breaker.on_finish(&S, probe, None, at(2));
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
        let off = BreakerSettings { percent: 0, ..S };
        let mut never = CircuitBreaker::default();
        for _ in 0..100 {
            let generation = never.on_start();
            assert!(!never.on_finish(&off, generation, Some(false), at(0)));
        }
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(300))]

        /// For any sequence of events, probes and open time stay bounded, and the breaker closes
        /// once the target has recovered.
        #[test]
        fn always_recovers(steps in prop::collection::vec((0u8..4, any::<bool>(), 0u64..3_000), 0..200)) {
            let mut breaker = CircuitBreaker::default();
            let mut now = Duration::ZERO;
            let mut in_flight: Vec<(BreakerGeneration, Duration)> = Vec::new();
            for (what, success, pass) in steps {
                now += Duration::from_millis(pass);
                match what {
                    0 => {
                        breaker.poll(now);
                    }
                    1 if breaker.admits(&S) => in_flight.push((breaker.on_start(), now)),
                    _ if !in_flight.is_empty() => {
                        let (generation, _) = in_flight.remove(pass as usize % in_flight.len());
                        let signal = (what != 3).then_some(success);
                        breaker.on_finish(&S, generation, signal, now);
                    }
                    _ => {}
                }
                if let BreakerState::Open { until } = breaker.state() {
                    prop_assert!(until <= now + S.open_max);
                }
                prop_assert!(breaker.probes_in_flight <= S.probes);
            }
            for (generation, _) in in_flight {
                breaker.on_finish(&S, generation, None, now);
            }
            now += S.open_max;
            breaker.poll(now);
            for _ in 0..S.probes {
                prop_assert!(breaker.admits(&S));
                let generation = breaker.on_start();
                breaker.on_finish(&S, generation, Some(true), now);
            }
            prop_assert_eq!(breaker.state(), BreakerState::Closed);
        }
    }
}
