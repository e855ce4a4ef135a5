//! Schedule events with options that the public events have no fields for.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use super::schedules::{PutScheduleV1, RunScheduleV1};
use crate::model::primitives::ids::By;
use crate::model::primitives::time::Time;

/// Creates a schedule with an initial state. The state is ignored if the schedule exists.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct CreateSchedule {
    #[serde(flatten)]
    pub put: PutScheduleV1,
    pub paused: bool,
    /// The schedule applies to occurrences after this time, instead of after its creation.
    pub after: Option<Time>,
}

/// Runs a schedule now with other parameters.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RunWithInput {
    #[serde(flatten)]
    pub run: RunScheduleV1,
    /// The version for which `input` was built. The event is rejected if it is not current.
    pub version: u32,
    /// JSON that replaces the target's HTTP body, handler parameters or queue payload.
    pub input: Arc<str>,
}

/// Pauses or deletes a schedule, and cancels its unfinished and queued runs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct StopSchedule {
    pub id: Arc<str>,
    /// If false, the schedule is paused.
    pub delete: bool,
    pub if_version: Option<u32>,
    /// The reason for the pause.
    pub reason: Option<Arc<str>>,
    pub by: By,
}
