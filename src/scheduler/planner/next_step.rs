//! Decides what a schedule needs from the planner: which occurrences to propose, or when to look at
//! it again.

use crate::calendar::Plan;
use crate::model::{Span, Stretch, Time};
use crate::state::{IndexedAs, PlannerInput};

/// How far ahead occurrences are planned if a schedule's runs may overlap.
pub(super) const LOOKAHEAD: Span = Span::seconds(1);
/// How far ahead occurrences are planned if runs must not overlap. It is short, because a slightly
/// late run is better than one skipped because its predecessor was about to finish.
const NO_OVERLAP_LOOKAHEAD: Span = Span::millis(20);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Propose(Stretch),
    /// Nothing is to be done before this time, or until the schedule changes.
    Wait(Option<Time>),
}

fn lookahead(allows_overlap: bool) -> Span {
    if allows_overlap {
        LOOKAHEAD
    } else {
        NO_OVERLAP_LOOKAHEAD
    }
}

/// Returns when to plan a schedule that is due at `at`.
pub(super) fn wake_time(at: Time, allows_overlap: bool) -> Time {
    Time(at.0.saturating_sub(lookahead(allows_overlap).0))
}

/// Parses a schedule's recurrence rule. Rules are validated on creation, so a failure is only
/// logged, and the schedule waits for a release that can parse it.
pub(super) fn parse(input: &PlannerInput) -> Option<Plan> {
    match Plan::from_text(&input.id, &input.plan) {
        Ok(plan) => Some(plan.with_candidates()),
        Err(why) => {
            tracing::error!(schedule = %input.id, why, "cannot parse the schedule's plan; it will not run");
            None
        }
    }
}

/// With a fixed delay, this is the earliest time that the next occurrence can have.
pub(super) fn next_after(plan: &Plan, after: Time) -> Option<Time> {
    match plan.fixed_delay() {
        Some(_) => plan.first_allowed_after(after),
        None => plan.next_after(after),
    }
}

/// A proposed range has at most `max` occurrences.
pub(super) fn next_step(input: &PlannerInput, plan: &Plan, now: Time, max: usize) -> NextStep {
    let next = next_after(plan, input.after).filter(|_| !input.awaits_run_end);
    // If an update has replaced this version of the schedule, it must still be planned to its end.
    let due = next.into_iter().chain(input.until).min();
    let wake = due.map(|at| wake_time(at, input.allows_overlap));
    let (occurrences, until) = if input.has_startable || wake.is_some_and(|wake| wake <= now) {
        due_occurrences(input, plan, next, now, max)
    } else if input.indexed == IndexedAs::Unindexed || input.indexed == IndexedAs::Due(due) {
        return NextStep::Wait(wake);
    } else {
        // An empty range only records the next occurrence, which puts the schedule into the index.
        (Vec::new(), input.watermark)
    };
    NextStep::Propose(Stretch {
        id: input.id.clone(),
        born: input.created_index,
        version: input.version,
        after: input.watermark,
        until,
        next: next_after(plan, until.max(input.after)),
        occurrences: occurrences
            .into_iter()
            .map(|at| (at, plan.fires_at(at)))
            .collect(),
    })
}

