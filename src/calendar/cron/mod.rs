//! Parses cron expressions and finds the local times that match them, independently of any time
//! zone.
//!
//! `docs/reference/schedules.md` explains why this does not use an existing crate.

pub(crate) mod day_fields;
pub(crate) mod dialect;
pub(crate) mod field;

use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::error::PlanError;
use super::exclusions::Exclusions;
use super::month_layout::MonthLayout;
use crate::model::limits::EXPRESSION_BYTES_MAX;
use day_fields::{DayFields, DayMatch};
use dialect::{DayRule, Reading, SixFields};
use field::{
    DAY, FieldToken, HOUR, MINUTE, MONTH, SECOND, WEEKDAY_QUARTZ, WEEKDAY_UNIX, YEAR, YEAR_FIRST,
    YEAR_LAST,
};

/// A local time, as seconds since 1970-01-01T00:00:00 on the local clock.
pub(super) type LocalSeconds = i64;

const DAY_SECONDS: i64 = 86_400;

/// The cron dialect of an expression. It is determined by the number of fields, unless the schedule
/// specifies one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
    /// Unix cron: weekdays 0 and 7 are Sunday. [`DayRule`] defines how day-of-month and day-of-week
    /// combine.
    Unix,
    /// Quartz cron: weekday 1 is Sunday. Either day-of-month or day-of-week must be `?` or `*`.
    Quartz,
}

/// A parsed cron expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cron {
    pub dialect: Dialect,
    /// A note for the user on how the day-of-month and day-of-week fields were interpreted. Present
    /// only if other cron implementations would interpret them differently.
    pub note: Option<String>,
    /// Bit n is set if second n matches.
    pub seconds: u64,
    /// Bit n is set if minute n matches.
    pub minutes: u64,
    /// Bit n is set if hour n matches.
    pub hours: u64,
    pub days: DayFields,
    /// The matching months, as a bit set. Bit 1 is January.
    pub months: u64,
    pub years: Option<YearBits>,
}

/// A bit set of years. Bit 0 is [`YEAR_FIRST`].
type YearBits = [u64; 3];

/// The `@` aliases and their equivalent expressions.
const ALIASES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

