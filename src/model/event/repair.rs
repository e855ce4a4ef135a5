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
    /// Removes a task from the task-to-schedule index, because its schedule does not list it as a
    /// run.
    Stray { seq: Seq },
    /// Marks a schedule occurrence as missed, because the run history shows it as queued although
    /// it is not in the schedule's queue. `line` is its entry number in the run history.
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
