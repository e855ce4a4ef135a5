//! Reads holidays from a table: CSV with any common delimiter, or the entries of a JSON file.
//!
//! Dates are recognised by their contents, so headings may be in any language, or absent.

mod columns;
mod dates;
mod delimited;
mod grid;
mod headings;
mod json;
mod meaning;

use super::candidate::{Candidate, Meaning};
use super::error::HolidayError;
use super::limits::ENTRIES_MAX;
use super::options::HolidayOptions;
use super::regions;
use super::report::Holidays;
use super::text::{clip, list};
use super::vocabulary::{casts_doubt, parse_flag};
use crate::calendar::DayRange;
use columns::Columns;
use dates::{DateColumns, PLAUSIBLE_RANGE_DAYS, is_working_heading};
use grid::{Grid, Row};

/// The length of `2027-05-06`.
const ISO_DATE_BYTES: usize = 10;
/// The region of a row that is not nationwide, but names none.
const UNNAMED_REGION: &str = "regional";

/// Reads one day or range from each row.
pub fn parse(
    text: &str,
    options: &HolidayOptions,
    holidays: &mut Holidays,
) -> Result<Vec<Candidate>, HolidayError> {
    let grid = read_grid(text, options, holidays)?;
    let dates = DateColumns::find(&grid, options)?;
    let columns = Columns::find(&grid, &dates, options, holidays)?;
    if let Some(last) = dates.last.filter(|_| dates.is_range_guessed) {
        holidays.notes.push(format!(
            "read columns {} and {} as the first and last day of a range; --date-column selects one",
            dates.first + 1, last + 1
        ));
    }
    let reader = RowReader {
        is_working_list: is_working_heading(grid.heading(dates.first)),
        dates: &dates,
        columns: &columns,
    };
    let mut candidates = Vec::new();
    let mut count = 0;
    let mut long_ranges = Vec::new();
    for row in &grid.rows {
        let read = reader.read(row, &mut long_ranges);
        for candidate in read.map_err(|error| error.at(row.position))? {
            count += candidate.days.len();
            candidates.push(candidate);
        }
        HolidayError::check_limit("entries", count, ENTRIES_MAX)?;
    }
    if !long_ranges.is_empty() {
        (holidays.warnings).push(format!("some ranges are long: {}", list(long_ranges)));
    }
    Ok(candidates)
}

fn read_grid(
    text: &str,
    options: &HolidayOptions,
    holidays: &mut Holidays,
) -> Result<Grid, HolidayError> {
    let mut grid = match text.trim_start().chars().next() {
        Some('<') => {
            let problem = "this is HTML or XML; expected iCalendar, CSV or JSON";
            return Err(HolidayError::Malformed(problem));
        }
        Some('{' | '[') => json::parse(text)?,
        _ => delimited::parse(text, &mut holidays.warnings)?,
    };
    for name in &options.ignore_columns {
        let column = grid.find(name)?;
        let cells = grid
            .rows
            .iter_mut()
            .filter_map(|row| row.cells.get_mut(column));
        cells.for_each(String::clear);
    }
    dates::join_date_parts(&mut grid);
    Ok(grid)
}

struct RowReader<'a> {
    dates: &'a DateColumns,
    columns: &'a Columns<'a>,
    /// What the heading of the dates says about the rows that say nothing themselves.
    is_working_list: Result<bool, HolidayError>,
}

impl RowReader<'_> {
    /// Returns the row's own days, and the make-up working days that it lists beside them.
    fn read(
        &self,
        row: &Row,
        long_ranges: &mut Vec<String>,
    ) -> Result<Vec<Candidate>, HolidayError> {
        let title = clip(self.columns.title.map_or("", |column| row.cell(column)));
        let candidate = |days, meaning: Result<_, HolidayError>| Candidate {
            days,
            title: title.clone(),
            meaning: meaning.map_err(|error| error.at(row.position)),
            regions: self.regions(row),
            is_doubtful: self.columns.mapped.is_none()
                && row.cells.iter().any(|cell| casts_doubt(cell)),
        };
        let mut candidates = Vec::new();
        let working = self.dates.working_texts(row).into_iter();
        let working: Vec<_> = working
            .map(|text| self.dates.parse(text, row))
            .collect::<Result<_, _>>()?;
        if working.is_empty() || !row.cell(self.dates.first).is_empty() {
            let days = self.days(row)?;
            let length = days.length();
            if length > PLAUSIBLE_RANGE_DAYS {
                if self.dates.is_range_guessed {
                    return Err(HolidayError::UnlikelyRange { days, length });
                }
                long_ranges.push(format!("{days} covers {length} days"));
            }
            let meaning = match meaning::of_row(row, days, self.dates, self.columns) {
                Ok(Meaning::Listed) => (self.is_working_list.clone()).map(|is_working| {
                    if is_working {
                        Meaning::Working
                    } else {
                        Meaning::Listed
                    }
                }),
                meaning => meaning,
            };
            candidates.push(candidate(vec![days], meaning));
        }
        if !working.is_empty() {
            candidates.push(candidate(working, Ok(Meaning::Working)));
        }
        Ok(candidates)
    }

    fn days(&self, row: &Row) -> Result<DayRange, HolidayError> {
        self.dates.days(row).or_else(|error| {
            // An observance may begin in the evening, which is no reason to refuse the file.
            let is_observance = meaning::named_kind(row, self.columns) == Some(Meaning::Observance);
            let date = row.cell(self.dates.first).get(..ISO_DATE_BYTES);
            (date
                .filter(|_| is_observance)
                .and_then(|date| date.parse().ok()))
            .ok_or(error)
        })
    }

    fn regions(&self, row: &Row) -> Vec<Vec<String>> {
        let cells = self.columns.regions.iter().map(|column| row.cell(*column));
        let mut levels = Vec::from_iter(cells.chain([row.list_name.as_str()]).map(regions::split));
        if let Some(column) = self.columns.nationwide {
            // The country, which is the same in the nationwide rows, is not the missing region.
            let is_named = (self.columns.regions.iter())
                .zip(&levels)
                .any(|(column, names)| {
                    !names.is_empty() && !self.columns.countries.contains(column)
                });
            let is_unnamed = parse_flag(row.cell(column)) == Some(false) && !is_named;
            levels.push(Vec::from_iter(
                is_unnamed.then(|| UNNAMED_REGION.to_owned()),
            ));
        }
        levels
    }
}