impl Cron {
    /// Parses a cron expression. A field written as `H` gets a value derived from a hash of
    /// `schedule_name`. `json_path` is the expression's location, for error messages.
    ///
    /// # Errors
    /// The expression is invalid or matches no existing date.
    pub fn parse(
        json_path: &str,
        text: &str,
        schedule_name: &str,
        reading: Reading,
    ) -> Result<Cron, PlanError> {
        if text.len() > EXPRESSION_BYTES_MAX {
            let found = format!("{} bytes", text.len());
            let allowed = format!("at most {EXPRESSION_BYTES_MAX} bytes");
            return Err(PlanError::invalid(json_path, found, allowed));
        }
        if text.trim_start().starts_with('@') {
            let alias = text.trim().to_ascii_lowercase();
            let entry = ALIASES.iter().find(|(name, _)| *name == alias);
            let (_, expansion) = entry.ok_or_else(|| {
                let names: Vec<_> = ALIASES.iter().map(|(name, _)| *name).collect();
                let allowed = format!("{}, @every 90s, or 5 to 7 fields", names.join(", "));
                PlanError::invalid(json_path, text.trim(), allowed)
            })?;
            return Cron::parse(json_path, expansion, schedule_name, reading);
        }
        let upper = text.to_ascii_uppercase();
        let words = split_fields(&upper);
        // Detect a whole crontab line pasted with its command: look after the fifth field for a
        // word that starts like a path (`/` and a letter), which no cron field does.
        let command = words.iter().skip(5).find(|(_, word)| {
            let name = word.strip_prefix('/').and_then(|rest| rest.chars().next());
            name.is_some_and(char::is_alphabetic)
        });
        if let Some((column, _)) = command {
            let from = text.char_indices().nth(column - 1).map_or(0, |(at, _)| at);
            let allowed = "only a cron expression; put the command in `target`";
            return Err(PlanError {
                column: Some(*column),
                ..PlanError::invalid(json_path, &text[from..], allowed)
            });
        }
        let with_seconds = words.len() > 5;
        let (dialect, rule) = match (words.len(), reading.dialect) {
            (5, _) => (Dialect::Unix, reading.day_rule.into()),
            (6 | 7, SixFields::Quartz) => (Dialect::Quartz, DayCombination::Reject),
            (6 | 7, SixFields::Spring) => (Dialect::Unix, DayCombination::And),
            (6 | 7, SixFields::Unix) => (Dialect::Unix, DayCombination::Cron),
            (count, _) => {
                let allowed = format!(
                    "5 fields (Unix: minute hour day-of-month month day-of-week), 6 (Quartz: \
                     seconds first) or 7 (year last), not {count}"
                );
                return Err(PlanError::invalid(json_path, text, allowed));
            }
        };
        let mut items = words.into_iter().map(|(column, text)| {
            move |field| FieldToken {
                json_path,
                field,
                text,
                column,
                schedule_name,
            }
        });
        let mut next = |field| items.next().map(|item| item(field));
        let seconds = if with_seconds {
            parse_bit_set(next(&SECOND))?
        } else {
            1
        };
        let mut cron = Cron {
            dialect,
            note: None,
            seconds,
            minutes: parse_bit_set(next(&MINUTE))?,
            hours: parse_bit_set(next(&HOUR))?,
            days: DayFields::empty(),
            months: 0,
            years: None,
        };
        let day = next(&DAY);
        cron.months = parse_bit_set(next(&MONTH))? << 1;
        let weekday = next(match dialect {
            Dialect::Unix => &WEEKDAY_UNIX,
            Dialect::Quartz => &WEEKDAY_QUARTZ,
        });
        if let (Some(day), Some(weekday)) = (day, weekday) {
            cron.days = parse_day_fields(rule, day, weekday)?;
            cron.note = dialect_note(rule, &cron.days, day, weekday, with_seconds);
        }
        if let Some(item) = next(&YEAR) {
            let mut years = [0; 3];
            for item in item.split_list() {
                item.for_each_value(&mut |at| years[usize::from(at) / 64] |= 1 << (at % 64))?;
            }
            cron.years = Some(years);
        }
        if cron.matches_any_date() {
            Ok(cron)
        } else {
            Err(PlanError::invalid(
                json_path,
                text,
                "a day that exists: this expression matches no date in any year",
            ))
        }
    }

    /// Returns whether the expression matches any date. Without a year field, checking 28 years is
    /// enough, because until 2099 the calendar repeats every 28 years.
    fn matches_any_date(&self) -> bool {
        let years = (YEAR_FIRST..=YEAR_LAST).filter(|year| self.has_year(*year));
        let cycle = if self.years.is_some() { usize::MAX } else { 28 };
        years.take(cycle).any(|year| {
            let mut months = (1..=12).filter(|month| self.months & 1 << month != 0);
            months.any(|month| self.days.matching_days(MonthLayout::new(year, month)) != 0)
        })
    }

    pub fn has_year(&self, year: i16) -> bool {
        match (&self.years, usize::try_from(year - YEAR_FIRST)) {
            (Some(years), Ok(at)) => years
                .get(at / 64)
                .is_some_and(|bits| bits >> (at % 64) & 1 == 1),
            // Allow years before 1970: west of UTC, the Unix epoch falls on 31 December 1969.
            (None, _) => year <= YEAR_LAST,
            (Some(_), Err(_)) => false,
        }
    }

    /// Returns whether the hour field matches all 24 hours.
    pub fn matches_all_hours(&self) -> bool {
        self.hours == (1 << 24) - 1
    }

