//! Reads holidays from a table: CSV with any common delimiter, or a JSON list of objects.
//!
//! Columns are recognised by their contents, so headings may be in any language, or absent.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde_json::Value;
use std::collections::BTreeSet;

use super::date_text::{
    DateOrder, explain_invalid, has_date_form, is_date, parse_days, resembles_date,
};
use super::day_marks::{DayMark, classify, mentions_work};
use super::{HolidayFormatArgs, Holidays};
use horolog::calendar::DayRange;

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// A longer range is more likely two unrelated dates than a holiday.
const PLAUSIBLE_RANGE_DAYS: i32 = 31;
/// What separates several dates in a cell of working days.
const LIST_SEPARATORS: [char; 6] = ['、', '，', '；', ',', ';', '\n'];
/// Words in the heading of a column that holds the last day of a range.
const END_HEADINGS: [&str; 10] = [
    "end", "to", "until", "through", "last", "bis", "ende", "结束", "截止", "終了",
];
/// The headings of yes/no columns, without separators, and whether yes means a working day.
const FLAG_HEADINGS: [(&str, bool); 10] = [
    ("isoffday", false),
    ("isholiday", false),
    ("dayoff", false),
    ("是否放假", false),
    ("是否休息", false),
    ("isworkday", true),
    ("isworkingday", true),
    ("workday", true),
    ("workingday", true),
    ("是否上班", true),
];

pub struct HolidayRow {
    /// Such as `line 3`.
    position: String,
    cells: Vec<String>,
}

impl HolidayRow {
    fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }

    fn date_count(&self) -> usize {
        self.cells.iter().filter(|cell| has_date_form(cell)).count()
    }
}

/// Splits CSV into rows, with the delimiter that yields the most dates. Omits blank rows and
/// comments.
pub fn csv_rows(text: &str) -> Result<Vec<HolidayRow>> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut best: Option<((usize, usize), Vec<HolidayRow>)> = None;
    for delimiter in DELIMITERS {
        let rows = split_rows(&text, delimiter)?;
        let cells = rows.iter().map(|row| row.cells.len());
        let score = (rows.iter().map(HolidayRow::date_count).sum(), cells.sum());
        if best.as_ref().is_none_or(|(best, _)| score > *best) {
            best = Some((score, rows));
        }
    }
    let rows = best.map(|(_, rows)| rows).unwrap_or_default();
    for row in &rows {
        let mut later_lines = row.cells.iter().flat_map(|cell| cell.lines().skip(1));
        let is_row = |line: &str| line.split(DELIMITERS.map(char::from)).any(is_date);
        let position = &row.position;
        ensure!(
            !later_lines.any(is_row),
            "{position}: a quote is not closed"
        );
    }
    Ok(rows)
}

fn split_rows(text: &str, delimiter: u8) -> Result<Vec<HolidayRow>> {
    let mut reader = csv::ReaderBuilder::new();
    let reader = reader
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true);
    let mut rows = Vec::new();
    for record in reader.from_reader(text.as_bytes()).records() {
        let record = record?;
        // A record's position is that of the blank lines before it.
        let (line, byte) = record
            .position()
            .map_or((1, 0), |at| (at.line(), at.byte()));
        let blank = text.bytes().skip(byte as usize).take_while(|b| *b == b'\n');
        let position = format!("line {}", line + blank.count() as u64);
        let cells = Vec::from_iter(record.iter().map(|cell| cell.trim().to_owned()));
        let is_comment = cells[0].starts_with('#') && cells[0] != "#";
        if !is_comment && cells.iter().any(|cell| !cell.is_empty()) {
            rows.push(HolidayRow { position, cells });
        }
    }
    Ok(rows)
}

/// Converts a JSON list of dates or objects, alone or as `days` or `holidays`, into rows.
pub fn json_rows(text: &str) -> Result<Vec<HolidayRow>> {
    let file: Value = serde_json::from_str(text).context("invalid JSON")?;
    let lists = [&file, &file["days"], &file["holidays"]];
    let items = lists.into_iter().find_map(Value::as_array).context(
        "expected a list of holidays, alone or as `days`; to read a calendar, use `horolog \
         calendar create --file` or `update --file`",
    )?;
    let objects = items.iter().filter_map(Value::as_object);
    let names: BTreeSet<&String> = objects.flat_map(|object| object.keys()).collect();
    let text = |value: &Value| match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim().to_owned(),
        other => other.to_string(),
    };
    let headings = HolidayRow {
        position: String::new(),
        cells: names.iter().map(|name| name.to_string()).collect(),
    };
    let rows = items.iter().zip(1..).map(|(item, number)| HolidayRow {
        position: format!("entry {number}"),
        cells: if item.is_object() {
            names.iter().map(|name| text(&item[name])).collect()
        } else {
            vec![text(item)]
        },
    });
    Ok([headings].into_iter().chain(rows).collect())
}

