//! Decides what kind of day a row is: by a mapped column, else by yes/no columns, else by the kind
//! that its list or a column names, else by its text.

use super::columns::Columns;
use super::dates::DateColumns;
use super::grid::Row;
use crate::calendar::DayRange;
use crate::holidays::candidate::Meaning;
use crate::holidays::day_marks::{DayMark, classify, mentions_work};
use crate::holidays::error::HolidayError;
use crate::holidays::text::clip;
use crate::holidays::vocabulary::{
    is_google_observance, kind_meaning, slavic_meaning, title_meaning,
};

pub fn of_row(
    row: &Row,
    days: DayRange,
    dates: &DateColumns,
    columns: &Columns<'_>,
) -> Result<Meaning, HolidayError> {
    if let Some((column, meanings)) = &columns.mapped {
        return Ok((meanings.get(row.cell(*column)).copied()).unwrap_or(Meaning::NotHoliday));
    }
    let kind = named_kind(row, columns);
    let title = columns.title.map_or("", |column| row.cell(column));
    let text = || by_text(row, days, dates, columns);
    Ok(match (by_flags(row, columns)?, kind) {
        (Some(Meaning::NotHoliday), _) => match kind.or(text().ok()) {
            Some(meaning @ (Meaning::Working | Meaning::Shortened)) => meaning,
            _ => Meaning::NotHoliday,
        },
        (Some(Meaning::Off), _) if classify(title, Some(days)) == Ok(DayMark::Working) => {
            return Err(HolidayError::UnclearText(clip(title)));
        }
        (Some(Meaning::Off), Some(Meaning::Working)) => return Err(HolidayError::UnclearRow),
        (Some(meaning), _) => meaning,
        // A general kind such as `holiday` leaves room for a title such as `half day`.
        (None, Some(Meaning::Off)) => match text() {
            Ok(Meaning::Listed) | Err(_) => Meaning::Off,
            Ok(meaning) => meaning,
        },
        (None, Some(meaning)) => meaning,
        (None, None) => text()?,
    })
}

pub fn named_kind(row: &Row, columns: &Columns<'_>) -> Option<Meaning> {
    let kinds = (columns.kinds.iter()).filter_map(|(column, kinds)| kinds.get(row.cell(*column)));
    (row.list_meaning).or_else(|| {
        kinds
            .copied()
            .min_by_key(|meaning| *meaning == Meaning::Off)
    })
}

fn by_flags(row: &Row, columns: &Columns<'_>) -> Result<Option<Meaning>, HolidayError> {
    let mut decided = None;
    for (column, meanings) in &columns.flags {
        let text = row.cell(*column);
        let problem = "expected yes or no; --kind-column and --off-value read other values";
        let meaning = *meanings
            .get(text)
            .ok_or_else(|| HolidayError::invalid(text, problem))?;
        decided = match (decided, meaning) {
            (None | Some(Meaning::NotHoliday), _) => Some(meaning),
            (Some(earlier), _) if meaning == earlier || meaning == Meaning::NotHoliday => decided,
            _ => return Err(HolidayError::UnclearRow),
        };
    }
    Ok(decided)
}

fn by_text(
    row: &Row,
    days: DayRange,
    dates: &DateColumns,
    columns: &Columns<'_>,
) -> Result<Meaning, HolidayError> {
    // A cell that is only a mark outranks remarks, which may mention other days.
    if let Some(mark) = (row.cells.iter()).find(|cell| ["休", "班"].contains(&cell.as_str())) {
        return Ok(if mark == "班" {
            Meaning::Working
        } else {
            Meaning::Off
        });
    }
    if let Some(meaning) = columns
        .title
        .and_then(|column| title_meaning(row.cell(column)))
    {
        return meaning;
    }
    let mut meanings = Vec::new();
    let mut unclear = None;
    for (column, cell) in row.cells.iter().enumerate() {
        if dates.working.contains(&column) || !cell.contains(char::is_alphabetic) {
            continue;
        }
        if is_google_observance(cell) {
            return Ok(Meaning::Observance);
        }
        // The date column may have a mark after the date, whose numbers name no other day.
        let text = if column == dates.first {
            cell.replace(char::is_numeric, "")
        } else {
            cell.clone()
        };
        if let Some(meaning @ (Meaning::Shortened | Meaning::PartOfDay | Meaning::Observance)) =
            kind_meaning(&text)
        {
            return Ok(meaning);
        }
        match slavic_meaning(&text).unwrap_or_else(|| by_marks(&text, days)) {
            Ok(meaning) => meanings.push(meaning),
            Err(error) => unclear = Some(error),
        }
    }
    match (
        meanings.contains(&Meaning::Working),
        meanings.contains(&Meaning::Off),
        unclear,
    ) {
        (true, true, _) => Err(HolidayError::UnclearRow),
        (true, false, _) => Ok(Meaning::Working),
        (false, true, _) => Ok(Meaning::Off),
        (false, false, Some(error)) => Err(error),
        (false, false, None) => Ok(Meaning::Listed),
    }
}

fn by_marks(text: &str, days: DayRange) -> Result<Meaning, HolidayError> {
    let says_off = || text.contains("放假") || text.starts_with("休息") || mentions_work(text);
    Ok(match classify(text, Some(days))? {
        DayMark::Working => Meaning::Working,
        DayMark::Off => Meaning::Off,
        DayMark::Vacation if says_off() => Meaning::Off,
        DayMark::Vacation | DayMark::None => Meaning::Listed,
    })
}