    /// Returns the first matching local time at or after `from` that is not on an excluded day, or
    /// `None` if there is none by the end of `YEAR_LAST`.
    pub fn at_or_after(&self, from: LocalSeconds, exclusions: &Exclusions) -> Option<LocalSeconds> {
        let start = to_datetime(from)?;
        let second = from.rem_euclid(DAY_SECONDS) as u32;
        // On the first day searched, only times at or after `from`'s time of day (`second`) can
        // match.
        let mut first_month = start.month();
        let mut first_day = start.day() as u32;
        let mut rest = Some(second).filter(|second| *second > 0);
        for year in start.year()..=YEAR_LAST {
            if self.has_year(year) {
                for month in (first_month..=12).filter(|month| self.months & 1 << month != 0) {
                    let skipped = if (year, month) == (start.year(), start.month()) {
                        (1 << first_day) - 1
                    } else {
                        0
                    };
                    if skipped == 0 {
                        rest = None;
                    }
                    let days = self.days.matching_days(MonthLayout::new(year, month))
                        & exclusions.allowed_days(year, month);
                    let mut days = days & !skipped;
                    if let Some(second) = rest.take()
                        && days & 1 << first_day != 0
                    {
                        if let Some(second) = self.next_second_of_day(second) {
                            return Some(
                                local_midnight(year, month, first_day as i8) + i64::from(second),
                            );
                        }
                        days &= !(1 << first_day);
                    }
                    if days != 0 {
                        let second = self.next_second_of_day(0)?;
                        let day = days.trailing_zeros() as i8;
                        return Some(local_midnight(year, month, day) + i64::from(second));
                    }
                }
            }
            first_month = 1;
            first_day = 1;
            rest = None;
        }
        None
    }

    /// Returns the first matching second of the day at or after `second`.
    fn next_second_of_day(&self, second: u32) -> Option<u32> {
        let h = second / 3_600;
        let m = second / 60 % 60;
        let s = second % 60;
        let at = |h: u32, m: u32, s: u32| h * 3_600 + m * 60 + s;
        let first_second = self.seconds.trailing_zeros();
        if self.hours >> h & 1 == 1 {
            if self.minutes >> m & 1 == 1
                && let Some(s) = next_set_bit(self.seconds, s)
            {
                return Some(at(h, m, s));
            }
            if let Some(m) = next_set_bit(self.minutes, m + 1) {
                return Some(at(h, m, first_second));
            }
        }
        let h = next_set_bit(self.hours, h + 1)?;
        Some(at(h, self.minutes.trailing_zeros(), first_second))
    }
}

/// Returns the lowest set bit at or above position `at`.
fn next_set_bit(set: u64, at: u32) -> Option<u32> {
    let rest = set >> at << at;
    (rest != 0).then(|| rest.trailing_zeros())
}

/// Splits an expression into fields, each with its 1-based column.
fn split_fields(text: &str) -> Vec<(usize, &str)> {
    let mut words = Vec::new();
    let mut rest = text;
    let mut column = 1;
    loop {
        let trimmed = rest.trim_start();
        column += rest[..rest.len() - trimmed.len()].chars().count();
        if trimmed.is_empty() {
            return words;
        }
        let end = trimmed.find(char::is_whitespace).unwrap_or(trimmed.len());
        words.push((column, &trimmed[..end]));
        column += trimmed[..end].chars().count();
        rest = &trimmed[end..];
    }
}

/// Parses a field into a bit set, in which bit 0 is the field's lowest value.
fn parse_bit_set(item: Option<FieldToken<'_>>) -> Result<u64, PlanError> {
    let mut bits = 0;
    for item in item.into_iter().flat_map(FieldToken::split_list) {
        item.for_each_value(&mut |value| bits |= 1 << value)?;
    }
    Ok(bits)
}

/// How to interpret an expression that restricts both day-of-month and day-of-week.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DayCombination {
    Reject,
    And,
    /// A day matches if either field matches.
    Or,
    /// The classic cron rule: either field may match, unless one starts with `*`. See
    /// [`DayRule::Cron`].
    Cron,
}

impl From<DayRule> for DayCombination {
    fn from(rule: DayRule) -> DayCombination {
        match rule {
            DayRule::Either => DayCombination::Or,
            DayRule::Cron => DayCombination::Cron,
        }
    }
}

