//! What event handlers know about the log entry that they apply.

use crate::model::Time;

/// The log index, log timestamp and leader's wall clock of the entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryContext {
    pub(crate) index: u64,
    pub(crate) stamp: Time,
    pub(crate) now: Time,
}
