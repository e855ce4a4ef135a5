//! Spares the last retries that a node inherits in a restart or failover.
//!
//! The breaker that held them is gone, and a new one would kill dozens of tasks before it opens.

use std::time::Duration;

use super::Admission;
use crate::executor::flow::target_feedback::Signal;

/// The bounds of the time between two inherited last retries. Within them, it doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) enum Takeover {
    /// None of the scope's deliveries has ended, so a retry has had its earlier attempts elsewhere.
    #[default]
    Possible,
    Probing {
        since: Duration,
        next: Duration,
        has_failed: bool,
    },
    Over,
}

impl Takeover {
    pub fn is_probing(&self) -> bool {
        matches!(self, Takeover::Probing { .. })
    }

    /// Returns when a last retry may start, or `None` if they are not held.
    pub fn admission(&self, now: Duration) -> Option<Admission> {
        let Takeover::Probing {
            since,
            next,
            has_failed,
        } = *self
        else {
            return None;
        };

        // A probe without a response may be a long job, for which the others must not wait.
        (has_failed || now < since + PAUSE_MIN).then(|| Admission::from_time(next, now))
    }

    pub fn on_last_retry(&mut self, now: Duration) {
        match self {
            Takeover::Possible => {
                *self = Takeover::Probing {
                    since: now,
                    next: now + PAUSE_MIN,
                    has_failed: false,
                };
            }
            Takeover::Probing { since, next, .. } => {
                *next = now + now.saturating_sub(*since).clamp(PAUSE_MIN, PAUSE_MAX);
            }
            Takeover::Over => {}
        }
    }

    pub fn on_end(&mut self, signal: Signal) {
        if signal == Signal::Unsent {
            return;
        }

        let is_failure = !matches!(signal, Signal::Success | Signal::Inconclusive);
        match self {
            Takeover::Probing { has_failed, .. } if is_failure => *has_failed = true,
            _ => *self = Takeover::Over,
        }
    }
}
