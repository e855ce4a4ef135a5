//! Reads holidays from an iCalendar file (RFC 5545).

mod recurrence;
mod syntax;
mod timing;

use jiff::civil::Date;
use std::collections::BTreeSet;

pub use syntax::unfold;

use super::candidate::{Candidate, Meaning};
use super::day_marks::{DayMark, classify};
use super::error::{HolidayError, Position};
use super::limits::ENTRIES_MAX;
use super::options::HolidayOptions;
use super::regions;
use super::report::Holidays;
use super::text::clip;
use super::vocabulary::{casts_doubt, is_google_observance, kind_meaning, title_meaning};
use crate::calendar::time_zone;
use syntax::Component;
use timing::{Timing, TimingReader};

/// How Google's calendars begin the description of a holiday that only some regions have.
const REGION_PREFIXES: [&str; 3] = [
    "Public holiday in ",
    "Gesetzlicher Feiertag in ",
    "Feiertag in ",
];

/// Parses the results of [`unfold`].
pub fn parse(
    text: &str,
    lines: &[usize],
    options: &HolidayOptions,
    today: Date,
    holidays: &mut Holidays,
) -> Result<Vec<Candidate>, HolidayError> {
    let (calendar, events) = syntax::components(text, lines)?;
    let own_zone = || time_zone(calendar.value("X-WR-TIMEZONE")?).ok();
    let mut reader = TimingReader::new(&events, options.given_zone()?.or_else(own_zone), today);
    let mut timed = Vec::new();
    let mut count = 0;
    for event in &events {
        let timing = match reader.read(event) {
            Ok(timing) => timing,
            Err(error @ HolidayError::TooLarge { .. }) => return Err(error),
            Err(_) if is_cancelled(event) => continue,
            Err(error) => return Err(error.at(Position::Event(event.line))),
        };
        count += timing.days.len();
        HolidayError::check_limit("entries", count, ENTRIES_MAX)?;
        timed.push((event, mark(event, &timing), timing));
    }
    if timed.iter().any(|(_, _, timing)| timing.lacks_zone) {
        let warning = "the file has times in UTC, which may be on another day locally; pass --zone";
        holidays.warnings.push(warning.to_owned());
    }
    let has =
        |wanted| (timed.iter()).any(|(event, mark, _)| *mark == Ok(wanted) && !is_cancelled(event));
    // Files that mark their days off also list festivals and solar terms, on which people work.
    let marks_days_off = has(DayMark::Off) || (has(DayMark::Vacation) && has(DayMark::Working));
    let whole_days = timed.iter().filter(|(_, _, timing)| timing.is_whole_days);
    let locations = BTreeSet::from_iter(whole_days.map(|(event, ..)| event.value("LOCATION")));
    // A single location is the country of the whole file, or the venue of some events.
    let has_locations = locations.iter().flatten().count() > 1;
    let has_venue = !has_locations && locations.len() > 1;

    let mut candidates = Vec::new();
    for (event, mark, timing) in timed {
        let title = clip(&event.text("SUMMARY"));
        let description = event.text("DESCRIPTION");
        let mut meaning = meaning(event, mark, &timing, options.all_events);
        if marks_days_off && meaning == Ok(Meaning::Listed) {
            meaning = Ok(Meaning::Unmarked);
        }
        let mut location = String::new();
        if has_locations && timing.is_whole_days {
            location = event.text("LOCATION");
        }
        let first_line = description.lines().next().unwrap_or_default();
        let described = (REGION_PREFIXES.iter()).find_map(|prefix| first_line.strip_prefix(prefix));
        let described = described.filter(|_| is_from_google(event));
        let is_doubtful = casts_doubt(&title)
            || casts_doubt(&description)
            || (has_venue && event.get("LOCATION").is_some());
        candidates.push(Candidate {
            days: timing.days,
            meaning: meaning.map_err(|error| error.at(Position::Event(event.line))),
            regions: vec![
                regions::split(&location),
                regions::split(described.unwrap_or_default()),
            ],
            is_doubtful: described.is_none() && is_doubtful,
            title,
        });
    }
    Ok(candidates)
}

fn is_cancelled(event: &Component<'_>) -> bool {
    (event.value("STATUS")).is_some_and(|status| status.eq_ignore_ascii_case("CANCELLED"))
}

fn is_from_google(event: &Component<'_>) -> bool {
    event
        .value("UID")
        .is_some_and(|id| id.ends_with("@google.com"))
}

fn mark(event: &Component<'_>, timing: &Timing) -> Result<DayMark, HolidayError> {
    match event.value("X-APPLE-SPECIAL-DAY") {
        Some("ALTERNATE-WORKDAY") => Ok(DayMark::Working),
        Some("WORK-HOLIDAY") => Ok(DayMark::Off),
        _ => classify(&event.text("SUMMARY"), Some(timing.first)),
    }
}

fn meaning(
    event: &Component<'_>,
    mark: Result<DayMark, HolidayError>,
    timing: &Timing,
    all_events: bool,
) -> Result<Meaning, HolidayError> {
    if is_cancelled(event) {
        return Ok(Meaning::Cancelled);
    }
    if mark != Ok(DayMark::Off)
        && event.value("X-APPLE-SPECIAL-DAY").is_none()
        && let Some(meaning) = title_meaning(&event.text("SUMMARY"))
    {
        return meaning;
    }
    let stated = stated_kind(event);
    Ok(match (mark, stated) {
        (Ok(DayMark::Working), _) => Meaning::Working,
        (Ok(DayMark::Off | DayMark::Vacation), _) => Meaning::Off,
        (Err(error), Some(Meaning::Observance)) if all_events => return Err(error),
        (_, Some(meaning)) => meaning,
        (Err(error), None) => return Err(error),
        (Ok(DayMark::None), None) if timing.is_whole_days => Meaning::Listed,
        (Ok(DayMark::None), None) => Meaning::PartOfDay,
    })
}

/// Returns what the categories or the description say, unless that is a day off.
fn stated_kind(event: &Component<'_>) -> Option<Meaning> {
    let description = event.text("DESCRIPTION");
    if description.starts_with("Observance") || is_google_observance(&description) {
        return Some(Meaning::Observance);
    }
    // People file their own days off under the categories `Work` and `Business`.
    let categories = event
        .all("CATEGORIES")
        .flat_map(|list| list.value.split(','));
    let categories = categories.filter(|name| {
        !name.eq_ignore_ascii_case("work") && !name.eq_ignore_ascii_case("business")
    });
    let mut kinds = categories
        .chain([description.as_str()])
        .filter_map(kind_meaning);
    kinds.find(|kind| *kind != Meaning::Off)
}
