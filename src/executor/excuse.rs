//! Limits how many of a task's rejections go uncounted while its receiver is crowded.

use super::flow::TargetFeedback;
use super::prepared_attempt::PreparedAttempt;
use crate::bugs::{self, Bug};
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW};
use crate::model::{Level, Retry};

/// The rejections that may cost an attempt nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excusable {
    Nothing,
    /// A task that allows no retry is repeated only if the receiver has certainly not worked on it.
    Refusals,
    All,
}

impl Excusable {
    pub fn for_attempt(attempt: &PreparedAttempt) -> Excusable {
        let Ok(spec) = &attempt.spec else {
            return Excusable::Nothing;
        };
        let attempts = spec
            .retry
            .as_ref()
            .map_or(ATTEMPTS_DEFAULT, Retry::attempts);

        // Older levels do not record how many attempts have gone uncounted.
        let dispatch = &attempt.dispatch;
        if dispatch.level < Level::WORK_ITEMS {
            return Excusable::Nothing;
        }

        // A task that keeps failing ends no later than it would with the default number of attempts.
        let attempts_left = attempts.saturating_sub(dispatch.tries);
        let requests_max = dispatch.failures.saturating_add(attempts_left);
        if requests_max >= ATTEMPTS_NEW && !bugs::on(Bug::RejectionsExcusedForever) {
            Excusable::Nothing
        } else if attempts == 1 {
            Excusable::Refusals
        } else {
            Excusable::All
        }
    }

    pub fn includes(self, feedback: &TargetFeedback) -> bool {
        match self {
            Excusable::Nothing => false,
            Excusable::Refusals => feedback.was_refused(),
            Excusable::All => true,
        }
    }
}
