//! Remembers how many slow jobs a receiver has completed at once.
//!
//! If jobs take much of their timeout, a request that has to queue times out before the latency can
//! warn of it. Without this memory, a window would overshoot again after every cut.

use std::time::Duration;

use super::Observation;
use crate::bugs::{self, Bug};

/// Fewer timeouts in a row may be the fault of their tasks.
const TIMEOUTS_MIN: u32 = 3;
/// The bounds of the number of round trips for which the window stays at the level.
const HOLD_MIN: u32 = 4;
const HOLD_MAX: u32 = 32;
/// Requests that start within the timeout divided by this may reach the receiver in any order.
const REORDERING_DIVISOR: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Ceiling {
    /// The concurrency above which deliveries have timed out, or zero.
    level: u32,
    /// The most deliveries that were in flight together and were answered, since the level was set.
    peak: u32,
    /// A round consists of the deliveries that were in flight at this time.
    round_at: Duration,
    round_responses: u32,
    /// The longest time that a success has taken in this round, and in the one before.
    round_longest: Duration,
    previous_longest: Duration,
    /// The length of the latest hold, and what is left of it.
    hold: u32,
    rounds_to_hold: u32,
    /// Only a delivery that starts after the last of them ends the series. A pool that is a little
    /// overloaded still completes some of the others in between.
    timeouts_in_a_row: u32,
    last_timeout: Duration,
    /// The requests that have timed out still occupy the receiver until about then.
    drained_at: Duration,
    latest_success_start: Duration,
}

impl Ceiling {
    /// Returns the size to which the window may grow. Its excess over the level doubles in each round.
    pub fn size_max(&self) -> u32 {
        if self.rounds_to_hold > 0 || self.peak < self.level {
            return self.level;
        }
        self.peak + (self.peak - self.level).max(1)
    }

    pub fn on_success(&mut self, seen: &Observation) {
        if self.is_round_over(seen) {
            self.round_at = seen.now;
            self.round_responses = 0;
            self.previous_longest = std::mem::take(&mut self.round_longest);
            self.rounds_to_hold = self.rounds_to_hold.saturating_sub(1);
        }

        self.on_response(seen);
        self.round_longest = self.round_longest.max(seen.took);
        self.latest_success_start = self.latest_success_start.max(seen.started());
        if seen.started() >= self.last_timeout {
            self.timeouts_in_a_row = 0;
        }
    }

    /// Records a delivery that has had a worker, whatever its result.
    pub fn on_response(&mut self, seen: &Observation) {
        if seen.started() < self.round_at {
            self.round_responses += 1;
            self.peak = self.peak.max(self.round_responses);
        }
    }

    /// A round must wait for its slowest jobs, or it would count fewer than were in flight.
    fn is_round_over(&self, seen: &Observation) -> bool {
        let longest = self.round_longest.max(self.previous_longest);
        let have_all_ended = seen.now >= self.round_at + longest || bugs::on(Bug::RoundsEndEarly);
        seen.started() >= self.round_at && have_all_ended
    }

    pub fn on_timeout(&mut self, seen: &Observation, size: u32) {
        // A later request has succeeded, so this one was not waiting for a worker.
        let was_overtaken =
            self.latest_success_start > seen.started() + seen.took / REORDERING_DIVISOR;
        if was_overtaken && !bugs::on(Bug::HangsTakenForFullPool) {
            self.lift();
            return;
        }
        if self.peak == 0 || seen.started() < self.drained_at {
            return;
        }

        self.timeouts_in_a_row += 1;
        self.last_timeout = seen.now;
        let is_flood = self.peak > 1 && self.timeouts_in_a_row >= TIMEOUTS_MIN.max(self.peak / 4);
        let has_stopped_growing = self.level > 0 && self.peak <= self.level + 1;

        if size <= self.level && !is_flood {
            self.set_level(self.level - 1, seen);
        } else if is_flood || has_stopped_growing {
            // A level that is confirmed is tested less often.
            let is_confirmed =
                has_stopped_growing && self.peak >= self.level && self.rounds_to_hold == 0;
            self.hold = if is_confirmed {
                HOLD_MAX.min(2 * self.hold)
            } else {
                HOLD_MIN
            };
            self.rounds_to_hold = self.hold;
            self.set_level(self.peak, seen);
        }
    }

    fn set_level(&mut self, level: u32, timed_out: &Observation) {
        self.level = level.max(1);
        self.peak = 0;
        self.round_responses = 0;
        self.timeouts_in_a_row = 0;
        self.drained_at = timed_out.now + timed_out.took;
    }

    fn lift(&mut self) {
        self.peak = self.peak.max(self.level);
        self.level = 0;
        self.timeouts_in_a_row = 0;
        self.rounds_to_hold = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::*;
    use crate::executor::flow::key::AttemptKind;
    use crate::executor::flow::target_feedback::Signal;

    #[test]
    fn confirmed_level_is_tested_less_and_less_often() {
        const WORKERS: u32 = 8;
        let mut ceiling = Ceiling::default();
        let mut overloaded_rounds = Vec::new();

        for round in 0..120 {
            let seen = |signal, seconds| Observation {
                member: 0,
                standing: Standing::of_task(AttemptKind::First),
                signal,
                has_neighbours: false,
                has_peers: false,
                waiting: 0,
                is_explained: false,
                is_ordered: false,
                took: Duration::from_secs(seconds),
                now: Duration::from_secs(10 * round + seconds),
                wall: crate::model::Time(0),
            };

            let size = ceiling.size_max();
            (0..size.min(WORKERS)).for_each(|_| ceiling.on_success(&seen(Signal::Success, 6)));
            (WORKERS..size).for_each(|_| ceiling.on_timeout(&seen(Signal::TimedOut, 10), size));
            overloaded_rounds.extend((size > WORKERS).then_some(round));
        }

        let holds = overloaded_rounds
            .windows(2)
            .map(|pair| pair[1] - pair[0] - 1);
        assert_eq!(Vec::from_iter(holds), [4, 8, 16, 32, 32]);
    }
}
