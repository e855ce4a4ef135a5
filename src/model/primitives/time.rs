//! The `Time` timestamp type, with parsing and formatting.

use bincode::{Decode, Encode};
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

use super::span::Span;

/// A timestamp in milliseconds since 1970-01-01T00:00:00Z.
///
/// Deserialises from an RFC 3339 string or epoch milliseconds. Serialises as RFC 3339 in UTC with
/// milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Time(pub u64);

/// 2001-01-01T00:00:00Z in epoch milliseconds. Smaller numbers are rejected as probable epoch
/// seconds; every valid timestamp in seconds is below this value.
const MIN_EPOCH_MILLIS: u64 = 978_307_200_000;
/// The end of the year 9999, a common sentinel for "never".
const NEVER_SENTINEL: u64 = 253_402_300_799_999;
/// The latest timestamp that can be formatted at every UTC offset.
const LATEST_FORMATTABLE: Time = Time(253_402_207_200_000);

/// Why a text or a number is not a usable time.
#[derive(Debug, thiserror::Error)]
pub enum InvalidTime {
    #[error("{0:?} is not a timestamp; expected a value such as 2026-01-31T09:30:00Z")]
    Syntax(String),
    #[error("{0:?} is before 1970")]
    BeforeEpoch(String),
    #[error(
        "{text:?} has no UTC offset; use {local}Z for UTC, or {local}+01:00 for one hour ahead of \
         UTC"
    )]
    NoOffset { text: String, local: DateTime },
    #[error(
        "{number} looks like seconds, but milliseconds are expected: {number} is {} and {} is {}",
        Time(*number),
        number * 1_000,
        Time(number * 1_000)
    )]
    Seconds { number: u64 },
    #[error(
        "{0} is after the year 9999; milliseconds are expected, such as 1893456000000 for \
         2030-01-01T00:00:00Z"
    )]
    TooLate(u64),
}

impl Time {
    /// The maximum timestamp: the end of the RFC 3339 range (9999-12-31T23:59:59.999Z) minus a
    /// margin of one day.
    pub const MAX: Time = Time(253_402_214_399_999);

