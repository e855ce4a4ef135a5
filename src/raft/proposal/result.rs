//! The results of proposals, as sent between nodes and as returned to callers.

use bincode::{Decode, Encode};

use crate::model::{Level, Outcome};

/// The leader's result for one proposed event.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum ProposalResult {
    Committed {
        index: u64,
        outcome: Outcome,
    },
    /// Not appended; retry with the current leader.
    NotLeader,
    /// Not appended: the proposal queue is full.
    Overloaded {
        retry_after_ms: u64,
    },
    /// The event may or may not have been committed.
    Unknown,
    /// Not appended: a disk is nearly full.
    DiskFull {
        retry_after_ms: u64,
    },
    /// Not appended: the application exceeded its rate limit.
    RateLimited {
        retry_after_ms: u64,
    },
    /// Not appended: the event needs a higher feature level than the cluster's.
    Level {
        needs: Level,
        reached: Level,
    },
}

/// The outcome of a committed event and the index of its log entry.
#[derive(Clone, Debug)]
pub struct CommittedEvent {
    pub index: u64,
    pub outcome: Outcome,
}
