//! Reads holidays from an iCalendar file (RFC 5545).

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use icalendar::parser::{Component, read_calendar_simple};
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, ToSpan as _};
use std::collections::BTreeSet;

use super::Holidays;
use super::day_marks::{DayMark, classify};
use super::recurrence::Recurrence;
use crate::cli::output::plural;
use horolog::calendar::DayRange;

/// Maximum number of titles in a note about skipped events.
const TITLES_SHOWN_MAX: usize = 5;

pub struct IcsSettings {
    pub all_events: bool,
    /// The zone in which UTC times become dates. Defaults to the file's own.
    pub zone: Option<TimeZone>,
    pub today: Date,
}

/// Joins folded lines and drops blank ones. Also returns the number in the file of each resulting
/// line. Works on bytes, because a fold may split a multi-byte character.
pub fn unfold(bytes: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let newline = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut lines = Vec::<Vec<u8>>::new();
    let mut numbers = Vec::new();
    for (mut line, number) in bytes.split(|byte| *byte == newline).zip(1..) {
        while let [rest @ .., b'\r'] = line {
            line = rest;
        }
        match (line, lines.last_mut()) {
            ([b' ' | b'\t', rest @ ..], Some(last)) => last.extend(rest),
            _ if line.trim_ascii().is_empty() => {}
            _ => {
                lines.push(line.to_vec());
                numbers.push(number);
            }
        }
    }
    let text = lines.iter().flat_map(|line| [line.trim_ascii(), b"\n"]);
    (text.flatten().copied().collect(), numbers)
}

/// Parses the results of [`unfold`].
pub fn parse(text: &str, lines: &[usize], mut settings: IcsSettings) -> Result<Holidays> {
    let position = |part: &str| {
        let offset = (part.as_ptr() as usize).saturating_sub(text.as_ptr() as usize);
        let index = text.bytes().take(offset).filter(|b| *b == b'\n').count();
        format!("line {}", lines.get(index).or(lines.last()).unwrap_or(&1))
    };
    let last_line = text.lines().last().unwrap_or_default();
    ensure!(
        last_line.eq_ignore_ascii_case("END:VCALENDAR"),
        "the file is incomplete: it does not end with END:VCALENDAR"
    );
    if let Some(line) = text.lines().find(|line| !line.contains(':')) {
        bail!("{}: found {line:?}; expected NAME:VALUE", position(line));
    }
    // A file may hold several calendars, but the library reads one at a time.
    let mut calendars = Vec::new();
    for part in text.split_inclusive("\nEND:VCALENDAR\n") {
        let parsed = read_calendar_simple(part)
            .map_err(|error| anyhow!("{}: invalid iCalendar syntax", position(error.input)));
        calendars.extend(parsed?);
    }
    let own_zone = calendars.iter().find_map(|c| value(c, "X-WR-TIMEZONE"));
    settings.zone = (settings.zone).or_else(|| TimeZone::get(own_zone?).ok());
    let events = calendars.iter().flat_map(|calendar| &calendar.components);
    let events = Vec::from_iter(events.filter(|c| c.name.as_str().eq_ignore_ascii_case("VEVENT")));
    let is_begin = |line: &&str| line.eq_ignore_ascii_case("BEGIN:VEVENT");
    ensure!(
        events.len() == text.lines().filter(is_begin).count(),
        "invalid iCalendar syntax: the BEGIN and END lines do not match"
    );
    let is_cancelled =
        |event| value(event, "STATUS").is_some_and(|s| s.eq_ignore_ascii_case("CANCELLED"));
    let mut read = Vec::new();
    for event in events.iter().filter(|event| !is_cancelled(event)) {
        let result = read_event(event, &events, &settings);
        read.push(
            result.with_context(|| format!("the event at {}", position(event.name.as_str())))?,
        );
    }
    Ok(select(read, settings.all_events))
}

struct Event<'a> {
    title: &'a str,
    mark: DayMark,
    is_observance: bool,
    is_whole_days: bool,
    days: Vec<DayRange>,
}

