//! Audits a version with a fixed delay. Its occurrences cannot be computed from the clock alone, so
//! each is checked against the run history before it.

use super::AuditReport;
use crate::calendar::Plan;
use crate::model::{Cause, Fate, Fire, Schedule, Time, Version};

pub(crate) fn check_delays(
    s: &Schedule,
    version: &Version,
    plan: &Plan,
    (from, to): (Time, Time),
    report: &mut AuditReport,
) {
    let delay = plan.fixed_delay().unwrap_or_default();
    let first_from =
        |at: Time| plan.first_allowed_after(Time(at.0.saturating_sub(1)).max(version.from));
    // When the delay began after the previous occurrence, and after any entry, such as a manual run.
    let mut previous = None::<Time>;
    let mut latest = None::<Time>;
    // Until the history shows an occurrence, the one before may have been evicted.
    let mut is_complete = s.first == 0;
    let mut retained = 0;
    for fire in &s.fires {
        let is_planned = fire.cause == Cause::Planned && fire.fate != Fate::Cancelled;
        if is_planned && fire.version == version.number {
            retained += 1;
            if (from..=to).contains(&fire.planned) {
                report.expected += 1;
                *report
                    .outcomes
                    .entry(fire.fate.names().0.into())
                    .or_default() += 1;
                let expected = first_from(latest.map_or(Time(0), |at| at.plus(delay)));
                if previous.is_some_and(|at| fire.planned < at.plus(delay)) {
                    report.record(s, version.number, Some(fire.planned), "unexpected", None);
                } else if is_complete && expected.is_some_and(|at| at < fire.planned) {
                    report.record(s, version.number, expected, "missing", None);
                }
            }
        }
        is_complete |= is_planned;
        previous = previous.max(fire.delay_start().filter(|_| is_planned));
        latest = latest.max(last_activity(fire));
    }
    if s.first > 0 && from <= s.lost {
        report.by_count_only += version.taken.saturating_sub(retained);
    }
    let is_due = s
        .due_version()
        .is_some_and(|(due, _)| due.number == version.number);
    let next = first_from(s.delayed_until(version, delay)).filter(|_| is_due && s.is_idle());
    if let Some(next) = next.filter(|at| *at <= version.until.unwrap_or(to).min(to)) {
        let detail = "this occurrence has not been processed yet".to_owned();
        report.expected += 1;
        report.record(s, version.number, Some(next), "behind", Some(detail));
    }
}

/// A cancelled entry starts no delay, but the schedule was not idle before it was cancelled.
fn last_activity(fire: &Fire) -> Option<Time> {
    let cancelled = (fire.fate == Fate::Cancelled).then_some(fire.decided);
    fire.delay_start().max(cancelled)
}
