//! Finds the columns with dates, by their contents, and reads the days of a row.

use jiff::civil::Date;

use super::grid::{Grid, Row};
use super::headings::{Role, date_parts, is_end, key, role, year_column};
use crate::calendar::DayRange;
use crate::holidays::date_text::{
    explain_invalid, has_date_form, is_date, parse_days, resembles_date,
};
use crate::holidays::day_marks::{DayMark, classify, mentions_work};
use crate::holidays::error::HolidayError;
use crate::holidays::options::{DateOrder, HolidayOptions, RangeEnd};
use crate::holidays::text::{clip, is_among};

/// A longer range is more likely two unrelated dates than a holiday.
pub const PLAUSIBLE_RANGE_DAYS: i32 = 31;
/// From this many rows on, it is suspicious that none ends on its first day.
const EXCLUSIVE_ROWS_MIN: usize = 2;
/// What separates several dates in a cell of working days.
const LIST_SEPARATORS: [char; 6] = ['、', '，', '；', ',', ';', '\n'];

pub struct DateColumns {
    pub first: usize,
    pub last: Option<usize>,
    /// Whether no heading confirms that `last` ends a range.
    pub is_range_guessed: bool,
    /// Further columns, which list make-up working days.
    pub working: Vec<usize>,
    /// Every column with dates, including those that are not used.
    pub all: Vec<usize>,
    /// The year of the dates that are written without one.
    year: Option<usize>,
    order: DateOrder,
    end: RangeEnd,
}

/// Adds a column of dates to a table that has only columns for the year, the month and the day.
pub fn join_date_parts(grid: &mut Grid) {
    let has_dates = |row: &Row| row.cells.iter().any(|cell| has_date_form(cell));
    if let Some(parts) = date_parts(&grid.headings)
        && !grid.rows.iter().any(has_dates)
    {
        for row in &mut grid.rows {
            let date = parts.map(|column| row.cell(column)).join("-");
            row.cells.resize(grid.width, String::new());
            row.cells.push(date);
        }
        grid.headings.resize(grid.width, String::new());
        grid.headings.push("date".to_owned());
        grid.width += 1;
    }
}

impl DateColumns {
    pub fn find(grid: &Grid, options: &HolidayOptions) -> Result<DateColumns, HolidayError> {
        let with = |test: fn(&str) -> bool| {
            Vec::from_iter((0..grid.width).filter(|column| grid.cells(*column).any(test)))
        };
        let is_end = |column: &usize| is_end(grid.heading(*column));
        // A remark such as 2027年10月9日上班 also parses as a date.
        let mut dated = with(|cell| has_date_form(cell) && !mentions_work(cell));
        if dated.is_empty() {
            dated = with(has_date_form);
        }
        if dated.is_empty() {
            dated = with(resembles_date);
            dated.truncate(1);
        }
        if !dated.iter().all(|column| is_incidental(grid, *column)) {
            dated.retain(|column| !is_incidental(grid, *column));
        }
        let all = dated.clone();
        let mut working = with(|cell| is_date(cell) || resembles_date(cell));
        working.retain(|column| is_working_heading(grid.heading(*column)).unwrap_or(false));
        let chosen = options
            .date_column
            .as_deref()
            .map(|name| grid.find(name))
            .transpose()?;
        working.retain(|column| Some(*column) != chosen);
        if chosen.is_none() && dated.iter().all(|column| working.contains(column)) {
            working.clear();
        }
        dated.retain(|column| !working.contains(column));
        let (first, last) = match (chosen, &dated[..]) {
            (Some(first), _) => {
                let mut others = dated.iter().copied().filter(|column| *column != first);
                (first, others.find(is_end))
            }
            (None, []) => return Err(HolidayError::NoDates),
            (None, &[only]) => (only, None),
            (None, &[first, last] | &[last, first]) if is_end(&last) => (first, Some(last)),
            (None, &[first, last]) if grid.headings.is_empty() => (first, Some(last)),
            (None, _) => {
                let labels = Vec::from_iter(dated.iter().map(|column| grid.label(*column)));
                return Err(HolidayError::SeveralDateColumns(labels.join(" and ")));
            }
        };
        let mut columns = DateColumns {
            first,
            last,
            is_range_guessed: last.is_some() && grid.headings.is_empty(),
            working,
            all,
            year: year_column(&grid.headings),
            order: DateOrder::Dmy,
            end: RangeEnd::Inclusive,
        };
        columns.order = options
            .date_order
            .map_or_else(|| columns.infer_order(grid), Ok)?;
        columns.end = options
            .range_end
            .map_or_else(|| columns.infer_end(grid), Ok)?;
        Ok(columns)
    }

    pub fn contains(&self, column: usize) -> bool {
        column == self.first || self.all.contains(&column) || self.working.contains(&column)
    }

