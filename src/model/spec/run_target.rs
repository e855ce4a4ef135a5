//! What distinguishes the target of a run from that of its schedule.

use super::http::{Body, SCHEDULE_HEADER};
use super::run_of::{Cause, RunOf};
use super::target::Target;
use crate::model::primitives::time::Time;

const VERSION_HEADER: &str = "horolog-schedule-version";
const PLANNED_HEADER: &str = "horolog-planned-at";
const CAUSE_HEADER: &str = "horolog-cause";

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
