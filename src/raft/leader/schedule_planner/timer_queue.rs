//! The planner's timer queue: when each schedule must be planned next, and which occurrences to
//! propose then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::calendar::Plan;
use crate::model::limits::FIRE_MAX;
use crate::model::{Span, Stretch, Time};
use crate::state::PlannerInput;

/// How far ahead occurrences are planned if a schedule's runs may overlap.
const LOOKAHEAD: Span = Span::seconds(1);
/// How far ahead occurrences are planned if runs must not overlap. It is short, because a slightly
/// late run is better than one skipped because its predecessor was about to finish.
const NO_OVERLAP_LOOKAHEAD: Span = Span::millis(20);
/// A schedule that should have been planned this long ago counts as catching up, and is planned
/// after the schedules that are on time.
const CATCH_UP_THRESHOLD: Span = Span::seconds(5);

/// The planning state of one schedule.
pub(super) struct PlannedSchedule {
    pub(super) input: PlannerInput,
    /// The parsed recurrence rule, or `None` if this release cannot parse it.
    pub(super) plan: Option<Plan>,
    /// When the planner must next propose occurrences for this schedule.
    wake: Option<Time>,
}

/// All schedules, indexed by id and by their next planning time.
#[derive(Default)]
pub(super) struct PlanQueue {
    pub(super) schedules: BTreeMap<Arc<str>, PlannedSchedule>,
    wakes: BTreeSet<(Time, Arc<str>)>,
}

impl PlanQueue {
    /// Returns the earliest time at which a schedule must be planned.
    pub(super) fn next(&self) -> Option<Time> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Replaces a schedule's planning state, or removes the schedule if `input` is `None`.
    pub(super) fn update(&mut self, id: &Arc<str>, input: Option<PlannerInput>) {
        match input {
            Some(input) => self.set(input),
            None => drop(self.remove(id)),
        }
    }

    pub(super) fn set(&mut self, input: PlannerInput) {
        let previous = self.remove(&input.id);
        let same = previous.filter(|previous| {
            let was = &previous.input;
            (was.created_index, was.version) == (input.created_index, input.version)
        });
        let plan = match same {
            Some(same) => same.plan,
            None => parse(&input),
        };
        self.insert(input, plan);
    }

    fn insert(&mut self, input: PlannerInput, plan: Option<Plan>) {
        let next = plan.as_ref().and_then(|plan| plan.next_after(input.after));
        // If an update has replaced this version of the schedule, also wake up when the version
        // ends, because it must still be planned up to that time.
        let next = next.into_iter().chain(input.until).min();
        let ahead = lookahead(&input);
        let wake = match input.has_startable {
            true => Some(Time(0)),
            false => next.map(|next| Time(next.0.saturating_sub(ahead.0))),
        };
        let wake = wake.filter(|_| plan.is_some());
        let id = input.id.clone();
        self.wakes.extend(wake.map(|at| (at, id.clone())));
        self.schedules
            .insert(id, PlannedSchedule { input, plan, wake });
    }

    fn remove(&mut self, id: &Arc<str>) -> Option<PlannedSchedule> {
        let previous = self.schedules.remove(id)?;
        if let Some(at) = previous.wake {
            self.wakes.remove(&(at, id.clone()));
        }
        Some(previous)
    }

    /// Returns the ranges of occurrences to propose now, up to the capacity of one event. Half of
    /// the capacity is reserved for schedules that are on time, so that they do not wait for others
    /// to catch up after a long outage.
    pub(super) fn due(&self, now: Time) -> Vec<Stretch> {
        let behind = (
            Time(now.0.saturating_sub(CATCH_UP_THRESHOLD.0)),
            Arc::from(""),
        );
        let mut late = self.wakes.range(..behind.clone()).peekable();
        let limit = match late.peek() {
            Some(_) => FIRE_MAX / 2,
            None => FIRE_MAX,
        };
        let mut ranges = self.due_ranges(self.wakes.range(behind..), now, limit);
        let taken: usize = ranges.iter().map(|s| s.occurrences.len().max(1)).sum();
        ranges.extend(self.due_ranges(late, now, FIRE_MAX - taken));
        ranges
    }

    /// For each schedule in `wakes` whose planning time has come, in order, computes the next
    /// occurrences to propose. Stops at `limit` occurrences in total.
    fn due_ranges<'a>(
        &self,
        wakes: impl Iterator<Item = &'a (Time, Arc<str>)>,
        now: Time,
        limit: usize,
    ) -> Vec<Stretch> {
        let (mut ranges, mut remaining) = (Vec::new(), limit);
        for (wake, id) in wakes {
            if *wake > now || remaining == 0 {
                break;
            }
            let Some(PlannedSchedule {
                input,
                plan: Some(plan),
                ..
            }) = self.schedules.get(id)
            else {
                continue;
            };
            let horizon = now.plus(lookahead(input));
            let horizon = input.until.map_or(horizon, |until| until.min(horizon));
            let horizon = horizon.max(input.watermark);
            let range = compute_range(input, plan, horizon, remaining);
            remaining -= range.occurrences.len().max(1);
            ranges.push(range);
        }
        ranges
    }

    /// Records that a schedule is planned up to the end of `range`, after the range was committed.
    pub(super) fn advance(&mut self, range: Stretch) {
        let Some(previous) = self.remove(&range.id) else {
            return;
        };
        let mut input = previous.input;
        input.watermark = range.until;
        input.after = input.after.max(range.until);
        input.has_startable = false;
        if input.until.is_some_and(|until| until <= range.until) {
            // An update has replaced this version of the schedule, and all of this version's
            // occurrences are now planned. Set no timer: the state machine will notify the planner
            // of the next version.
            self.schedules.insert(
                range.id,
                PlannedSchedule {
                    input,
                    plan: previous.plan,
                    wake: None,
                },
            );
            return;
        }
        self.insert(input, previous.plan);
    }
}

