//! The time after a useless cut in which there is no other.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// A useless limit is followed by a pause of this many round trips. Each further one multiplies that by the
/// factor, up to the maximum.
const ROUNDS: u32 = 32;
const FACTOR: u32 = 4;
const ROUNDS_MAX: u32 = 512;
/// The pause after a useless cut of a limit that has proven useful.
const SHORT_ROUNDS: u32 = 4;
/// A pause does not apply while the latency is this multiple of what it was under the useless cut.
const LATENCY_FACTOR: f64 = 1.4;

#[derive(Debug, Default)]
pub(super) struct Pause {
    rounds: u32,
    until: Duration,
    /// The highest latency under the useless cuts that have caused it.
    latency: Duration,
}

impl Pause {
    pub fn after_useless_limit(&mut self, latency: Duration, round_trip: Duration, now: Duration) {
        self.rounds = (FACTOR * self.rounds).clamp(ROUNDS, ROUNDS_MAX);
        if !bugs::on(Bug::UselessWaitLimitRepeated) {
            self.start(latency, self.rounds * round_trip, now);
        }
    }

    pub fn after_useless_cut(&mut self, latency: Duration, round_trip: Duration, now: Duration) {
        self.start(latency, SHORT_ROUNDS * round_trip, now);
    }

    fn start(&mut self, latency: Duration, length: Duration, now: Duration) {
        if self.is_over(now) {
            self.latency = Duration::ZERO;
        }
        self.latency = self.latency.max(latency);
        self.until = now + length;
    }

    pub fn is_over(&self, now: Duration) -> bool {
        now >= self.until
    }

    /// A cut also seems useless if the queue is growing for another reason, such as a loss of workers. The
    /// latency then rises once the cut has been undone.
    pub fn allows_cut(&self, latency: Duration, now: Duration) -> bool {
        let has_risen = latency > self.latency.mul_f64(LATENCY_FACTOR);
        self.is_over(now) || (has_risen && !bugs::on(Bug::MisjudgedCutNotRepeated))
    }
}
