//! What a delivery reveals about its receiver.

use std::time::Duration;

use crate::raft::TargetHealth;

/// The receiver's condition, as observed by one delivery.
#[derive(Clone, Copy, Debug)]
pub(in crate::executor) struct TargetFeedback {
    pub health: TargetHealth,
    pub took: Duration,
    /// No connection could be made, so the failure concerns the whole origin and not one path.
    pub unreachable: bool,
    /// The request was written, but probably did not reach the receiver.
    pub lost: bool,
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

    /// Returns whether the response was 429, the only one that is healthy but lacks capacity.
    pub(super) fn is_throttled(&self) -> bool {
        self.health.succeeded == Some(true) && self.health.has_capacity == Some(false)
    }

    pub(super) fn is_progress(&self) -> bool {
        self.health.succeeded == Some(true) && !self.is_throttled()
    }

    pub fn was_sent(&self) -> bool {
        self.health != TargetHealth::default()
    }
}
