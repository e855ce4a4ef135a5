//! Decides whether a task may be spared an attempt that a crowded receiver has turned away, and how long it
//! then waits.

use std::time::Duration;

use super::prepared_attempt::PreparedAttempt;
use crate::bugs::{self, Bug};
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW};
use crate::model::{Level, Placement, Retry, Span, Time};

/// The wait doubles with each failure, and reaches one round trip after this many earlier ones.
const FAILURES_FOR_ROUND_TRIP: u32 = 3;
const WAIT_ROUNDS_MAX: u32 = 2;
/// Longer round trips count as this long. They may be those of other tasks, which must not delay this one.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(16);

/// An attempt that need not count if it is turned away.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excusable {
    /// Whether its task has more than one attempt.
    pub allows_retry: bool,
    earlier_failures: u32,
    /// When the task reaches its `max_age`.
    deadline: Option<Time>,
}

impl Excusable {
    /// Returns `None` if the attempt counts in any case.
    pub fn for_attempt(attempt: &PreparedAttempt) -> Option<Excusable> {
        let spec = attempt.spec.as_ref().ok()?;
        let dispatch = &attempt.dispatch;

        if dispatch.level < Level::ISOLATION {
            return None;
        }

        // A task can expire until an attempt has counted, and a broadcast may have succeeded on other nodes.
        let can_expire = dispatch.may_expire && spec.expires_at.is_some();
        if can_expire || spec.placement == Some(Placement::Broadcast) {
            return None;
        }

        // A task that keeps failing ends no later than it would with the default number of attempts.
        let attempts = spec
            .retry
            .as_ref()
            .map_or(ATTEMPTS_DEFAULT, Retry::attempts);
        let attempts_left = attempts.saturating_sub(dispatch.tries);
        let requests_max = dispatch.failures.saturating_add(attempts_left);
        if requests_max >= ATTEMPTS_NEW && !bugs::on(Bug::RejectionsExcusedForever) {
            return None;
        }

        let max_age = spec.retry.as_ref().and_then(|retry| retry.max_age);
        Some(Excusable {
            allows_retry: attempts > 1,
            earlier_failures: dispatch.failures,
            deadline: max_age.map(|age| dispatch.due.plus(age)),
        })
    }

    /// Returns the shortest wait before the next request. A queue of slow jobs stays full for longer, and a
    /// short back-off would use up all requests meanwhile.
    pub fn min_wait(self, round_trip: Duration, now: Time) -> Span {
        if bugs::on(Bug::CrowdedTasksRetryAtOnce) {
            return Span::ZERO;
        }

        let round_trip = round_trip.min(ROUND_TRIP_MAX);
        let first_wait = round_trip / (1 << FAILURES_FOR_ROUND_TRIP);
        let wait = first_wait * (1 << self.earlier_failures.min(ATTEMPTS_NEW));
        let wait = Span::from(wait.min(WAIT_ROUNDS_MAX * round_trip));

        // A wait that ended after `max_age` would kill the task, so it leaves time for all of its requests.
        match self.deadline {
            Some(deadline) => wait.min(Span(deadline.since(now).0 / u64::from(ATTEMPTS_NEW))),
            None => wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_doubles_up_to_two_round_trips_or_32_seconds() {
        let waits = |round_trip| {
            [0, 1, 3, 4, 9].map(|earlier_failures| {
                let task = Excusable {
                    allows_retry: true,
                    earlier_failures,
                    deadline: None,
                };
                task.min_wait(Duration::from_secs(round_trip), Time(0)).0
            })
        };

        assert_eq!(waits(4), [500, 1_000, 4_000, 8_000, 8_000]);
        assert_eq!(waits(1_800), [2_000, 4_000, 16_000, 32_000, 32_000]);
    }

    #[test]
    fn wait_is_at_most_a_tenth_of_the_time_until_max_age() {
        let task = Excusable {
            allows_retry: true,
            earlier_failures: 3,
            deadline: Some(Time(60_000)),
        };
        let waits =
            [0, 30_000, 61_000].map(|now| task.min_wait(Duration::from_secs(4), Time(now)).0);

        assert_eq!(waits, [4_000, 3_000, 0]);
    }
}
