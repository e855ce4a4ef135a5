//! When a schedule runs next. Every view of upcoming runs starts here, so that they all agree.

use super::calendars::set::CalendarSet;
use super::plan::{parse_plan, resume};
use crate::api::types::problem::Problem;
use crate::calendar::{Occurrences, Plan};
use crate::model::{Schedule, Time};

/// The occurrences of a schedule's current version that its calendars leave.
pub struct Upcoming {
    pub plan: Plan,
    /// The occurrences up to this time are past, or have been processed.
    after: Time,
    /// The runs so far, which count towards `max_runs`.
    runs: u64,
    /// Whether the time of the next run is unknown: the schedule is paused, or its fixed delay has
    /// not begun.
    is_suspended: bool,
}

impl Upcoming {
    /// Returns `None` if the schedule is deleted or has used up its runs.
    ///
    /// # Errors
    /// The timing rules cannot be parsed, so nothing runs.
    pub fn of(
        schedule: &Schedule,
        calendars: &CalendarSet,
        now: Time,
    ) -> Result<Option<Upcoming>, Problem> {
        let open = (schedule.version()).filter(|v| schedule.deleted.is_none() && v.until.is_none());
        let Some(version) = open else { return Ok(None) };
        let plan = resume(
            parse_plan(&schedule.id, &version.definition)?,
            schedule,
            now,
        );
        let awaits_run_end = plan.fixed_delay().is_some() && !schedule.is_idle();
        Ok(Some(Upcoming {
            plan: calendars.apply(plan),
            after: schedule.watermark.max(now).max(version.from),
            runs: version.runs,
            is_suspended: schedule.paused.is_some() || awaits_run_end,
        }))
    }

    /// Returns the planned times after `time`, as if the schedule were not paused.
    pub fn after(&self, time: Time) -> Occurrences<'_> {
        self.plan.after(time).having_run(self.runs)
    }

    /// Returns the first occurrence that has yet to be processed, even if it will not run.
    pub fn first_planned(&self) -> Option<Time> {
        self.plan.next_after(self.after)
    }

    /// Returns the time of the next run, on the day to which a calendar moves it.
    pub fn next_run(&self) -> Option<Time> {
        let planned = self.first_planned().filter(|_| !self.is_suspended)?;
        Some(self.plan.moved(planned).unwrap_or(planned))
    }
}
