//! Validates a target's timeout.

use crate::model::primitives::limits::TIMEOUT_MAX;
use crate::model::primitives::span::Span;

/// A target's timeout is out of range.
#[derive(Debug, thiserror::Error)]
#[error("{0} is not between 1ms and {TIMEOUT_MAX}")]
pub(super) struct InvalidTimeout(Span);

pub(super) fn check_timeout(timeout: Option<Span>) -> Result<(), InvalidTimeout> {
    match timeout.filter(|timeout| !(Span(1)..=TIMEOUT_MAX).contains(timeout)) {
        Some(timeout) => Err(InvalidTimeout(timeout)),
        None => Ok(()),
    }
}
