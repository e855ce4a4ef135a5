//! Named calendars: shared sets of days, hours and freeze periods during which schedules do not
//! run.
//!
//! A plan (a schedule's parsed timing rules) ignores calendars until they are attached to it. The
//! run history accounts for every occurrence, including excluded ones, while previews omit those.
//! [`Plan::ruling`](super::Plan::ruling) reports how the calendars affect one occurrence.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::error::PlanError;
use super::excluded_days::{ExclusionSpec, Exclusions};
use super::time_zone::Zone;
use crate::model::limits::{CALENDAR_SPANS_MAX, CALENDARS_OBSERVED_MAX};
use crate::model::{Instead, Time};

/// The number of seconds in a day of local time.
const DAY_SECONDS: i64 = 86_400;

/// A named calendar as submitted: the days and hours during which nothing runs.
///
/// ```
/// use horolog::calendar::{Calendar, CalendarSpec};
///
/// let spec: CalendarSpec = serde_json::from_str(
///     r#"{ "zone": "Europe/Berlin", "dates": ["12-25", "2027-05-06"], "weekdays": ["SAT", "SUN"],
///          "hours": ["22:00-06:00"], "freezes": [{ "from": "2027-06-01T12:00:00Z", "to": "2027-06-03T06:00:00Z" }] }"#,
/// )?;
/// assert!(Calendar::parse(&spec).is_ok());
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CalendarSpec {
    /// The time zone of the days and hours. Defaults to the zone of each schedule that uses the
    /// calendar.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Excluded dates: `2027-05-06` for a single day, or `12-25` for that day in every year.
    pub dates: Vec<String>,
    /// Excluded weekdays, from `SUN` to `SAT`.
    pub weekdays: Vec<String>,
    /// Time ranges excluded on every day, such as `22:00-06:00`.
    pub hours: Vec<String>,
    /// One-off excluded periods.
    pub freezes: Vec<Freeze>,
    /// A free-text description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A one-off period, `from..to`, during which nothing runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Freeze {
    pub from: Time,
    pub to: Time,
}

/// A parsed [`CalendarSpec`].
#[derive(Clone, Debug)]
pub struct Calendar {
    zone: Option<Zone>,
    days: Exclusions,
    /// The excluded hours of each day, as half-open ranges in seconds since local midnight. A range
    /// may wrap past midnight.
    hours: Vec<(i64, i64)>,
    freezes: Vec<Freeze>,
}

impl Calendar {
    /// Parses and validates a calendar.
    ///
    /// # Errors
    /// A zone, date, weekday or time range is invalid, or a limit is exceeded.
    pub fn parse(spec: &CalendarSpec) -> Result<Calendar, PlanError> {
        let days = ExclusionSpec {
            dates: spec.dates.clone(),
            weekdays: spec.weekdays.clone(),
        };
        for (json_path, count) in [("hours", spec.hours.len()), ("freezes", spec.freezes.len())] {
            if count > CALENDAR_SPANS_MAX {
                let allowed = format!("at most {CALENDAR_SPANS_MAX}");
                return Err(PlanError::invalid(json_path, count, allowed));
            }
        }
        let hours = spec.hours.iter().enumerate();
        let hours = hours.map(|(n, text)| {
            let allowed = "a time range such as 22:00-06:00";
            parse_hour_range(text)
                .ok_or_else(|| PlanError::invalid(&format!("hours[{n}]"), text, allowed))
        });
        for (n, freeze) in spec.freezes.iter().enumerate() {
            if freeze.from >= freeze.to {
                let allowed = "a time after `from`";
                return Err(PlanError::invalid(
                    &format!("freezes[{n}].to"),
                    freeze.to,
                    allowed,
                ));
            }
        }
        let calendar = Calendar {
            zone: spec.zone.as_deref().map(Zone::from_name).transpose()?,
            days: Exclusions::parse("", &days)?,
            hours: hours.collect::<Result<_, _>>()?,
            freezes: spec.freezes.clone(),
        };
        if calendar.days.excludes_all_weekdays() {
            let allowed = "at most six of the seven days";
            return Err(PlanError::invalid(
                "weekdays",
                spec.weekdays.join(", "),
                allowed,
            ));
        }
        Ok(calendar)
    }

