//! Reads the days off and make-up working days of a holiday file: iCalendar, CSV or JSON.

mod date_text;
mod day_marks;
mod ics;
mod recurrence;
mod table;
#[cfg(test)]
mod tests;

use anyhow::{Result, anyhow, bail, ensure};
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use clap::Args;
use encoding_rs::{Encoding, GBK, UTF_8, UTF_16BE, UTF_16LE};
use jiff::civil::Date;
use jiff::tz::TimeZone;

use date_text::DateOrder;
use horolog::calendar::{DayRange, DaySet};
use horolog::model::unmarked;

/// Words of Chinese holiday files, whose GBK bytes are unlikely in text of another encoding.
const GBK_WORDS: [&str; 12] = [
    "班",
    "休",
    "节",
    "假",
    "工作日",
    "元旦",
    "除夕",
    "清明",
    "五一",
    "端午",
    "中秋",
    "国庆",
];

/// Settings for what a file leaves ambiguous.
#[derive(Debug, Default, Args)]
pub struct HolidayFormatArgs {
    /// Character encoding, such as shift_jis or gbk. Default: detected.
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// For CSV: how to read 01/02/2027. Default: inferred from the file's other dates.
    #[arg(long, value_name = "ORDER")]
    date_order: Option<DateOrder>,
    /// For CSV: the column with the dates, by heading or by number from 1.
    #[arg(long, value_name = "COLUMN")]
    date_column: Option<String>,
    /// For iCalendar: also import observances, and events that last only part of a day.
    #[arg(long)]
    all_events: bool,
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("expected an encoding such as utf-8, shift_jis, gbk or windows-1252")
}

/// The contents of a holiday file.
#[derive(Debug, Default)]
pub struct Holidays {
    pub days_off: Vec<DayRange>,
    pub working_days: Vec<DayRange>,
    /// What was guessed or left out, for the user to check.
    pub notes: Vec<String>,
}

impl Holidays {
    fn add(&mut self, is_working: bool, days: impl IntoIterator<Item = DayRange>) {
        if is_working {
            self.working_days.extend(days)
        } else {
            self.days_off.extend(days)
        }
    }
}

/// Parses a holiday file, whose format is recognised by its contents. UTC times are converted to
/// dates in `zone`, and recurring events are expanded around `today`.
pub fn parse(
    bytes: &[u8],
    format: &HolidayFormatArgs,
    zone: Option<TimeZone>,
    today: Date,
) -> Result<Holidays> {
    let (bytes, encoding) = without_utf16(bytes, format.encoding);
    let bytes = unmarked(&bytes).map_err(|reason| anyhow!(reason))?;
    let start = bytes.trim_ascii_start();
    let is_ics = (start.get(..6)).is_some_and(|word| word.eq_ignore_ascii_case(b"BEGIN:"));
    let (mut holidays, guess) = if is_ics {
        ensure!(
            format.date_order.is_none() && format.date_column.is_none(),
            "--date-order and --date-column do not apply to an iCalendar file"
        );
        let (unfolded, lines) = ics::unfold(bytes);
        let (text, guess) = decode(&unfolded, encoding)?;
        let settings = ics::IcsSettings {
            all_events: format.all_events,
            zone,
            today,
        };
        (ics::parse(&text, &lines, settings)?, guess)
    } else {
        ensure!(
            !format.all_events,
            "--all-events applies only to an iCalendar file"
        );
        let (text, guess) = decode(bytes, encoding)?;
        let rows = match start.first() {
            Some(b'<') => bail!("this is HTML or XML; expected iCalendar, CSV or JSON"),
            Some(b'{' | b'[') => table::json_rows(&text)?,
            _ => table::csv_rows(&text)?,
        };
        (table::parse(&rows, format)?, guess)
    };
    if let Some(guess) = guess {
        let note = format!("read as {}; --encoding selects another", guess.name());
        holidays.notes.insert(0, note);
    }
    let days_off = DaySet::from_iter(holidays.days_off.iter().copied());
    let mut working_days = holidays.working_days.iter();
    if let Some(day) = working_days.find_map(|days| days_off.first_within(*days)) {
        bail!("{day} is listed both as a day off and as a working day");
    }
    if holidays.days_off.is_empty() && holidays.working_days.is_empty() {
        holidays.notes.insert(0, "found no holidays".to_owned());
        bail!("{}", holidays.notes.join("; "));
    }
    Ok(holidays)
}

/// Converts UTF-16 to UTF-8, because all later steps assume that ASCII characters are single bytes.
/// Also returns the encoding of the result, if it is known.
fn without_utf16(
    bytes: &[u8],
    given: Option<&'static Encoding>,
) -> (Vec<u8>, Option<&'static Encoding>) {
    let marked = Encoding::for_bom(bytes).map(|(encoding, _)| encoding);
    match marked.or(given) {
        Some(wide) if wide == UTF_16LE || wide == UTF_16BE => {
            (wide.decode(bytes).0.into_owned().into(), Some(UTF_8))
        }
        encoding => (bytes.to_vec(), encoding),
    }
}

/// Decodes text. Also returns the encoding if it had to be guessed.
fn decode(
    bytes: &[u8],
    given: Option<&'static Encoding>,
) -> Result<(String, Option<&'static Encoding>)> {
    let decode_as = |encoding: &'static Encoding| {
        let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
        text.map(String::from)
    };
    let guess = (given.is_none() && decode_as(UTF_8).is_none()).then(|| {
        // The detector needs more text than a short file has, and a wrong guess would hide the
        // character that marks a working day.
        if decode_as(GBK).is_some_and(|text| GBK_WORDS.iter().any(|word| text.contains(word))) {
            return GBK;
        }
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(bytes, true);
        detector.guess(None, Utf8Detection::Deny)
    });
    let encoding = given.or(guess).unwrap_or(UTF_8);
    let invalid = || anyhow!("this is not {} text; pass --encoding", encoding.name());
    Ok((decode_as(encoding).ok_or_else(invalid)?, guess))
}
