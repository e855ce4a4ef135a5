//! Moves an occurrence that a calendar excludes to the previous free day.
//!
//! Such a run is an occurrence of its own, which *stands in* for the excluded one; that is skipped as
//! usual. Calendars change, so the planner cannot know in advance which day it will be. It looks at
//! every *candidate*, the same local time on each of the days before an occurrence, and decides with
//! the calendars as they are then.

use std::sync::Arc;

use super::named_calendar::ExcludedRuns;
use super::plan::{Plan, PlanRule};
use crate::model::Time;
use crate::model::limits::PREVIOUS_DAY_WITHIN;

const DAY_MS: i64 = 86_400_000;
/// No change of UTC offset makes a local day differ from 24 hours by more than this.
const OFFSET_CHANGE_MAX_MS: i64 = 2 * 3_600_000;

impl Plan {
    pub(crate) fn runs_early(&self) -> bool {
        self.excluded_runs == ExcludedRuns::PreviousDay
    }

    /// Makes a plan without attached calendars yield the candidates too.
    pub(crate) fn with_candidates(mut self) -> Plan {
        self.yields_candidates = self.runs_early();
        self
    }

    /// Returns whether some calendar could make `at` stand in for an occurrence.
    pub(crate) fn may_stand_in(&self, at: Time) -> bool {
        let mut later = (1..=PREVIOUS_DAY_WITHIN).filter_map(|days| self.shift(at.0 as i64, days));
        self.runs_early() && later.any(|at| self.has_occurrence_at(at))
    }

    /// Returns whether `at` is a candidate that does not run with the attached calendars.
    pub(crate) fn is_unused_candidate(&self, at: Time) -> bool {
        let at = at.0 as i64;
        self.runs_early() && !self.has_occurrence_at(at) && self.stands_in(at).is_none()
    }

    /// If `at` stands in for a later occurrence, returns the calendar that excludes that one.
    pub(super) fn stands_in(&self, at: i64) -> Option<&Arc<str>> {
        let attached = self.attached.as_ref().filter(|_| self.runs_early())?;
        if attached.find_exclusion(at, &self.zone).is_some() || self.has_occurrence_at(at) {
            return None;
        }
        for days in 1..=PREVIOUS_DAY_WITHIN {
            let later = self.shift(at, days)?;
            let (calendar, _) = attached.find_exclusion(later, &self.zone)?;
            if self.has_occurrence_at(later) {
                return Some(calendar);
            }
        }
        None
    }

    /// Returns the first occurrence of `rule`, or candidate for one, at or after `from`.
    pub(super) fn next_candidate(&self, rule: &PlanRule, from: i64) -> Option<i64> {
        let from = from.max(self.active_range.0);
        let first_with_lead = |days: i64| {
            let mut after = from + days * DAY_MS - OFFSET_CHANGE_MAX_MS;
            loop {
                let planned = self.next_planned(rule, after, &mut None)?;
                let candidate = self.shift(planned, -days)?;
                if candidate >= from {
                    return Some(candidate);
                }
                after = planned + 1;
            }
        };
        let early = (1..=PREVIOUS_DAY_WITHIN).filter_map(first_with_lead);
        early.chain(self.next_planned(rule, from, &mut None)).min()
    }

    /// Returns the same local time `days` days after `at`, in epoch milliseconds.
    pub(super) fn shift(&self, at: i64, days: i64) -> Option<i64> {
        let second = self.zone.add_local_days(at.div_euclid(1_000), days)?;
        Some(second * 1_000 + at.rem_euclid(1_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::{Calendar, CalendarSpec};

    fn plan(cron: &str) -> Plan {
        let text = format!(
            r#"{{"crons":["{cron}"],"zone":"Europe/Berlin","calendars":{{"except":["c"],"then":"previous_day"}}}}"#
        );
        Plan::from_text("a.b", &text).unwrap()
    }

    fn observing(plan: Plan, dates: &[&str]) -> Plan {
        let spec = CalendarSpec {
            dates: dates.iter().map(|date| (*date).to_owned()).collect(),
            weekdays: vec!["SAT".into(), "SUN".into()],
            ..CalendarSpec::default()
        };
        let calendar = Arc::new(Calendar::parse(&spec).unwrap());
        plan.observing(|_| Some(calendar.clone()))
    }

    fn runs(plan: &Plan, from: &str, count: usize) -> Vec<String> {
        let runs = plan.after(Time::parse(from).unwrap()).take(count);
        runs.map(|at| plan.shown(at)[..22].to_owned()).collect()
    }

    #[test]
    fn runs_on_the_last_business_day_across_a_change_of_offset() {
        // 31 October 2027 is a Sunday, on which daylight saving time ends.
        let plan = observing(plan("0 0 9 L * ?"), &["2027-10-29", "12-31"]);
        let expected = [
            "2027-09-30T09:00:00+02",
            "2027-10-28T09:00:00+02",
            "2027-11-30T09:00:00+01",
            "2027-12-30T09:00:00+01",
        ];
        assert_eq!(runs(&plan, "2027-09-01T00:00:00Z", 4), expected);
    }

    #[test]
    fn merges_with_the_occurrence_of_the_previous_day() {
        let plan = observing(plan("0 9 * * *"), &[]);
        let expected = ["2027-01-08T09:00:00+01", "2027-01-11T09:00:00+01"];
        assert_eq!(runs(&plan, "2027-01-08T00:00:00Z", 2), expected);
    }

    #[test]
    fn skips_an_occurrence_without_a_free_day_within_the_limit() {
        let first_run = |closed: &str| {
            let plan = observing(plan("0 9 5 3 *"), &[closed]);
            runs(&plan, "2027-01-01T00:00:00Z", 1).remove(0)
        };
        assert!(first_run("2027-02-03..2027-03-05").starts_with("2027-02-02"));
        assert!(first_run("2027-02-02..2027-03-05").starts_with("2028-03-03"));
    }

    #[test]
    fn the_planner_finds_the_same_runs_among_the_candidates() {
        let candidates = plan("0 0 9,17 15,L * ?").with_candidates();
        let plan = observing(plan("0 0 9,17 15,L * ?"), &["2027-05-14"]);
        let from = Time::parse("2027-01-01T00:00:00Z").unwrap();
        let is_excluded = |at: &Time| plan.ruling(*at).is_some() && plan.moved(*at).is_none();
        let planned = candidates.after(from);
        let planned = planned.filter(|at| !plan.is_unused_candidate(*at) && !is_excluded(at));
        assert!(planned.take(40).eq(plan.after(from).take(40)));
    }
}
