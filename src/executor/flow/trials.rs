//! Finds out whether a path shares its receiver's worker pool with the other paths.
//!
//! A delivery that starts while all known places are taken (`places.rs`) is a *trial*. If a path's trials are
//! rejected, it shares the pool. If they succeed, it has workers of its own and need not wait for a place.

use std::time::Duration;

use super::key::AttemptKind;
use super::target_feedback::Signal;
use crate::bugs::{self, Bug};

/// It takes this many trials with the same result to settle whether a path shares the pool.
const TRIALS: u32 = 2;
/// After this many rejections, a request without a place is futile.
const CERTAIN_REJECTIONS: u32 = 4;
/// The rest of a batch waits at most this long for the rejection of its trials.
const VERDICT_TIME: Duration = Duration::from_millis(200);
/// A guest that shares the pool finds out this often whether it still does.
const GUEST_INTERVAL: Duration = Duration::from_secs(30);
/// A backlog that waits for guests finds out this often whether the pool is really full.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);

/// How full the origin was when a delivery started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Occupancy {
    pub in_flight: u32,
    /// The number of places, if it was known.
    pub places: Option<u32>,
}

impl Occupancy {
    fn is_full(self) -> bool {
        self.places.is_some_and(|places| self.in_flight >= places)
    }

    /// Returns whether the pool may have been full. The first rejection comes before its size is known.
    fn is_trial(self) -> bool {
        self.is_full() || (self.places.is_none() && self.in_flight > 0)
    }
}

/// The results of one path's trials. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Trials {
    in_flight: u32,
    /// The evidence for a shared pool and against it. At most one of the two is above zero.
    rejections: u32,
    successes: u32,
    verdict_due: Duration,
    last_start: Duration,
}

impl Trials {
    fn are_rejected(&self) -> bool {
        self.rejections >= TRIALS
    }

    /// Rejections return first, so several trials that are still in flight have been accepted.
    pub fn show_shared_pool(&self) -> bool {
        self.are_rejected() && self.in_flight < TRIALS
    }

    pub fn are_futile(&self) -> bool {
        self.rejections >= CERTAIN_REJECTIONS
    }

    /// Returns whether a guest that shares the pool should send an attempt although the pool is full.
    pub fn is_due(&self, kind: AttemptKind, now: Duration) -> bool {
        kind == AttemptKind::First && now >= self.last_start + GUEST_INTERVAL
    }

    /// Returns when a backlog may send its next trial, if the last ones have been rejected.
    pub fn backlog_held_until(&self, guests_since: Duration, now: Duration) -> Option<Duration> {
        let mut until = self.last_start.max(guests_since) + BACKLOG_INTERVAL;
        if bugs::on(Bug::BacklogAwaitsLongGuests) {
            until = now + BACKLOG_INTERVAL;
        }

        (self.are_rejected() && now < until).then_some(until)
    }

    /// Returns until when further trials wait for the results of those in flight.
    pub fn held_until(&self, now: Duration) -> Option<Duration> {
        let is_undecided = self.successes < TRIALS && self.in_flight >= TRIALS;
        let is_held = is_undecided && now < self.verdict_due && !bugs::on(Bug::WholeBatchIsTrial);

        is_held.then_some(self.verdict_due)
    }

    pub fn on_start(&mut self, occupancy: Occupancy, now: Duration) {
        if !occupancy.is_full() {
            return;
        }

        self.in_flight += 1;
        self.last_start = now;
        if self.in_flight == TRIALS {
            self.verdict_due = now + VERDICT_TIME;
        }
    }

    /// Records the result of a delivery. `has_stayed_full` is whether the pool was still full at its end.
    pub fn on_end(&mut self, at_start: Occupancy, has_stayed_full: bool, signal: Signal) {
        self.in_flight -= u32::from(at_start.is_full());

        match (at_start.is_trial(), signal) {
            (true, Signal::Success) if has_stayed_full && !bugs::on(Bug::OwnWorkersUnnoticed) => {
                self.successes = self.successes.saturating_add(1);
                self.rejections = 0;
            }
            (true, Signal::Unavailable | Signal::RateLimited) => {
                self.rejections = CERTAIN_REJECTIONS.min(self.rejections + 1);
                self.successes = 0;
            }
            // The one may have found a place that had just become free. The other had a place, so the pool
            // does not explain the path's errors.
            (true, Signal::Success) | (false, Signal::Unavailable | Signal::RateLimited) => {
                self.rejections = self.rejections.saturating_sub(1);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;
    const FULL: Occupancy = Occupancy {
        in_flight: 8,
        places: Some(8),
    };

    fn after(results: &[Signal]) -> Trials {
        let mut trials = Trials::default();
        for signal in results {
            trials.on_start(FULL, START);
            trials.on_end(FULL, true, *signal);
        }
        trials
    }

    #[test]
    fn two_rejections_show_a_shared_pool_and_four_make_trials_futile() {
        let verdicts = [1, 2, 3, 4].map(|count| {
            let trials = after(&vec![Signal::Unavailable; count]);
            (trials.show_shared_pool(), trials.are_futile())
        });

        assert_eq!(
            verdicts,
            [(false, false), (true, false), (true, false), (true, true)]
        );
    }

    #[test]
    fn three_rejections_in_a_free_place_outweigh_any_number_of_trials() {
        let mut trials = after(&[Signal::RateLimited; 50]);
        let with_room = Occupancy {
            in_flight: 7,
            ..FULL
        };

        let verdicts = [(); 3].map(|()| {
            trials.on_end(with_room, false, Signal::RateLimited);
            trials.show_shared_pool()
        });
        assert_eq!(verdicts, [true, true, false]);
    }

    #[test]
    fn batch_waits_200_ms_for_two_trials_unless_two_have_succeeded() {
        let held_until = |successes, in_flight, millis| {
            let mut trials = after(&vec![Signal::Success; successes]);
            for _ in 0..in_flight {
                trials.on_start(FULL, START);
            }
            trials.held_until(Duration::from_millis(millis))
        };

        assert_eq!(held_until(1, 2, 199), Some(Duration::from_millis(200)));
        assert_eq!(held_until(1, 2, 200), None);
        assert_eq!(held_until(1, 1, 0), None);
        assert_eq!(held_until(2, 2, 0), None);
    }

    #[test]
    fn backlog_sends_a_trial_every_second_once_two_have_been_rejected() {
        let held_until = |rejections, millis| {
            let trials = after(&vec![Signal::Unavailable; rejections]);
            trials.backlog_held_until(START, Duration::from_millis(millis))
        };

        assert_eq!(held_until(2, 999), Some(Duration::from_secs(1)));
        assert_eq!(held_until(2, 1_000), None);
        assert_eq!(held_until(1, 0), None);
    }

    #[test]
    fn guest_sends_a_first_attempt_as_a_trial_every_30_seconds() {
        let trials = after(&[Signal::Unavailable; 2]);
        let is_due = |kind, seconds| trials.is_due(kind, Duration::from_secs(seconds));

        assert!(!is_due(AttemptKind::First, 29));
        assert!(is_due(AttemptKind::First, 30));
        assert!(!is_due(AttemptKind::Only, 30));
    }
}
