//! Looks up the calendars (holidays, freezes) that a schedule refers to, and applies them to its
//! timing rules (`Plan`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::api::request::ApiState;
use crate::api::schedules::plan::parse_plan;
use crate::api::types::problem::Problem;
use crate::calendar::{Calendar, ExcludedRuns, Plan, calendar_of, current};
use crate::model::limits::NEXT_DAY_RUNS_MAX;
use crate::model::{Definition, MemoKind, Span, Time};
use crate::state::{SharedState, State};

/// A snapshot of the cluster's calendars, each parsed on first use.
#[derive(Default)]
pub struct CalendarSet {
    texts: BTreeMap<String, Arc<str>>,
    parsed: Mutex<BTreeMap<String, Option<Arc<Calendar>>>>,
}

impl CalendarSet {
    pub fn snapshot(state: &SharedState) -> CalendarSet {
        let texts = |state: &State| {
            let memos = state.memos_of(MemoKind::Calendar);
            let calendars = memos.filter_map(|(name, memo)| Some((calendar_of(name)?, &memo.text)));
            calendars
                .map(|(name, text)| (name.to_owned(), text.clone()))
                .collect()
        };
        CalendarSet {
            texts: state.read(texts),
            parsed: Mutex::default(),
        }
    }

    /// Returns whether no calendar has changed between two snapshots.
    pub fn is_same(&self, other: &CalendarSet) -> bool {
        self.texts == other.texts
    }

    fn find(&self, name: &str) -> Option<Arc<Calendar>> {
        let mut parsed = self.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = parsed.get(name) {
            return cached.clone();
        }
        let found = self.texts.get(name).and_then(|text| current(text).ok());
        let found = found.map(Arc::new);
        parsed.insert(name.to_owned(), found.clone());
        found
    }

    /// Returns the time at which each calendar with dated entries runs out.
    pub fn ends(&self) -> impl Iterator<Item = (&str, Time)> {
        let names = self.texts.keys();
        names.filter_map(|name| Some((name.as_str(), self.find(name)?.runs_out_at()?)))
    }

    /// Attaches to a schedule's timing rules (`plan`) the calendars that they name, so that the
    /// schedule does not run at the times that those calendars exclude.
    pub fn apply(&self, plan: Plan) -> Plan {
        plan.observing(|name| self.find(name))
    }

    /// Returns the name of the first calendar that a schedule's timing rules (`plan`) refer to but
    /// that does not exist.
    pub fn first_missing<'a>(&self, plan: &'a Plan) -> Option<&'a str> {
        let mut names = plan.calendars().into_iter().flat_map(|spec| &spec.except);
        names
            .find(|name| self.find(name).is_none())
            .map(String::as_str)
    }
}

impl ApiState {
    /// Parses a definition's timing rules and attaches the calendars that they name.
    pub(crate) fn plan_with_calendars(
        &self,
        id: &str,
        definition: &Definition,
    ) -> Result<Plan, Problem> {
        let calendars = CalendarSet::snapshot(self.cluster()?.state());
        Ok(calendars.apply(parse_plan(id, definition)?))
    }

    /// Validates the calendars that a new schedule's timing rules (`plan`) refer to, and attaches
    /// them to the rules.
    ///
    /// # Errors
    /// Fails if a calendar does not exist, or if excluded runs are to be moved to another day
    /// but the schedule runs too many times a day for that.
    pub(crate) fn validate_calendars(&self, plan: Plan, now: Time) -> Result<Plan, Problem> {
        let Some(rules) = plan.calendar_rules() else {
            return Ok(plan);
        };
        let calendars = CalendarSet::snapshot(self.cluster()?.state());
        if let Some(name) = calendars.first_missing(&plan) {
            let detail = format!(
                "`calendars.except`: no calendar named {name:?}; create it with \
                 `horolog calendar create` or PUT /v1/calendars/{name}"
            );
            return Err(Problem::invalid(detail));
        }
        let mut next = plan.after(now).without_limit();
        let first = next.next().unwrap_or(Time::MAX);
        let at_limit = next.nth(NEXT_DAY_RUNS_MAX - 1);
        if rules.then != ExcludedRuns::Skip
            && at_limit.is_some_and(|at| at.since(first) < Span::days(1))
        {
            let detail = format!(
                "`calendars.then`: moving runs to another day requires a schedule that runs at most \
                 {NEXT_DAY_RUNS_MAX} times a day"
            );
            return Err(Problem::invalid(detail));
        }
        Ok(calendars.apply(plan))
    }
}
