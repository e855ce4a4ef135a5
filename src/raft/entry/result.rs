//! What becomes of events: the leader's word, and what whoever asked is told.

use bincode::{Decode, Encode};

use crate::model::{Level, Outcome, Span};
use crate::raft::peer::CallError;

/// What came of one event that the leader was asked to propose.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum ProposalResult {
    Decided {
        index: u64,
        outcome: Outcome,
    },
    /// Surely not appended; try whoever leads now.
    NotLeader,
    Overloaded {
        retry_after_ms: u64,
    },
    Unknown,
    /// A disk is nearly full; surely not appended.
    NoRoom {
        retry_after_ms: u64,
    },
    /// The application submits faster than it may; surely not appended.
    TooFast {
        retry_after_ms: u64,
    },
    /// Not every node knows this yet; surely not appended.
    Level {
        needs: Level,
        reached: Level,
    },
}

/// What an event came to, and where in the log.
#[derive(Clone, Debug)]
pub struct Decided {
    pub index: u64,
    pub outcome: Outcome,
}

/// Why there is no answer. All but the last two surely had no effect.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Busy {
    #[error("no leader is known at the moment, or it is stalled; GET /readyz gives the reason")]
    NoLeader,
    #[error("too much is waiting already")]
    Overloaded { retry_after: Span },
    #[error("the application submits faster than limits.app_submits_per_second allows")]
    TooFast { retry_after: Span },
    #[error(
        "too little room on disk (disk.refuse_below){}: no tasks are taken until there is more; \
         outcomes and cancels are",
        named(full)
    )]
    NoRoom {
        retry_after: Span,
        /// The nodes whose disks are nearly full, as far as this one knows.
        full: String,
    },
    #[error(
        "this needs feature level {needs}, and the cluster is at {reached}: it rises by itself when \
         every member runs a version that knows it, and none is held back by cluster.feature_level; \
         GET /v1/cluster tells what each knows"
    )]
    Level { needs: Level, reached: Level },
    #[error("the outcome is unknown: ask, or send the same again")]
    Unknown,
    #[error("this node cannot read its own record")]
    Fault,
}

fn named(full: &str) -> String {
    match full {
        "" => String::new(),
        full => format!(" of {full}"),
    }
}

/// What a node answers that was asked to do something; an error says whether something may have
/// happened.
pub(crate) type Replied<T> = Result<T, bool>;

/// As one node tells another.
pub(crate) fn told<T>(done: Result<T, Busy>) -> Replied<T> {
    done.map_err(|busy| !matches!(busy, Busy::NoLeader))
}

/// As the other one understands it.
pub(crate) fn heard<T>(answer: Result<Replied<T>, CallError>) -> Result<T, Busy> {
    match answer.unwrap_or_else(|e| Err(e.is_lost())) {
        Ok(done) => Ok(done),
        Err(true) => Err(Busy::Unknown),
        Err(false) => Err(Busy::NoLeader),
    }
}
