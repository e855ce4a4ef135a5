//! The schedule occurrence that a task is a run of.

use bincode::{Decode, Encode};
use serde::Serialize;

use super::http::{Body, SCHEDULE_HEADER};
use super::target::Target;
use crate::model::primitives::time::Time;

const VERSION_HEADER: &str = "horolog-schedule-version";
const PLANNED_HEADER: &str = "horolog-planned-at";
const CAUSE_HEADER: &str = "horolog-cause";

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

impl Target {
    /// Marks a schedule's target as that of one run. The result is part of the replicated state.
    pub(crate) fn set_run(&mut self, run: RunOf) {
        match self {
            Target::Handler(handled) => handled.run_of = Some(run),
            Target::Queue(work) => work.run_of = Some(run),
            Target::Http(http) => {
                for (name, value) in [
                    (SCHEDULE_HEADER, run.schedule),
                    (VERSION_HEADER, run.version.to_string()),
                    (PLANNED_HEADER, run.planned.to_string()),
                    (CAUSE_HEADER, run.cause.name().to_owned()),
                ] {
                    http.headers.insert(name.to_owned(), value);
                }
            }
        }
    }

    /// The inverse of [`Target::set_run`].
    pub(crate) fn run(&self) -> Option<RunOf> {
        let headers = match self {
            Target::Handler(handled) => return handled.run_of.clone(),
            Target::Queue(work) => return work.run_of.clone(),
            Target::Http(http) => &http.headers,
        };
        let cause = headers.get(CAUSE_HEADER)?;
        let mut causes = [Cause::Planned, Cause::Manual, Cause::Backfill].into_iter();
        Some(RunOf {
            schedule: headers.get(SCHEDULE_HEADER)?.clone(),
            version: headers.get(VERSION_HEADER)?.parse().ok()?,
            planned: Time::from_text(headers.get(PLANNED_HEADER)?).ok()?,
            cause: causes.find(|known| known.name() == cause)?,
        })
    }

    /// Returns the JSON that a manual run can replace: the body, the parameters or the payload.
    pub(crate) fn input(&self) -> Option<&str> {
        match self {
            Target::Http(http) => match &http.body {
                Body::Json(json) => Some(json),
                _ => None,
            },
            Target::Handler(handled) => handled.params.as_deref(),
            Target::Queue(work) => work.payload.as_deref(),
        }
    }

    pub(crate) fn set_input(&mut self, input: &str) {
        match self {
            Target::Http(http) => http.body = Body::Json(input.to_owned()),
            Target::Handler(handled) => handled.params = Some(input.to_owned()),
            Target::Queue(work) => work.payload = Some(input.to_owned()),
        }
    }
}
