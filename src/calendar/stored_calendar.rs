//! Stores each named calendar and its earlier versions as JSON in one memo.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::PlanError;
use super::named_calendar::{Calendar, CalendarExtras, CalendarSpec};
use crate::model::Time;
use crate::model::limits::{MEMO_BYTES_MAX, VERSIONS_KEPT};

/// Name prefix of the memos that hold calendars.
const MEMO_PREFIX: &str = crate::model::MemoKind::Calendar.prefix();

/// One version of a named calendar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarVersion {
    pub version: u32,
    /// The time at which the version was created.
    pub at: Time,
    /// The principal that created the version.
    pub by: String,
    /// A short reason: `created`, `changed` or, for example, `reverted to 3`.
    pub why: String,
    pub calendar: CalendarSpec,
}

/// A version with all its fields. Without extras it has the JSON form of a [`CalendarVersion`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredCalendar {
    #[serde(flatten)]
    pub base: CalendarVersion,
    #[serde(flatten)]
    pub extras: CalendarExtras,
}

impl StoredCalendar {
    pub fn parse(&self) -> Result<Calendar, PlanError> {
        Calendar::with_extras(&self.base.calendar, &self.extras)
    }
}

/// Returns the name of the memo that stores the calendar `name`.
pub fn calendar_memo(name: &str) -> String {
    format!("{MEMO_PREFIX}{name}")
}

/// Returns the calendar name for a memo's name, or `None` if the memo is not a calendar.
pub fn calendar_of(memo: &str) -> Option<&str> {
    memo.strip_prefix(MEMO_PREFIX)
}

/// Parses the text of a calendar's memo. Returns at least one version, newest first.
///
/// # Errors
/// Returns a message if the text is invalid or has no versions.
pub fn calendar_versions(text: &str) -> Result<Vec<CalendarVersion>, String> {
    decode_versions(text).map_err(|error| error.to_string())
}

/// Why the text of a calendar's memo is unreadable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoredCalendarError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the calendar has no versions")]
    NoVersions,
}

pub(crate) fn decode_versions<T: DeserializeOwned>(
    text: &str,
) -> Result<Vec<T>, StoredCalendarError> {
    let versions: Vec<T> = serde_json::from_str(text)?;
    if versions.is_empty() {
        return Err(StoredCalendarError::NoVersions);
    }
    Ok(versions)
}

/// Parses the current version from the text of a calendar's memo.
///
/// # Errors
/// Returns a message if the text is invalid or not supported by this version.
pub fn current(text: &str) -> Result<Calendar, String> {
    let versions: Vec<StoredCalendar> = decode_versions(text).map_err(|e| e.to_string())?;
    versions[0].parse().map_err(|e| e.to_string())
}

/// Serialises `versions`, newest first, for a memo. Drops the oldest versions that exceed
/// the count or size limit.
pub fn calendar_text(versions: Vec<CalendarVersion>) -> String {
    encode_versions(versions)
}

pub(crate) fn encode_versions<T: Serialize>(mut versions: Vec<T>) -> String {
    versions.truncate(VERSIONS_KEPT);
    loop {
        let text = serde_json::to_string(&versions).unwrap_or_default();
        if text.len() <= MEMO_BYTES_MAX || versions.len() == 1 {
            return text;
        }
        versions.pop();
    }
}
