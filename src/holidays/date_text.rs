//! Parses dates as spreadsheets and people write them.

use jiff::civil::Date;

use super::options::DateOrder;
use crate::calendar::DayRange;

const RANGE_SEPARATORS: [&str; 8] = ["..", "~", "～", "〜", "至", " to ", " - ", " – "];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
/// Letters that may follow a number, and the `T` before a time.
const SUFFIXES: [&str; 5] = ["st", "nd", "rd", "th", "t"];
/// Longer text is not a date. Fits a full-width date with a weekday and a label.
const DATE_BYTES_MAX: usize = 128;

/// Parses a day or a range of days.
pub fn parse_days(text: &str, order: DateOrder) -> Option<DayRange> {
    if let Ok(days) = text.parse() {
        return Some(days);
    }
    let (first, last) = split_range(text);
    let first = parse_date(first, order)?;
    let last = parse_date(last, order)?;
    (first <= last).then(|| DayRange::once(first, last))
}

fn split_range(text: &str) -> (&str, &str) {
    let mut separators = RANGE_SEPARATORS.iter();
    let ends = separators.find_map(|separator| text.split_once(separator));
    ends.unwrap_or((text, text))
}

/// Explains why [`parse_days`] rejects `text`.
pub fn explain_invalid(text: &str, order: DateOrder) -> &'static str {
    let (first, last) = split_range(text);
    if parse_date(first, order).is_some() && parse_date(last, order).is_some() {
        "the range ends before it starts"
    } else if is_date(text) {
        "its day and month are not in the order of the other rows or of --date-order"
    } else if has_date_form(text) {
        "there is no such date"
    } else if text.len() == 5 && text.parse::<u32>().is_ok() {
        "format the column as dates in the spreadsheet, and save it again"
    } else {
        "expected a date with a four-digit year, such as 2027-05-06"
    }
}

/// Returns whether `text` is written as a day or range, even an impossible one such as 2027-02-30.
pub fn has_date_form(text: &str) -> bool {
    let (first, last) = split_range(text);
    let has_fields = |text: &str| parse_fields(text, DateOrder::Dmy).is_some();
    is_date(text) || (has_fields(first) && has_fields(last))
}

/// Returns whether `text` is a valid day or range in either order.
pub fn is_date(text: &str) -> bool {
    parse_days(text, DateOrder::Dmy).is_some() || parse_days(text, DateOrder::Mdy).is_some()
}

/// Returns whether `text` was meant as a date, even if it is not a valid one. A year alone is not.
pub fn resembles_date(text: &str) -> bool {
    let text = to_ascii(text);
    let numbers = runs(&text, char::is_ascii_digit);
    let words = runs(&text, char::is_ascii_alphabetic);
    let starts_like_one = text.starts_with(|c: char| c.is_ascii_digit())
        || words.first().is_some_and(|word| month(word).is_some());
    starts_like_one && (numbers.len() > 1 || numbers.iter().any(|number| number.len() > 4))
}

/// Returns whether `text` is the English name of a weekday, or its abbreviation.
pub fn is_weekday_name(text: &str) -> bool {
    let text = to_ascii(text);
    WEEKDAYS.iter().any(|name| abbreviates(&text, name))
}

fn parse_date(text: &str, order: DateOrder) -> Option<Date> {
    let (year, month, day) = parse_fields(text, order)?;
    Date::new(year, month, day).ok()
}

/// Returns the year, month and day, without checking that there is such a date.
fn parse_fields(text: &str, order: DateOrder) -> Option<(i16, i8, i8)> {
    if text.len() > DATE_BYTES_MAX || !text.contains(char::is_numeric) {
        return None;
    }
    let text = to_ascii(text);
    let text = without_midnight(&text)?;
    let mut month_name = None;
    for word in runs(text, char::is_ascii_alphabetic) {
        let is_weekday = WEEKDAYS.iter().any(|name| abbreviates(word, name));
        if !is_weekday && !SUFFIXES.contains(&word) && month_name.replace(month(word)?).is_some() {
            return None;
        }
    }
    let numbers = runs(text, char::is_ascii_digit);
    let is_year = |number: &str| number.len() == 4;
    let (year, month, day) = match (month_name, &numbers[..]) {
        (Some(month), &[day, year] | &[year, day]) if is_year(year) => (year, month, day),
        (None, &[all]) if all.len() == 8 => (&all[..4], all[4..6].parse().ok()?, &all[6..]),
        (None, &[year, month, day]) if is_year(year) => (year, month.parse().ok()?, day),
        // No country puts the month first in a date with dots.
        (None, &[day, month, year]) if order == DateOrder::Dmy || text.contains('.') => {
            (year, month.parse().ok()?, day)
        }
        (None, &[month, day, year]) => (year, month.parse().ok()?, day),
        _ => return None,
    };
    let is_plausible = is_year(year) && year.starts_with(['1', '2']);
    is_plausible.then_some((year.parse().ok()?, month, day.parse().ok()?))
}

/// Removes the time that spreadsheets and databases append to a date. Any time but midnight is
/// invalid, because it suggests that the date was converted to another zone.
fn without_midnight(text: &str) -> Option<&str> {
    let Some(colon) = text.find(':') else {
        return Some(text);
    };
    let date = text[..colon].trim_end_matches(|c: char| c.is_ascii_digit());
    let time = text[date.len()..].split(['+', '-']).next()?;
    let time = match time.strip_suffix("am") {
        Some(time) => time.strip_prefix("12")?,
        None => time,
    };
    (time.chars().all(|c| "0:. z".contains(c))).then_some(date)
}

/// Converts full-width characters to ASCII, and letters to lower case.
fn to_ascii(text: &str) -> String {
    let narrow = |c: char| match c {
        '！'..='～' => char::from((u32::from(c) - 0xfee0) as u8),
        _ => c,
    };
    (text.trim().chars().map(|c| narrow(c).to_ascii_lowercase())).collect()
}

fn runs(text: &str, belongs: fn(&char) -> bool) -> Vec<&str> {
    let parts = text.split(|c| !belongs(&c));
    parts.filter(|part| !part.is_empty()).collect()
}

fn abbreviates(word: &str, name: &str) -> bool {
    word.len() >= 3 && name.starts_with(word)
}

fn month(word: &str) -> Option<i8> {
    let index = MONTHS.iter().position(|name| abbreviates(word, name))?;
    Some(index as i8 + 1)
}
