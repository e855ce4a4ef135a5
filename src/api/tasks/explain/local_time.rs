//! Rewrites the timestamps in explanations into the caller's UTC offset.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use crate::model::Time;

/// Length of a timestamp in the standard format: `1970-01-01T00:00:00.000Z`.
const TIMESTAMP_LEN: usize = 24;

/// Formats timestamps in a fixed UTC offset. The date is omitted for times on the day that the user
/// asked about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalTimeFormat {
    offset: Offset,
    day: Option<Date>,
}

impl LocalTimeFormat {
    /// Creates a format that uses the UTC offset written in the timestamp `text`, or UTC if it has
    /// none. Times on the same day as `at` are formatted without a date.
    pub fn from_timestamp(text: &str, at: Time) -> LocalTimeFormat {
        let offset = Pieces::parse(text).ok().and_then(|p| p.to_numeric_offset());
        let mut local = LocalTimeFormat {
            offset: offset.unwrap_or(Offset::UTC),
            day: None,
        };
        local.day = local.civil(at).map(|civil| civil.date());
        local
    }

    fn civil(&self, at: Time) -> Option<jiff::civil::DateTime> {
        let timestamp = Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
        Some(self.offset.to_datetime(timestamp))
    }

    /// Formats a time as `19:04:25.120`, preceded by the date unless it is on the day that the user
    /// asked about.
    pub fn format_time(&self, at: Time) -> String {
        let Some(civil) = self.civil(at) else {
            return at.to_string();
        };
        let format = if self.day == Some(civil.date()) {
            "%H:%M:%S%.3f"
        } else {
            "%Y-%m-%d %H:%M:%S%.3f"
        };
        civil.strftime(format).to_string()
    }

    /// Returns the date that formatted times omit, and their UTC offset, such as `2026-11-08, at
    /// UTC+08:00`.
    pub fn describe(&self) -> String {
        let day = self.day.map_or(String::new(), |day| format!("{day}, "));
        let minutes = self.offset.seconds() / 60;
        let sign = if minutes < 0 { '-' } else { '+' };
        let hours = minutes.abs() / 60;
        let minutes = minutes.abs() % 60;
        format!("{day}at UTC{sign}{hours:02}:{minutes:02}")
    }

    /// Rewrites every timestamp in `sentence` as local time.
    pub fn localise(&self, sentence: &str) -> String {
        let mut output = String::with_capacity(sentence.len());
        let mut rest = sentence;
        while let Some(end) = rest.find('Z').map(|at| at + 1) {
            let begin = end.saturating_sub(TIMESTAMP_LEN);
            let timestamp = rest.get(begin..end).and_then(|text| Time::parse(text).ok());
            match timestamp {
                Some(at) => output += &(rest[..begin].to_owned() + &self.format_time(at)),
                None => output += &rest[..end],
            }
            rest = &rest[end..];
        }
        output + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrites_timestamps_in_requested_offset() {
        let requested = "2026-11-08T19:04:25+08:00";
        let local = LocalTimeFormat::from_timestamp(requested, Time::parse(requested).unwrap());
        assert_eq!(local.describe(), "2026-11-08, at UTC+08:00");
        for (sentence, expected) in [
            (
                "It ended at 2026-11-08T11:04:26.007Z: ÄZ.",
                "It ended at 19:04:26.007: ÄZ.",
            ),
            (
                "2026-11-08T16:00:00.000Z, 2026-11-08T11:00:00.000Z",
                "2026-11-09 00:00:00.000, 19:00:00.000",
            ),
            (
                "Zoë, 2026-99-08T11:04:26.007Z",
                "Zoë, 2026-99-08T11:04:26.007Z",
            ),
            ("", ""),
        ] {
            assert_eq!(local.localise(sentence), expected);
        }
        let utc = LocalTimeFormat::from_timestamp("1790000000000", Time(1_790_000_000_000));
        assert!(utc.describe().ends_with("at UTC+00:00"));
        let west = "2026-11-08T19:04:25-03:30";
        let west = LocalTimeFormat::from_timestamp(west, Time::parse(west).unwrap());
        assert!(west.describe().ends_with("UTC-03:30"));
    }
}
