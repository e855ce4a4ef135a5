//! Spares the last retries that a node inherits in a restart or failover.
//!
//! The breaker that held them is gone, and a new one would kill dozens of tasks before it opens.

use std::time::Duration;

use super::Admission;
use crate::bugs::{self, Bug};
use crate::executor::flow::target_feedback::Signal;

/// The bounds of the time between two inherited last retries. Within them, it doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Probes without a response may be long jobs, so their rate doubles every second, for this long.
const RAMP_UP: Duration = Duration::from_secs(6);
/// A probe that has not been refused by then has probably connected, so other paths stop waiting for it.
const REFUSED_WITHIN: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::executor::flow) enum Takeover {
    /// None of the scope's deliveries has ended, so a retry has had its earlier attempts elsewhere.
    #[default]
    Possible,
    Probing {
        since: Duration,
        next: Duration,
        has_failed: bool,
        /// The start of the first probe since the last failure.
        unanswered_since: Option<Duration>,
    },
    Over,
}

impl Takeover {
    pub fn is_probing(&self) -> bool {
        matches!(self, Takeover::Probing { .. })
    }

    /// Returns when a last retry may start, or `None` if they are not held.
    pub fn admission(&self, is_narrowest: bool, now: Duration) -> Option<Admission> {
        let Takeover::Probing {
            since,
            next,
            has_failed,
            unanswered_since,
        } = *self
        else {
            return None;
        };

        if !is_narrowest && let Some(started) = unanswered_since {
            let until = started + REFUSED_WITHIN;
            return (now < until).then(|| Admission::from_time(until, now));
        }

        (has_failed || now < since + RAMP_UP).then(|| Admission::from_time(next, now))
    }

    pub fn on_last_retry(&mut self, now: Duration) {
        match self {
            Takeover::Possible => {
                *self = Takeover::Probing {
                    since: now,
                    next: now + PAUSE_MIN,
                    has_failed: false,
                    unanswered_since: Some(now),
                };
            }
            Takeover::Probing {
                since,
                next,
                has_failed,
                unanswered_since,
            } => {
                let age = now.saturating_sub(*since);
                let pause = if *has_failed {
                    age.clamp(PAUSE_MIN, PAUSE_MAX)
                } else {
                    PAUSE_MIN / (1 << age.min(RAMP_UP).as_secs())
                };
                *next = now + pause;
                unanswered_since.get_or_insert(now);
            }
            Takeover::Over => {}
        }
    }

    /// A last retry kills its task whichever scope is to blame, so every failure counts in the
    /// narrowest scope. Only a failure to connect says something about the other paths and keys.
    pub fn on_end(&mut self, signal: Signal, is_narrowest: bool) {
        if signal == Signal::Unsent {
            return;
        }

        let is_failure = match signal {
            Signal::Success | Signal::Inconclusive => false,
            Signal::Unreachable if !bugs::on(Bug::TakeoverProbesNotShared) => true,
            _ => is_narrowest,
        };
        match self {
            Takeover::Probing {
                has_failed,
                unanswered_since,
                ..
            } if is_failure => {
                *has_failed = true;
                *unanswered_since = None;
            }
            _ => *self = Takeover::Over,
        }
    }
}
