//! The period over which a converted schedule is compared with its Quartz trigger.

use horolog::calendar::Plan;
use horolog::model::{Span, Time};

/// Differences are looked for in this many occurrences, and for at least a year.
pub(super) const COMPARED_OCCURRENCES: usize = 100;

const YEAR: Span = Span::days(366);

pub(super) const DAY: Span = Span::days(1);

/// Returns the period in which differences are looked for.
pub(super) fn compared_period(plan: &Plan, from: Time) -> Option<(Time, Time)> {
    let first = plan.since(from).next()?;
    let last = plan.since(from).take(COMPARED_OCCURRENCES).last()?;
    let end = plan
        .next_after(last)
        .map_or(last, |_| last.max(first.plus(YEAR)));
    Some((first, end))
}
