//! What the leader's schedule planner reads, and how it learns of changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::{CatchUp, OverlapPolicy, Schedule, Span, Time};
use crate::state::apply::State;
use crate::state::store::StoreFault;
use crate::state::table::schedules::Wakeup;

/// The data that the planner needs to compute a schedule's next occurrences.
#[derive(Clone, Debug)]
pub struct PlannerInput {
    pub id: Arc<str>,
    /// The log index at which the schedule was created.
    pub created_index: u64,
    /// The time up to which the schedule's occurrences have been processed.
    pub watermark: Time,
    /// The number of the schedule version whose occurrences are to be computed next. Each update of
    /// a schedule creates a version.
    pub version: u32,
    pub plan: Arc<str>,
    /// The next occurrence is strictly after this time.
    pub after: Time,
    /// This version of the schedule applies only to occurrences up to and including this time.
    pub until: Option<Time>,
    /// Whether the schedule's runs may overlap. If so, an occurrence does not depend on whether
    /// earlier runs have finished, and can be processed slightly before it is due.
    pub allows_overlap: bool,
    /// How late an occurrence may be, if it is then skipped.
    pub skipped_after: Option<Span>,
    /// Whether a postponed occurrence (queued behind an earlier run, or missed and awaiting
    /// catch-up) can now start. The next `Fire` event will start it.
    pub has_startable: bool,
    /// Whether the schedule has a fixed delay, and a run whose end is not known yet.
    pub awaits_run_end: bool,
    /// Whether the schedule has finished and asks to be deleted.
    pub awaits_deletion: bool,
    pub indexed: IndexedAs,
}

/// How the stored index would remind a planner of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexedAs {
    /// There is no stored index below feature level 13.
    Unindexed,
    /// The next occurrence has yet to be recorded.
    Unplanned,
    Due(Option<Time>),
}

impl State {
    /// Returns what the planner needs to know of a schedule, or `None` if it has nothing to do.
    ///
    /// Keeps the schedule in memory, because an event for it usually follows.
    pub(crate) fn planner_input(&mut self, id: &str) -> Result<Option<PlannerInput>, StoreFault> {
        self.table.prefetch_schedule(id)?;
        Ok(self
            .table
            .schedule(id)
            .and_then(|s| self.planner_input_of(s)))
    }

    pub(crate) fn planner_input_of(&self, s: &Schedule) -> Option<PlannerInput> {
        let has_startable = s.has_startable_occurrence();
        let awaits_deletion = s.awaits_deletion();
        let (version, after, until) = match s.due_version() {
            Some((version, after)) => (version, after, version.until),
            None if has_startable || awaits_deletion => {
                (s.version()?, s.watermark, Some(s.watermark))
            }
            None => return None,
        };
        let delay = s.fixed_delay();
        let delayed = delay.map(|delay| Time(s.delayed_until(version, delay).0 - 1));
        let indexed = self.table.schedules.indexed(s);
        Some(PlannerInput {
            id: s.id.clone(),
            created_index: s.born,
            watermark: s.watermark,
            version: version.number,
            plan: version.definition.plan.clone(),
            after: delayed.unwrap_or(after),
            until,
            allows_overlap: version.definition.overlap == OverlapPolicy::Allow,
            skipped_after: (version.definition.catch_up == CatchUp::Skip)
                .then_some(version.definition.misfire),
            has_startable,
            awaits_run_end: delay.is_some() && !s.is_idle(),
            awaits_deletion,
            indexed: match (self.table.schedules.is_on_disk(), indexed.ready) {
                (false, _) => IndexedAs::Unindexed,
                (true, true) => IndexedAs::Unplanned,
                (true, false) => IndexedAs::Due(indexed.due.map(|due| due.at)),
            },
        })
    }

    /// From now on, collects the schedules that a change leaves due by `until`, for
    /// [`State::take_schedule_wakeups`]. `None` stops that.
    pub(crate) fn watch_schedules(&mut self, until: Option<Time>) {
        self.table.schedules.watched_until = until;
        if until.is_none() {
            self.table.schedules.wakeups.clear();
        }
    }

    pub(crate) fn has_schedule_wakeups(&self) -> bool {
        !self.table.schedules.wakeups.is_empty()
    }

    pub(crate) fn take_schedule_wakeups(&mut self) -> BTreeSet<Wakeup> {
        std::mem::take(&mut self.table.schedules.wakeups)
    }
}
