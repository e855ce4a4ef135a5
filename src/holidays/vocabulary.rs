//! The words with which holiday files say what kind of day an entry is, other than the labels of
//! make-up working days in `day_marks`. Each list has items in lower case, separated by `|`.

use jiff::civil::Weekday;

use super::candidate::{Meaning, single_date};
use super::error::HolidayError;
use super::text::{clip, fold, is_among, words};
use crate::calendar::DayRange;

const SHORTENED: &str = "сокращенн|предпраздничн|скарочан|скорочен|shortened|short working day|\
    short workday|preholiday";
const PART_OF_DAY: &str = "half day|halfday|half holiday|early clos|closes early|partial day|\
    halbtag|halber tag|halber feiertag|demi journée|medio día|meio período|yarım gün|半日|半天";
const DENIALS: &str = "not a public holiday|not a holiday|not a bank holiday|not a day off|\
    not a federal holiday|not a national holiday|not an official holiday|not observed|\
    kein feiertag|kein gesetzlicher feiertag|non férié|不放假";
/// What suggests, in a description, that not everybody has the day off.
const RESERVATIONS: &str = "regional holiday|regionaler feiertag|nicht generell arbeitsfrei|\
    only observed in|observed only in|only in |nur in |optional holiday|restricted holiday|\
    ponto facultativo";
/// Days that are a public holiday nowhere.
const OBSERVANCES: &str = "valentine|valentinstag|saint valentin|san valentín|святого валентина|\
    halloween|хэллоуин|groundhog day|april fool|daylight saving|sommerzeit|black friday|\
    cyber monday|情人节|情人節|愚人节|万圣节|万圣夜|バレンタイン|ハロウィン";
/// Days that are a public holiday in a few countries, where they are not tied to a Sunday.
const SUNDAY_OBSERVANCES: &str = "mothers day|fathers day|mothering sunday|muttertag|vatertag|\
    fête des mères|fête des pères|母亲节|父亲节|母親節|母の日|父の日";
const CLOSURE_WORDS: &str = "break|holiday|holidays|closed|closure|vacation|off";

const SLAVIC_OFF: &str = "выходн|нерабоч|не рабоч|выхадн|непрацоўн|вихідн|неробоч";
const SLAVIC_WORKING: &str = "рабочий день|рабочая суббота|рабочее воскресенье|рабочий выходной|\
    рабочы дзень|рабочая субота|працоўны дзень|працоўная субота|робочий день|робоча субота";

const WORK_WORDS: &str = "work|working|workday|workdays|workingday|workingdays|business|\
    businessday|trading|tradingday|open|arbeitstag|werktag|geöffnet|offen|ouvert|ouvré|abierto|\
    laborable|班|补班|補班|上班|调休上班|工作日|交易日|営業日|рабочий";
const OFF_WORDS: &str = "holiday|holidays|publicholiday|public|national|bank|federal|statutory|\
    legal|official|gazetted|closed|closure|off|offday|dayoff|weekend|weekends|nonworking|\
    feiertag|feiertage|gesetzlich|gesetzlicher|geschlossen|feriado|feriados|festivo|festivos|\
    nacional|cerrado|férié|fermé|休|放假|休息|休息日|假期|假日|节假日|法定节假日|法定假日|周末|休市|\
    祝日|休日|공휴일|выходной|нерабочий|праздник|праздничный";
const OBSERVANCE_WORDS: &str = "observance|observances|optional|restricted|season|commemoration|\
    gedenktag|facultativo|节气";
const NEGATIONS: &str = "no|non|not";
/// Words that change nothing about a kind of day.
const QUALIFIERS: &str = "a|is|day|days|date|dates|full|regular|special|extra|additional|adjusted|\
    transfer|transferred|compensatory|make|up|makeup|substitute|observed|in|lieu|company|market|\
    день|jour|día";

fn phrase_text(text: &str) -> String {
    fold(text).replace(['-', '_'], " ").replace('\'', "")
}

fn mentions(phrase_text: &str, phrases: &str) -> bool {
    (phrases.split('|')).any(|phrase| phrase_text.contains(phrase))
}

/// Returns what a title says about its day.
pub fn title_meaning(title: &str) -> Option<Result<Meaning, HolidayError>> {
    let text = phrase_text(title);
    let meanings = [
        (SHORTENED, Meaning::Shortened),
        (PART_OF_DAY, Meaning::PartOfDay),
        (DENIALS, Meaning::Observance),
    ];
    let found = (meanings.into_iter()).find(|(phrases, _)| mentions(&text, phrases));
    (found.map(|(_, meaning)| Ok(meaning))).or_else(|| slavic_meaning(title))
}

/// Returns whether a title says that its day is not a holiday.
pub fn is_denied(title: &str) -> bool {
    mentions(&phrase_text(title), DENIALS)
}

/// Google's holiday calendars explain in the description, in any language, how to hide an
/// observance: "… Google Calendar Settings > Holidays in …".
pub fn is_google_observance(description: &str) -> bool {
    description.contains("Google") && description.contains(" > ")
}