/// Returns how far ahead a schedule is planned, which depends on whether its runs may overlap.
fn lookahead(input: &PlannerInput) -> Span {
    match input.allows_overlap {
        true => LOOKAHEAD,
        false => NO_OVERLAP_LOOKAHEAD,
    }
}

/// Parses a schedule's recurrence rule. Rules are validated on creation, so a failure is only
/// logged, and the schedule waits for a release that can parse it.
pub(super) fn parse(input: &PlannerInput) -> Option<Plan> {
    match Plan::from_text(&input.id, &input.plan) {
        Ok(plan) => Some(plan),
        Err(why) => {
            tracing::error!(schedule = %input.id, why, "cannot parse the schedule's plan; it will not run");
            None
        }
    }
}

/// Computes a schedule's next occurrences that are not planned yet, up to the time `horizon` and at
/// most `max` of them.
fn compute_range(input: &PlannerInput, plan: &Plan, horizon: Time, max: usize) -> Stretch {
    let all = plan.after(input.after).without_limit();
    let within = all.take_while(|planned| *planned <= horizon);
    let occurrences: Vec<_> = within.take(max).map(|at| (at, plan.fires_at(at))).collect();
    let until = match occurrences.last() {
        Some((last, _)) if occurrences.len() == max => *last,
        _ => horizon,
    };
    Stretch {
        id: input.id.clone(),
        born: input.created_index,
        version: input.version,
        after: input.watermark,
        until,
        next: plan.next_after(until.max(input.after)),
        occurrences,
    }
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
            has_startable: false,
        }
    }

    #[test]
    fn resumes_from_watermark_in_batches() {
        let mut upcoming = PlanQueue::default();
        upcoming.set(input(r#"{"every":"1s"}"#, 5_500));
        assert_eq!(upcoming.due(Time(4_000)), [], "the lookahead is one second");
        let range = upcoming.due(Time(5_000)).remove(0);
        assert_eq!(range.occurrences, [(Time(6_000), Time(6_000))]);
        assert_eq!((range.after, range.until), (Time(5_500), Time(6_000)));
        assert_eq!(range.next, Some(Time(7_000)));
        upcoming.advance(range);
        assert_eq!(upcoming.due(Time(5_900)), []);
        // There was no leader for 2,000 seconds.
        let range = upcoming.due(Time(2_006_500)).remove(0);
        assert_eq!(range.occurrences.len(), FIRE_MAX);
        assert_eq!(range.until, Time(6_000 + FIRE_MAX as u64 * 1_000));
        upcoming.advance(range);
        let rest = upcoming.due(Time(2_006_500)).remove(0);
        assert_eq!(rest.occurrences.len(), 2_001 - FIRE_MAX);
        assert_eq!(rest.until, Time(2_007_500));
    }

    #[test]
    fn backlog_does_not_delay_punctual_schedules() {
        let mut upcoming = PlanQueue::default();
        let now = Time(90_000_000);
        for n in 0..9 {
            let id = format!("shop.behind-{n}").into();
            upcoming.set(PlannerInput {
                id,
                ..input(r#"{"every":"1s"}"#, 5_500)
            });
        }
        let hourly = input(r#"{"every":"1h"}"#, now.0 - 900);
        upcoming.set(PlannerInput {
            id: "shop.now".into(),
            ..hourly
        });
        let ranges = upcoming.due(now);
        assert_eq!(
            (&*ranges[0].id, ranges[0].occurrences.len()),
            ("shop.now", 1)
        );
        let all: usize = ranges.iter().map(|s| s.occurrences.len()).sum();
        assert_eq!(all, FIRE_MAX, "the rest is for the others");
    }

    #[test]
    fn superseded_version_is_planned_to_its_end() {
        let mut upcoming = PlanQueue::default();
        let until = Some(Time(7_200));
        upcoming.set(PlannerInput {
            until,
            ..input(r#"{"every":"5s"}"#, 5_500)
        });
        let range = upcoming.due(Time(6_300)).remove(0);
        assert_eq!((range.occurrences.len(), range.until), (0, Time(7_200)));
        upcoming.advance(range);
        assert_eq!(
            upcoming.due(Time(99_000)),
            [],
            "nothing is planned until the next version is known"
        );
        upcoming.set(PlannerInput {
            version: 2,
            ..input(r#"{"every":"5s"}"#, 7_200)
        });
        assert_eq!(upcoming.due(Time(9_500)).remove(0).version, 2);
    }

    #[test]
    fn non_overlapping_schedule_is_planned_late() {
        let mut upcoming = PlanQueue::default();
        let overlaps = false;
        upcoming.set(PlannerInput {
            allows_overlap: overlaps,
            ..input(r#"{"every":"1s"}"#, 5_500)
        });
        assert_eq!(upcoming.due(Time(5_979)), []);
        assert_eq!(upcoming.due(Time(5_980)).len(), 1);
        upcoming.set(PlannerInput {
            has_startable: true,
            allows_overlap: overlaps,
            ..input(r#"{"every":"1s"}"#, 6_000)
        });
        assert_eq!(
            upcoming.due(Time(6_100)).remove(0).until,
            Time(6_120),
            "a queued run is planned immediately"
        );
    }

    #[test]
    fn unparsable_plan_has_no_occurrences() {
        let mut upcoming = PlanQueue::default();
        upcoming.set(input("nonsense", 0));
        assert_eq!(upcoming.due(Time(9_000_000)), []);
    }
}
