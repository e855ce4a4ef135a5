//! Parses times as other systems store them: without a UTC offset, or as an epoch in any unit.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::Deserialize;

use crate::calendar::{PlanError, time_zone};
use crate::model::{InvalidTime, Time};

/// The unit of a time that is given as a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeUnit {
    S,
    #[default]
    Ms,
    Us,
    Ns,
}

/// How to interpret times that the API would reject or misread.
#[derive(Clone, Debug, Default)]
pub struct TimeFormat {
    zone: Option<TimeZone>,
    unit: TimeUnit,
}

impl TimeFormat {
    pub fn new(zone: Option<&str>, unit: TimeUnit) -> Result<TimeFormat, PlanError> {
        let zone = zone.map(time_zone).transpose()?;
        Ok(TimeFormat { zone, unit })
    }

    /// Parses a number, an RFC 3339 timestamp or an SQL timestamp. A local time that a DST
    /// transition repeats is its first occurrence, and one that it skips moves forward.
    pub fn parse(&self, text: &str) -> Result<Time, InvalidTime> {
        let text = text.trim();
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if let Ok(number) = whole.parse::<u128>()
            && fraction.bytes().all(|byte| byte.is_ascii_digit())
        {
            let thousandths = format!("{fraction:0<3}")[..3].parse().unwrap_or(0);
            let millis = match self.unit {
                TimeUnit::S => number.saturating_mul(1_000).saturating_add(thousandths),
                TimeUnit::Ms => number,
                TimeUnit::Us => number / 1_000,
                TimeUnit::Ns => number / 1_000_000,
            };
            return Time::from_text(&millis.to_string());
        }
        Time::from_text(text).or_else(|error| {
            let local = text.parse::<DateTime>().ok();
            let at = local
                .zip(self.zone.as_ref())
                .and_then(|(local, zone)| zone.to_timestamp(local).ok());
            Time::from_text(&at.ok_or(error)?.to_string())
        })
    }
}
