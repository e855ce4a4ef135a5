//! The time after a useless cut in which there is no other.

use std::time::Duration;

use bincode::{Decode, Encode};

use crate::bugs::{self, Bug};

/// A first pause lasts for this many round trips, or for fewer if the cut may have been too small to tell.
const LONG_ROUNDS: u32 = 32;
const SHORT_ROUNDS: u32 = 4;
/// Each further pause is twice as long, up to this many round trips.
const ROUNDS_MAX: u32 = 512;
/// A pause does not apply while the latency is this multiple of what it was under the useless cut.
const LATENCY_FACTOR: f64 = 1.4;

#[derive(Debug, Default)]
pub(super) struct Pause {
    rounds: u32,
    until: Duration,
    /// The latency under the useless cut, and whether requests timed out in spite of it.
    latency: Duration,
    had_timeouts: bool,
}

/// A pause as another node learns of it.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(super) struct SharedPause {
    rounds: u32,
    remaining: Duration,
    latency: Duration,
    had_timeouts: bool,
}

impl Pause {
    pub fn share(&self, now: Duration) -> SharedPause {
        SharedPause {
            rounds: self.rounds,
            remaining: self.until.saturating_sub(now),
            latency: self.latency,
            had_timeouts: self.had_timeouts,
        }
    }

    pub fn adopt(&mut self, shared: SharedPause, now: Duration) {
        self.rounds = shared.rounds;
        self.until = now + shared.remaining;
        self.latency = shared.latency;
        self.had_timeouts = shared.had_timeouts;
    }

    pub fn start_long(&mut self, latency: Duration, had_timeouts: bool, now: Duration) {
        self.start(LONG_ROUNDS, latency, had_timeouts, now);
    }

    pub fn start_short(&mut self, latency: Duration, had_timeouts: bool, now: Duration) {
        self.start(SHORT_ROUNDS, latency, had_timeouts, now);
    }

    fn start(&mut self, rounds_min: u32, latency: Duration, had_timeouts: bool, now: Duration) {
        if bugs::on(Bug::UselessWaitLimitRepeated) {
            return;
        }

        self.rounds = (2 * self.rounds).clamp(rounds_min, ROUNDS_MAX);
        self.until = now + self.rounds * latency;
        self.latency = latency;
        self.had_timeouts = had_timeouts;
    }

    /// Ends the pause if nothing timed out under the cut, which then was not useless after all.
    pub fn on_frequent_timeouts(&mut self) {
        if !self.had_timeouts && !bugs::on(Bug::MisjudgedCutNotRepeated) {
            self.until = Duration::ZERO;
        }
    }

    /// Makes the next pause a first one again, because a cut has helped.
    pub fn forgive(&mut self) {
        self.rounds = 0;
    }

    /// A cut also seems useless if the queue is growing for another reason, such as a loss of workers. The
    /// latency then rises once the cut has been undone.
    pub fn allows_cut(&self, latency: Duration, now: Duration) -> bool {
        let has_risen = latency > self.latency.mul_f64(LATENCY_FACTOR);
        now >= self.until || (has_risen && !bugs::on(Bug::MisjudgedCutNotRepeated))
    }
}
