//! Repairs for inconsistencies in the state.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use crate::model::primitives::ids::Seq;

/// A single repair. Has no effect if the inconsistency no longer exists when it is applied.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Repair {
    /// Stops a schedule from waiting for a run that has finished or no longer exists.
    Run { schedule: Arc<str>, seq: Seq },
    /// Detaches a task from a schedule that does not list it as a run.
    Stray { seq: Seq },
    /// Marks a run history entry as missed if it is recorded as queued but is not in the queue.
    Line { schedule: Arc<str>, line: u64 },
    /// Reschedules a task that is still waiting although it should already have been triggered.
    Wake { seq: Seq },
}

impl Repair {
    /// Returns the task that the repair concerns, if any.
    pub fn task(&self) -> Option<Seq> {
        match self {
            Repair::Run { seq, .. } | Repair::Stray { seq } | Repair::Wake { seq } => Some(*seq),
            Repair::Line { .. } => None,
        }
    }
}
