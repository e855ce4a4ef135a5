//! The options that select how a cron expression is interpreted.

use serde::{Deserialize, Serialize};

/// The dialect of expressions with six or seven fields. Expressions with five fields are always
/// Unix cron.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SixFields {
    /// Quartz rules: weekday 1 is Sunday, and either day-of-month or day-of-week must be `?` or
    /// `*`.
    #[default]
    Quartz,
    /// Spring rules: weekdays 0 and 7 are Sunday, and a date must match both day-of-month and
    /// day-of-week.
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

/// The options that select how a schedule's cron expressions are interpreted. A schedule that was
/// stored without them gets the defaults.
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
