//! The time zone in which a form shows and reads its times.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::{AmbiguousOffset, TimeZone};

use crate::calendar::time_zone;
use crate::model::{InvalidTime, Time};

/// The hidden field in which a form states its zone, so that its meaning does not depend on who
/// submits it, or when.
pub const ZONE_FIELD: &str = "time-zone";

#[derive(Clone)]
pub struct InputZone {
    pub name: String,
    zone: TimeZone,
}

/// Why a text is not one point in time.
#[derive(Debug, thiserror::Error)]
pub enum TimeInputError {
    #[error("{0:?} is not a time; expected a value such as 2030-01-31 09:30")]
    Syntax(String),
    #[error("{local} does not exist in {zone}, because the clocks skip it")]
    Skipped { local: String, zone: String },
    #[error(
        "{local} occurs twice in {zone}; append {first} for the first time or {second} for the second"
    )]
    Repeated {
        local: String,
        zone: String,
        first: String,
        second: String,
    },
    #[error(transparent)]
    Invalid(InvalidTime),
}

impl InputZone {
    /// Falls back to UTC, which the form then names.
    pub fn named(name: &str) -> InputZone {
        match time_zone(name) {
            Ok(zone) => InputZone {
                name: name.to_owned(),
                zone,
            },
            Err(_) => InputZone {
                name: "UTC".to_owned(),
                zone: TimeZone::UTC,
            },
        }
    }

    fn zoned(&self, at: Time) -> jiff::Zoned {
        let timestamp = Timestamp::from_millisecond(at.0 as i64).unwrap_or(Timestamp::MAX);
        timestamp.to_zoned(self.zone.clone())
    }

    pub fn date(&self, at: Time) -> Date {
        self.zoned(at).date()
    }

    /// Formats a time as pages do. A local time that occurs twice gets its offset.
    pub fn show(&self, at: Time) -> String {
        let zoned = self.zoned(at);
        let is_repeated = (self.zone.to_ambiguous_timestamp(zoned.datetime())).is_ambiguous();
        let format = if is_repeated {
            "%F %T%.f%:z"
        } else {
            "%F %T%.f"
        };
        zoned.strftime(format).to_string()
    }

    /// Reads any time that a page prints. One without an offset is a local time in this zone.
    pub fn parse(&self, text: &str) -> Result<Time, TimeInputError> {
        let text = text.trim();
        let is_weekday = |word: &str| word.len() == 3 && word.chars().all(char::is_alphabetic);
        let plain = match text.split_once(' ') {
            Some((first, rest)) if is_weekday(first) => rest,
            _ => text,
        };
        match Time::from_text(&plain.replace(" UTC", "Z")) {
            Ok(at) => Ok(at),
            Err(InvalidTime::NoOffset { local, .. }) if !plain.contains('[') => self.resolve(local),
            Err(InvalidTime::Syntax(_)) => Err(TimeInputError::Syntax(text.to_owned())),
            Err(error) => Err(TimeInputError::Invalid(error)),
        }
    }

    fn resolve(&self, at: DateTime) -> Result<Time, TimeInputError> {
        let local = at.strftime("%F %T").to_string();
        let zone = self.name.clone();
        let candidates = self.zone.to_ambiguous_zoned(at);
        let offset = |zoned: Result<jiff::Zoned, jiff::Error>| {
            zoned.map_or_else(|_| String::new(), |zoned| zoned.strftime("%:z").to_string())
        };
        match candidates.offset() {
            AmbiguousOffset::Gap { .. } => Err(TimeInputError::Skipped { local, zone }),
            AmbiguousOffset::Fold { .. } => Err(TimeInputError::Repeated {
                local,
                zone,
                first: offset(candidates.clone().earlier()),
                second: offset(candidates.later()),
            }),
            AmbiguousOffset::Unambiguous { .. } => {
                let zoned = candidates.compatible();
                let zoned = zoned.map_err(|_| TimeInputError::Syntax(local))?;
                Time::from_text(&zoned.timestamp().to_string()).map_err(TimeInputError::Invalid)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_pages_print() {
        let zone = InputZone::named("Asia/Shanghai");
        let at = Time::parse("2030-01-31T01:00:00Z").unwrap();
        for text in [
            "2030-01-31 09:00:00",
            "2030-01-31T09:00",
            "2030-01-31 01:00:00 UTC",
            "Thu 2030-01-31 02:00:00+01:00",
        ] {
            assert_eq!(zone.parse(text).unwrap(), at, "{text}");
        }
    }

    #[test]
    fn round_trips_across_changes_of_offset() {
        let zone = InputZone::named("Europe/Berlin");
        let start = Time::parse("2027-10-30T23:00:00.250Z").unwrap();
        for at in (0..8).map(|n| Time(start.0 + n * 1_800_000)) {
            assert_eq!(zone.parse(&zone.show(at)).unwrap(), at);
        }
        let error = |text| zone.parse(text).unwrap_err().to_string();
        assert!(error("2027-10-31 02:30").contains("+02:00 for the first time or +01:00"));
        assert!(error("2027-03-28 02:30").contains("the clocks skip it"));
    }
}
