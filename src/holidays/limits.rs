//! The limits that bound the time and memory needed to read a holiday file.

/// Maximum size of a file. Fits a century of a verbose iCalendar feed several times over.
pub const FILE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of rows, or of events and their instances. Fits every day of two centuries.
pub const ENTRIES_MAX: usize = 100_000;
/// Maximum number of columns. Fits a column for each country.
pub const COLUMNS_MAX: usize = 256;
/// Maximum product of rows and columns, because short rows count as if they were padded.
pub const CELLS_MAX: usize = 1_000_000;
/// Maximum nesting of JSON values or iCalendar components. Real files stay below half of this.
pub const DEPTH_MAX: usize = 16;
/// Maximum number of days that the recurrence rules of a file may search, from their starts. Fits
/// a hundred rules that start in 1900.
pub const RECURRENCE_DAYS_MAX: usize = 5_000_000;
/// Maximum length of a recurrence rule, whose lists are searched for each day.
pub const RULE_BYTES_MAX: usize = 512;
/// Maximum number of values of an option, each of which is compared with every entry.
pub const OPTION_VALUES_MAX: usize = 100;