    /// Returns `self + span`, saturating at [`Time::MAX`]. The result is never before `self`.
    pub fn plus(self, span: Span) -> Time {
        Time(self.0.saturating_add(span.0)).min(Time::MAX.max(self))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Time) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }

    /// Parses RFC 3339 with any offset, or epoch milliseconds. Times in the last two days of the
    /// year 9999 mean "never" and are clamped to the latest timestamp that can be formatted.
    ///
    /// # Errors
    /// Returns a message for the user if the text is invalid or ambiguous.
    pub fn parse(text: &str) -> Result<Time, String> {
        Time::from_text(text).map_err(|error| error.to_string())
    }

    /// Like [`Time::parse`], with a typed error.
    #[doc(hidden)]
    pub fn from_text(text: &str) -> Result<Time, InvalidTime> {
        let text = text.trim();
        if let Ok(millis) = text.parse() {
            return Time::from_user_millis(millis);
        }
        if let Ok(timestamp) = text.parse::<jiff::Timestamp>() {
            return u64::try_from(timestamp.as_millisecond())
                .map(|millis| Time(millis).min(LATEST_FORMATTABLE))
                .map_err(|_| InvalidTime::BeforeEpoch(text.to_owned()));
        }
        let invalid = || InvalidTime::Syntax(text.to_owned());
        let pieces = Pieces::parse(text).map_err(|_| invalid())?;
        match pieces.offset() {
            Some(_) if pieces.date().year() == 9999 => Ok(LATEST_FORMATTABLE),
            Some(_) => Err(invalid()),
            None => {
                let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
                Err(InvalidTime::NoOffset {
                    text: text.to_owned(),
                    local,
                })
            }
        }
    }

    /// Validates epoch milliseconds from a client. Accepts 0, which clients send to mean "no
    /// particular time".
    fn from_user_millis(millis: u64) -> Result<Time, InvalidTime> {
        match millis {
            0 | MIN_EPOCH_MILLIS..=NEVER_SENTINEL => Ok(Time(millis).min(LATEST_FORMATTABLE)),
            1..MIN_EPOCH_MILLIS => Err(InvalidTime::Seconds { number: millis }),
            _ => Err(InvalidTime::TooLate(millis)),
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = i64::try_from(self.0.min(Time::MAX.0)).unwrap_or(i64::MAX);
        match jiff::Timestamp::from_millisecond(millis) {
            Ok(timestamp) => write!(f, "{timestamp:.3}"),
            Err(_) => write!(f, "{millis} ms"),
        }
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Time, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Time;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a timestamp: an RFC 3339 string or integer epoch milliseconds")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Time, E> {
                Time::parse(text).map_err(E::custom)
            }
            fn visit_u64<E: de::Error>(self, millis: u64) -> Result<Time, E> {
                Time::from_user_millis(millis).map_err(E::custom)
            }
            fn visit_i64<E: de::Error>(self, millis: i64) -> Result<Time, E> {
                Err(E::custom(format!("{millis} ms is before 1970")))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rfc3339_and_millis_and_formats_as_utc() {
        let a: Time = serde_json::from_str("\"2026-01-31T10:30:00.250+01:00\"").unwrap();
        let b: Time = serde_json::from_str(&a.0.to_string()).unwrap();
        assert_eq!(a, b);
        assert_eq!(
            serde_json::to_string(&a).unwrap(),
            "\"2026-01-31T09:30:00.250Z\""
        );
        assert_eq!(Time(0).to_string(), "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn accepts_common_timestamp_formats() {
        for text in [
            "2026-01-31 09:30:00Z",
            "2026-01-31t09:30z",
            "2026-01-31T09:30:00,000+00",
            "2026-01-31T17:30:00.000+0800",
            "20260131T093000Z",
            " 2026-01-31T09:30:00Z\n",
            "1769851800000",
        ] {
            assert_eq!(Time::parse(text), Ok(Time(1_769_851_800_000)), "{text}");
        }
    }

    #[test]
    fn clamps_end_of_year_9999() {
        for text in ["9999-12-31T00:00:00Z", "9999-12-31 23:59:59.999+00:00"] {
            let last = Time::parse(text).unwrap();
            assert_eq!(last.to_string(), "9999-12-30T22:00:00.000Z");
            assert_eq!(Time::parse(&last.to_string()), Ok(last));
        }
        assert_eq!(Time::parse("253402300799999"), Ok(LATEST_FORMATTABLE));
        assert_eq!(
            LATEST_FORMATTABLE.0 / 1_000,
            jiff::Timestamp::MAX.as_second() as u64
        );
    }

    #[test]
    fn ambiguous_timestamp_error_shows_both_readings() {
        let parse_error = |json: &str| serde_json::from_str::<Time>(json).unwrap_err().to_string();
        for json in ["1893456000", "\"1893456000\""] {
            let error = parse_error(json);
            for part in [
                "looks like seconds",
                "1970-01-22T21:57:36.000Z",
                "1893456000000 is 2030-01-01T00:00:00.000Z",
            ] {
                assert!(error.contains(part), "{error}");
            }
        }
        for json in ["\"2030-01-01 00:00\"", "\"2030-01-01\""] {
            let error = parse_error(json);
            assert!(
                error.contains("use 2030-01-01T00:00:00Z for UTC, or 2030-01-01T00:00:00+01:00")
            );
        }
        assert!(parse_error("1893456000000000").contains("milliseconds are expected"));
        assert_eq!(serde_json::from_str::<Time>("0").unwrap(), Time(0));
    }

    #[test]
    fn rejects_invalid_timestamps() {
        for bad in [
            "\"tomorrow\"",
            "-1",
            "1e400",
            "18446744073709551615",
            "\"1969-01-01T00:00:00Z\"",
            "\"-009999-01-01T00:00:00Z\"",
            "1.5",
            "null",
            "\"\"",
        ] {
            assert!(serde_json::from_str::<Time>(bad).is_err(), "{bad}");
        }
    }
}
