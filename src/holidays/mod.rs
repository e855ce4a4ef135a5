//! Reads the days off and make-up working days of a holiday file: iCalendar, CSV or JSON.
//!
//! A file must never be misread silently. Every row or event ends up in [`Holidays`], as an entry
//! or as left out with a reason. What can be read in two ways is an error that names the option
//! which settles it, and what merely looks odd is a warning.
//!
//! `ics` and `table` turn a file into `Candidate`s, which record what the file says. `selection`
//! applies the options to them, and `plausibility` checks the result. A node parses uploaded files,
//! so all work is bounded by [`limits`].

mod candidate;
mod date_text;
mod day_marks;
mod encoding;
mod error;
mod ics;
pub mod limits;
mod options;
mod plausibility;
mod regions;
mod report;
mod selection;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod vocabulary;

use jiff::civil::Date;

pub use error::{HolidayError, Position};
pub use options::{DateOrder, HolidayOptions, RangeEnd};
pub use report::{DayKind, Entry, Holidays, LeftOut, Reason, TitleGroup};

use crate::model::unmarked;
use limits::FILE_BYTES_MAX;

/// Parses a holiday file, whose format is recognised by its contents. Recurring events are expanded
/// around `today`.
///
/// # Errors
/// The file or an option is invalid, the file is ambiguous, or it yields nothing.
pub fn parse(
    bytes: &[u8],
    options: &HolidayOptions,
    today: Date,
) -> Result<Holidays, HolidayError> {
    HolidayError::check_limit("bytes", bytes.len(), FILE_BYTES_MAX)?;
    options.validate()?;
    let (bytes, given) = encoding::without_utf16(bytes, options.given_encoding()?);
    let bytes = unmarked(&bytes).map_err(HolidayError::NotText)?;
    let start = bytes.trim_ascii_start();
    let is_ics = (start.get(..6)).is_some_and(|word| word.eq_ignore_ascii_case(b"BEGIN:"));
    let mut holidays = Holidays::default();
    let candidates = if is_ics {
        if let Some(flag) = options.first_table_flag() {
            return Err(HolidayError::OnlyForTables(flag));
        }
        let (unfolded, lines) = ics::unfold(bytes);
        let text = encoding::decode(&unfolded, given, &mut holidays.notes)?;
        ics::parse(&text, &lines, options, today, &mut holidays)?
    } else {
        let text = encoding::decode(bytes, given, &mut holidays.notes)?;
        table::parse(&text, options, &mut holidays)?
    };
    selection::select(candidates, options, &mut holidays)?;
    plausibility::check(&mut holidays, options.allow_implausible)?;
    Ok(holidays)
}
