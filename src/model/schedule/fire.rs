//! A schedule's run history: the outcome of each occurrence.

use bincode::{Decode, Encode};
use std::sync::Arc;

use crate::model::primitives::ids::Seq;
use crate::model::primitives::time::Time;
use crate::model::spec::run_of::Cause;
use crate::model::task::stage::Stage;

/// The outcome of a schedule occurrence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Fate {
    /// Waiting for the previous run to finish. Another outcome replaces this one later.
    Queued,
    /// A task was created on time.
    Fired,
    /// A task was created later than planned.
    Late,
    SkippedOverlap,
    SkippedPaused,
    SkippedCatchUp,
    /// The occurrence got no run of its own, because it was merged into another occurrence's run.
    Coalesced,
    /// Not run, because a task with the same id already existed.
    Missed,
    /// The occurrence never ran: for example, it was still queued when the schedule was deleted.
    Cancelled,
}

impl Fate {
    /// All outcomes, in the order of [`Schedule::totals`](crate::model::Schedule::totals).
    pub const ALL: [Fate; 9] = [
        Fate::Queued,
        Fate::Fired,
        Fate::Late,
        Fate::SkippedOverlap,
        Fate::SkippedPaused,
        Fate::SkippedCatchUp,
        Fate::Coalesced,
        Fate::Missed,
        Fate::Cancelled,
    ];

    /// Returns the outcome's name in the API, and a reason if the outcome has one.
    pub const fn names(self) -> (&'static str, Option<&'static str>) {
        match self {
            Fate::Queued => ("queued", None),
            Fate::Fired => ("fired", None),
            Fate::Late => ("late", None),
            Fate::SkippedOverlap => ("skipped", Some("overlap")),
            Fate::SkippedPaused => ("skipped", Some("paused")),
            Fate::SkippedCatchUp => ("skipped", Some("catch_up")),
            Fate::Coalesced => ("coalesced", None),
            Fate::Missed => ("missed", Some("a task with its id existed")),
            Fate::Cancelled => ("cancelled", None),
        }
    }

    /// Returns whether a task was created for the occurrence.
    pub const fn ran(self) -> bool {
        matches!(self, Fate::Fired | Fate::Late)
    }
}

/// A run history entry: one occurrence and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Fire {
    pub planned: Time,
    pub version: u32,
    pub cause: Cause,
    pub fate: Fate,
    /// The time at which the outcome was decided.
    pub decided: Time,
    /// The log index at which the outcome was decided.
    pub index: u64,
    /// For a manual run or backfill, the idempotency key of the request. For a regular occurrence,
    /// the name of the calendar that excluded or postponed it, if any.
    pub tag: Option<Arc<str>>,
    /// The task that was created for the occurrence.
    pub seq: Option<Seq>,
    /// The time and stage at which the task first finished.
    pub ended: Option<(Time, Stage)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_order_matches_discriminants() {
        for (n, fate) in Fate::ALL.into_iter().enumerate() {
            assert_eq!(fate as usize, n);
        }
    }
}