/// Keeps the events that are days off or working days.
fn select(events: Vec<Event<'_>>, all_events: bool) -> Holidays {
    let has = |mark| events.iter().any(|event| event.mark == mark);
    // Files that mark their days off also list festivals and solar terms, on which people work.
    let marks_days_off = has(DayMark::Off) || (has(DayMark::Vacation) && has(DayMark::Working));
    let mut holidays = Holidays::default();
    let mut observances = Vec::new();
    let mut partial = Vec::new();
    for event in events {
        let is_doubtful = event.mark == DayMark::None && !all_events;
        if is_doubtful && (marks_days_off || event.is_observance) {
            observances.push(event.title);
        } else if is_doubtful && !event.is_whole_days {
            partial.push(event.title);
        } else {
            holidays.add(event.mark == DayMark::Working, event.days);
        }
    }
    for (titles, reason) in [
        (observances, "not marked as a day off"),
        (partial, "not lasting whole days"),
    ] {
        let distinct = BTreeSet::from_iter(titles.iter().copied());
        let mut shown = Vec::from_iter(distinct.iter().copied().take(TITLES_SHOWN_MAX));
        shown.extend((distinct.len() > shown.len()).then_some("…"));
        if !titles.is_empty() {
            let count = plural(titles.len(), "event");
            let shown = shown.join(", ");
            let note = format!("skipped {count} {reason} ({shown}); --all-events imports all");
            holidays.notes.push(note);
        }
    }
    holidays
}

fn read_event<'a>(
    event: &'a Component<'a>,
    all: &[&Component<'_>],
    settings: &IcsSettings,
) -> Result<Event<'a>> {
    let parse = |text: &str| parse_time(text, settings.zone.as_ref());
    let start = parse(value(event, "DTSTART").context("DTSTART is missing")?)?;
    let end = match (value(event, "DTEND"), value(event, "DURATION")) {
        (Some(end), _) => parse(end)?,
        (None, Some(duration)) => {
            let span = duration.parse::<Span>();
            start.checked_add(span.map_err(|_| anyhow!("invalid DURATION {duration:?}"))?)?
        }
        (None, None) => start,
    };
    ensure!(start <= end, "it ends before it starts");
    // The end is exclusive. An event without a length occupies the day on which it starts.
    let last = end.checked_sub(1.second())?.max(start).date();
    let ends_with_day = end.time() == Time::midnight() || (end.hour(), end.minute()) == (23, 59);

    let dates = |lists: Vec<&str>| -> Result<Vec<Date>> {
        let texts = lists.into_iter().flat_map(|list| list.split(','));
        texts.map(|text| Ok(parse(text)?.date())).collect()
    };
    let rules = Vec::from_iter(values(event, "RRULE"));
    let mut removed = Vec::from_iter(values(event, "EXDATE"));
    if !rules.is_empty() {
        // Another event with the same UID replaces the instance that its RECURRENCE-ID names.
        let same = all
            .iter()
            .filter(|other| value(other, "UID") == value(event, "UID"));
        removed.extend(same.filter_map(|other| value(other, "RECURRENCE-ID")));
    }
    let recurrence = Recurrence {
        rules,
        added: dates(values(event, "RDATE").collect())?,
        removed: dates(removed)?,
    };
    let title = value(event, "SUMMARY").unwrap_or_default();
    // Google's holiday calendars explain in the description, in any language, how to hide an
    // observance: "… Google Calendar Settings > Holidays in …".
    let description = value(event, "DESCRIPTION").unwrap_or_default();
    let is_observance = description.starts_with("Observance")
        || (description.contains("Google") && description.contains(" > "));
    let days = DayRange::once(start.date(), last);
    Ok(Event {
        title,
        mark: match value(event, "X-APPLE-SPECIAL-DAY") {
            Some("ALTERNATE-WORKDAY") => DayMark::Working,
            Some("WORK-HOLIDAY") => DayMark::Off,
            _ if is_observance && !settings.all_events => {
                classify(title, Some(days)).unwrap_or(DayMark::None)
            }
            _ => classify(title, Some(days))?,
        },
        is_observance,
        is_whole_days: start.time() == Time::midnight() && ends_with_day,
        days: recurrence.expand(days, settings.today)?,
    })
}

/// Parses a date, or a date and time. A UTC time is converted to `zone`; others are local already.
fn parse_time(text: &str, zone: Option<&TimeZone>) -> Result<DateTime> {
    let invalid = || anyhow!("found {text:?}; expected a date such as 20270506");
    let utc = text.strip_suffix('Z');
    let time: DateTime = utc.unwrap_or(text).parse().map_err(|_| invalid())?;
    // Midnight in UTC stands for a date in files that are written without regard to zones.
    match zone.filter(|_| utc.is_some() && time.time() != Time::midnight()) {
        Some(zone) => Ok(zone.to_datetime(TimeZone::UTC.to_timestamp(time)?)),
        None => Ok(time),
    }
}

fn values<'a>(component: &'a Component<'_>, name: &'static str) -> impl Iterator<Item = &'a str> {
    let properties = component.properties.iter();
    let named = properties.filter(move |p| p.name.as_str().eq_ignore_ascii_case(name));
    named.map(|property| property.val.as_str().trim())
}

fn value<'a>(component: &'a Component<'_>, name: &'static str) -> Option<&'a str> {
    values(component, name).next()
}