    /// If the calendar excludes `at`, returns a time until which it stays excluded. Times are epoch
    /// milliseconds. `zone` is the schedule's zone, used if the calendar has none.
    fn excluded_until(&self, at: i64, zone: &Zone) -> Option<i64> {
        let contains = |freeze: &&Freeze| (freeze.from.0 as i64..freeze.to.0 as i64).contains(&at);
        if let Some(freeze) = self.freezes.iter().find(contains) {
            return Some(freeze.to.0 as i64);
        }
        let zone = self.zone.as_ref().unwrap_or(zone);
        let second = at.div_euclid(1_000);
        let local = zone.local_time(second);
        if !self.days.allows(local) {
            return Some(zone.start_of_next_day(second) * 1_000);
        }
        let time = local.time();
        let time = [time.hour(), time.minute(), time.second()].map(i64::from);
        let time = time[0] * 3_600 + time[1] * 60 + time[2];
        let remaining = self.hours.iter().find_map(|(from, to)| match from < to {
            true => (*from..*to).contains(&time).then(|| to - time),
            false if time >= *from => Some(DAY_SECONDS - time + to),
            false => (time < *to).then(|| to - time),
        });
        // End the excluded period no later than the zone's next change of UTC offset, because the
        // remaining time was computed with the current offset.
        remaining.map(|remaining| (second + remaining).min(zone.period_at(second).end) * 1_000)
    }
}

/// Parses a range such as `22:00-06:00` into seconds since midnight.
fn parse_hour_range(text: &str) -> Option<(i64, i64)> {
    let second = |text: &str| {
        let (hour, minute) = text.trim().split_once(':')?;
        let number = |text: &str| {
            let digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
            digits.then(|| text.parse::<i64>().ok()).flatten()
        };
        let (hour, minute) = (number(hour)?, number(minute)?);
        let second = hour * 3_600 + minute * 60;
        (minute < 60 && second <= DAY_SECONDS).then_some(second)
    };
    let (from, to) = text.split_once('-')?;
    let (from, to) = (second(from)?, second(to)?);
    (from != to && from < DAY_SECONDS && (from, to) != (0, DAY_SECONDS)).then_some((from, to))
}

/// The calendar settings of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CalendarsSpec {
    /// The names of the calendars during which the schedule does not run.
    pub except: Vec<String>,
    /// How to handle an excluded occurrence.
    #[serde(default)]
    pub then: Then,
}

/// The policy for occurrences that a calendar excludes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Then {
    /// Skip the occurrence.
    #[default]
    Skip,
    /// Postpone the occurrence to the same local time on the next day that no calendar excludes.
    NextDay,
}

impl CalendarsSpec {
    /// Validates the list of calendar names.
    ///
    /// # Errors
    /// The list is empty, is too long or contains a duplicate.
    pub(super) fn validated(self) -> Result<CalendarsSpec, PlanError> {
        let (count, allowed) = (self.except.len(), CALENDARS_OBSERVED_MAX);
        if !(1..=allowed).contains(&count) {
            let allowed = format!("the names of 1 to {allowed} calendars");
            return Err(PlanError::invalid("calendars.except", count, allowed));
        }
        let duplicate = (1..count).find(|n| self.except[..*n].contains(&self.except[*n]));
        match duplicate.map(|n| &self.except[n]) {
            Some(name) => Err(PlanError::invalid(
                "calendars.except",
                name,
                "no duplicate names",
            )),
            None => Ok(self),
        }
    }
}

/// What happens to a schedule's occurrence that falls on a time which a calendar excludes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ruling {
    /// The name of the calendar that excludes the occurrence.
    pub calendar: Arc<str>,
    pub instead: Instead,
}

/// The calendars attached to a plan, and the policy for excluded occurrences.
#[derive(Clone, Debug)]
pub(super) struct AttachedCalendars {
    pub calendars: Vec<(Arc<str>, Arc<Calendar>)>,
    pub then: Then,
}

impl AttachedCalendars {
    /// Returns the first calendar that excludes `at`, and a time until which it stays excluded.
    /// Times are epoch milliseconds.
    pub fn find_exclusion(&self, at: i64, zone: &Zone) -> Option<(&Arc<str>, i64)> {
        let mut all = self.calendars.iter();
        all.find_map(|(name, calendar)| Some((name, calendar.excluded_until(at, zone)?)))
    }
}
