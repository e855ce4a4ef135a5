//! Tracks the deliveries to an origin that no throttle has held, so that a limit for a full queue can leave
//! room for them.

use std::time::Duration;

use crate::bugs::{self, Bug};

/// If making room for a starved path has not let a retry succeed, it is not tried again for this long.
const STARVED_PAUSE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) struct Neighbours {
    pub(super) rejected_at: Duration,
    pub retry_succeeded_at: Option<Duration>,
    /// How many of the origin's deliveries were in flight when the latest success started.
    pub accepted_behind: Option<u32>,
    /// When a path was last found to get nothing but rejections.
    pub(super) starved_at: Option<Duration>,
}

impl Neighbours {
    /// Records the rejection of a delivery that has started behind `ahead` others.
    pub fn on_rejection(&mut self, ahead: u32, has_peers: bool, now: Duration) {
        // Unless other nodes add to the load, the latest success shows how much room there is at least.
        let had_room = !has_peers && self.accepted_behind >= Some(ahead);
        if !had_room || bugs::on(Bug::BadNeighboursShrinkQueueBound) {
            self.rejected_at = now;
        }
    }

    /// Takes note that a path gets nothing but rejections. It may just be broken, but only room can show that.
    pub fn on_starved(&mut self, now: Duration) {
        self.rejected_at = now;

        let was_in_vain = self
            .starved_at
            .is_some_and(|at| self.retry_succeeded_at < Some(at) && now < at + STARVED_PAUSE);

        if !was_in_vain || bugs::on(Bug::BrokenPathTakenForStarved) {
            self.starved_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_found_starved_again_after_a_successful_retry_or_five_minutes() {
        let is_found_again = |has_retry_succeeded: bool, seconds| {
            let now = Duration::from_secs(seconds);
            let mut neighbours = Neighbours::default();

            neighbours.on_starved(Duration::ZERO);
            neighbours.retry_succeeded_at = has_retry_succeeded.then_some(now);
            neighbours.on_starved(now);
            neighbours.starved_at == Some(now)
        };

        assert!(is_found_again(true, 1));
        assert!(is_found_again(false, 300));
        assert!(!is_found_again(false, 299));
    }
}
