//! Compares the occurrences of two plans (a schedule's timing rules), or of one plan under two
//! versions of the time-zone database.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::iter::Peekable;

use super::plan::Plan;
use super::time_zone::tz_version;
use crate::model::Time;
use crate::model::limits::{OCCURRENCES_ENUMERATED_MAX, OCCURRENCES_LISTED_MAX};

/// How the occurrences of two plans (a schedule's timing rules) differ within a time range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub from: Time,
    /// The exclusive end of the compared range. Earlier than requested if the comparison stopped at
    /// its limit on the number of occurrences.
    pub until: Time,
    /// The number of occurrences that the old and the new timing rules have in common.
    pub same: u64,
    /// The first few occurrences that only the old timing rules have.
    pub only_old: Vec<Time>,
    /// The total number of occurrences that only the old plan has.
    pub only_old_count: u64,
    /// The first occurrences that only the new plan has.
    pub only_new: Vec<Time>,
    /// The total number of occurrences that only the new plan has.
    pub only_new_count: u64,
}

/// Compares the occurrences of two plans in `from..until`, ignoring `max_runs` and jitter. Use it
/// as a dry run of a schedule change, over a future or past range.
///
/// Lists at most [`OCCURRENCES_LISTED_MAX`] occurrences per side, and stops after enumerating
/// [`OCCURRENCES_ENUMERATED_MAX`].
///
/// ```
/// use horolog::calendar::{Plan, PlanSpec, compare};
/// use horolog::model::Time;
///
/// let old = Plan::parse("", &PlanSpec::cron("0 9 * * *"))?;
/// let new = Plan::parse("", &PlanSpec::cron("0 9 * * MON-FRI"))?;
/// let (from, until) = (Time::parse("2027-01-04T00:00:00Z")?, Time::parse("2027-01-11T00:00:00Z")?);
/// let difference = compare(&old, &new, from, until);
/// assert_eq!((difference.same, difference.only_old_count, difference.only_new_count), (5, 2, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn compare(old: &Plan, new: &Plan, from: Time, until: Time) -> Difference {
    let mut old_times = occurrences_in(old, from, until);
    let mut new_times = occurrences_in(new, from, until);
    let mut difference = Difference {
        from,
        until,
        same: 0,
        only_old: Vec::new(),
        only_old_count: 0,
        only_new: Vec::new(),
        only_new_count: 0,
    };
    let record = |at: Time, list: &mut Vec<Time>, count: &mut u64| {
        *count += 1;
        if list.len() < OCCURRENCES_LISTED_MAX {
            list.push(at);
        }
    };
    for step in 0.. {
        let old = old_times.peek().copied();
        let new = new_times.peek().copied();
        let order = match (old, new) {
            (None, None) => break,
            (Some(old), Some(new)) => old.cmp(&new),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        if step == OCCURRENCES_ENUMERATED_MAX {
            difference.until = old.into_iter().chain(new).min().unwrap_or(until);
            break;
        }
        match order {
            Ordering::Equal => {
                difference.same += 1;
                old_times.next();
                new_times.next();
            }
            Ordering::Less => {
                let at = old_times.next().unwrap_or(from);
                record(at, &mut difference.only_old, &mut difference.only_old_count);
            }
            Ordering::Greater => {
                let at = new_times.next().unwrap_or(from);
                record(at, &mut difference.only_new, &mut difference.only_new_count);
            }
        }
    }
    difference
}

fn occurrences_in(plan: &Plan, from: Time, until: Time) -> Peekable<impl Iterator<Item = Time>> {
    let all = plan.since(from).without_limit();
    all.take_while(move |at| *at < until).peekable()
}

/// A schedule's upcoming occurrence times, recorded under one version of the time-zone database so
/// that they can be compared after the database is updated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Foreseen {
    pub tz_version: String,
    /// Only occurrences after this time are included.
    pub after: Time,
    /// The first occurrences after `after`.
    pub next: Vec<Time>,
}

impl Plan {
    /// Records the next `n` occurrences (at most [`OCCURRENCES_LISTED_MAX`]) after `after`, so that
    /// a release with a newer time-zone database can check whether they have moved.
    pub fn foresee(&self, after: Time, n: usize) -> Foreseen {
        let next = self.after(after).without_limit();
        Foreseen {
            tz_version: tz_version().to_owned(),
            after,
            next: next.take(n.min(OCCURRENCES_LISTED_MAX)).collect(),
        }
    }
}

/// A schedule whose occurrence times now differ from those recorded earlier, typically because the
/// time-zone database was updated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Move {
    pub name: String,
    /// The version of the time-zone database with which the earlier times were recorded.
    pub tz_version: String,
    /// The first occurrence that differs, at the time recorded for it earlier.
    pub was: Option<Time>,
    /// The newly computed time of the first occurrence that differs.
    pub is: Option<Time>,
    /// How many of the previously recorded times the schedule no longer fires at.
    pub gone: usize,
}

/// Returns the schedules whose occurrence times differ from those recorded earlier. After an update
/// of the time-zone database, these are the schedules whose zone has new rules.
pub fn moved<'a>(
    recorded: impl IntoIterator<Item = (&'a str, &'a Foreseen, &'a Plan)>,
) -> Vec<Move> {
    let recorded = recorded.into_iter();
    let moves = recorded.filter_map(|(name, before, plan)| {
        let current = plan.foresee(before.after, before.next.len());
        let len = before.next.len().max(current.next.len());
        let first = (0..len).find(|n| before.next.get(*n) != current.next.get(*n))?;
        let still_occurs = |at: &&Time| current.next.binary_search(at).is_ok();
        Some(Move {
            name: name.to_owned(),
            tz_version: before.tz_version.clone(),
            was: before.next.get(first).copied(),
            is: current.next.get(first).copied(),
            gone: before.next.len() - before.next.iter().filter(still_occurs).count(),
        })
    });
    moves.collect()
}