/// Returns the occurrences to propose now, and the end of their range.
fn due_occurrences(
    input: &PlannerInput,
    plan: &Plan,
    next: Option<Time>,
    now: Time,
    max: usize,
) -> (Vec<Time>, Time) {
    let within_version = |at: Time| {
        input
            .until
            .map_or(at, |until| until.min(at))
            .max(input.watermark)
    };
    let horizon = within_version(now.plus(lookahead(input.allows_overlap)));
    if plan.fixed_delay().is_some() {
        // The range stops short of the horizon, which could be after the end of the next delay.
        let next = next.filter(|at| *at <= horizon);
        let end = next.or(input.until.filter(|until| *until <= horizon));
        return (
            next.into_iter().collect(),
            within_version(end.map_or(now, |end| end.max(now))),
        );
    }
    let all = plan.after(input.after).without_limit();
    let occurrences: Vec<_> = all.take_while(|at| *at <= horizon).take(max).collect();
    let last = occurrences.last().filter(|_| occurrences.len() == max);
    let until = last.copied().unwrap_or(horizon);
    (occurrences, until)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(plan: &str, watermark: u64) -> PlannerInput {
        PlannerInput {
            id: "shop.report".into(),
            created_index: 1,
            watermark: Time(watermark),
            version: 1,
            plan: plan.into(),
            after: Time(watermark),
            until: None,
            allows_overlap: true,
            skipped_after: None,
            has_startable: false,
            awaits_run_end: false,
            awaits_deletion: false,
            indexed: IndexedAs::Unindexed,
        }
    }

    fn step(input: &PlannerInput, now: u64) -> NextStep {
        next_step(input, &parse(input).unwrap(), Time(now), 100)
    }

    /// Returns the proposed range as its occurrences, its end and the next occurrence.
    fn range(input: &PlannerInput, now: u64) -> (Vec<u64>, u64, Option<u64>) {
        let NextStep::Propose(range) = step(input, now) else {
            panic!("nothing is proposed at {now}");
        };
        assert_eq!(range.after, input.watermark);
        let planned = range.occurrences.iter().map(|(at, _)| at.0);
        (planned.collect(), range.until.0, range.next.map(|at| at.0))
    }

    #[test]
    fn resumes_from_watermark_in_batches() {
        let input = input(r#"{"every":"1s"}"#, 5_500);
        assert_eq!(step(&input, 4_999), NextStep::Wait(Some(Time(5_000))));
        assert_eq!(range(&input, 5_000), (vec![6_000], 6_000, Some(7_000)));
        let (planned, until, _) = range(&input, 2_000_000);
        assert_eq!((planned.len(), until), (100, 105_000));
    }

    #[test]
    fn superseded_version_is_planned_to_its_end() {
        let mut input = input(r#"{"every":"5s"}"#, 5_500);
        input.until = Some(Time(7_200));
        assert_eq!(range(&input, 6_300), (vec![], 7_200, Some(10_000)));
    }

    #[test]
    fn non_overlapping_schedule_is_planned_late() {
        let mut input = input(r#"{"every":"1s"}"#, 5_500);
        input.allows_overlap = false;
        assert_eq!(step(&input, 5_979), NextStep::Wait(Some(Time(5_980))));
        assert_eq!(range(&input, 5_980).0, [6_000]);
        input.has_startable = true;
        assert_eq!(range(&input, 5_600), (vec![], 5_620, Some(6_000)));
    }

    #[test]
    fn missing_or_wrong_index_entry_is_corrected() {
        let mut input = input(r#"{"every":"1h"}"#, 5_500);
        for indexed in [IndexedAs::Unplanned, IndexedAs::Due(Some(Time(7_200_000)))] {
            input.indexed = indexed;
            assert_eq!(range(&input, 6_000), (vec![], 5_500, Some(3_600_000)));
        }
        input.indexed = IndexedAs::Due(Some(Time(3_600_000)));
        assert_eq!(step(&input, 6_000), NextStep::Wait(Some(Time(3_599_000))));
    }

    #[test]
    fn fixed_delay_has_one_occurrence_however_late() {
        let mut input = input(r#"{"fixed_delay":"2s"}"#, 5_500);
        input.after = Time(8_122);
        assert_eq!(range(&input, 7_200), (vec![8_123], 8_123, Some(8_124)));
        assert_eq!(range(&input, 90_000), (vec![8_123], 90_000, Some(90_001)));
        input.awaits_run_end = true;
        assert_eq!(step(&input, 90_000), NextStep::Wait(None));
    }

    #[test]
    fn unparsable_plan_is_not_planned() {
        assert!(parse(&input("nonsense", 0)).is_none());
    }
}
