//! Works out what the columns beside the dates are for, and refuses one that may change the meaning
//! of a row in an unknown way.

use std::collections::{BTreeMap, BTreeSet};

use super::dates::DateColumns;
use super::grid::Grid;
use super::headings::{Role, flag_meanings, key, role};
use crate::holidays::candidate::Meaning;
use crate::holidays::date_text::is_weekday_name;
use crate::holidays::day_marks::{DayMark, classify};
use crate::holidays::error::HolidayError;
use crate::holidays::options::HolidayOptions;
use crate::holidays::report::Holidays;
use crate::holidays::text::{fold, is_among, list};
use crate::holidays::vocabulary::{kind_meaning, parse_flag, slavic_meaning};

/// In a shorter table, any column may happen to have just two values.
const TWO_VALUED_ROWS_MIN: usize = 4;
/// In a shorter table, a column without a heading may have just two titles.
const TWO_TITLES_ROWS_MIN: usize = 20;
/// A column with up to this many different letters or digits is a code for something.
const CODES_MAX: usize = 5;
/// A value up to this long is a code, which a reader cannot check by its name.
const CODE_CHARS_MAX: usize = 3;

/// A column and the meaning of each of its values that is understood.
pub type MeaningColumn<'a> = (usize, BTreeMap<&'a str, Meaning>);

#[derive(Default)]
pub struct Columns<'a> {
    pub title: Option<usize>,
    pub regions: Vec<usize>,
    /// Those of `regions` that have a value in every row.
    pub countries: Vec<usize>,
    /// A yes/no column that says whether a row applies in every region.
    pub nationwide: Option<usize>,
    /// The column of `--kind-column`, which alone decides.
    pub mapped: Option<MeaningColumn<'a>>,
    /// Yes/no columns, in which every value must be understood.
    pub flags: Vec<MeaningColumn<'a>>,
    /// Columns that name the kind of day.
    pub kinds: Vec<MeaningColumn<'a>>,
}

/// A column that has not been identified yet.
struct Profile<'a> {
    column: usize,
    role: Role,
    /// Without the empty value.
    values: BTreeSet<&'a str>,
    has_blanks: bool,
}

impl<'a> Profile<'a> {
    fn new(grid: &'a Grid, column: usize) -> Profile<'a> {
        let mut values = BTreeSet::from_iter(grid.cells(column));
        let has_blanks = values.remove("");
        Profile {
            column,
            role: role(grid.heading(column)),
            values,
            has_blanks,
        }
    }

    fn all(&self, test: impl Fn(&str) -> bool) -> bool {
        self.values.iter().all(|value| test(value))
    }

    fn is_boolean(&self) -> bool {
        self.all(|value| parse_flag(value).is_some())
    }

    fn is_text(&self) -> bool {
        !self.is_boolean() && !self.all(|value| !value.contains(char::is_alphabetic))
    }

    /// Returns whether the values sort `rows` rows into a few classes.
    fn is_classifying(&self, rows: usize) -> bool {
        let count = self.values.len();
        let is_coded = (2..=CODES_MAX).contains(&count) && self.all(|value| value.len() == 1);
        (count == 2 && rows >= TWO_VALUED_ROWS_MIN) || (is_coded && rows >= 2 * count)
    }

    /// Returns whether the values only repeat something about the date.
    fn is_date_part(&self) -> bool {
        self.all(is_weekday_name)
            || self.all(|value| value.starts_with("星期") || value.starts_with('周'))
            || self.all(|value| is_among(&value.to_lowercase(), "weekday|weekend"))
            || self.all(|value| value.len() == 4 && value.parse::<u16>().is_ok())
    }

    fn as_flag(&self, heading: &str) -> Option<MeaningColumn<'a>> {
        let [yes, no] = flag_meanings(heading)?;
        // Taiwan's government calendar has 2 for a day off.
        let parse = |value: &str| {
            parse_flag(value).or((value == "2" && !self.values.contains("1")).then_some(true))
        };
        let read = |value: &&'a str| Some((*value, if parse(value)? { yes } else { no }));
        let mut meanings = BTreeMap::from_iter(self.values.iter().filter_map(read));
        if meanings.len() * 2 < self.values.len() {
            return None;
        }
        // In a column of ticks, a blank is a no.
        if self.all(|value| parse(value) == Some(true)) {
            meanings.insert("", no);
        }
        Some((self.column, meanings))
    }

