//! Why a holiday file cannot be imported. A message names the flag that resolves it, if one does.

use jiff::civil::Date;
use std::fmt;

use super::text::clip;
use crate::calendar::DayRange;

/// Where in a file a row or event is. Counts from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Line(usize),
    /// The line on which an iCalendar event begins.
    Event(usize),
    /// The number of a JSON entry.
    Entry(usize),
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Position::Line(line) => write!(f, "line {line}"),
            Position::Event(line) => write!(f, "the event at line {line}"),
            Position::Entry(number) => write!(f, "entry {number}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HolidayError {
    #[error("{0}: {1}")]
    At(Position, Box<HolidayError>),
    #[error("the file has more than {max} {unit}")]
    TooLarge { unit: &'static str, max: usize },
    #[error("{flag}: {problem}")]
    InvalidOption { flag: &'static str, problem: String },
    #[error("{0} does not apply to an iCalendar file")]
    OnlyForTables(&'static str),
    #[error("{0}")]
    NotText(String),
    #[error("this is not {0} text; pass --encoding")]
    WrongEncoding(&'static str),
    /// The file as a whole is not well-formed.
    #[error("{0}")]
    Malformed(&'static str),
    #[error("invalid {format}: {problem}")]
    Syntax {
        format: &'static str,
        problem: String,
    },
    #[error("found {found:?}; {problem}")]
    InvalidValue {
        found: String,
        problem: &'static str,
    },
    #[error("RRULE {rule:?}: {problem}")]
    InvalidRule { rule: String, problem: String },
    #[error("found no dates; expected iCalendar, or a column of dates such as 2027-05-06")]
    NoDates,
    #[error("there is no column {0:?}")]
    NoSuchColumn(String),
    #[error(
        "columns {0} contain dates; choose one with --date-column, or name the last day of a \
         range `end`"
    )]
    SeveralDateColumns(String),
    #[error("{0:?} is ambiguous; pass --date-order dmy or --date-order mdy")]
    UnclearOrder(String),
    #[error(
        "{days} would cover {length} days; choose one column with --date-column, or add the \
         headings `start` and `end`"
    )]
    UnlikelyRange { days: DayRange, length: i32 },
    #[error(
        "most rows end on the day after they start, which may be the first day back at work; \
         pass --range-end exclusive or --range-end inclusive"
    )]
    UnclearEnd,
    #[error(
        "column {column} has the values {values}, which may tell days off from other days; pass \
         --kind-column {column} with --off-value, or else --ignore-column or --title-column"
    )]
    UnclearColumn { column: String, values: String },
    #[error(
        "column {0} may be a number of days; add a column `end` with the last day, or pass \
         --ignore-column {0}"
    )]
    UnclearLength(String),
    #[error(
        "{0:?} can mean a day off or a working day; add (休) or (班), or pass --off-title, \
         --working-title or --exclude"
    )]
    UnclearText(String),
    #[error("the heading {0:?} may cover both kinds of day; add a column with 休 or 班")]
    UnclearHeading(String),
    #[error(
        "the row mentions both days off and working days; add a column with 休 or 班, or choose \
         one with --kind-column"
    )]
    UnclearRow,
    /// Lists every region of the file, so that a form can offer them.
    #[error(
        "the file covers several regions or lists: {}; choose with --region, which also takes \
         `national` for the entries without a region, and `all`",
        super::text::list(.0)
    )]
    SeveralRegions(Vec<String>),
    #[error("--region: found {found:?}; the file has {}", super::text::list(.regions))]
    NoSuchRegion { found: String, regions: Vec<String> },
    #[error("--region: found no regions in the file; --region-column selects a column with them")]
    NoRegions,
    #[error("{0} is listed both as a day off and as a working day; --exclude leaves out a title")]
    Contradiction(Date),
    #[error("found no holidays{0}")]
    Empty(String),
    #[error("{0}; if that is right, pass --allow-implausible")]
    Implausible(String),
}

impl HolidayError {
    pub(super) fn at(self, position: Position) -> HolidayError {
        HolidayError::At(position, Box::new(self))
    }

    pub(super) fn invalid(found: &str, problem: &'static str) -> HolidayError {
        let found = clip(found);
        HolidayError::InvalidValue { found, problem }
    }

    pub(super) fn check_limit(
        unit: &'static str,
        count: usize,
        max: usize,
    ) -> Result<(), HolidayError> {
        if count > max {
            return Err(HolidayError::TooLarge { unit, max });
        }
        Ok(())
    }
}
