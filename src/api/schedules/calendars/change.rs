//! The difference between two versions of a calendar.

use std::fmt;

use super::dto::{CalendarDto, FreezeDto};
use super::edit::day_set;

/// An item that only one of two calendars has. Displays as `+ dates 2027-01-01`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CalendarChange {
    pub is_added: bool,
    /// The name of the JSON field.
    pub field: &'static str,
    pub item: String,
}

impl fmt::Display for CalendarChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_added { '+' } else { '-' };
        write!(f, "{sign} {} {}", self.field, self.item)
    }
}

impl CalendarDto {
    /// Lists what was removed from each field of `old`, and what was added.
    pub fn changes_from(&self, old: &CalendarDto) -> Vec<CalendarChange> {
        let mut changes = Vec::new();
        for ((field, removed), (_, added)) in old
            .items_not_in(self)
            .into_iter()
            .zip(self.items_not_in(old))
        {
            for (is_added, items) in [(false, removed), (true, added)] {
                let change = |item| CalendarChange {
                    is_added,
                    field,
                    item,
                };
                changes.extend(items.into_iter().map(change));
            }
        }
        changes
    }

    fn items_not_in(&self, other: &CalendarDto) -> [(&'static str, Vec<String>); 9] {
        let days = |own: &[String], others: &[String]| {
            let only = day_set(own).without(&day_set(others));
            Vec::from_iter(only.ranges().iter().map(ToString::to_string))
        };
        let texts = |items: fn(&CalendarDto) -> Vec<String>| {
            let others = items(other);
            Vec::from_iter(
                items(self)
                    .into_iter()
                    .filter(|item| !others.contains(item)),
            )
        };
        [
            ("dates", days(&self.dates, &other.dates)),
            (
                "freezes",
                texts(|all| all.freezes.iter().map(freeze_text).collect()),
            ),
            ("hours", texts(|all| all.hours.clone())),
            (
                "names",
                texts(|all| {
                    all.names
                        .iter()
                        .map(|(days, name)| format!("{days} {name}"))
                        .collect()
                }),
            ),
            ("note", texts(|all| Vec::from_iter(all.note.clone()))),
            (
                "valid_until",
                texts(|all| Vec::from_iter(all.valid_until.clone())),
            ),
            ("weekdays", texts(|all| all.weekdays.clone())),
            (
                "working_days",
                days(&self.working_days, &other.working_days),
            ),
            ("zone", texts(|all| Vec::from_iter(all.zone.clone()))),
        ]
    }
}

fn freeze_text(freeze: &FreezeDto) -> String {
    serde_json::to_string(freeze).unwrap_or_default()
}
