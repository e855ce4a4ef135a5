//! The `Span` duration type, with parsing and formatting.

use bincode::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

/// Upper limit on a task's durations: its delay, its retry delays, its wait for completion after a
/// 202 response, and its maximum age. About a century.
pub const SPAN_MAX: Span = Span::days(36_525);

/// A duration in milliseconds, written `"1h30m"`, `"250ms"`, `"1d"` (24 h) or as a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Span(pub u64);

/// Unit suffixes and their lengths in milliseconds, largest first.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Why a text or a number is not a usable duration.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSpan {
    #[error("{0:?} is not a duration; expected a value such as 250ms, 10s, 5m, 1h30m or 1d")]
    Syntax(String),
    #[error("{0:?} is ambiguous: M could mean minutes or months; use 1m or 30d")]
    AmbiguousUnit(String),
    #[error("{0} ms exceeds the maximum duration of {SPAN_MAX}")]
    TooLong(u64),
}

impl Span {
    pub const ZERO: Span = Span(0);

    pub const fn millis(n: u64) -> Span {
        Span(n)
    }
    pub const fn seconds(n: u64) -> Span {
        Span(n * 1_000)
    }
    pub const fn minutes(n: u64) -> Span {
        Span(n * 60_000)
    }
    pub const fn hours(n: u64) -> Span {
        Span(n * 3_600_000)
    }
    pub const fn days(n: u64) -> Span {
        Span(n * 86_400_000)
    }

    /// Converts to a `std::time::Duration`.
    pub const fn std(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0)
    }

    /// Parses `1h30m`, `250ms`, `1d`, a plain number of milliseconds, or ISO 8601 (`PT5M`).
    ///
    /// # Errors
    /// Returns a message for the user if the text is invalid or ambiguous.
    pub fn parse(text: &str) -> Result<Span, String> {
        Span::from_text(text).map_err(|error| error.to_string())
    }

    /// Like [`Span::parse`], with a typed error.
    #[doc(hidden)]
    pub fn from_text(text: &str) -> Result<Span, InvalidSpan> {
        let text = text.trim();
        let invalid = || InvalidSpan::Syntax(text.to_owned());
        if let Ok(millis) = text.parse::<u64>() {
            return Span(millis).check_range();
        }
        if text.starts_with(['P', 'p']) {
            return Span::parse_iso8601(text).ok_or_else(invalid)?.check_range();
        }
        let mut rest = text;
        let mut total = 0u64;
        let mut last_unit = u64::MAX;
        while !rest.is_empty() {
            let digits = rest
                .find(|c: char| !c.is_ascii_digit())
                .ok_or_else(invalid)?;
            let number: u64 = rest[..digits].parse().map_err(|_| invalid())?;
            rest = &rest[digits..];
            let letters = rest
                .find(|c: char| !c.is_ascii_alphabetic())
                .unwrap_or(rest.len());
            let unit = match &rest[..letters] {
                "M" => return Err(InvalidSpan::AmbiguousUnit(text.to_owned())),
                name => UNITS
                    .iter()
                    .find(|unit| unit.0 == name)
                    .ok_or_else(invalid)?,
            };
            if unit.1 >= last_unit {
                return Err(invalid());
            }
            last_unit = unit.1;
            rest = &rest[letters..];
            total = number
                .checked_mul(unit.1)
                .and_then(|n| n.checked_add(total))
                .ok_or_else(invalid)?;
        }
        if text.is_empty() {
            Err(invalid())
        } else {
            Span(total).check_range()
        }
    }

    /// Parses an ISO 8601 duration. Rejects months and years, which have no fixed length.
    fn parse_iso8601(text: &str) -> Option<Span> {
        let parts: jiff::Span = text.parse().ok()?;
        let duration = parts.to_duration(jiff::SpanRelativeTo::days_are_24_hours());
        u64::try_from(duration.ok()?.as_millis()).ok().map(Span)
    }

    fn check_range(self) -> Result<Span, InvalidSpan> {
        if self > SPAN_MAX {
            return Err(InvalidSpan::TooLong(self.0));
        }
        Ok(self)
    }
}

impl From<std::time::Duration> for Span {
    fn from(duration: std::time::Duration) -> Span {
        Span(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0ms");
        }
        let mut rest = self.0;
        for (name, millis) in UNITS {
            if rest >= millis {
                write!(f, "{}{name}", rest / millis)?;
                rest %= millis;
            }
        }
        Ok(())
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Span;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration: \"250ms\", \"1h30m\", \"1d\" or milliseconds")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
                Span::parse(text).map_err(E::custom)
            }
            fn visit_u64<E: de::Error>(self, millis: u64) -> Result<Span, E> {
                Span(millis).check_range().map_err(E::custom)
            }
            fn visit_i64<E: de::Error>(self, _: i64) -> Result<Span, E> {
                Err(E::custom("a duration must not be negative"))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_and_formats() {
        for (text, millis) in [
            ("250ms", 250),
            ("10s", 10_000),
            ("1h30m", 5_400_000),
            ("1d", 86_400_000),
            ("0ms", 0),
        ] {
            assert_eq!(Span::parse(text), Ok(Span(millis)), "{text}");
            assert_eq!(Span(millis).to_string(), text);
        }
        assert_eq!(Span::parse("1500"), Ok(Span(1500)));
        for (iso, short_form) in [
            ("PT5M", "5m"),
            ("PT1H30M", "1h30m"),
            ("P1DT0.25S", "1d250ms"),
        ] {
            assert_eq!(Span::parse(iso), Span::parse(short_form), "{iso}");
        }
    }

    #[test]
    fn rejects_ambiguous_month_or_minute_unit() {
        let error = Span::parse("1M").unwrap_err();
        assert!(error.contains("minutes or months"), "{error}");
    }

    #[test]
    fn rejects_invalid_durations() {
        for bad in [
            "",
            "s",
            "1x",
            "1m1h",
            "1s1s",
            "-1s",
            "1.5s",
            "99999999999999999999d",
            "40000d",
            "1é",
            "P1M",
            "-PT5M",
            "P",
        ] {
            assert!(Span::parse(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn display_round_trips(millis in 0..=SPAN_MAX.0) {
            prop_assert_eq!(Span::parse(&Span(millis).to_string()), Ok(Span(millis)));
        }

        #[test]
        fn parse_never_panics(text in ".{0,40}") {
            let _ = Span::parse(&text);
        }
    }
}
