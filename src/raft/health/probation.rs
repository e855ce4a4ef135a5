//! Keeps work away from a node that has only just recovered.

use std::time::Duration;

/// A node that lost its shards to a stall must stay healthy this long (its probation) before it
/// takes new ones.
const PROBATION_MIN: Duration = Duration::from_secs(5);
/// Upper bound on the time that a node must stay healthy before it takes shards again. That time
/// doubles with each repeated stall.
const PROBATION_MAX: Duration = Duration::from_secs(80);
/// If a node stalls again within this time of recovering, it must stay healthy twice as long as
/// before to get shards back. A later stall counts as a first one.
const RELAPSE_WINDOW: Duration = Duration::from_secs(300);

/// Exponential backoff for a node that stalls intermittently.
#[derive(Default)]
pub(super) struct Probation {
    length: Duration,
    until: Duration,
}

impl Probation {
    pub(super) fn start(&mut self, now: Duration) {
        // A stall during the probation restarts it, but has cost the cluster nothing.
        if !self.is_active(now) {
            let is_relapse = now < self.until + RELAPSE_WINDOW;
            self.length = if is_relapse {
                (self.length * 2).clamp(PROBATION_MIN, PROBATION_MAX)
            } else {
                PROBATION_MIN
            };
        }
        self.until = now + self.length;
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probation_backs_off_and_resets() {
        let mut probation = Probation::default();
        for seconds in [5, 10, 20, 40, 80, 80] {
            probation.start(probation.until);
            assert_eq!(probation.length.as_secs(), seconds);
        }
        probation.start(probation.until + RELAPSE_WINDOW);
        assert_eq!(probation.length, PROBATION_MIN);
    }
}
