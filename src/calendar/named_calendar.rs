//! Named calendars: shared sets of days, hours and freeze periods during which schedules do not
//! run.
//!
//! A plan (a schedule's parsed timing rules) ignores calendars until they are attached to it. The
//! run history accounts for every occurrence, including excluded ones, while previews omit those.
//! [`Plan::ruling`](super::Plan::ruling) reports how the calendars affect one occurrence.

use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::day_names::{self, DayNames};
use super::day_range::{DayRange, DaySet};
use super::error::PlanError;
use super::exclusions::{ExclusionSpec, Exclusions};
use super::time_zone::Zone;
use crate::model::limits::{CALENDAR_SPANS_MAX, CALENDARS_OBSERVED_MAX, EXCLUDED_DATES_MAX};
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
    /// Excluded dates: `2027-05-06` for a single day, `12-25` for that day in every year, or an
    /// inclusive range such as `2027-10-01..2027-10-07`.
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

/// The fields of a calendar that [`CalendarSpec`] cannot gain, because it is public and exhaustive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CalendarExtras {
    /// Dates on which the `weekdays` of a schedule's calendars do not apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub working_days: Vec<String>,
    /// The date up to which the calendar is complete, if that is after its last dated entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<String>,
    /// The names of days, which do not affect when schedules run.
    #[serde(skip_serializing_if = "DayNames::is_empty")]
    pub names: DayNames,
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
    dates: DaySet,
    weekdays: Exclusions,
    working_days: DaySet,
    valid_until: Option<Date>,
    /// The excluded hours of each day, as half-open ranges in seconds since local midnight. A range
    /// may wrap past midnight.
    hours: Vec<(i64, i64)>,
    freezes: Vec<Freeze>,
}

/// What a calendar says about a whole day.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CalendarDay {
    Regular,
    Holiday,
    WeekdayOff,
    /// A make-up working day.
    MadeUp,
}

impl Calendar {
    /// Parses and validates a calendar.
    ///
    /// # Errors
    /// A zone, date, weekday or time range is invalid, or a limit is exceeded.
    pub fn parse(spec: &CalendarSpec) -> Result<Calendar, PlanError> {
        Calendar::with_extras(spec, &CalendarExtras::default())
    }

    #[doc(hidden)]
    pub fn with_extras(
        spec: &CalendarSpec,
        extras: &CalendarExtras,
    ) -> Result<Calendar, PlanError> {
        let dates = DaySet::from_iter(parse_days("dates", &spec.dates)?);
        day_names::validate(&extras.names)?;
        let weekdays = ExclusionSpec {
            dates: Vec::new(),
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
            working_days: parse_working_days(&extras.working_days, &dates)?,
            dates,
            weekdays: Exclusions::parse("", &weekdays)?,
            valid_until: (extras.valid_until.as_deref().map(parse_valid_until)).transpose()?,
            hours: hours.collect::<Result<_, _>>()?,
            freezes: spec.freezes.clone(),
        };
        if calendar.weekdays.excludes_all_weekdays() {
            let allowed = "at most six of the seven days";
            return Err(PlanError::invalid(
                "weekdays",
                spec.weekdays.join(", "),
                allowed,
            ));
        }
        Ok(calendar)
    }

    /// Returns the last day that the calendar covers, or `None` if it only has recurring entries.
    pub(crate) fn runs_out_on(&self) -> Option<Date> {
        let last = self.dates.last_dated().max(self.working_days.last_dated());
        last.max(self.valid_until)
    }

    pub(crate) fn day(&self, date: Date) -> CalendarDay {
        if self.dates.contains(date) {
            CalendarDay::Holiday
        } else if self.working_days.contains(date) {
            CalendarDay::MadeUp
        } else if self.weekdays.allows(date.into()) {
            CalendarDay::Regular
        } else {
            CalendarDay::WeekdayOff
        }
    }

    pub(super) fn next_working_day(&self, from: Date) -> Option<Date> {
        self.working_days.next_dated(from)
    }

    pub(super) fn zone_or<'a>(&'a self, default: &'a Zone) -> &'a Zone {
        self.zone.as_ref().unwrap_or(default)
    }

