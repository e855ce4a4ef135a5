//! The schedule occurrence that a task is a run of.

use bincode::{Decode, Encode};
use serde::Serialize;

use crate::model::primitives::time::Time;

/// The schedule occurrence that created a task.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RunOf {
    pub schedule: String,
    /// The version of the schedule definition.
    pub version: u32,
    pub planned: Time,
    pub cause: Cause,
}

/// The reason why a schedule run was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// A regular occurrence of the schedule.
    Planned,
    /// A request to run the schedule now.
    Manual,
    /// A request to run past occurrences.
    Backfill,
}

impl Cause {
    pub const fn name(self) -> &'static str {
        match self {
            Cause::Planned => "planned",
            Cause::Manual => "manual",
            Cause::Backfill => "backfill",
        }
    }
}
