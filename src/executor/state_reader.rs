//! How the executor reads the replicated state.

use crate::model::{Fence, Seq, Time};
use crate::state::OpenAttempt;

/// The executor's read access to the state.
///
/// Never call these functions while holding the executor's lock: the state machine calls
/// `on_changes` while it may hold the state lock, so that could deadlock.
pub struct StateReader {
    pub dispatch: LookupFn,
    pub open_after: ListOpenFn,
}

/// Reads a batch of attempts from the replicated state, locking it once. Yields `None` for an
/// attempt that has ended or been replaced by a newer one.
pub type LookupFn =
    Box<dyn Fn(&[(Seq, Fence)]) -> Vec<Option<crate::state::Dispatch>> + Send + Sync>;

/// Lists the unfinished attempts assigned to this node, ordered by (due time, task sequence
/// number). The arguments are the position to start after and the maximum number to return.
pub type ListOpenFn = Box<dyn Fn(Option<(Time, Seq)>, usize) -> Vec<OpenAttempt> + Send + Sync>;