    fn kinds(&self) -> BTreeMap<&'a str, Meaning> {
        let read = |value: &&'a str| Some((*value, read_kind(value)?));
        self.values.iter().filter_map(read).collect()
    }

    fn unclear(&self, grid: &Grid) -> HolidayError {
        let values = self
            .values
            .iter()
            .copied()
            .chain(self.has_blanks.then_some(""));
        HolidayError::UnclearColumn {
            column: grid.label(self.column),
            values: list(values),
        }
    }
}

/// Reads a cell with one kind of day or several, of which a day off prevails.
fn read_kind(value: &str) -> Option<Meaning> {
    let kinds = Vec::from_iter(value.split(',').filter_map(kind_meaning));
    let off = kinds.contains(&Meaning::Off).then_some(Meaning::Off);
    off.or(kinds.first().copied())
}

impl<'a> Columns<'a> {
    pub fn find(
        grid: &'a Grid,
        dates: &DateColumns,
        options: &HolidayOptions,
        holidays: &mut Holidays,
    ) -> Result<Columns<'a>, HolidayError> {
        let chosen =
            |name: &Option<String>| name.as_deref().map(|name| grid.find(name)).transpose();
        let region = chosen(&options.region_column)?;
        let kind = chosen(&options.kind_column)?;
        let mut columns = Columns {
            title: chosen(&options.title_column)?,
            regions: Vec::from_iter(region),
            mapped: kind
                .map(|column| map_values(grid, column, options))
                .transpose()?,
            ..Columns::default()
        };
        let mut rest = Vec::new();
        for column in (0..grid.width).filter(|column| !dates.contains(*column)) {
            let profile = Profile::new(grid, column);
            let is_chosen = [region, columns.title].contains(&Some(column));
            let is_mapped =
                kind == Some(column) && !matches!(profile.role, Role::Title(_) | Role::Remark);
            if !is_chosen && !is_mapped && !profile.values.is_empty() {
                rest.extend(columns.identify(profile, grid.heading(column)));
            }
        }
        columns.title = columns.title.or_else(|| choose_title(&rest, grid));
        rest.retain(|profile| Some(profile.column) != columns.title);
        for profile in &rest {
            columns.check(profile, grid, dates, holidays)?;
        }
        Ok(columns)
    }

    /// Records a column that is understood, and returns any other.
    fn identify(&mut self, mut profile: Profile<'a>, heading: &str) -> Option<Profile<'a>> {
        let column = profile.column;
        if let Some(flag) = profile.as_flag(heading) {
            self.flags.push(flag);
            return None;
        }
        if is_among(&key(heading), "global|nationwide") && profile.is_boolean() {
            self.nationwide = Some(column);
            return None;
        }
        if profile.is_date_part() || profile.role == Role::Timestamp {
            return None;
        }
        // Opening hours may stand beside `open` and `closed`, under any heading.
        if profile.role == Role::Unknown
            && !profile.all(|value| !value.eq_ignore_ascii_case("open"))
        {
            profile.role = Role::Kind;
        }
        let are_kinds = profile.all(|value| kind_meaning(value).is_some());
        if profile.role == Role::Kind || are_kinds {
            let kinds = profile.kinds();
            let has_others = kinds.values().any(|meaning| *meaning != Meaning::Off);
            if profile.role == Role::Kind || has_others {
                let is_understood = kinds.len() == profile.values.len();
                self.kinds.push((column, kinds));
                let is_title = matches!(profile.role, Role::Title(_));
                if is_understood && !is_title && (has_others || !profile.has_blanks) {
                    return None;
                }
            }
        }
        if profile.role == Role::Region && !profile.is_boolean() {
            self.regions.push(column);
            self.countries
                .extend((!profile.has_blanks).then_some(column));
            return None;
        }
        Some(profile)
    }

    /// Refuses or reports a column that is not understood, unless it is harmless.
    fn check(
        &self,
        profile: &Profile<'_>,
        grid: &Grid,
        dates: &DateColumns,
        holidays: &mut Holidays,
    ) -> Result<(), HolidayError> {
        let label = grid.label(profile.column);
        if profile.role == Role::Length {
            let is_cut_short = grid.rows.iter().any(|row| {
                let count = row
                    .cell(profile.column)
                    .trim_end_matches(|c: char| !c.is_numeric());
                count.parse::<u32>().is_ok_and(|count| count > 1)
                    && dates.last.is_none()
                    && dates.days(row).is_ok_and(|days| days.is_single_day())
            });
            return if is_cut_short {
                Err(HolidayError::UnclearLength(label))
            } else {
                Ok(())
            };
        }
        let count = profile.values.len() + usize::from(profile.has_blanks);
        let is_code = |value: &str| value.chars().count() <= CODE_CHARS_MAX;
        let unread = Vec::from_iter(profile.values.iter().filter(|value| !is_understood(value)));
        let is_unclear = match profile.role {
            Role::Incidental => false,
            _ if profile.is_boolean() => {
                count > 1 || (flag_is_no(profile) && key(grid.heading(profile.column)) == "value")
            }
            Role::Kind if unread.is_empty() => {
                profile.has_blanks && profile.all(|value| read_kind(value) == Some(Meaning::Off))
            }
            Role::Kind => count == 2 || (count > 2 && unread.iter().all(|value| is_code(value))),
            Role::Unknown => profile.is_classifying(grid.rows.len()) && !unread.is_empty(),
            _ => false,
        };
        if self.mapped.is_some() {
            return Ok(());
        }
        if is_unclear && self.flags.is_empty() {
            return Err(profile.unclear(grid));
        }
        if is_unclear {
            holidays
                .notes
                .push(format!("ignored column {label}; --kind-column selects it"));
        } else if profile.role == Role::Kind
            && count > 1
            && !unread.is_empty()
            && self.flags.is_empty()
        {
            holidays.warnings.push(format!(
                "read {} in column {label} as days off; to choose, pass --kind-column {label} with \
                 --off-value",
                list(unread)
            ));
        }
        Ok(())
    }
}

