//! Recognises the headings of columns and the keys of JSON objects. Each list has lower-case
//! headings without separators, separated by `|`.

use crate::holidays::candidate::Meaning;
use crate::holidays::text::{is_among, words};
use crate::holidays::vocabulary::kind_meaning;

/// In order of preference.
const TITLES: &str = "name|title|summary|subject|holidayname|nameen|localname|datename|occasion|\
    event|label|holiday|holidays|feiertag|bezeichnung|nom|nombre|nome|naam|feriado|festivo|\
    festividad|名称|名稱|节日|節日|название|праздник";
const REMARKS: &str = "description|descripcion|descripción|descrição|beschreibung|note|notes|remark|\
    remarks|comment|comments|reason|details|information|hinweis|备注|備註|说明|описание";
const REGIONS: &str = "region|regions|regioncode|state|states|country|countries|countrycode|county|\
    counties|province|provinces|division|subdivision|subdivisions|jurisdiction|territory|location|\
    locations|locale|city|office|market|exchange|calendar|canton|kanton|bundesland|land|uf|estado|\
    municipio|provincia|comunidad|ccaa|pais|país|地区|国家|省份|регион|страна";
const KINDS: &str =
    "type|types|kind|category|categories|status|typ|art|tipo|类型|類型|类别|状态|тип";
/// When a record was made, which is not a holiday.
const TIMESTAMPS: &str = "created|updated|modified|generated|published|timestamp|dtstamp";
/// Columns that do not change whether a listed day is off.
const INCIDENTAL: &str = "id|uid|index|no|nr|row|year|month|day|week|quarter|weekday|weekdaynum|\
    dayname|dayofweek|dow|wochentag|星期|曜日|weekend|bunting|fixed|fixeddate|movable|recurring|\
    substitute|substituteholiday|tentative|paid|launchyear|rule|source|url|color|colour|\
    language|global|nationwide|regionalscope";
const LENGTHS: &str = "days|duration|length|numberofdays|天数|放假天数";
const ENDS: &str = "end|dtend|to|until|through|last|bis|ende|结束|截止|終了";
const YEARS: &str = "year|jahr|año|ano|année|年|年份|год";
const MONTHS: &str = "month|monat|mes|mês|mois|月|месяц";
const DAYS: &str = "day|tag|día|dia|jour|日|день";
/// Yes/no columns whose "no" does not say that people work.
const HOLIDAY_FLAGS: &str = "holiday|publicholiday|bankholiday|nationalholiday|federalholiday|\
    feiertag|feriado|festivo|férié|ferie|祝日|节假日|假日|공휴일|праздник";
const OFF_FLAGS: &str = "offday|dayoff|off|closed|nonworkingday|nonworking|放假|休息|выходной";
const WORKING_FLAGS: &str = "workday|workingday|working|businessday|tradingday|open|arbeitstag|\
    上班|工作日|交易日|営業日";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// With its rank, of which the lowest is preferred.
    Title(usize),
    Remark,
    Region,
    Kind,
    Timestamp,
    Incidental,
    Length,
    Unknown,
}

/// Returns a heading without separators, and without the words that only make it a question.
pub fn key(heading: &str) -> String {
    let mut words = words(heading);
    words.retain(|word| !is_among(word, "is|ist|flag"));
    words.concat().trim_start_matches("是否").to_owned()
}

pub fn role(heading: &str) -> Role {
    // The JSON field `country.name` is about the country.
    let outer = key(heading.split('.').next().unwrap_or_default());
    let words = words(heading);
    let ends_with = |list| words.last().is_some_and(|word| is_among(word, list));
    if let Some(rank) = TITLES.split('|').position(|title| title == outer) {
        Role::Title(rank)
    } else if is_among(&outer, REMARKS) {
        Role::Remark
    } else if is_among(&outer, INCIDENTAL) {
        Role::Incidental
    } else if is_among(&outer, LENGTHS) {
        Role::Length
    } else if words.iter().any(|word| is_among(word, TIMESTAMPS)) {
        Role::Timestamp
    } else if ends_with(KINDS) {
        Role::Kind
    } else if is_among(&outer, REGIONS) || is_region_attribute(&words) {
        Role::Region
    } else if outer.starts_with("name") || outer.ends_with("name") || outer.ends_with("名称") {
        Role::Title(usize::MAX)
    } else {
        Role::Unknown
    }
}

/// Recognises headings such as `province_id` and `countryNameEn`.
fn is_region_attribute(words: &[String]) -> bool {
    let is_attribute = |word: &String| is_among(word, "id|code|iso|abbr|name|en");
    matches!(words, [first, rest @ ..] if is_among(first, REGIONS) && rest.iter().all(is_attribute))
}

fn find(headings: &[String], names: &str) -> Option<usize> {
    (headings.iter()).position(|heading| is_among(&key(heading), names))
}

pub fn year_column(headings: &[String]) -> Option<usize> {
    find(headings, YEARS)
}

/// Returns the columns for the year, the month and the day.
pub fn date_parts(headings: &[String]) -> Option<[usize; 3]> {
    Some([
        year_column(headings)?,
        find(headings, MONTHS)?,
        find(headings, DAYS)?,
    ])
}

/// Returns whether a column holds the end of a range.
pub fn is_end(heading: &str) -> bool {
    words(heading).iter().any(|word| {
        is_among(
            word.trim_end_matches("date").trim_end_matches(['日', '期']),
            ENDS,
        )
    })
}

/// Returns what yes and no mean in a column.
pub fn flag_meanings(heading: &str) -> Option<[Meaning; 2]> {
    let key = key(heading);
    let is_in = |list| is_among(&key, list) || is_among(key.trim_start_matches("is"), list);
    if is_in(HOLIDAY_FLAGS) {
        Some([Meaning::Off, Meaning::NotHoliday])
    } else if is_in(OFF_FLAGS) {
        Some([Meaning::Off, Meaning::Working])
    } else {
        is_in(WORKING_FLAGS).then_some([Meaning::Working, Meaning::Off])
    }
}

/// What the key of a JSON list says about its entries.
pub enum ListKey {
    Neutral,
    Year,
    Kind(Meaning),
    /// Perhaps a region.
    Other,
}

pub fn list_key(key: &str) -> ListKey {
    let neutral = "holiday|holidays|public|national|day|days|date|dates|off|in|lieu|event|events|\
        data|item|items|result|results|response|body|list|details|names|entries|records|year|years|\
        months|value|calendar|vcalendar|vevent|state|states|regions|countries|feiertage";
    let is_number = key.bytes().all(|byte| byte.is_ascii_digit());
    if is_number && key.len() == 4 {
        ListKey::Year
    } else if words(key).iter().all(|word| is_among(word, neutral)) {
        ListKey::Neutral
    } else {
        // Lists such as `bank_holidays` and `weekends` are not merged without being asked for.
        let meaning = kind_meaning(key).filter(|meaning| *meaning != Meaning::Off);
        meaning.map_or(ListKey::Other, ListKey::Kind)
    }
}
