//! What was read from a holiday file, and what was left out.

use std::collections::BTreeMap;
use std::fmt;

use super::text::clip;
use crate::calendar::{DayRange, DaySet};

/// The contents of a holiday file. Entries are in the order of the file, and may overlap.
#[derive(Clone, Debug, Default)]
pub struct Holidays {
    pub entries: Vec<Entry>,
    pub left_out: Vec<LeftOut>,
    /// How the file was read, where that took a guess.
    pub notes: Vec<String>,
    /// Signs that the entries are not what the user wants.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub days: DayRange,
    /// Empty, or valid as the name of a day.
    pub title: String,
    pub kind: DayKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DayKind {
    Off,
    Working,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    pub days: DayRange,
    pub title: String,
    pub reason: Reason,
}

/// Why an entry of a file is not imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Observance,
    /// The file marks its days off, and this entry has no mark.
    Unmarked,
    PartOfDay,
    Shortened,
    /// The entry has no mark, and falls on a make-up working day.
    OnWorkingDay,
    Cancelled,
    /// A column says that this is not a holiday, which does not make it a working day.
    NotHoliday,
    /// A working day of the normal week, in a table that lists every day.
    RegularWorkingDay,
    Excluded,
    NotIncluded,
    OtherRegion,
    TooEarly,
}

/// The entries that have the same title and outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TitleGroup {
    pub title: String,
    /// What the entries are imported as, or why they are not.
    pub outcome: Result<DayKind, Reason>,
    pub days: DaySet,
}

impl Holidays {
    pub fn days(&self, kind: DayKind) -> DaySet {
        let entries = self.entries.iter().filter(|entry| entry.kind == kind);
        entries.map(|entry| entry.days).collect()
    }

    /// Returns the days that are left out for `reason`.
    pub fn days_left_out(&self, reason: Reason) -> DaySet {
        let entries = self.left_out.iter().filter(|entry| entry.reason == reason);
        entries.map(|entry| entry.days).collect()
    }

    /// Returns a name for each titled entry. Entries for the same days share a name, as do
    /// consecutive days with the same title.
    pub fn names(&self) -> BTreeMap<DayRange, String> {
        let mut titles = BTreeMap::<DayRange, String>::new();
        for entry in self.entries.iter().filter(|entry| !entry.title.is_empty()) {
            let name = titles.entry(entry.days).or_default();
            if name.is_empty() {
                name.clone_from(&entry.title);
            } else if !name.contains(&entry.title) {
                *name = clip(&format!("{name} / {}", entry.title));
            }
        }
        let mut names = Vec::from_iter(titles);
        names.dedup_by(|(next, next_name), (kept, name)| {
            let continues = !next.is_yearly && kept.last.tomorrow().ok() == Some(next.first);
            let merges = continues && name == next_name;
            if merges {
                kept.last = next.last;
            }
            merges
        });
        names.into_iter().collect()
    }

    /// Summarises the file for review: first the days off, then the working days, then the rest.
    /// Entries of other regions or before `since` are not told apart by title.
    pub fn by_title(&self) -> Vec<TitleGroup> {
        let imported =
            (self.entries.iter()).map(|entry| (Ok(entry.kind), &*entry.title, entry.days));
        let left_out = self.left_out.iter().map(|entry| {
            let is_unwanted = matches!(entry.reason, Reason::OtherRegion | Reason::TooEarly);
            let title = if is_unwanted { "" } else { &*entry.title };
            (Err(entry.reason), title, entry.days)
        });
        let mut groups = BTreeMap::<_, Vec<DayRange>>::new();
        for (outcome, title, days) in imported.chain(left_out) {
            groups.entry((outcome, title)).or_default().push(days);
        }
        let group = |((outcome, title), days): ((_, &str), _)| TitleGroup {
            title: title.to_owned(),
            outcome,
            days: DaySet::from_iter(days),
        };
        let mut groups = Vec::from_iter(groups.into_iter().map(group));
        groups.sort_by_key(|group| (group.outcome, group.days.ranges().first().copied()));
        groups
    }
}

impl fmt::Display for DayKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DayKind::Off => "day off",
            DayKind::Working => "working day",
        })
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::Observance => "observance",
            Reason::Unmarked => "not marked as a day off",
            Reason::PartOfDay => "only part of a day",
            Reason::Shortened => "shortened working day",
            Reason::OnWorkingDay => "on a working day",
            Reason::Cancelled => "cancelled",
            Reason::NotHoliday => "not a holiday",
            Reason::RegularWorkingDay => "regular working day",
            Reason::Excluded => "matches --exclude",
            Reason::NotIncluded => "does not match --include",
            Reason::OtherRegion => "other region",
            Reason::TooEarly => "before --since",
        })
    }
}
