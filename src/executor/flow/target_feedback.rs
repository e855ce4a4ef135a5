//! What a delivery reveals about its receiver.

use std::time::Duration;

use crate::executor::ConnectionAge;
use crate::raft::TargetHealth;

/// A delivery that takes this long ties up its slot. If it fails for lack of capacity, it has waited
/// in the receiver's queue instead of being turned away.
pub(super) const SLOW: Duration = Duration::from_secs(1);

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
    /// A 502 or 503, or a quick 504 or broken connection.
    Unavailable,
    /// A timeout, or a 504 or broken connection after a long wait.
    TimedOut,
    Unreachable,
}

impl Signal {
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
    /// No connection could be made, so the failure concerns the whole origin and not one path.
    pub unreachable: bool,
    /// The request was written, but probably did not reach the receiver.
    pub lost: bool,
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
            unreachable: false,
            lost: false,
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

    /// The inverse of [`TargetFeedback::to_remote`].
    pub fn from_remote(mut health: TargetHealth, took: Duration) -> TargetFeedback {
        let unreachable = health == Self::UNREACHABLE;
        let lost = health == Self::LOST;
        if unreachable || lost {
            health.succeeded = Some(false);
            health.has_capacity = Some(false);
        }
        TargetFeedback {
            unreachable,
            lost,
            ..TargetFeedback::new(health, took)
        }
    }

    pub(super) fn signal(&self) -> Signal {
        match (self.health.succeeded, self.health.has_capacity) {
            _ if self.unreachable => Signal::Unreachable,
            (None, _) => Signal::Unsent,
            (Some(true), Some(false)) => Signal::RateLimited,
            (Some(true), _) => Signal::Success,
            (Some(false), Some(false))
                if self.took >= SLOW && !matches!(self.status, 502 | 503) =>
            {
                Signal::TimedOut
            }
            (Some(false), Some(false)) => Signal::Unavailable,
            (Some(false), _) => Signal::Error,
        }
    }

    pub fn was_sent(&self) -> bool {
        self.health != TargetHealth::default()
    }
}