    pub fn days(&self, row: &Row) -> Result<DayRange, HolidayError> {
        let first = self.parse(row.cell(self.first), row)?;
        let last = self.last.map(|column| row.cell(column));
        let Some(text) = last.filter(|text| !text.is_empty()) else {
            return Ok(first);
        };
        let mut last = self.parse(text, row)?;
        if !first.is_single_day() || !last.is_single_day() {
            return Err(HolidayError::Malformed(
                "expected one first and one last day",
            ));
        }
        if self.end == RangeEnd::Exclusive && last != first {
            last.last = last.last.yesterday().unwrap_or(last.last);
            last.first = last.last;
        }
        let range = format!("{first}..{last}");
        let problem = "expected a range that does not end before it starts, with a year at both \
                       ends or at neither";
        range
            .parse()
            .map_err(|_| HolidayError::invalid(&range, problem))
    }

    /// Returns the dates in the `working` columns, without placeholders such as 无 or a dash.
    pub fn working_texts<'a>(&self, row: &'a Row) -> Vec<&'a str> {
        let mut dates = Vec::new();
        for cell in self.working.iter().map(|column| row.cell(*column)) {
            if is_date(cell) {
                dates.push(cell)
            } else {
                dates.extend(cell.split(LIST_SEPARATORS))
            }
        }
        dates.retain(|text| text.contains(char::is_numeric));
        dates
    }

    pub fn parse(&self, text: &str, row: &Row) -> Result<DayRange, HolidayError> {
        let invalid = || HolidayError::invalid(text, explain_invalid(text, self.order));
        let days = parse_days(text, self.order).ok_or_else(invalid)?;
        let year = self
            .year
            .and_then(|column| row.cell(column).parse::<i16>().ok());
        let Some(year) = year.filter(|_| days.is_yearly) else {
            return Ok(days);
        };
        let within = |year, date: Date| {
            let date = Date::new(year, date.month(), date.day());
            date.map_err(|_| HolidayError::invalid(text, "there is no such date in the row's year"))
        };
        let last_year = year.saturating_add(i16::from(days.last < days.first));
        Ok(DayRange::once(
            within(year, days.first)?,
            within(last_year, days.last)?,
        ))
    }

    /// Finds the order of day and month from a date that is valid in only one.
    fn infer_order(&self, grid: &Grid) -> Result<DateOrder, HolidayError> {
        let mut ambiguous = None;
        for row in &grid.rows {
            let ends = [Some(self.first), self.last].into_iter().flatten();
            for text in ends
                .map(|column| row.cell(column))
                .chain(self.working_texts(row))
            {
                match [DateOrder::Dmy, DateOrder::Mdy].map(|order| parse_days(text, order)) {
                    [Some(_), None] => return Ok(DateOrder::Dmy),
                    [None, Some(_)] => return Ok(DateOrder::Mdy),
                    [one, other] if one != other => ambiguous = ambiguous.or(Some((row, text))),
                    _ => {}
                }
            }
        }
        match ambiguous {
            Some((row, text)) => Err(HolidayError::UnclearOrder(clip(text)).at(row.position)),
            None => Ok(DateOrder::Dmy),
        }
    }

    /// Exports of calendar programs end a one-day event on the next day.
    fn infer_end(&self, grid: &Grid) -> Result<RangeEnd, HolidayError> {
        match self.last {
            None => return Ok(RangeEnd::Inclusive),
            Some(last) if key(grid.heading(last)) == "dtend" => return Ok(RangeEnd::Exclusive),
            Some(_) => {}
        }
        let lengths = grid
            .rows
            .iter()
            .filter_map(|row| self.days(row).ok().map(DayRange::length));
        let lengths = Vec::from_iter(lengths);
        let two_days = lengths.iter().filter(|length| **length == 2).count();
        if lengths.len() >= EXCLUSIVE_ROWS_MIN
            && !lengths.contains(&1)
            && two_days * 2 > lengths.len()
        {
            return Err(HolidayError::UnclearEnd);
        }
        Ok(RangeEnd::Inclusive)
    }
}

/// Returns whether the dates in a column are time stamps, or a few texts that look like dates.
fn is_incidental(grid: &Grid, column: usize) -> bool {
    let heading = grid.heading(column);
    let filled = || grid.cells(column).filter(|cell| !cell.is_empty());
    let is_text = || filled().filter(|cell| has_date_form(cell)).count() * 2 < filled().count();
    match role(heading) {
        Role::Timestamp => true,
        Role::Title(_) | Role::Remark => is_text(),
        _ => is_among(&key(heading), "rule|id|uid"),
    }
}

/// Returns whether a heading says that the dates below it are working days.
pub fn is_working_heading(heading: &str) -> Result<bool, HolidayError> {
    let lower = heading.to_lowercase();
    let subject = ["s", "date", "日期", "时间"]
        .iter()
        .fold(lower.as_str(), |rest, suffix| {
            rest.trim_end_matches(*suffix)
        });
    let unclear = || HolidayError::UnclearHeading(heading.to_owned());
    let mark = classify(subject, None).map_err(|_| unclear())?;
    if mark == DayMark::Working && heading.contains(['/', '&', '+', '、']) {
        return Err(unclear());
    }
    Ok(mark == DayMark::Working)
}
