//! The JSON form in which a schedule's timing rules are stored. It includes the cron dialect
//! options, so a later change of the defaults cannot change when the schedule fires.

use serde::Serialize;
use serde_json::{Map, Value};

use super::cron::dialect::Reading;
use super::dst::{DstPolicy, OverlapRule};
use super::named_calendar::{CalendarRules, CalendarsSpec};
use super::plan::Plan;
use super::plan_spec::PlanSpec;
use crate::model::ScheduleOptions;

/// The stored JSON form of a plan.
#[derive(Serialize)]
struct StoredPlan<'a, Calendars> {
    #[serde(flatten)]
    spec: &'a PlanSpec,
    #[serde(flatten)]
    reading: Reading,
    #[serde(skip_serializing_if = "Option::is_none")]
    calendars: Option<&'a Calendars>,
}

/// Serialises a schedule's timing rules as one JSON object: when it runs (`spec`), the cron dialect
/// options (`reading`) and its calendar settings.
///
/// # Errors
/// Does not fail with the current field types.
pub fn to_text(
    spec: &PlanSpec,
    reading: Reading,
    calendars: Option<&CalendarsSpec>,
) -> Result<String, serde_json::Error> {
    plan_text(spec, reading, calendars)
}

/// Like [`to_text`], but also accepts [`CalendarRules`].
pub(crate) fn plan_text(
    spec: &PlanSpec,
    reading: Reading,
    calendars: Option<&impl Serialize>,
) -> Result<String, serde_json::Error> {
    serde_json::to_string(&StoredPlan {
        spec,
        reading,
        calendars,
    })
}

/// Adds to the output of [`to_text`] what the public types have no fields for. Returns `None` if
/// there is nothing to add; otherwise the result needs feature level 11.
pub(crate) fn with_extensions(
    text: &str,
    dst: DstPolicy,
    description: Option<&str>,
) -> Result<Option<String>, serde_json::Error> {
    if description.is_none() && dst.overlap != OverlapRule::Last {
        return Ok(None);
    }
    let mut fields: Map<String, Value> = serde_json::from_str(text)?;
    fields.insert("dst".into(), serde_json::to_value(dst)?);
    fields.extend(description.map(|text| ("description".into(), text.into())));
    serde_json::to_string(&fields).map(Some)
}

/// Adds schedule options, which need feature level 13, to a stored plan. A fixed delay replaces the
/// plan's interval.
pub(crate) fn with_options(
    text: &str,
    options: ScheduleOptions,
) -> Result<String, serde_json::Error> {
    let mut fields: Map<String, Value> = serde_json::from_str(text)?;
    if options.fixed_delay.is_some() {
        fields.remove("every");
    }
    if let Value::Object(options) = serde_json::to_value(options)? {
        fields.extend(options);
    }
    serde_json::to_string(&fields)
}

/// Parses the output of `to_text`.
///
/// # Errors
/// The text is not a valid stored plan.
pub fn from_text(text: &str) -> Result<(PlanSpec, Reading), serde_json::Error> {
    parse_stored(text).map(|(spec, reading, ..)| (spec, reading))
}

fn parse_stored(
    text: &str,
) -> Result<(PlanSpec, Reading, Option<CalendarRules>, DstPolicy), serde_json::Error> {
    let mut fields: Map<String, Value> = serde_json::from_str(text)?;
    let mut reading = Map::new();
    for name in ["dialect", "day_rule"] {
        reading.extend(fields.remove_entry(name));
    }
    let calendars = fields.remove("calendars");
    let calendars = calendars.map(serde_json::from_value).transpose()?;
    fields.remove("description");
    fields.retain(|name, _| !ScheduleOptions::FIELDS.contains(&&**name));
    let dst = fields
        .remove("dst")
        .map(serde_json::from_value::<DstPolicy>);
    let dst = dst.transpose()?.unwrap_or_default();
    let spec = PlanSpec {
        dst: dst.to_public(),
        ..serde_json::from_value(Value::Object(fields))?
    };
    let reading = serde_json::from_value(Value::Object(reading))?;
    Ok((spec, reading, calendars, dst))
}

impl Plan {
    /// Parses a stored plan.
    ///
    /// # Errors
    /// Returns a message if the text is invalid or not supported by this version.
    pub fn from_text(name: &str, text: &str) -> Result<Plan, String> {
        let (mut spec, reading, calendars, dst) = parse_stored(text).map_err(|e| e.to_string())?;
        let delay = ScheduleOptions::of(text).fixed_delay;
        spec.every = delay.map(|delay| delay.to_string()).or(spec.every);
        let mut plan = Plan::read(name, &spec, reading).map_err(|e| e.to_string())?;
        plan.excluded_runs = calendars
            .as_ref()
            .map(|rules| rules.then)
            .unwrap_or_default();
        plan.calendars = calendars.map(CalendarsSpec::from);
        Ok(plan.with_dst(dst).with_fixed_delay(delay))
    }
}
