//! `horolog calendar import`: adds the days of holiday files to a calendar, and shows how it read
//! them.

use anyhow::{Context as _, Result};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use encoding_rs::Encoding;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use std::path::{Path, PathBuf};

use super::edit::{Draft, Mode, edit, read};
use crate::cli::client::ApiClient;
use crate::cli::input::read_bytes;
use crate::cli::output::{print_line, print_note};
use horolog::holidays::{self, DateOrder, HolidayOptions, Holidays, RangeEnd, TitleGroup};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// How many of a title's dates are printed.
const DATES_SHOWN_MAX: usize = 2;
const SELECTION: &str = "Selecting entries";
const TABLES: &str = "CSV and JSON (a column is a heading, or a number from 1)";

#[derive(Debug, Args)]
pub struct CalendarImportArgs {
    /// Calendar name.
    name: String,
    /// iCalendar, CSV or JSON files, or - for standard input. Later files override earlier ones.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Character encoding, such as shift_jis or gbk. Default: detected.
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<String>,
    /// Time zone of the calendar. Default: unchanged.
    #[arg(long)]
    zone: Option<String>,
    /// Replace the calendar's dates and working days, instead of adding to them.
    #[arg(long)]
    replace: bool,
    /// Import even an implausible result, such as most of a year off.
    #[arg(long)]
    allow_implausible: bool,
    /// Change nothing; show what would change.
    #[arg(long)]
    dry_run: bool,

    /// Region to import from a file with several, besides the entries without one. Can be repeated.
    /// `national` takes only those entries, and `all` merges every region.
    #[arg(long, help_heading = SELECTION)]
    region: Vec<String>,
    /// Import only titles that contain this text, in any case; * stands for any text. Can be
    /// repeated, like the other patterns.
    #[arg(long, value_name = "PATTERN", help_heading = SELECTION)]
    include: Vec<String>,
    /// Leave out titles that match.
    #[arg(long, value_name = "PATTERN", help_heading = SELECTION)]
    exclude: Vec<String>,
    /// Import titles that match as days off, whatever the file says.
    #[arg(long, value_name = "PATTERN", help_heading = SELECTION)]
    off_title: Vec<String>,
    /// Import titles that match as make-up working days.
    #[arg(long, value_name = "PATTERN", help_heading = SELECTION)]
    working_title: Vec<String>,
    /// Leave out entries of the files that end before this date.
    #[arg(long, value_name = "DATE", help_heading = SELECTION)]
    since: Option<Date>,
    /// Also import observances, and events that last only part of a day.
    #[arg(long, help_heading = SELECTION)]
    all_events: bool,

    /// How to read 01/02/2027: day first or month first. Default: inferred from the other dates.
    #[arg(long, value_name = "ORDER", help_heading = TABLES,
        value_parser = PossibleValuesParser::new(["dmy", "mdy"]).try_map(|text| text.parse::<DateOrder>()))]
    date_order: Option<DateOrder>,
    /// The column with the dates.
    #[arg(long, value_name = "COLUMN", help_heading = TABLES)]
    date_column: Option<String>,
    /// Whether the date in the `end` column belongs to the range.
    #[arg(long, value_name = "END", help_heading = TABLES,
        value_parser = PossibleValuesParser::new(["inclusive", "exclusive"]).try_map(|text| text.parse::<RangeEnd>()))]
    range_end: Option<RangeEnd>,
    /// The column with the titles.
    #[arg(long, value_name = "COLUMN", help_heading = TABLES)]
    title_column: Option<String>,
    /// The column with the regions.
    #[arg(long, value_name = "COLUMN", help_heading = TABLES)]
    region_column: Option<String>,
    /// The column that says what kind of day a row is. Rows without an --off-value or a
    /// --working-value in it are left out.
    #[arg(long, value_name = "COLUMN", help_heading = TABLES)]
    kind_column: Option<String>,
    /// Value of --kind-column that means a day off. Can be repeated.
    #[arg(long, value_name = "VALUE", help_heading = TABLES, requires = "kind_column")]
    off_value: Vec<String>,
    /// Value of --kind-column that means a working day. Can be repeated.
    #[arg(long, value_name = "VALUE", help_heading = TABLES, requires = "kind_column")]
    working_value: Vec<String>,
    /// Column to read as if it were empty. Can be repeated.
    #[arg(long, value_name = "COLUMN", help_heading = TABLES)]
    ignore_column: Vec<String>,
}

fn parse_encoding(name: &str) -> Result<String, &'static str> {
    let encoding = Encoding::for_label_no_replacement(name.as_bytes());
    (encoding.map(|_| name.to_owned()))
        .ok_or("expected an encoding such as utf-8, shift_jis, gbk or windows-1252")
}

pub async fn import(server: &ApiClient, args: CalendarImportArgs) -> Result<()> {
    let current = read(server, &args.name, true).await?.1.calendar;
    let options = HolidayOptions {
        encoding: args.encoding,
        zone: args.zone.clone().or(current.zone),
        date_order: args.date_order,
        date_column: args.date_column,
        range_end: args.range_end,
        title_column: args.title_column,
        region_column: args.region_column,
        kind_column: args.kind_column,
        off_values: args.off_value,
        working_values: args.working_value,
        ignore_columns: args.ignore_column,
        regions: args.region,
        include: args.include,
        exclude: args.exclude,
        off_titles: args.off_title,
        working_titles: args.working_title,
        since: args.since,
        all_events: args.all_events,
        allow_implausible: args.allow_implausible,
    };
    let now = Timestamp::from_millisecond(SystemClock::default().wall().0 as i64)?;
    let today = TimeZone::UTC.to_datetime(now).date();
    let mut files = Vec::new();
    for path in &args.files {
        let file = holidays::parse(&read_bytes(path)?, &options, today);
        files.push(file.with_context(|| path.display().to_string())?);
    }
    for (path, file) in args.files.iter().zip(&files) {
        print_titles(path, file, server.as_json);
    }
    let change = |draft: &mut Draft| {
        let calendar = &mut draft.calendar;
        calendar.zone = args.zone.clone().or(calendar.zone.take());
        let left_out = calendar.import(&files, args.replace);
        draft.note = left_out.map(|note| note.to_string());
    };
    let dry_run = args.dry_run;
    let result = edit(server, &args.name, Mode::Import { dry_run }, change).await;
    // These come last, so that a long list of dates does not hide them.
    for (path, file) in args.files.iter().zip(&files) {
        for note in &file.notes {
            print_note(&format!("{}: {note}", path.display()));
        }
        for warning in &file.warnings {
            print_note(&format!("warning: {}: {warning}", path.display()));
        }
    }
    result
}

/// Prints each title with its dates, under what becomes of it.
fn print_titles(path: &Path, file: &Holidays, as_json: bool) {
    let print = if as_json { print_note } else { print_line };
    for groups in file
        .by_title()
        .chunk_by(|one, next| one.outcome == next.outcome)
    {
        print(&match groups[0].outcome {
            Ok(kind) => format!("{}: {kind}:", path.display()),
            Err(reason) => format!("{}: left out ({reason}):", path.display()),
        });
        for group in groups {
            print(format!("  {:<22}  {}", format_dates(group), group.title).trim_end());
        }
    }
}

fn format_dates(group: &TitleGroup) -> String {
    match group.days.ranges() {
        [first, .., last] if group.days.ranges().len() > DATES_SHOWN_MAX => {
            format!(
                "{first} {last} and {} between",
                group.days.ranges().len() - DATES_SHOWN_MAX
            )
        }
        all => Vec::from_iter(all.iter().map(ToString::to_string)).join(" "),
    }
}
