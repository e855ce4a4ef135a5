//! Recognises the words with which holiday files tell days off from make-up working days.
//!
//! Such a word counts only as a label of the entry's own day. In free text it may be negated or
//! refer to another day, and text that cannot be told apart is rejected.

use super::error::HolidayError;
use super::text::clip;
use crate::calendar::DayRange;

const WORKING_PHRASES: [&str; 15] = [
    "班",
    "补班",
    "補班",
    "上班",
    "调班",
    "工作日",
    "出勤日",
    "working day",
    "work day",
    "workday",
    "working saturday",
    "working sunday",
    "working weekend",
    "arbeitstag",
    "munkanap",
];
/// How many uses of a phrase in one text are examined, because each rereads the whole text.
const USES_MAX: usize = 8;
/// What may directly precede a working phrase in a label: a qualifier or the name of a holiday.
const LABEL_PREFIXES: &str = "调休|調休|调整|調整|补行|補行|正常|照常|振替|节|節|节前|假期|假日|月日|元旦|清明|五一|\
    端午|中秋|国庆|國慶|make up|makeup|special|extra|additional|adjusted|compensatory|substitute|\
    áthelyezett";
const NEGATING_PREFIXES: &str = "不|非|无|無|不用|不需|不需要|不必|不是|无需|无须|無需|没有|停止|暂停|\
    non|no|not|not a|isn't a|kein";
const OTHER_DAY_PREFIXES: &str = "下一个|下个|前一个|次日|翌日|next|following|previous|preceding";
const OFF_PHRASES: [&str; 3] = ["放假", "假期", "休息"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DayMark {
    Working,
    /// Marked 休. A file that uses this mark has it on every day off.
    Off,
    /// Described as time off in words.
    Vacation,
    None,
}

/// How a text uses a working phrase.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    Label,
    Negated,
    OtherDay,
    Unclear,
}

/// Classifies an event's title, a table cell or a heading. `days` are those of its event or row.
///
/// # Errors
/// Fails if the text can mean either kind of day.
pub fn classify(text: &str, days: Option<DayRange>) -> Result<DayMark, HolidayError> {
    let lower = normalise(text);
    let usages = usages(&lower, days);
    let has = |usage: Usage| usages.contains(&usage);
    let is_label = has(Usage::Label) && !has(Usage::Negated);
    let is_unclear = has(Usage::Label) || has(Usage::Unclear);
    let is_time_off = has(Usage::Negated) || OFF_PHRASES.iter().any(|off| lower.contains(off));
    Ok(if has_word(&lower, "休") {
        DayMark::Off
    } else if is_label {
        DayMark::Working
    } else if is_unclear || (!is_time_off && lower.contains("调休")) {
        return Err(HolidayError::UnclearText(clip(text)));
    } else if is_time_off {
        DayMark::Vacation
    } else {
        DayMark::None
    })
}

/// Returns whether `text` has a working phrase, in any sense.
pub fn mentions_work(text: &str) -> bool {
    !usages(&normalise(text), None).is_empty()
}

fn normalise(text: &str) -> String {
    let lower = text
        .to_lowercase()
        .replace(" - ", ",")
        .replace(['-', '_'], " ");
    lower.replace("nonwork", "non work")
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric())
        .any(|w| w == word)
}

fn usages(text: &str, days: Option<DayRange>) -> Vec<Usage> {
    let mut usages = Vec::new();
    for phrase in WORKING_PHRASES {
        for (at, _) in text.match_indices(phrase).take(USES_MAX) {
            let before = &text[..at];
            let after = &text[at + phrase.len()..];
            let is_inside_word = match phrase {
                "班" => {
                    before.ends_with(char::is_alphanumeric)
                        || after.starts_with(char::is_alphanumeric)
                }
                _ => phrase.is_ascii() && before.ends_with(|c: char| c.is_ascii_alphabetic()),
            };
            if !is_inside_word {
                usages.push(usage(before, phrase, after, days));
            }
        }
    }
    usages
}

fn usage(before: &str, phrase: &str, after: &str, days: Option<DayRange>) -> Usage {
    let follows = |prefixes: &str| {
        let mut rests = prefixes
            .split('|')
            .filter_map(|prefix| before.trim_end().strip_suffix(prefix));
        rests.any(|rest| !rest.ends_with(|c: char| c.is_ascii_alphabetic()))
    };
    let is_own = |(month, day): (Option<i8>, i8)| {
        let mut ends = days.into_iter().flat_map(|days| [days.first, days.last]);
        ends.any(|end| end.day() == day && month.is_none_or(|month| month == end.month()))
    };
    let named = last_named_day(before);
    if follows(NEGATING_PREFIXES) {
        return Usage::Negated;
    }
    if follows(OTHER_DAY_PREFIXES) || named.is_some_and(|day| !is_own(day)) {
        return Usage::OtherDay;
    }
    // A space ends a label only in scripts that do not separate words with it.
    let (left, right) = if phrase.is_ascii() {
        (before.trim_end(), after.trim_start())
    } else {
        (before, after.trim_start_matches('日'))
    };
    let starts_label = !left.ends_with(char::is_alphanumeric)
        || named.is_some()
        || follows(LABEL_PREFIXES)
        || (phrase.starts_with(['补', '補']) && follows("前|后|後"));
    let ends_label = !right.starts_with(char::is_alphanumeric) || right.starts_with("for ");
    let may_name_other_day = match named {
        Some(_) => !days.is_some_and(DayRange::is_single_day),
        None => {
            has_day_number(before)
                || ["周", "星期", "初"]
                    .iter()
                    .any(|word| before.contains(word))
        }
    };
    let may_be_remark = may_name_other_day
        || has_day_number(after)
        || [before, after].iter().any(|part| {
            part.contains("放假") || ["no", "not", "否"].iter().any(|word| has_word(part, word))
        });
    if phrase == "班" || (starts_label && ends_label && !may_be_remark) {
        Usage::Label
    } else {
        Usage::Unclear
    }
}

/// Returns the month and day of the last date in `text` that is written like 10月9日 or 9号.
fn last_named_day(text: &str) -> Option<(Option<i8>, i8)> {
    text.rmatch_indices(['日', '号', '號']).find_map(|(at, _)| {
        let (rest, day) = split_final_number(&text[..at])?;
        let month = rest.strip_suffix('月').and_then(split_final_number);
        Some((month.map(|(_, month)| month), day))
    })
}

fn split_final_number(text: &str) -> Option<(&str, i8)> {
    let rest = text.trim_end_matches(|c: char| c.is_ascii_digit());
    Some((rest, text[rest.len()..].parse().ok()?))
}

/// Returns whether `text` has a number that is neither a year nor a count of days.
fn has_day_number(text: &str) -> bool {
    text.split_inclusive(|c: char| !c.is_numeric()).any(|part| {
        let digits = part.chars().filter(|c| c.is_numeric()).count();
        matches!(digits, 1 | 2) && !part.ends_with('天')
    })
}
