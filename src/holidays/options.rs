//! The settings for what a holiday file leaves ambiguous, and for which of its entries to import.

use encoding_rs::Encoding;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use std::str::FromStr;

use super::error::HolidayError;
use super::limits::OPTION_VALUES_MAX;
use super::text::clip;
use crate::calendar::time_zone;
use crate::model::limits::DAY_NAME_BYTES_MAX;

/// Each field is a flag of `horolog calendar import`. A column is given by its heading, or by its
/// number from 1.
#[derive(Clone, Debug, Default)]
pub struct HolidayOptions {
    /// Such as `shift_jis`. Detected by default.
    pub encoding: Option<String>,
    /// The zone in which UTC times become dates. Defaults to the file's own.
    pub zone: Option<String>,
    pub date_order: Option<DateOrder>,
    pub date_column: Option<String>,
    pub range_end: Option<RangeEnd>,
    pub title_column: Option<String>,
    pub region_column: Option<String>,
    /// The column that says what kind of day a row is. Rows with a value in neither `off_values`
    /// nor `working_values` are left out.
    pub kind_column: Option<String>,
    pub off_values: Vec<String>,
    pub working_values: Vec<String>,
    pub ignore_columns: Vec<String>,
    /// The regions to import besides the entries without one; or `national`, or `all`.
    pub regions: Vec<String>,
    /// Patterns for the only titles to import.
    pub include: Vec<String>,
    /// Patterns for titles to leave out. They take precedence over all other patterns.
    pub exclude: Vec<String>,
    /// Patterns for titles that are days off, whatever the file says.
    pub off_titles: Vec<String>,
    /// Patterns for titles that are working days. They take precedence over `off_titles`.
    pub working_titles: Vec<String>,
    /// Leaves out entries that end before this date.
    pub since: Option<Date>,
    /// Also imports observances, and events that last only part of a day.
    pub all_events: bool,
    /// Turns [`HolidayError::Implausible`] into a warning.
    pub allow_implausible: bool,
}

/// The order of day and month in a date that ends with its year.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    Dmy,
    Mdy,
}

/// Whether the date in a table's `end` column belongs to the range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeEnd {
    Inclusive,
    Exclusive,
}

impl FromStr for DateOrder {
    type Err = HolidayError;

    fn from_str(text: &str) -> Result<DateOrder, HolidayError> {
        match text {
            "dmy" => Ok(DateOrder::Dmy),
            "mdy" => Ok(DateOrder::Mdy),
            _ => Err(unexpected("--date-order", text, "dmy or mdy")),
        }
    }
}

impl FromStr for RangeEnd {
    type Err = HolidayError;

    fn from_str(text: &str) -> Result<RangeEnd, HolidayError> {
        match text {
            "inclusive" => Ok(RangeEnd::Inclusive),
            "exclusive" => Ok(RangeEnd::Exclusive),
            _ => Err(unexpected("--range-end", text, "inclusive or exclusive")),
        }
    }
}

fn unexpected(flag: &'static str, found: &str, expected: &str) -> HolidayError {
    let problem = format!("found {:?}; expected {expected}", clip(found));
    HolidayError::InvalidOption { flag, problem }
}

impl HolidayOptions {
    pub(super) fn validate(&self) -> Result<(), HolidayError> {
        let invalid = |flag, problem: String| Err(HolidayError::InvalidOption { flag, problem });
        for (flag, values) in [
            ("--off-value", &self.off_values),
            ("--working-value", &self.working_values),
            ("--ignore-column", &self.ignore_columns),
            ("--region", &self.regions),
            ("--include", &self.include),
            ("--exclude", &self.exclude),
            ("--off-title", &self.off_titles),
            ("--working-title", &self.working_titles),
        ] {
            if values.len() > OPTION_VALUES_MAX {
                return invalid(flag, format!("at most {OPTION_VALUES_MAX} are allowed"));
            }
            if values.iter().any(|value| value.len() > DAY_NAME_BYTES_MAX) {
                return invalid(flag, format!("longer than {DAY_NAME_BYTES_MAX} bytes"));
            }
            // An empty cell can have a meaning, but an empty pattern would match every title.
            if !flag.ends_with("-value") && values.iter().any(|value| value.trim().is_empty()) {
                return invalid(flag, "must not be empty".to_owned());
            }
        }
        let has_values = !self.off_values.is_empty() || !self.working_values.is_empty();
        if self.kind_column.is_some() != has_values {
            let problem = "goes together with --off-value or --working-value";
            return invalid("--kind-column", problem.to_owned());
        }
        let mut off_values = self.off_values.iter();
        match off_values.find(|value| self.working_values.contains(value)) {
            Some(value) => invalid(
                "--off-value",
                format!("{value:?} is also a --working-value"),
            ),
            None => self.given_zone().map(drop),
        }
    }

    pub(super) fn given_encoding(&self) -> Result<Option<&'static Encoding>, HolidayError> {
        let find = |name: &str| {
            let expected = "an encoding such as utf-8, shift_jis, gbk or windows-1252";
            Encoding::for_label_no_replacement(name.as_bytes())
                .ok_or_else(|| unexpected("--encoding", name, expected))
        };
        self.encoding.as_deref().map(find).transpose()
    }

    pub(super) fn given_zone(&self) -> Result<Option<TimeZone>, HolidayError> {
        let find = |name: &str| {
            time_zone(name).map_err(|error| unexpected("--zone", name, &error.allowed))
        };
        self.zone.as_deref().map(find).transpose()
    }

    /// Returns the first of the given flags that apply only to CSV and JSON.
    pub(super) fn first_table_flag(&self) -> Option<&'static str> {
        let flags = [
            ("--date-order", self.date_order.is_some()),
            ("--date-column", self.date_column.is_some()),
            ("--range-end", self.range_end.is_some()),
            ("--title-column", self.title_column.is_some()),
            ("--region-column", self.region_column.is_some()),
            ("--kind-column", self.kind_column.is_some()),
            ("--ignore-column", !self.ignore_columns.is_empty()),
        ];
        (flags.into_iter()).find_map(|(flag, is_given)| is_given.then_some(flag))
    }
}
