//! Cron dialect options, and the JSON form in which a plan is stored. A stored plan includes its
//! options, so its meaning never changes when defaults do.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::error::PlanError;
use super::named_calendar::CalendarsSpec;
use super::plan::{Plan, PlanSpec};

/// The dialect of expressions with six or seven fields. Expressions with five fields are always
/// Unix cron.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SixFields {
    /// 1 is Sunday. Either day-of-month or day-of-week must be `?` or `*`.
    #[default]
    Quartz,
    /// 0 and 7 are Sunday. Both day fields must match.
    Spring,
    /// Unix cron with seconds, as in node-cron. 0 and 7 are Sunday, and the day fields follow
    /// [`DayRule::Cron`].
    Unix,
}

/// How a five-field expression matches if it restricts both day-of-month and day-of-week.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DayRule {
    /// A day matches if either field does: `0 0 */2 * 1` means every other day, and every Monday.
    #[default]
    Either,
    /// The rule of classic cron: a day matches if either field does, unless a field starts with
    /// `*`, in which case both must match. `0 0 */2 * 1` means Mondays on odd days of the month.
    Cron,
}

/// The dialect options of a plan. The defaults apply to stored plans that have none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reading {
    #[serde(skip_serializing_if = "is_default")]
    pub dialect: SixFields,
    #[serde(skip_serializing_if = "is_default")]
    pub day_rule: DayRule,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The stored JSON form of a plan.
#[derive(Serialize)]
struct StoredPlan<'a> {
    #[serde(flatten)]
    spec: &'a PlanSpec,
    #[serde(flatten)]
    reading: Reading,
    #[serde(skip_serializing_if = "Option::is_none")]
    calendars: Option<&'a CalendarsSpec>,
}

/// Serialises a plan, its dialect options and its calendar settings as one JSON object.
///
/// # Errors
/// Does not fail with the current field types.
pub fn to_text(
    spec: &PlanSpec,
    reading: Reading,
    calendars: Option<&CalendarsSpec>,
) -> Result<String, serde_json::Error> {
    serde_json::to_string(&StoredPlan {
        spec,
        reading,
        calendars,
    })
}

/// Parses the output of `to_text`.
///
/// # Errors
/// The text is not a valid stored plan.
pub fn from_text(text: &str) -> Result<(PlanSpec, Reading), serde_json::Error> {
    parse_stored(text).map(|(spec, reading, _)| (spec, reading))
}

fn parse_stored(
    text: &str,
) -> Result<(PlanSpec, Reading, Option<CalendarsSpec>), serde_json::Error> {
    let mut fields: Map<String, Value> = serde_json::from_str(text)?;
    let mut reading = Map::new();
    for name in ["dialect", "day_rule"] {
        reading.extend(fields.remove_entry(name));
    }
    let calendars = fields.remove("calendars");
    let calendars = calendars.map(serde_json::from_value).transpose()?;
    let spec = serde_json::from_value(Value::Object(fields))?;
    let reading = serde_json::from_value(Value::Object(reading))?;
    Ok((spec, reading, calendars))
}

impl Plan {
    /// Parses a stored plan.
    ///
    /// # Errors
    /// Returns a message if the text is invalid or not supported by this version.
    pub fn from_text(name: &str, text: &str) -> Result<Plan, String> {
        let (spec, reading, calendars) = parse_stored(text).map_err(|e| e.to_string())?;
        let mut plan = Plan::read(name, &spec, reading).map_err(|e| e.to_string())?;
        plan.calendars = calendars;
        Ok(plan)
    }

    /// Sets the plan's calendar settings.
    ///
    /// # Errors
    /// The list of calendars is empty, is too long or contains a duplicate.
    pub fn naming(mut self, calendars: Option<CalendarsSpec>) -> Result<Plan, PlanError> {
        self.calendars = calendars.map(CalendarsSpec::validated).transpose()?;
        Ok(self)
    }
}
