//! Recognises results that no real list of holidays has, whatever misreading caused them.

use jiff::ToSpan as _;
use jiff::civil::Date;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::candidate::is_weekend;
use super::error::HolidayError;
use super::report::{DayKind, Holidays, Reason};
use crate::calendar::DaySet;

/// Half a year. Weekends and holidays together come to about 120 days.
const DAYS_OFF_MAX: usize = 183;
/// Countries with many public holidays have about 30 from Monday to Friday.
const WEEKDAYS_OFF_USUAL: usize = 45;
/// China has up to eight make-up working days in a year.
const WORKING_WEEKEND_DAYS_MAX: usize = 20;
/// The Persian and Islamic years are below this range, and the Buddhist year is above it.
const GREGORIAN_YEARS: RangeInclusive<i16> = 1600..=2400;
/// Fewer repeated dates than this can be holidays that coincide.
const REPEATS_MIN: usize = 3;

/// Adds warnings, and fails on an implausible result unless that `is_allowed`.
pub fn check(holidays: &mut Holidays, is_allowed: bool) -> Result<(), HolidayError> {
    let days_off = holidays.days(DayKind::Off);
    let working = holidays.days(DayKind::Working);
    let mut findings = Vec::new();
    if let Some(year) = year_with_more(&days_off, DAYS_OFF_MAX, |_| true) {
        findings.push(format!(
            "most days of {year} would be days off, as if the file also listed working days \
             (--kind-column or --include selects the holidays)"
        ));
    } else if let Some(year) = year_with_more(&days_off, WEEKDAYS_OFF_USUAL, |day| !is_weekend(day))
    {
        holidays.warnings.push(format!(
            "{year} has more than {WEEKDAYS_OFF_USUAL} days off from Monday to Friday"
        ));
    }
    if let Some(year) = year_with_more(&working, WORKING_WEEKEND_DAYS_MAX, is_weekend) {
        findings.push(format!(
            "more than {WORKING_WEEKEND_DAYS_MAX} Saturdays and Sundays of {year} would be working \
             days, even if the calendar excludes these weekdays"
        ));
    }
    if let Some(last) = days_off.last_dated().max(working.last_dated())
        && !GREGORIAN_YEARS.contains(&last.year())
    {
        findings.push(format!("{last} does not look like a Gregorian date"));
    }
    holidays.warnings.extend(repeat_warning(holidays));
    holidays.warnings.extend(weekend_warning(holidays));
    if !is_allowed && !findings.is_empty() {
        return Err(HolidayError::Implausible(findings.join("; ")));
    }
    holidays.warnings.extend(findings);
    Ok(())
}

/// Returns the first year in which more than `max` of the days pass `test`.
fn year_with_more(days: &DaySet, max: usize, test: fn(Date) -> bool) -> Option<String> {
    let mut counts = BTreeMap::new();
    for range in days.ranges() {
        let all = range.first.series(1.day());
        for day in all
            .take_while(|day| *day <= range.last)
            .filter(|day| test(*day))
        {
            let year = (!range.is_yearly).then_some(day.year());
            let count = counts.entry(year).or_insert(0);
            *count += 1;
            if *count > max {
                return Some(year.map_or("every year".to_owned(), |year| year.to_string()));
            }
        }
    }
    None
}

/// A file that lists its regions in an unknown way repeats the holidays that they share.
fn repeat_warning(holidays: &Holidays) -> Option<String> {
    let titled = (holidays.entries.iter()).filter(|entry| !entry.title.is_empty());
    let count = titled.clone().count();
    let repeats = count - BTreeSet::from_iter(titled.map(|entry| entry.days)).len();
    (repeats >= REPEATS_MIN && repeats * 4 >= count).then(|| {
        format!(
            "{repeats} entries repeat a date, so the import may merge several regions; \
             --region-column or --include tells them apart"
        )
    })
}

/// Some files do mean a make-up working day by "not a holiday". They have only a few such days.
fn weekend_warning(holidays: &Holidays) -> Option<String> {
    let days = holidays.days_left_out(Reason::NotHoliday);
    let rows = (holidays.left_out.iter()).filter(|entry| entry.reason == Reason::NotHoliday);
    let mut dates = rows
        .filter(|entry| !entry.days.is_yearly)
        .map(|entry| entry.days.first);
    let first = dates.find(|date| is_weekend(*date))?;
    let is_rare = year_with_more(&days, WORKING_WEEKEND_DAYS_MAX, is_weekend).is_none();
    is_rare.then(|| {
        format!(
            "weekend days that are not holidays, such as {first}, were left out; if they are \
             make-up working days, pass --kind-column, --off-value and --working-value"
        )
    })
}