fn parse_day_fields(
    combination: DayCombination,
    day: FieldToken<'_>,
    weekday: FieldToken<'_>,
) -> Result<DayFields, PlanError> {
    let mut days = DayFields::empty();
    match day.text {
        "?" => days.dates = !1,
        _ => day
            .split_list()
            .try_for_each(|item| days.add_day_of_month(&item))?,
    }
    match weekday.text {
        "?" if day.text == "?" && combination != DayCombination::And => {
            return Err(weekday.error("* or specific days, because day-of-month is already ?"));
        }
        "?" => days.weekdays = 0x7f,
        _ => weekday
            .split_list()
            .try_for_each(|item| days.add_day_of_week(&item))?,
    }
    days.rule = match (is_restricted(&day), is_restricted(&weekday), combination) {
        (false, false, _) => DayMatch::Every,
        (true, false, _) => DayMatch::ByDate,
        (false, true, _) => DayMatch::ByWeekday,
        (true, true, DayCombination::And) => DayMatch::Both,
        (true, true, DayCombination::Cron)
            if starts_with_wildcard(&day) || starts_with_wildcard(&weekday) =>
        {
            DayMatch::Both
        }
        (true, true, DayCombination::Or | DayCombination::Cron) => DayMatch::Either,
        (true, true, DayCombination::Reject) => {
            return Err(weekday
                .error("? when day-of-month is restricted; only one day field can be restricted"));
        }
    };
    Ok(days)
}

/// Returns whether a day field restricts the days, as opposed to being a wildcard. As in POSIX this
/// depends on how the field is written, so `1-31` counts as a restriction although it matches every
/// day.
fn is_restricted(item: &FieldToken<'_>) -> bool {
    !matches!(item.text, "*" | "?" | "*/1")
}

/// Returns whether a field starts with `*` or `/`. If either day field does, classic cron requires
/// a date to match both day-of-month and day-of-week, instead of just one.
fn starts_with_wildcard(item: &FieldToken<'_>) -> bool {
    item.text.starts_with(['*', '/'])
}

/// Returns a note for the user on how the day-of-month and day-of-week fields were interpreted, or
/// `None` if other cron implementations would agree.
fn dialect_note(
    combination: DayCombination,
    days: &DayFields,
    day: FieldToken<'_>,
    weekday: FieldToken<'_>,
    with_seconds: bool,
) -> Option<String> {
    let has_numbers = |text: &str| {
        let values = text.split('#').next().unwrap_or_default();
        values
            .split('/')
            .next()
            .unwrap_or_default()
            .contains(|c: char| c.is_ascii_digit())
    };
    let text = weekday.text;
    let day_names = days.weekday_names();
    if with_seconds && text.split(',').any(has_numbers) {
        let other = match combination {
            DayCombination::Reject => &WEEKDAY_UNIX,
            _ => &WEEKDAY_QUARTZ,
        };
        let mut others = DayFields::empty();
        let item = FieldToken {
            field: other,
            ..weekday
        };
        let parsed = item
            .split_list()
            .try_for_each(|item| others.add_day_of_week(&item));
        let others = match parsed {
            Ok(()) => format!("as {}", others.weekday_names()),
            Err(_) => "as invalid".to_owned(),
        };
        return Some(match combination {
            DayCombination::Reject => format!(
                "{text} as day-of-week means {day_names}, as in Quartz, where 1 is Sunday; \
                 Spring and node-cron read it {others}; use day names, or set \"dialect\": \
                 \"spring\""
            ),
            _ => format!(
                "{text} as day-of-week means {day_names}, because 0 and 7 are Sunday; Quartz \
                 reads it {others}"
            ),
        });
    }
    let date = day.text;
    let weekday = weekday.text;
    match days.rule {
        DayMatch::Either => Some(format!(
            "fires on days that match either day-of-month ({date}) or day-of-week ({weekday})"
        )),
        DayMatch::Both => Some(format!(
            "fires only on days that match both day-of-month ({date}) and day-of-week ({weekday})"
        )),
        _ => None,
    }
}

/// Converts local seconds to a date and time. Returns `None` if the value is out of range.
pub(super) fn to_datetime(local: LocalSeconds) -> Option<DateTime> {
    let utc = jiff::Timestamp::from_second(local).ok()?;
    Some(Offset::UTC.to_datetime(utc))
}

/// Returns local midnight of a date, which must be valid.
fn local_midnight(year: i16, month: i8, day: i8) -> LocalSeconds {
    let midnight = jiff::civil::datetime(year, month, day, 0, 0, 0, 0);
    let utc = Offset::UTC.to_timestamp(midnight);
    utc.expect("the date is valid").as_second()
}
