//! Dates and weekdays on which a schedule does not fire.

use jiff::civil::{Date, DateTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::error::PlanError;
use super::month_layout::WEEKDAYS;
use super::month_layout::{DayBits, MonthLayout};
use crate::model::limits::EXCLUDED_DATES_MAX;

/// The days on which a schedule does not fire, as submitted. Days are in the schedule's time zone.
///
/// ```
/// use horolog::calendar::ExclusionSpec;
///
/// let days: ExclusionSpec = serde_json::from_str(
///     r#"{ "dates": ["2027-05-06", "12-25"], "weekdays": ["SAT", "SUN"] }"#,
/// )?;
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExclusionSpec {
    /// Excluded dates: `2027-05-06` for a single day, or `12-25` for that day in every year.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dates: Vec<String>,
    /// Excluded weekdays, from `SUN` to `SAT`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub weekdays: Vec<String>,
}

/// A parsed `ExclusionSpec`, as bit sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Exclusions {
    weekdays: u8,
    /// Days excluded in every year, indexed by month.
    yearly: [DayBits; 13],
    /// Single excluded dates, keyed by year and month.
    dates: BTreeMap<(i16, i8), DayBits>,
}

impl Exclusions {
    /// Parses `spec`. `path_prefix` is its JSON path with a trailing dot, for error messages.
    pub fn parse(path_prefix: &str, spec: &ExclusionSpec) -> Result<Exclusions, PlanError> {
        let mut exclusions = Exclusions::default();
        if spec.dates.len() > EXCLUDED_DATES_MAX {
            let found = format!("{} dates", spec.dates.len());
            let allowed = format!("at most {EXCLUDED_DATES_MAX}");
            return Err(PlanError::invalid(
                &format!("{path_prefix}dates"),
                found,
                allowed,
            ));
        }
        for (n, text) in spec.dates.iter().enumerate() {
            let invalid = || {
                let allowed = "a date such as 2027-05-06, or 12-25 for every year";
                PlanError::invalid(&format!("{path_prefix}dates[{n}]"), text, allowed)
            };
            match text.len() {
                5 => {
                    // Parse in a leap year, so that `02-29` is valid.
                    let date: Date = format!("2000-{text}").parse().map_err(|_| invalid())?;
                    exclusions.yearly[date.month() as usize] |= 1 << date.day();
                }
                10 => {
                    let date: Date = text.parse().map_err(|_| invalid())?;
                    *exclusions
                        .dates
                        .entry((date.year(), date.month()))
                        .or_default() |= 1 << date.day();
                }
                _ => return Err(invalid()),
            }
        }
        for (n, text) in spec.weekdays.iter().enumerate() {
            let upper = text.to_ascii_uppercase();
            let position = WEEKDAYS.iter().position(|name| **name == *upper);
            let weekday = position.ok_or_else(|| {
                PlanError::invalid(
                    &format!("{path_prefix}weekdays[{n}]"),
                    text,
                    WEEKDAYS.join(", "),
                )
            })?;
            exclusions.weekdays |= 1 << weekday;
        }
        Ok(exclusions)
    }

    pub fn is_empty(&self) -> bool {
        *self == Exclusions::default()
    }

    /// Returns whether all seven weekdays are excluded.
    pub fn excludes_all_weekdays(&self) -> bool {
        self.weekdays == 0b111_1111
    }

    /// Returns the days of a month that are not excluded.
    pub fn allowed_days(&self, year: i16, month: i8) -> DayBits {
        let mut excluded = self.yearly[month as usize];
        if self.weekdays != 0 {
            excluded |= MonthLayout::new(year, month).weekdays(self.weekdays);
        }
        excluded |= self.dates.get(&(year, month)).copied().unwrap_or(0);
        !excluded
    }

    /// Returns whether the date of `local` is not excluded.
    pub fn allows(&self, local: DateTime) -> bool {
        self.is_empty() || self.allowed_days(local.year(), local.month()) >> local.day() & 1 == 1
    }
}
