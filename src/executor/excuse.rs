//! Decides whether a task may be spared an attempt that a crowded receiver has turned away.

use super::prepared_attempt::PreparedAttempt;
use crate::bugs::{self, Bug};
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW};
use crate::model::{Level, Placement, Retry};

/// An attempt that need not count if it is turned away.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excusable {
    /// Whether its task has more than one attempt.
    pub allows_retry: bool,
}

impl Excusable {
    /// Returns `None` if the attempt counts in any case.
    pub fn for_attempt(attempt: &PreparedAttempt) -> Option<Excusable> {
        let spec = attempt.spec.as_ref().ok()?;
        let dispatch = &attempt.dispatch;

        // Older levels do not record how many attempts have gone uncounted.
        if dispatch.level < Level::WORK_ITEMS {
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

        Some(Excusable {
            allows_retry: attempts > 1,
        })
    }
}