    /// If the calendar excludes `at`, returns a time until which it stays excluded. Times are epoch
    /// milliseconds. `zone` is the schedule's zone, used if the calendar has none. The working
    /// days of `all` the schedule's calendars override this one's weekdays.
    fn excluded_until(&self, at: i64, zone: &Zone, all: &AttachedCalendars) -> Option<i64> {
        let contains = |freeze: &&Freeze| (freeze.from.0 as i64..freeze.to.0 as i64).contains(&at);
        if let Some(freeze) = self.freezes.iter().find(contains) {
            return Some(freeze.to.0 as i64);
        }
        let schedule_zone = zone;
        let zone = self.zone_or(zone);
        let second = at.div_euclid(1_000);
        let local = zone.local_time(second);
        if self.dates.contains(local.date()) {
            return Some(zone.start_of_next_day(second) * 1_000);
        }
        if !self.weekdays.allows(local)
            && let Some(until) = all.no_working_day_until(second, schedule_zone)
        {
            return Some(zone.start_of_next_day(second).min(until) * 1_000);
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

fn parse_days(json_path: &str, entries: &[String]) -> Result<Vec<DayRange>, PlanError> {
    if entries.len() > EXCLUDED_DATES_MAX {
        let found = format!("{} dates", entries.len());
        let allowed = format!("at most {EXCLUDED_DATES_MAX}");
        return Err(PlanError::invalid(json_path, found, allowed));
    }
    let parse = |(n, text): (usize, &String)| {
        let invalid = |allowed| PlanError::invalid(&format!("{json_path}[{n}]"), text, allowed);
        text.parse::<DayRange>().map_err(invalid)
    };
    entries.iter().enumerate().map(parse).collect()
}

fn parse_working_days(entries: &[String], excluded: &DaySet) -> Result<DaySet, PlanError> {
    let ranges = parse_days("working_days", entries)?;
    for (n, range) in ranges.iter().enumerate() {
        let allowed = match excluded.first_within(*range) {
            _ if range.is_yearly => "a date with a year".to_owned(),
            Some(day) => format!("days that are not excluded, but `dates` contains {day}"),
            None => continue,
        };
        let json_path = format!("working_days[{n}]");
        return Err(PlanError::invalid(&json_path, range, allowed));
    }
    Ok(DaySet::from_iter(ranges))
}

fn parse_valid_until(text: &str) -> Result<Date, PlanError> {
    let day = text.parse::<DayRange>().ok();
    let day = day.filter(|day| day.is_single_day() && !day.is_yearly);
    let invalid = || PlanError::invalid("valid_until", text, "a date such as 2027-12-31");
    day.map(|day| day.last).ok_or_else(invalid)
}

/// Parses a range such as `22:00-06:00` into seconds since midnight.
fn parse_hour_range(text: &str) -> Option<(i64, i64)> {
    let second = |text: &str| {
        let (hour, minute) = text.trim().split_once(':')?;
        let number = |text: &str| {
            let digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
            digits.then(|| text.parse::<i64>().ok()).flatten()
        };
        let hour = number(hour)?;
        let minute = number(minute)?;
        let second = hour * 3_600 + minute * 60;
        (minute < 60 && second <= DAY_SECONDS).then_some(second)
    };
    let (from, to) = text.split_once('-')?;
    let from = second(from)?;
    let to = second(to)?;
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

/// [`CalendarsSpec`] with the policies that [`Then`] cannot gain, because it is public and exhaustive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CalendarRules {
    pub except: Vec<String>,
    #[serde(default)]
    pub then: ExcludedRuns,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExcludedRuns {
    #[default]
    Skip,
    NextDay,
    /// Run at the same local time on the last earlier day that no calendar excludes.
    PreviousDay,
}

impl From<CalendarRules> for CalendarsSpec {
    fn from(CalendarRules { except, then }: CalendarRules) -> CalendarsSpec {
        let then = match then {
            ExcludedRuns::NextDay => Then::NextDay,
            ExcludedRuns::Skip | ExcludedRuns::PreviousDay => Then::Skip,
        };
        CalendarsSpec { except, then }
    }
}

impl CalendarsSpec {
    /// Validates the list of calendar names.
    ///
    /// # Errors
    /// The list is empty, is too long or contains a duplicate.
    pub(super) fn validated(self) -> Result<CalendarsSpec, PlanError> {
        let count = self.except.len();
        let allowed = CALENDARS_OBSERVED_MAX;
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
        all.find_map(|(name, calendar)| Some((name, calendar.excluded_until(at, zone, self)?)))
    }

    /// Returns `None` if `second` is on a working day of any calendar, and otherwise an epoch second
    /// before which none begins. Each calendar's days are in its own zone.
    fn no_working_day_until(&self, second: i64, zone: &Zone) -> Option<i64> {
        let mut until = i64::MAX;
        for (_, calendar) in &self.calendars {
            if calendar.working_days.ranges().is_empty() {
                continue;
            }
            let zone = calendar.zone_or(zone);
            if (calendar.working_days).contains(zone.local_time(second).date()) {
                return None;
            }
            until = until.min(zone.start_of_next_day(second));
        }
        Some(until)
    }
}
