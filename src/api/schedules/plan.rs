//! Converts a schedule's timing rules (its "plan") from the request form to the stored form, and
//! parses stored plans.
//!
//! The default interpretation of cron expressions changed at feature level [`Level::DEFAULTS`]. A
//! stored plan therefore names the interpretation that it uses, and one that names none uses the
//! old rules. Old schedules thus keep running at the same times, and still match their recorded run
//! history.

use crate::api::types::problem::{Kind, Problem};
use crate::calendar::{
    CalendarRules, DayRule, DstPolicy, Plan, PlanError, PlanSpec, Reading, SixFields, from_text,
    plan_text, with_extensions, with_options,
};
use crate::model::{Definition, Level, Schedule, ScheduleOptions, Time, Version};
use crate::raft::Busy;

/// The existing state that affects how a schedule's new cron expressions are interpreted.
#[derive(Clone, Copy, Default)]
pub struct PlanContext<'a> {
    /// The schedule's current version, if it exists. Cron expressions that an update leaves
    /// unchanged are still interpreted as in this version.
    pub current: Option<&'a Version>,
    /// The feature level that all nodes support. Timing rules that need a higher level are
    /// rejected, because some nodes could not parse them.
    pub level: Level,
}

/// Validates a schedule's timing rules, and returns their stored text and their parsed form.
pub fn build_plan(
    id: &str,
    written: &PlanSpec,
    zone: Option<&str>,
    (dialect, day_rule): (Option<SixFields>, Option<DayRule>),
    calendars: Option<CalendarRules>,
    context: PlanContext<'_>,
) -> Result<(String, Plan), Problem> {
    let invalid = |e: PlanError| Problem::invalid(e.to_string());
    let has_new_defaults = context.level >= Level::DEFAULTS;
    let spec = written.kept(zone).map_err(invalid)?;
    let current = context
        .current
        .and_then(|v| from_text(&v.definition.plan).ok());
    let unchanged = current.filter(|(current, _)| current.crons == spec.crons);
    let default_rule = if has_new_defaults {
        DayRule::Cron
    } else {
        DayRule::Either
    };
    let mut reading = Reading {
        dialect: dialect.unwrap_or_default(),
        day_rule: day_rule
            .or(unchanged.map(|(_, reading)| reading.day_rule))
            .unwrap_or(default_rule),
    };
    // Parse the cron expressions as the client wrote them, not in their stored form, so that errors
    // report the right column.
    let written = PlanSpec {
        crons: written.crons.clone(),
        ..spec.clone()
    };
    let plan = Plan::read(id, &written, reading).map_err(invalid)?;
    let plan = plan.with_calendar_rules(calendars).map_err(invalid)?;
    // `DayRule` decides how a cron expression combines day of month and day of week. If the choice
    // makes no difference for this schedule, store `Either`, which older releases can parse too.
    let either = Reading {
        day_rule: DayRule::Either,
        ..reading
    };
    let other = Plan::read(id, &written, either).map_err(invalid)?;
    if !plan.means_other_days(&other) {
        reading = either;
    }
    let is_new = reading != Reading::default() || spec.zone.starts_with(['+', '-']);
    let needs = match (plan.calendars(), is_new) {
        _ if plan.runs_early() => Level::WORK_ITEMS,
        (Some(_), _) => Level::CALENDARS,
        (None, true) => Level::DEFAULTS,
        (None, false) => Level::default(),
    };
    if context.level < needs {
        let reached = context.level;
        return Err(Busy::Level { needs, reached }.into());
    }
    let text = plan_text(&spec, reading, plan.calendar_rules().as_ref());
    let text = text.map_err(|e| Problem::invalid(e.to_string()))?;
    Ok((text, plan))
}

/// Adds the description and the full DST policy to the results of [`build_plan`], if the cluster's
/// feature level allows it.
pub fn extend_plan(
    text: String,
    plan: Plan,
    dst: DstPolicy,
    description: Option<&str>,
    reached: Level,
) -> Result<(String, Plan), Problem> {
    let extended = with_extensions(&text, dst, description);
    let extended = extended.map_err(|e| Problem::invalid(e.to_string()))?;
    let needs = Level::IMPORTS;
    if (extended.is_some() || plan.has_local_interval()) && reached < needs {
        return Err(Busy::Level { needs, reached }.into());
    }
    Ok((extended.unwrap_or(text), plan.with_dst(dst)))
}

/// Adds the schedule options to the results of [`extend_plan`], if the cluster's feature level allows
/// it.
pub(super) fn add_options(
    (text, plan): (String, Plan),
    options: ScheduleOptions,
    reached: Level,
) -> Result<(String, Plan), Problem> {
    let needs = match options.pause_after_failures {
        Some(_) => Level::WORK_ITEMS,
        None => Level::OPERATIONS,
    };
    if options == ScheduleOptions::default() {
        return Ok((text, plan));
    } else if reached < needs {
        return Err(Busy::Level { needs, reached }.into());
    }
    let text = with_options(&text, options).map_err(|e| Problem::invalid(e.to_string()))?;
    Ok((text, plan.with_fixed_delay(options.fixed_delay)))
}

/// If `plan` has a fixed delay, makes its occurrences follow the schedule's last run. An unfinished
/// run is taken to end at `now`.
pub(super) fn resume(plan: Plan, schedule: &Schedule, now: Time) -> Plan {
    let (Some(delay), Some(version)) = (plan.fixed_delay(), schedule.version()) else {
        return plan;
    };
    let first = if schedule.is_idle() {
        schedule.delayed_until(version, delay)
    } else {
        now.plus(delay)
    };
    plan.resuming_after(Time(first.0 - 1).max(now))
}

/// Returns the `day_rule` that responses must spell out, so that a client can send the definition
/// back without changing when the schedule runs.
///
/// This is `"either"` (day of month OR day of week) if the stored schedule uses that rule and the
/// current default would select different days.
pub fn implicit_day_rule(id: &str, plan: &str) -> Option<&'static str> {
    let (spec, reading) = from_text(plan).ok()?;
    if reading.day_rule != DayRule::Either {
        return None;
    }
    let default_reading = Reading {
        day_rule: DayRule::Cron,
        ..reading
    };
    let stored = Plan::read(id, &spec, reading);
    let default_plan = Plan::read(id, &spec, default_reading);
    stored
        .ok()?
        .means_other_days(&default_plan.ok()?)
        .then_some("either")
}

/// Parses the timing rules of a stored definition.
pub fn parse_plan(id: &str, definition: &Definition) -> Result<Plan, Problem> {
    let parse_error = |e: String| {
        Problem::new(
            Kind::Fault,
            format!("schedule {id}: cannot parse its plan: {e}"),
        )
    };
    Plan::from_text(id, &definition.plan).map_err(parse_error)
}