/// Reads one day or range from each row below the title and headings.
pub fn parse(rows: &[HolidayRow], format: &HolidayFormatArgs) -> Result<Holidays> {
    let is_data =
        |row: &HolidayRow| (row.cells.iter()).any(|cell| is_date(cell) || resembles_date(cell));
    let start = rows.iter().position(is_data);
    let start = start
        .context("found no dates; expected iCalendar, or a column of dates such as 2027-05-06")?;
    let headings = start.checked_sub(1).map(|above| &rows[above]);
    let is_repeated =
        |row: &HolidayRow| headings.is_some_and(|headings| headings.cells == row.cells);
    let rows = Vec::from_iter(rows[start..].iter().filter(|row| !is_repeated(row)));
    let columns = Columns::find(headings, &rows, format.date_column.as_deref())?;
    let order = match format.date_order {
        Some(order) => order,
        None => infer_order(&rows, &columns)?,
    };
    let mut holidays = Holidays::default();
    if let Some(last) = columns.last.filter(|_| columns.is_range_guessed) {
        holidays.notes.push(format!(
            "read columns {} and {} as the first and last day of a range; --date-column selects one",
            columns.first + 1, last + 1
        ));
    }
    for row in rows {
        let result = columns.read_row(row, order, &mut holidays);
        result.with_context(|| row.position.clone())?;
    }
    Ok(holidays)
}

struct Columns {
    first: usize,
    last: Option<usize>,
    /// Whether no heading confirms that `last` ends a range.
    is_range_guessed: bool,
    /// The heading of `first`, in lower case.
    heading: String,
    /// Further columns, which list make-up working days.
    working: Vec<usize>,
    /// A yes/no column, and whether yes means a working day.
    flag: Option<(usize, bool)>,
}

impl Columns {
    fn find(
        headings: Option<&HolidayRow>,
        rows: &[&HolidayRow],
        chosen: Option<&str>,
    ) -> Result<Columns> {
        let heading = |column| headings.map_or("", |row| row.cell(column)).to_lowercase();
        let width = rows.iter().map(|row| row.cells.len()).max().unwrap_or(0);
        let with = |test: fn(&str) -> bool| {
            let has = |column: &usize| rows.iter().any(|row| test(row.cell(*column)));
            Vec::from_iter((0..width).filter(has))
        };
        let is_end = |column: &usize| {
            let heading = heading(*column);
            let heading = heading
                .trim_end_matches("date")
                .trim_end_matches(['日', '期']);
            let mut words = heading.split(|c: char| !c.is_alphanumeric());
            words.any(|word| END_HEADINGS.contains(&word))
        };
        // A remark such as 2027年10月9日上班 also parses as a date.
        let mut dated = with(|cell| has_date_form(cell) && !mentions_work(cell));
        if dated.is_empty() {
            dated = with(has_date_form);
        }
        if dated.is_empty() {
            dated = with(resembles_date);
            dated.truncate(1);
        }
        let mut working = with(|cell| is_date(cell) || resembles_date(cell));
        working.retain(|column| is_working_heading(&heading(*column)).unwrap_or(false));
        if chosen.is_some() || dated.iter().all(|column| working.contains(column)) {
            working.clear();
        }
        dated.retain(|column| !working.contains(column));
        let (first, last) = match (chosen, &dated[..]) {
            (Some(name), _) => {
                let named = (0..width).find(|column| heading(*column) == name.to_lowercase());
                let numbered = name.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
                let column = named.or(numbered).filter(|column| *column < width);
                let first = column.ok_or_else(|| anyhow!("there is no column {name:?}"))?;
                let mut others = dated.iter().copied().filter(|column| *column != first);
                (first, others.find(is_end))
            }
            (None, &[only]) => (only, None),
            (None, &[first, last] | &[last, first]) if is_end(&last) => (first, Some(last)),
            (None, &[first, last]) if headings.is_none() => (first, Some(last)),
            (None, _) => {
                let numbers = Vec::from_iter(dated.iter().map(|column| (column + 1).to_string()));
                bail!(
                    "columns {} contain dates; choose one with --date-column, or name the last \
                     day of a range `end`",
                    numbers.join(" and ")
                )
            }
        };
        let mut undated =
            (0..width).filter(|column| !dated.contains(column) && !working.contains(column));
        let flag = undated.find_map(|column| {
            let heading = heading(column).replace([' ', '_', '-', '?'], "");
            let known = FLAG_HEADINGS.iter().find(|(name, _)| *name == heading);
            known.map(|(_, means_working)| (column, *means_working))
        });
        let is_boolean = |column: usize| {
            let is_no = |row: &&HolidayRow| parse_flag(row.cell(column)) == Some(false);
            rows.iter().any(is_no)
                && rows
                    .iter()
                    .all(|row| parse_flag(row.cell(column)).is_some())
        };
        let plain = (0..width).find(|column| heading(*column) == "holiday" && is_boolean(*column));
        let flag = flag.or(plain.map(|column| (column, false)));
        Ok(Columns {
            first,
            last,
            is_range_guessed: last.is_some() && headings.is_none(),
            heading: heading(first),
            working,
            flag,
        })
    }

