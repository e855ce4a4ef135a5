//! Converts a schedule's timing rules (its "plan") from the request form to the stored form, and
//! parses stored plans.
//!
//! A stored plan records how its cron expressions are interpreted, unless it uses the rules that
//! applied before feature level [`Level::DEFAULTS`]. Old plans therefore keep their meaning, and
//! their audits stay valid.

use crate::api::wire_format::error_response::{Kind, Problem};
use crate::calendar::{
    CalendarsSpec, DayRule, Plan, PlanError, PlanSpec, Reading, SixFields, from_text, to_text,
};
use crate::model::{Definition, Level, Version};
use crate::raft::Busy;

/// The existing state that affects how a new definition is interpreted.
#[derive(Clone, Copy, Default)]
pub struct PlanContext<'a> {
    /// The current version, if any. Unchanged expressions keep their interpretation.
    pub current: Option<&'a Version>,
    /// The cluster's feature level. A plan that older nodes cannot parse is rejected until all are
    /// upgraded.
    pub level: Level,
}

/// Validates a schedule's timing rules, and returns their stored text and their parsed form.
pub fn build_plan(
    id: &str,
    written: &PlanSpec,
    zone: Option<&str>,
    (dialect, day_rule): (Option<SixFields>, Option<DayRule>),
    calendars: Option<CalendarsSpec>,
    context: PlanContext<'_>,
) -> Result<(String, Plan), Problem> {
    let invalid = |e: PlanError| Problem::invalid(e.to_string());
    let has_new_defaults = context.level >= Level::DEFAULTS;
    let spec = written.kept(zone).map_err(invalid)?;
    let current = context
        .current
        .and_then(|v| from_text(&v.definition.plan).ok());
    let unchanged = current.filter(|(current, _)| current.crons == spec.crons);
    let default_rule = match has_new_defaults {
        true => DayRule::Cron,
        false => DayRule::Either,
    };
    let mut reading = Reading {
        dialect: dialect.unwrap_or_default(),
        day_rule: day_rule
            .or(unchanged.map(|(_, reading)| reading.day_rule))
            .unwrap_or(default_rule),
    };
    // Parse the original expressions, so that errors report the right column.
    let written = PlanSpec {
        crons: written.crons.clone(),
        ..spec.clone()
    };
    let plan = Plan::read(id, &written, reading).map_err(invalid)?;
    let plan = plan.naming(calendars).map_err(invalid)?;
    // If the rule for combining day of month and day of week makes no difference here, store
    // `Either`, which all releases can parse.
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
        (Some(_), _) => Level::CALENDARS,
        (None, true) => Level::DEFAULTS,
        (None, false) => Level::default(),
    };
    if context.level < needs {
        let reached = context.level;
        return Err(Busy::Level { needs, reached }.into());
    }
    let text =
        to_text(&spec, reading, plan.calendars()).map_err(|e| Problem::invalid(e.to_string()))?;
    Ok((text, plan))
}

/// Returns the rule for combining day of month and day of week that a stored plan uses implicitly,
/// if today's default would select different days. Responses include it, so that sending the
/// definition back does not change its meaning.
pub fn implicit_day_rule(id: &str, plan: &str) -> Option<&'static str> {
    let (spec, reading) = from_text(plan).ok()?;
    if reading.day_rule != DayRule::Either {
        return None;
    }
    let default_reading = Reading {
        day_rule: DayRule::Cron,
        ..reading
    };
    let (stored, default_plan) = (
        Plan::read(id, &spec, reading),
        Plan::read(id, &spec, default_reading),
    );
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
