//! The rows and columns of a CSV or JSON file.

use crate::holidays::candidate::Meaning;
use crate::holidays::error::{HolidayError, Position};
use crate::holidays::limits::{CELLS_MAX, COLUMNS_MAX, ENTRIES_MAX};
use crate::holidays::text::clip;

pub struct Grid {
    /// Empty if the file has no headings.
    pub headings: Vec<String>,
    pub rows: Vec<Row>,
    pub width: usize,
}

pub struct Row {
    pub position: Position,
    pub cells: Vec<String>,
    /// What the name of a JSON row's list says about it.
    pub list_meaning: Option<Meaning>,
    /// The name of a JSON row's list, if that may be a region.
    pub list_name: String,
}

impl Row {
    pub fn new(position: Position, cells: Vec<String>) -> Row {
        Row {
            position,
            cells,
            list_meaning: None,
            list_name: String::new(),
        }
    }

    pub fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }
}

impl Grid {
    pub fn new(headings: &[String], rows: Vec<Row>) -> Grid {
        Grid {
            headings: headings.iter().map(|heading| clip(heading)).collect(),
            width: rows.iter().map(|row| row.cells.len()).max().unwrap_or(0),
            rows,
        }
    }

    pub fn check_size(rows: usize, width: usize) -> Result<(), HolidayError> {
        HolidayError::check_limit("entries", rows, ENTRIES_MAX)?;
        HolidayError::check_limit("columns", width, COLUMNS_MAX)?;
        HolidayError::check_limit("cells", rows * width, CELLS_MAX)
    }

    pub fn heading(&self, column: usize) -> &str {
        self.headings.get(column).map_or("", String::as_str)
    }

    pub fn cells(&self, column: usize) -> impl Iterator<Item = &str> {
        self.rows.iter().map(move |row| row.cell(column))
    }

    /// Finds a column by its heading, or by its number from 1.
    pub fn find(&self, name: &str) -> Result<usize, HolidayError> {
        let lower = name.trim().to_lowercase();
        let named = (self.headings.iter()).position(|heading| heading.to_lowercase() == lower);
        let numbered = lower.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
        let column = named.or(numbered.filter(|column| *column < self.width));
        column.ok_or_else(|| HolidayError::NoSuchColumn(clip(name)))
    }

    /// Returns how a flag refers to a column.
    pub fn label(&self, column: usize) -> String {
        match self.heading(column) {
            "" => (column + 1).to_string(),
            heading => format!("{heading:?}"),
        }
    }
}