    fn read_row(&self, row: &HolidayRow, order: DateOrder, holidays: &mut Holidays) -> Result<()> {
        let working = self.working_dates(row);
        for text in &working {
            holidays.add(true, [parse_cell(text, order)?]);
        }
        if !working.is_empty() && row.cell(self.first).is_empty() {
            return Ok(());
        }
        let days = self.days(row, order)?;
        // A yearly range that spans New Year ends before it starts, within a leap year.
        let length = match (days.last - days.first).get_days() {
            difference if difference < 0 => difference + 367,
            difference => difference + 1,
        };
        if length > PLAUSIBLE_RANGE_DAYS {
            ensure!(
                !self.is_range_guessed,
                "{days} would cover {length} days; choose one column with --date-column, or add \
                 the headings `start` and `end`"
            );
            holidays
                .notes
                .push(format!("{}: {days} covers {length} days", row.position));
        }
        holidays.add(self.is_working(row, days)?, [days]);
        Ok(())
    }

    /// Returns the dates in the `working` columns, without placeholders such as 无 or a dash.
    fn working_dates<'a>(&self, row: &'a HolidayRow) -> Vec<&'a str> {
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

    fn days(&self, row: &HolidayRow, order: DateOrder) -> Result<DayRange> {
        let first = parse_cell(row.cell(self.first), order)?;
        let last = self.last.map(|column| row.cell(column));
        match last.filter(|text| !text.is_empty()) {
            Some(text) => {
                let last = parse_cell(text, order)?;
                ensure!(
                    first.is_single_day() && last.is_single_day(),
                    "expected one first and one last day"
                );
                let range = format!("{first}..{last}").parse();
                range.map_err(|allowed| anyhow!("found {first} to {last}; expected {allowed}"))
            }
            None => Ok(first),
        }
    }

    fn is_working(&self, row: &HolidayRow, days: DayRange) -> Result<bool> {
        if let Some((column, means_working)) = self.flag {
            let text = row.cell(column);
            let flag =
                parse_flag(text).ok_or_else(|| anyhow!("found {text:?}; expected yes or no"));
            return Ok(flag? == means_working);
        }
        // A cell that is only a mark outranks remarks, which may mention other days.
        let bare = row
            .cells
            .iter()
            .find(|cell| ["休", "班"].contains(&cell.as_str()));
        if let Some(mark) = bare {
            return Ok(mark == "班");
        }
        let mut marks = Vec::new();
        let mut unclear = None;
        for (column, cell) in row.cells.iter().enumerate() {
            if self.working.contains(&column) {
                continue;
            }
            // The date column may have a mark after the date, whose numbers name no other day.
            let text = if column == self.first {
                cell.replace(char::is_numeric, "")
            } else {
                cell.clone()
            };
            match classify(&text, Some(days)) {
                Ok(DayMark::Vacation)
                    if cell.contains("放假") || cell.starts_with("休息") || mentions_work(cell) =>
                {
                    marks.push(DayMark::Off)
                }
                Ok(mark) => marks.push(mark),
                Err(error) => unclear = Some(error),
            }
        }
        match (
            marks.contains(&DayMark::Working),
            marks.contains(&DayMark::Off),
            unclear,
        ) {
            (true, true, _) => {
                bail!("the row mentions both days off and working days; add a column with 休 or 班")
            }
            (false, false, Some(error)) => Err(error),
            (false, false, None) => is_working_heading(&self.heading),
            (is_working, ..) => Ok(is_working),
        }
    }
}

/// Returns whether a heading, in lower case, says that the dates below it are working days.
fn is_working_heading(heading: &str) -> Result<bool> {
    let subject = ["s", "date", "日期", "时间"]
        .iter()
        .fold(heading, |rest, suffix| rest.trim_end_matches(*suffix));
    let mark = classify(subject, None).context("the heading of the date column")?;
    ensure!(
        mark != DayMark::Working || !heading.contains(['/', '&', '+', '、']),
        "the heading {heading:?} may cover both kinds of day; add a column with 休 or 班"
    );
    Ok(mark == DayMark::Working)
}

fn parse_cell(text: &str, order: DateOrder) -> Result<DayRange> {
    parse_days(text, order)
        .ok_or_else(|| anyhow!("found {text:?}; {}", explain_invalid(text, order)))
}

fn parse_flag(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        // Taiwan's government calendar has 2 for a day off.
        "true" | "yes" | "y" | "1" | "2" | "是" => Some(true),
        "false" | "no" | "n" | "0" | "否" => Some(false),
        _ => None,
    }
}

/// Finds the order of day and month from a date that is valid in only one.
fn infer_order(rows: &[&HolidayRow], columns: &Columns) -> Result<DateOrder> {
    let mut ambiguous = None;
    for row in rows {
        for text in [Some(columns.first), columns.last]
            .into_iter()
            .flatten()
            .map(|c| row.cell(c))
            .chain(columns.working_dates(row))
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
        Some((row, text)) => bail!(
            "{}: {text:?} is ambiguous; pass --date-order dmy or --date-order mdy",
            row.position
        ),
        None => Ok(DateOrder::Dmy),
    }
}
