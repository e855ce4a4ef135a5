//! Changes part of a calendar and keeps the rest, for the clients of the API.

use jiff::civil::Date;
use std::collections::BTreeMap;

use super::dto::CalendarDto;
use crate::calendar::{Calendar, DayNames, DayRange, DaySet, PlanError, name_on};
use crate::holidays::{DayKind, Holidays, Reason};
use crate::model::limits::{CALENDAR_BYTES_MAX, DAY_NAMES_MAX};

/// The names of an import are left out, because the calendar would exceed a limit with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the names of the days were left out, because a calendar holds at most {DAY_NAMES_MAX} names \
     and {CALENDAR_BYTES_MAX} bytes; --since leaves out earlier years"
)]
pub struct NamesLeftOut;

impl CalendarDto {
    /// Returns the name of a day, such as `New Year's Day`.
    pub fn name_on(&self, date: Date) -> Option<&str> {
        name_on(&self.names, date)
    }

    /// Checks the calendar as a write does, apart from its size.
    pub fn validate(&self) -> Result<(), PlanError> {
        let (spec, extras) = self.clone().normalised().into_parts();
        Calendar::with_extras(&spec, &extras).map(drop)
    }

    /// Returns whether the calendar is within the limits on its size and on the number of names.
    pub fn fits(&self) -> bool {
        self.names.len() <= DAY_NAMES_MAX && self.stored_bytes() <= CALENDAR_BYTES_MAX
    }

    /// Adds the days and titles of holiday files, of which later ones override earlier ones. With
    /// `replace`, they take the place of the calendar's dates, working days and names.
    ///
    /// Returns a note for the user if the names do not fit.
    #[must_use]
    pub fn import(&mut self, files: &[Holidays], replace: bool) -> Option<NamesLeftOut> {
        if replace {
            self.dates.clear();
            self.working_days.clear();
            self.names.clear();
            self.valid_until = None;
        }
        let before = self.clone();
        let mut last = None;
        for file in files {
            let days_off = file.days(DayKind::Off);
            let working = file.days(DayKind::Working);
            let regular = file.days_left_out(Reason::RegularWorkingDay);
            self.change_days([&regular, &DaySet::default()], [&DaySet::default(); 2]);
            self.add_days(&days_off, &working);
            self.add_names(file.names());
            last = last.max(days_off.last_dated()).max(working.last_dated());
        }
        // Holidays are published by the year. A list that ends in January only spills into that year.
        let complete_until = last.filter(|day| day.month() > 1);
        let complete_until = complete_until.map(|day| day.last_of_year().to_string());
        self.valid_until = self.valid_until.take().max(complete_until);
        if self.names.is_empty() || self.fits() {
            return None;
        }
        self.inherit_names(&before);
        if !self.fits() {
            self.names.clear();
        }
        Some(NamesLeftOut)
    }

    /// Adds days off and working days. Each is removed from the other list, so that it takes effect.
    pub fn add_days(&mut self, days_off: &DaySet, working: &DaySet) {
        self.change_days([working, days_off], [days_off, working]);
    }

    /// Removes days from both lists, with their names.
    pub fn remove_days(&mut self, days: &DaySet) {
        self.change_days([days; 2], [&DaySet::default(); 2]);
        self.names = names_without(&self.names, days);
    }

    /// Names days, in place of the names that they had.
    pub fn add_names(&mut self, names: BTreeMap<DayRange, String>) {
        self.names = names_without(&self.names, &names.keys().copied().collect());
        (self.names).extend(
            names
                .into_iter()
                .map(|(days, name)| (days.to_string(), name)),
        );
    }

    /// Takes the names of `old`, except for the days that have left its dates or working days.
    pub fn inherit_names(&mut self, old: &CalendarDto) {
        let off = day_set(&old.dates).without(&day_set(&self.dates));
        let working = day_set(&old.working_days).without(&day_set(&self.working_days));
        let gone = off.ranges().iter().chain(working.ranges()).copied();
        self.names = names_without(&old.names, &gone.collect());
    }

    /// Edits `dates` and `working_days`. Leaves a list as it was written if it still has the same
    /// days.
    fn change_days(&mut self, removed: [&DaySet; 2], added: [&DaySet; 2]) {
        let old = self.clone();
        let lists = [&mut self.dates, &mut self.working_days];
        for ((list, removed), added) in lists.into_iter().zip(removed).zip(added) {
            let days = day_set(list);
            let kept = days.without(removed);
            let new = DaySet::from_iter(kept.ranges().iter().chain(added.ranges()).copied());
            if new != days {
                *list = new.ranges().iter().map(DayRange::to_string).collect();
            }
        }
        self.inherit_names(&old);
    }
}

/// Parses the dates of a stored calendar, which are all valid.
pub(super) fn day_set(texts: &[String]) -> DaySet {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

fn names_without(names: &DayNames, removed: &DaySet) -> DayNames {
    let mut rest = DayNames::new();
    for (key, name) in names {
        let Ok(days) = key.parse::<DayRange>() else {
            rest.insert(key.clone(), name.clone());
            continue;
        };
        for part in removed.cut_from(days) {
            // What remains of a range does not displace a name that is meant for just these days.
            let part = part.to_string();
            if part == *key || !names.contains_key(&part) {
                rest.insert(part, name.clone());
            }
        }
    }
    rest
}
