//! The time zone of a Quartz trigger.

use anyhow::Result;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

use crate::cli::import::jobs::job::JobOptions;
use horolog::model::Time;

/// Java's three-letter zone ids that are not IANA names.
const JAVA_ZONES: [(&str, &str); 25] = [
    ("ACT", "Australia/Darwin"),
    ("AET", "Australia/Sydney"),
    ("AGT", "America/Argentina/Buenos_Aires"),
    ("ART", "Africa/Cairo"),
    ("AST", "America/Anchorage"),
    ("BET", "America/Sao_Paulo"),
    ("BST", "Asia/Dhaka"),
    ("CAT", "Africa/Harare"),
    ("CNT", "America/St_Johns"),
    ("CST", "America/Chicago"),
    ("CTT", "Asia/Shanghai"),
    ("EAT", "Africa/Addis_Ababa"),
    ("ECT", "Europe/Paris"),
    ("IET", "America/Indiana/Indianapolis"),
    ("IST", "Asia/Kolkata"),
    ("JST", "Asia/Tokyo"),
    ("MIT", "Pacific/Apia"),
    ("NET", "Asia/Yerevan"),
    ("NST", "Pacific/Auckland"),
    ("PLT", "Asia/Karachi"),
    ("PNT", "America/Phoenix"),
    ("PRT", "America/Puerto_Rico"),
    ("PST", "America/Los_Angeles"),
    ("SST", "Pacific/Guadalcanal"),
    ("VST", "Asia/Ho_Chi_Minh"),
];

/// Returns the zone that Quartz has stored, or else the one from `--zone`.
pub fn zone_name<'a>(stored: Option<&'a str>, options: &'a JobOptions) -> Result<&'a str> {
    let Some(stored) = stored else {
        return options.default_zone();
    };
    Ok(JAVA_ZONES
        .iter()
        .find(|(short, _)| *short == stored)
        .map_or(stored, |(_, name)| name))
}

pub(super) fn local(at: Time, zone: &TimeZone) -> Zoned {
    Timestamp::from_millisecond(at.0 as i64)
        .unwrap_or(Timestamp::MAX)
        .to_zoned(zone.clone())
}
