//! Parses time flags. Each accepts every form in which the command line prints a time.

use anyhow::{Context as _, Result, bail, ensure};
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Timestamp, Zoned};

use crate::cli::UsageError;
use crate::cli::output::print_note;
use horolog::calendar::time_zone;
use horolog::model::Time;

const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];

/// The value of a time flag of a command that may have a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFlag {
    Instant(Time),
    Local(DateTime),
}

impl TimeFlag {
    pub fn parse(text: &str) -> Result<TimeFlag> {
        let text = normalize_time(text)?;
        match local_pieces(&text) {
            Some(pieces) => Ok(TimeFlag::Local(date_time(&pieces))),
            None => Ok(TimeFlag::Instant(Time::from_text(&text)?)),
        }
    }

    pub fn is_local(self) -> bool {
        matches!(self, TimeFlag::Local(_))
    }

    /// Returns the instant. A local time is read in `zone`, and a note says so.
    ///
    /// # Errors
    /// Fails with [`UsageError`] if a local time has no zone, or is skipped or repeated in it.
    pub fn resolve(self, flag: &str, zone: Option<&str>) -> Result<Time> {
        let local = match self {
            TimeFlag::Instant(time) => return Ok(time),
            TimeFlag::Local(local) => local,
        };
        let resolve = || {
            let zone = zone.with_context(|| {
                format!(
                    "{local} has no UTC offset, and no time zone was given; use {local}Z for UTC, \
                     {local}+01:00 for one hour ahead of UTC, or '{local}[Europe/Berlin]'"
                )
            })?;
            let zoned = in_zone(local, time_zone(zone)?)?;
            let time = Time::from_text(&zoned.to_string())?;
            print_note(&format!("{flag} is read as {zoned}"));
            anyhow::Ok(time)
        };
        resolve().map_err(|error| UsageError(format!("{flag}: {error}")).into())
    }
}

/// Like [`TimeFlag::resolve`], for a flag that may be absent.
pub fn resolve_optional(
    time: Option<TimeFlag>,
    flag: &str,
    zone: Option<&str>,
) -> Result<Option<Time>> {
    time.map(|time| time.resolve(flag, zone)).transpose()
}

/// Parses a time flag of a command that has no time zone.
pub fn parse_time(text: &str) -> Result<Time> {
    Ok(Time::from_text(&normalize_time(text)?)?)
}

/// Rewrites a time in a form that the API accepts, and keeps its offset. Any other text is returned
/// unchanged, so this also suits a flag that the server parses.
pub fn normalize_time(text: &str) -> Result<String> {
    let (weekday, time) = split_weekday(text.trim());
    let time = time
        .strip_suffix(" UTC")
        .map_or(time.to_owned(), |time| format!("{time}Z"));
    let Ok(pieces) = Pieces::parse(&time) else {
        return Ok(text.to_owned());
    };
    let date = pieces.date();
    let actual = usize::from(date.weekday().to_monday_zero_offset().unsigned_abs());
    ensure!(
        weekday.is_none_or(|weekday| weekday == actual),
        "{date} is a {}; correct the date or leave out the weekday",
        date.strftime("%A")
    );
    if pieces.offset().is_none()
        && let Some(zone) = pieces.to_time_zone()?
    {
        return Ok(in_zone(date_time(&pieces), zone)?.to_string());
    }
    Ok(time)
}

/// Returns `time` in `zone`, which is printed with its offset and name.
pub fn to_local(time: Time, zone: &str) -> Option<Zoned> {
    let timestamp = Timestamp::from_millisecond(i64::try_from(time.0).ok()?).ok()?;
    Some(timestamp.to_zoned(time_zone(zone).ok()?))
}

/// Splits off a leading `Mon` or `Monday`, as an index into [`WEEKDAYS`].
fn split_weekday(text: &str) -> (Option<usize>, &str) {
    let split = || {
        let (word, rest) = text.split_once(char::is_whitespace)?;
        let word = word.trim_end_matches(',').to_ascii_lowercase();
        let is_named = |day: &&str| word == *day || word == day[..3];
        Some((Some(WEEKDAYS.iter().position(is_named)?), rest.trim_start()))
    };
    split().unwrap_or((None, text))
}

/// Parses a time without an offset. A number is an epoch time, even if it looks like a date.
fn local_pieces(text: &str) -> Option<Pieces<'_>> {
    let pieces = Pieces::parse(text).ok()?;
    (pieces.offset().is_none() && text.parse::<u64>().is_err()).then_some(pieces)
}

fn date_time(pieces: &Pieces<'_>) -> DateTime {
    pieces.date().to_datetime(pieces.time().unwrap_or_default())
}

fn in_zone(local: DateTime, zone: TimeZone) -> Result<Zoned> {
    let name = zone.iana_name().unwrap_or("this zone");
    let spell = |offset: Offset| {
        let zoned = offset.to_timestamp(local)?.to_zoned(zone.clone());
        anyhow::Ok(zoned.strftime("%Y-%m-%dT%H:%M:%S%.f%:z").to_string())
    };
    match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { .. } => Ok(zone.to_zoned(local)?),
        AmbiguousOffset::Gap { before, after } => bail!(
            "{local} does not exist in {name}, because the clocks skip it; use {} or {}",
            spell(after)?,
            spell(before)?
        ),
        AmbiguousOffset::Fold { before, after } => bail!(
            "{local} occurs twice in {name}, because the clocks go back; use {} for the first \
             time or {} for the second",
            spell(before)?,
            spell(after)?
        ),
    }
}
