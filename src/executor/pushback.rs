//! Recognises the failed attempts with which a receiver asked to be called again later.

use crate::model::{AttemptEnd, Snooze};

/// The status of a snooze. Versions without snoozing retry the task when they get it.
pub(super) const SNOOZE_STATUS: u16 = 503;

/// How a receiver asked to be called again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushback {
    /// A response with a valid `Horolog-Snooze` header.
    Snoozed,
    TooManyRequests,
}

impl Pushback {
    /// Returns the pushback that ended a failed attempt, if any.
    ///
    /// The node that executes an attempt may be an older release, and reports to the owner with a
    /// `Failed` event. A snooze is therefore encoded in that event's status and error text.
    pub(super) fn of(end: &AttemptEnd) -> Option<Pushback> {
        match (end.status, end.error.as_deref()) {
            (SNOOZE_STATUS, Some(Snooze::CAUSE)) => Some(Pushback::Snoozed),
            (429, _) => Some(Pushback::TooManyRequests),
            _ => None,
        }
    }
}
