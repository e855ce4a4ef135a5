//! Applies exclusion calendars to the occurrences that the planner proposes.
//!
//! Calendars are read at proposal time and the event records their versions. Every leader therefore
//! computes the same result, and the state machine rejects the range if a calendar has changed
//! since.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::calendar::{Calendar, Plan, calendar_memo, current};
use crate::model::{Excluded, FireObserved, FireSchedules, LogEvent, Observed, Stretch, Time};
use crate::state::{Memo, SharedState};

/// A cache of parsed exclusion calendars (times at which schedules must not run) with their version
/// numbers, keyed by the name under which each is stored.
#[derive(Default)]
pub(super) struct CalendarCache(BTreeMap<Arc<str>, (u64, Option<Arc<Calendar>>)>);

impl CalendarCache {
    /// Builds the event that proposes `ranges`. If a schedule uses an exclusion calendar (times at
    /// which it must not run), the event says which occurrences the calendar excludes.
    pub(super) fn fire_event(
        &mut self,
        now: Time,
        tz: Arc<str>,
        ranges: Vec<(Stretch, Plan)>,
        state: &SharedState,
    ) -> LogEvent {
        let (stretches, plans): (_, Vec<Plan>) = ranges.into_iter().unzip();
        let event = FireSchedules { now, tz, stretches };
        if plans.iter().all(|plan| plan.calendars().is_none()) {
            return event.into();
        }
        let mut event = FireObserved::from(event);
        for (observed, plan) in event.stretches.iter_mut().zip(plans) {
            self.apply_calendars(observed, plan, state);
        }
        event.into()
    }

    fn apply_calendars(&mut self, observed: &mut Observed, plan: Plan, state: &SharedState) {
        for name in plan.calendars().into_iter().flat_map(|spec| &spec.except) {
            let name: Arc<str> = calendar_memo(name).into();
            let memo = state.read(|state| state.memo(&name).cloned());
            let version = self.refresh(&name, memo);
            observed.memos.push((name, version));
        }
        let find = |name: &str| self.0.get(&*calendar_memo(name))?.1.clone();
        let plan = plan.observing(find);
        (observed.stretch.occurrences).retain(|(planned, _)| !plan.is_unused_candidate(*planned));
        let planned = observed.stretch.occurrences.iter();
        let excluded = planned.filter_map(|(planned, _)| {
            let ruling = plan.ruling(*planned)?;
            Some(Excluded {
                planned: *planned,
                calendar: ruling.calendar,
                instead: ruling.instead,
            })
        });
        observed.excluded = excluded.collect();
    }

    /// Refreshes the cached calendar and returns its version, or 0 if it does not exist.
    fn refresh(&mut self, name: &Arc<str>, memo: Option<Memo>) -> u64 {
        let Some(memo) = memo else {
            self.0.remove(name);
            return 0;
        };
        let cached = self.0.get(name).map(|(version, _)| *version);
        if cached != Some(memo.version) {
            let calendar = match current(&memo.text) {
                Ok(calendar) => Some(Arc::new(calendar)),
                Err(why) => {
                    tracing::error!(
                        calendar = &**name,
                        why,
                        "cannot parse the calendar; it excludes no dates"
                    );
                    None
                }
            };
            self.0.insert(name.clone(), (memo.version, calendar));
        }
        memo.version
    }
}
