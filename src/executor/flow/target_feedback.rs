//! What a delivery reveals about its receiver.

use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::executor::ConnectionAge;
use crate::raft::TargetHealth;

/// A delivery that takes this long ties up its slot. If it times out, it may have waited in the
/// receiver's queue.
pub(super) const SLOW: Duration = Duration::from_secs(1);
/// A rejection is quick if it takes less than a success divided by this.
const QUICK_DIVISOR: u32 = 4;

/// What a delivery's result means to a controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    Unsent,
    /// It failed, but this scope is not to blame.
    Inconclusive,
    /// The receiver works, even if it did not like the request.
    Success,
    /// A 5xx that does not suggest overload.
    Error,
    RateLimited,
    /// A 502 or 503, a broken connection, or a quick 504.
    Unavailable,
    /// A timeout, or a 504 or lost request after a long wait.
    TimedOut,
    Unreachable,
}

impl Signal {
    /// Returns whether a limit of the receiver may have turned the request away.
    pub fn is_rejection(self) -> bool {
        matches!(self, Signal::RateLimited | Signal::Unavailable)
    }

    pub fn is_overload(self) -> bool {
        matches!(
            self,
            Signal::RateLimited | Signal::Unavailable | Signal::TimedOut
        )
    }
}

/// The receiver's condition, as observed by one delivery.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor) struct TargetFeedback {
    pub health: TargetHealth,
    pub took: Duration,
    /// The time that the delivery was allowed, or the maximum if that is not known.
    pub timeout: Duration,
    /// No connection could be made, so the failure concerns the whole origin and not one path.
    pub unreachable: bool,
    /// The request was written, but probably did not reach the receiver.
    pub lost: bool,
    /// If the delivery has failed without a complete response, whether a timeout was the cause.
    pub timed_out: bool,
    /// The HTTP status, or 0 if it is not known.
    pub status: u16,
    pub connection: ConnectionAge,
}

impl TargetFeedback {
    /// The value to report when an attempt sent no request, and so revealed nothing about its
    /// target's health.
    pub const NONE: TargetFeedback = TargetFeedback::new(
        TargetHealth {
            succeeded: None,
            has_capacity: None,
        },
        Duration::ZERO,
    );

    pub const fn new(health: TargetHealth, took: Duration) -> TargetFeedback {
        TargetFeedback {
            health,
            took,
            timeout: Duration::MAX,
            unreachable: false,
            lost: false,
            timed_out: false,
            status: 0,
            connection: ConnectionAge::Unknown,
        }
    }

    /// How a node tells an attempt's owner that it could not connect. That alone is no failure of
    /// the target, so `succeeded` is unset.
    const UNREACHABLE: TargetHealth = TargetHealth {
        succeeded: None,
        has_capacity: Some(false),
    };

    /// How a node tells an attempt's owner that the request was lost. No response has this effect.
    const LOST: TargetHealth = TargetHealth {
        succeeded: Some(false),
        has_capacity: Some(true),
    };

    /// Returns what to report to the attempt's owner.
    pub fn to_remote(self) -> TargetHealth {
        if self.unreachable {
            Self::UNREACHABLE
        } else if self.lost {
            Self::LOST
        } else {
            self.health
        }
    }

    /// The inverse of [`TargetFeedback::to_remote`], for an attempt with this timeout.
    pub fn from_remote(
        mut health: TargetHealth,
        took: Duration,
        timeout: Duration,
    ) -> TargetFeedback {
        let unreachable = health == Self::UNREACHABLE;
        let lost = health == Self::LOST;
        if unreachable || lost {
            health.succeeded = Some(false);
            health.has_capacity = Some(false);
        }
        TargetFeedback {
            unreachable,
            lost,
            timeout,
            // The other node's clock may run slightly faster.
            timed_out: took >= timeout - timeout / 100,
            ..TargetFeedback::new(health, took)
        }
    }

    pub(super) fn signal(&self) -> Signal {
        match (self.health.succeeded, self.health.has_capacity) {
            _ if self.unreachable => Signal::Unreachable,
            (None, _) => Signal::Unsent,
            (Some(true), Some(false)) => Signal::RateLimited,
            (Some(true), _) => Signal::Success,
            (Some(false), Some(false)) if self.may_have_queued() => Signal::TimedOut,
            (Some(false), Some(false)) => Signal::Unavailable,
            (Some(false), _) => Signal::Error,
        }
    }

    /// Returns whether the connection broke after a wait, which only `drops.rs` can interpret.
    pub(super) fn was_dropped_late(&self) -> bool {
        self.took >= SLOW
            && self.signal() == Signal::Unavailable
            && !matches!(self.status, 502 | 503)
    }

    /// Returns whether the receiver's host has ignored the request, as it does while its listen queue is full.
    pub(super) fn was_ignored(&self) -> bool {
        let is_unanswered = self.lost || self.connection == ConnectionAge::Unaccepted;
        is_unanswered && !bugs::on(Bug::FullListenQueueCostsAttempts)
    }

    /// Returns whether the request has probably found no worker, if a success takes `round_trip`. A server
    /// may answer 503 after it has waited for one, and a proxy whose backends are full may answer 502 or just
    /// hang up. A task that allows no retry must have failed too soon to have been worked on.
    pub(super) fn was_turned_away(&self, round_trip: Duration, allows_retry: bool) -> bool {
        let is_quick = self.took < round_trip / QUICK_DIVISOR || bugs::on(Bug::CrashesExcused);
        let is_503 = self.status == 503;

        match self.signal() {
            // A lost request has been repeated already, and may have arrived.
            _ if self.was_ignored() => allows_retry || !self.lost,
            Signal::Unavailable if allows_retry => is_quick || is_503,
            Signal::Unavailable => is_quick && is_503,
            Signal::Unreachable => allows_retry,
            _ => false,
        }
    }

    fn may_have_queued(&self) -> bool {
        let was_given_up = match self.status {
            502 | 503 => false,
            504 => true,
            _ => self.timed_out || self.lost,
        };
        was_given_up && self.took >= SLOW
    }

    pub fn was_sent(&self) -> bool {
        self.health != TargetHealth::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_was_turned_away_if_it_got_503_or_failed_soon() {
        let was_turned_away = |status, millis, allows_retry| {
            let health = TargetHealth {
                succeeded: Some(false),
                has_capacity: Some(false),
            };
            let feedback = TargetFeedback {
                status,
                ..TargetFeedback::new(health, Duration::from_millis(millis))
            };
            feedback.was_turned_away(Duration::from_secs(2), allows_retry)
        };

        assert!(was_turned_away(503, 5_000, true));
        assert!(was_turned_away(502, 499, true));
        assert!(was_turned_away(503, 499, false));

        assert!(!was_turned_away(502, 500, true));
        assert!(!was_turned_away(503, 500, false));
        assert!(!was_turned_away(502, 1, false));
    }

    #[test]
    fn remote_failure_is_a_timeout_only_if_it_took_that_long() {
        let health = TargetHealth {
            succeeded: Some(false),
            has_capacity: Some(false),
        };
        let signal = |millis, status| {
            let took = Duration::from_millis(millis);
            let feedback = TargetFeedback::from_remote(health, took, Duration::from_secs(60));
            TargetFeedback { status, ..feedback }.signal()
        };

        assert_eq!(signal(20_000, 0), Signal::Unavailable);
        assert_eq!(signal(59_990, 0), Signal::TimedOut);
        assert_eq!(signal(20_000, 504), Signal::TimedOut);
        assert_eq!(signal(20, 504), Signal::Unavailable);
        assert_eq!(signal(59_990, 502), Signal::Unavailable);
    }
}
