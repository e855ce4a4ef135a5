//! Builds store faults, and converts redb's panics into them.
//!
//! redb may panic on a corrupt page instead of returning an error, so every operation catches
//! panics and reports them as corruption.

use std::fmt::Display;

use crate::log::catch_engine_panic;
use crate::state::store::{StoreFault, StoreResult};

/// Recovery advice for the operator, appended to corruption errors. It relies on the other nodes of
/// a cluster holding the same data.
pub(super) const RECOVERY_HINT: &str = "move state/state.redb aside and try again, which rebuilds it if the \
     log reaches back far enough. Otherwise replace this node: add one with a new id and an empty \
     directory, or, if it is the only node, run `horolog backup restore`";
pub(super) const READING: &str = "reading the store";
pub(super) const WRITING: &str = "writing a checkpoint";

pub(super) fn fault(context: &str, e: impl Display) -> StoreFault {
    StoreFault(format!("{context}: {e}"))
}

pub(super) fn read_error(e: impl Display) -> StoreFault {
    fault(READING, e)
}

pub(super) fn write_error(e: impl Display) -> StoreFault {
    fault(WRITING, e)
}

pub(super) fn corrupt(subject: &str, reason: &str) -> StoreFault {
    StoreFault(format!(
        "{subject} is corrupt on disk ({reason}); {RECOVERY_HINT}"
    ))
}

/// Runs a redb operation and converts a panic into a store fault.
pub(super) fn catch_corruption<T>(
    context: &str,
    work: impl FnOnce() -> StoreResult<T>,
) -> StoreResult<T> {
    catch_engine_panic(work).unwrap_or_else(|reason| {
        let reason = format!("the file is corrupt ({reason}); {RECOVERY_HINT}");
        Err(fault(context, reason))
    })
}
