//! A row or event as the file describes it, before the options are applied.

use jiff::civil::{Date, Weekday};

use super::error::HolidayError;
use crate::calendar::DayRange;

#[derive(Clone, Debug)]
pub struct Candidate {
    /// Several for a recurring event.
    pub days: Vec<DayRange>,
    pub title: String,
    /// An error fails the file only if no option settles the meaning or leaves the entry out.
    pub meaning: Result<Meaning, HolidayError>,
    /// For each way in which the file divides its entries, such as by country and by state, the
    /// regions to which this one is limited. An empty list stands for all.
    pub regions: Vec<Vec<String>>,
    /// Whether free text suggests that this is not a whole day off for everyone.
    pub is_doubtful: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// The file says nothing. In a list of holidays, that is a day off.
    Listed,
    Off,
    Working,
    /// A working day with fewer hours. On a weekend, it is a make-up working day.
    Shortened,
    PartOfDay,
    Observance,
    /// The file says nothing, but marks its days off.
    Unmarked,
    NotHoliday,
    Cancelled,
}

pub fn is_weekend(date: Date) -> bool {
    matches!(date.weekday(), Weekday::Saturday | Weekday::Sunday)
}

/// Returns the date of an entry for one day of one year.
pub fn single_date(days: DayRange) -> Option<Date> {
    (days.is_single_day() && !days.is_yearly).then_some(days.first)
}