/// Reads Russian, Belarusian or Ukrainian. The text for a moved day often mentions both kinds of
/// day, and the entry's own comes first.
pub fn slavic_meaning(original: &str) -> Option<Result<Meaning, HolidayError>> {
    if original.is_ascii() {
        return None;
    }
    let text = phrase_text(original);
    let first = |phrases: &str| phrases.split('|').filter_map(|item| text.find(item)).min();
    let unclear = || Err(HolidayError::UnclearText(clip(original)));
    let off = first(SLAVIC_OFF);
    let working = first(SLAVIC_WORKING).filter(|at| off.is_none_or(|off| *at < off));
    match (working, off) {
        (Some(at), _) => {
            let (before, label) = text.split_at(at);
            let is_label = !before.trim_end().ends_with(char::is_alphabetic);
            let is_moved_away = mentions(label, "перенесен на|переносится на|перенос на");
            Some(if is_label && !is_moved_away {
                Ok(Meaning::Working)
            } else {
                unclear()
            })
        }
        (None, Some(_)) => Some(Ok(Meaning::Off)),
        (None, None) => {
            let moves_work = text.contains("перен") && mentions(&text, "рабоч|робоч");
            moves_work.then(unclear)
        }
    }
}

/// Returns whether a title or description casts doubt on a day off. It may be about another day or
/// place, so it decides nothing.
pub fn casts_doubt(text: &str) -> bool {
    let phrase_text = phrase_text(text);
    let lists = [SHORTENED, PART_OF_DAY, DENIALS, RESERVATIONS];
    lists.iter().any(|list| mentions(&phrase_text, list)) || ends_with_region_codes(text)
}

/// Recognises `Epiphany (BW, BY & ST)`.
fn ends_with_region_codes(text: &str) -> bool {
    let inner = text
        .strip_suffix(')')
        .and_then(|text| text.rsplit_once('('));
    let is_code = |code: &str| {
        matches!(code.len(), 2 | 3) && code.bytes().all(|byte| byte.is_ascii_uppercase())
    };
    inner.is_some_and(|(_, codes)| codes.split([',', '&', '/']).map(str::trim).all(is_code))
}

/// Returns whether `title` is a well-known day on which people work.
pub fn is_known_observance(title: &str, days: &[DayRange]) -> bool {
    let text = phrase_text(title);
    let is_sunday =
        |days: &DayRange| single_date(*days).is_some_and(|date| date.weekday() == Weekday::Sunday);
    let is_named = mentions(&text, OBSERVANCES)
        || (mentions(&text, SUNDAY_OBSERVANCES) && days.iter().all(is_sunday));
    // A title such as `Shrove Tuesday / Valentine's Day` also names something else.
    is_named
        && !text.contains(['/', '&', ';', '、'])
        && days.iter().all(|days| days.is_single_day())
        && !words(title)
            .iter()
            .any(|word| is_among(word, CLOSURE_WORDS))
}

/// Reads a text that is nothing but a kind of day, such as `public_holiday`, `closed` or
/// `transferWorkday`.
pub fn kind_meaning(text: &str) -> Option<Meaning> {
    let words = words(text);
    let phrase = fold(&words.join(" "));
    let has = |list| words.iter().any(|word| is_among(word, list));
    let lists = [
        WORK_WORDS,
        OFF_WORDS,
        OBSERVANCE_WORDS,
        NEGATIONS,
        QUALIFIERS,
    ];
    let is_known = |word: &String| lists.iter().any(|list| is_among(word, list));
    let is_only =
        |phrases: &str| words.len() <= 3 && phrases.split('|').any(|item| phrase.starts_with(item));
    if is_among(&phrase, "cancelled|canceled") {
        return Some(Meaning::Cancelled);
    }
    if is_only(SHORTENED) {
        return Some(Meaning::Shortened);
    }
    if is_only(PART_OF_DAY) {
        return Some(Meaning::PartOfDay);
    }
    if !words.iter().all(is_known) {
        return None;
    }
    if has(OBSERVANCE_WORDS) {
        return Some(Meaning::Observance);
    }
    match (has(WORK_WORDS), has(OFF_WORDS), has(NEGATIONS)) {
        (true, _, true) | (false, true, false) => Some(Meaning::Off),
        (true, false, false) => Some(Meaning::Working),
        (false, true, true) => Some(Meaning::NotHoliday),
        (true, true, false) if has("trading|business") && has("holiday|holidays") => {
            Some(Meaning::Off)
        }
        (true, true, false) if has("weekend|weekends") => Some(Meaning::Working),
        _ => None,
    }
}

/// Reads a yes/no cell.
pub fn parse_flag(text: &str) -> Option<bool> {
    let text = text.to_lowercase();
    if is_among(
        &text,
        "true|t|yes|y|1|1.0|x|✓|✔|是|ja|wahr|oui|vrai|sí|si|sim|да",
    ) {
        return Some(true);
    }
    is_among(&text, "false|f|no|n|0|0.0|否|nein|falsch|non|faux|não|нет").then_some(false)
}