fn flag_is_no(profile: &Profile<'_>) -> bool {
    profile.all(|value| parse_flag(value) == Some(false))
}

/// Returns whether a value says what kind of day its row is, as a kind or as free text.
fn is_understood(value: &str) -> bool {
    read_kind(value).is_some()
        || slavic_meaning(value).is_some()
        || classify(value, None) != Ok(DayMark::None)
}

/// Prefers a known heading, and then the text with the most different values.
fn choose_title(profiles: &[Profile<'_>], grid: &Grid) -> Option<usize> {
    let rows = grid.rows.len();
    let rank = |profile: &Profile<'_>| {
        let may_be_two_titles = ["", "value"].contains(&grid.heading(profile.column))
            && rows < TWO_TITLES_ROWS_MIN
            && !profile.all(|value| value.len() == 1);
        let rank = match profile.role {
            Role::Title(rank) => (0, rank),
            Role::Unknown if profile.is_classifying(rows) && !may_be_two_titles => return None,
            Role::Unknown | Role::Remark => (1, usize::MAX - profile.values.len()),
            _ => return None,
        };
        profile.is_text().then_some((rank, profile.column))
    };
    profiles
        .iter()
        .filter_map(rank)
        .min()
        .map(|(_, column)| column)
}

/// Applies `--off-value` and `--working-value` to the values of a column.
fn map_values<'a>(
    grid: &'a Grid,
    column: usize,
    options: &HolidayOptions,
) -> Result<MeaningColumn<'a>, HolidayError> {
    let values = BTreeSet::from_iter(grid.cells(column));
    let mut by_item = BTreeMap::<String, Vec<&str>>::new();
    for value in &values {
        // A cell may list several kinds.
        for item in BTreeSet::from_iter(value.split(',').chain([*value])) {
            by_item.entry(fold(item.trim())).or_default().push(value);
        }
    }
    let mut meanings = BTreeMap::new();
    for (flag, wanted, meaning) in [
        ("--working-value", &options.working_values, Meaning::Working),
        ("--off-value", &options.off_values, Meaning::Off),
    ] {
        let found = wanted
            .iter()
            .filter_map(|item| by_item.get(&fold(item.trim())));
        meanings.extend(found.clone().flatten().map(|value| (*value, meaning)));
        // Some years have no working days, but a file without a day off is a misspelt value.
        if meaning == Meaning::Off && !wanted.is_empty() && found.count() == 0 {
            let problem = format!("column {} has only {}", grid.label(column), list(&values));
            return Err(HolidayError::InvalidOption { flag, problem });
        }
    }
    Ok((column, meanings))
}
