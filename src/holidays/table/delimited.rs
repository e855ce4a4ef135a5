//! Splits CSV with any common delimiter into headings and rows.

use super::grid::{Grid, Row};
use super::headings::date_parts;
use crate::holidays::date_text::{has_date_form, is_date, is_weekday_name, resembles_date};
use crate::holidays::day_marks::mentions_work;
use crate::holidays::error::{HolidayError, Position};
use crate::holidays::text::clip;

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// Omits titles, blank rows and comments.
pub fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Grid, HolidayError> {
    let mut above = best_rows(&text.replace("\r\n", "\n").replace('\r', "\n"))?;
    let is_data = |row: &Row| (row.cells.iter()).any(|cell| is_date(cell) || resembles_date(cell));
    let has_parts = above
        .first()
        .is_some_and(|row| date_parts(&row.cells).is_some());
    let start = if has_parts {
        Some(1)
    } else {
        above.iter().position(is_data)
    };
    let mut rows = above.split_off(start.ok_or(HolidayError::NoDates)?);
    if above
        .iter()
        .any(|row| matches!(&row.cells[..], [cell] if is_weekday_name(cell)))
    {
        let warning = "skipped the weekdays above the dates; add them to the calendar's weekdays";
        warnings.push(warning.to_owned());
    }
    let headings = above.pop().map(|row| row.cells).unwrap_or_default();
    let mut titles = above.iter().flat_map(|row| &row.cells);
    if let Some(title) = titles.find(|title| mentions_work(title)) {
        warnings.push(format!(
            "the title {:?} mentions working days, but only headings and rows mark them",
            clip(title)
        ));
    }
    rows.retain(|row| row.cells != headings);
    Ok(Grid::new(&headings, rows))
}

/// Splits with the delimiter that yields the most dates.
fn best_rows(text: &str) -> Result<Vec<Row>, HolidayError> {
    let mut best: Option<(_, Vec<Row>)> = None;
    for delimiter in DELIMITERS {
        let rows = split_rows(text, delimiter)?;
        let cells = rows.iter().flat_map(|row| &row.cells);
        let dates = cells.clone().filter(|cell| has_date_form(cell)).count();
        // Undivided, a row such as `2027,5,6` is a date too, so headings for its parts come first.
        let has_parts = rows
            .first()
            .is_some_and(|row| date_parts(&row.cells).is_some());
        let score = (has_parts, dates, cells.count());
        if best.as_ref().is_none_or(|(best, _)| score > *best) {
            best = Some((score, rows));
        }
    }
    let rows = best.map(|(_, rows)| rows).unwrap_or_default();
    for row in &rows {
        let mut later_lines = row.cells.iter().flat_map(|cell| cell.lines().skip(1));
        if later_lines.any(|line| line.split(DELIMITERS.map(char::from)).any(is_date)) {
            return Err(HolidayError::Malformed("a quote is not closed").at(row.position));
        }
    }
    Ok(rows)
}

fn split_rows(text: &str, delimiter: u8) -> Result<Vec<Row>, HolidayError> {
    let mut reader = csv::ReaderBuilder::new();
    let reader = reader
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true);
    let mut rows = Vec::new();
    let mut width = 0;
    for record in reader.from_reader(text.as_bytes()).records() {
        let record = record.map_err(|error| HolidayError::Syntax {
            format: "CSV",
            problem: error.to_string(),
        })?;
        // Spreadsheets pad rows with empty cells.
        let cells = Vec::from_iter(record.iter().map(str::trim));
        let Some(last) = cells.iter().rposition(|cell| !cell.is_empty()) else {
            continue;
        };
        if cells[0].starts_with('#') && cells[0] != "#" {
            continue;
        }
        width = width.max(last + 1);
        Grid::check_size(rows.len() + 1, width)?;
        // A record's position is that of the blank lines before it.
        let (line, byte) = (record.position()).map_or((1, 0), |at| (at.line(), at.byte()));
        let rest = text.as_bytes().get(byte as usize..).unwrap_or_default();
        let blank = rest.iter().take_while(|byte| **byte == b'\n').count();
        let cells = cells[..=last].iter().map(|cell| (*cell).to_owned());
        rows.push(Row::new(
            Position::Line(line as usize + blank),
            cells.collect(),
        ));
    }
    Ok(rows)
}
