//! Schedules: their versions and the outcomes of their occurrences.
//!
//! Each schedule has a *watermark*: the time up to which its occurrences have been processed. The
//! leader's planner computes the occurrences after the watermark and proposes them as a range
//! (`Stretch`). A range that does not start at the watermark is ignored, so firing is idempotent: a
//! new leader continues where the log ends, and two leaders cannot fire an occurrence twice.
//!
//! * `definitions.rs` handles create, update, pause and delete.
//! * `clock_rewind.rs` undoes planning by a clock that ran ahead.
//! * `withdraw_pending_runs.rs` withdraws runs that have not started.
//! * `fire_occurrences.rs` decides the outcome of each occurrence:
//!
//! ```text
//! Fire ─► paused? ─► misfired? ─► overlap? ─► an ordinary task
//!            │           │           │
//!            └───────────┴───────────┴──► a run history entry
//! ```

mod clock_rewind;
mod definitions;
mod fire_occurrences;
mod manual_runs_and_backfills;
mod preload_affected_tasks;
mod run_completion;
mod run_inputs;
mod withdraw_pending_runs;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::*;
use crate::model::{Cause, Fate, OverlapPolicy, Schedule, Seq, Stretch, Time, Version};
use crate::state::apply::State;
use crate::state::records::EntryContext;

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
    /// This version of the schedule applies only to occurrences strictly after this time.
    pub after: Time,
    /// This version of the schedule applies only to occurrences up to and including this time.
    pub until: Option<Time>,
    /// Whether the schedule's runs may overlap. If so, an occurrence does not depend on whether
    /// earlier runs have finished, and can be processed slightly before it is due.
    pub allows_overlap: bool,
    /// Whether a postponed occurrence (queued behind an earlier run, or missed and awaiting
    /// catch-up) can now start. The next `Fire` event will start it.
    pub has_startable: bool,
}

impl State {
    /// Returns a schedule, including a deleted one whose run history is still kept.
    pub fn schedule(&self, id: &str) -> Option<Arc<Schedule>> {
        self.table.schedule(id).cloned()
    }

    /// Returns all schedules, sorted by id.
    pub fn schedules(&self) -> impl Iterator<Item = &Arc<Schedule>> {
        self.table.all_schedules()
    }

    /// Returns whether any schedule has changed so that its next occurrences must be computed
    /// again.
    pub fn needs_replanning(&self) -> bool {
        !self.table.schedules.needs_replan.is_empty()
    }

    /// Returns the ids of the schedules whose next occurrences must be computed again, and clears
    /// that set.
    pub fn take_replan_ids(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.table.schedules.needs_replan)
    }

    fn request_replan(&mut self, id: &Arc<str>) {
        self.table.schedules.needs_replan.insert(id.clone());
    }

    /// Returns the version of the time-zone database last used to compute schedule occurrences, or
    /// an empty string if there is none.
    pub fn tz_version(&self) -> &str {
        &self.core.tz
    }

    /// Returns the data needed to compute a schedule's next occurrences, or `None` if it has none
    /// left.
    pub fn planner_input(&self, id: &str) -> Option<PlannerInput> {
        self.table.schedule(id).and_then(|s| to_planner_input(s))
    }

    /// Returns the data needed to compute the next occurrences of up to `max` schedules, starting
    /// after the id `after`.
    pub fn planner_inputs_after(&self, after: Option<&str>, max: usize) -> Vec<PlannerInput> {
        let schedules = self.table.schedules_after(after).take(max);
        schedules.filter_map(|s| to_planner_input(s)).collect()
    }

    /// Returns the data needed to compute the next occurrences of every schedule.
    pub fn planner_inputs(&self) -> Vec<PlannerInput> {
        self.table
            .all_schedules()
            .filter_map(|s| to_planner_input(s))
            .collect()
    }
}

fn version_mut(s: &mut Schedule, version: u32) -> Option<&mut Version> {
    s.versions.iter_mut().find(|v| v.number == version)
}

/// Returns whether a range of occurrences starts exactly where the schedule's processing ended (its
/// watermark) and stays within one schedule version.
fn is_next_range(s: &Schedule, range: &Stretch) -> bool {
    let Some((version, after)) = s.due_version() else {
        // The schedule has no occurrences left in any of its versions. Still accept a range without
        // occurrences, because applying it can start runs that are queued behind an earlier run.
        return s.born == range.born
            && range.after == s.watermark
            && range.until == s.watermark
            && range.occurrences.is_empty()
            && s.version_of(range.version).is_some();
    };
    let planned = range.occurrences.iter().map(|(planned, _)| *planned);
    let allow_replan = bugs::on(Bug::PlannedTwice);
    let after = if allow_replan { range.after } else { after };
    let ascending = planned.clone().is_sorted_by(|a, b| a < b);
    let within = |at: Time| at > after && at <= range.until;
    s.born == range.born
        && version.number == range.version
        && (range.after == s.watermark || allow_replan)
        && (range.until >= s.watermark || allow_replan)
        && version.until.is_none_or(|until| range.until <= until)
        && ascending
        && planned.clone().all(within)
        && range.occurrences.len() <= FIRE_MAX
}

/// Records what finally happened to an occurrence that was queued behind an earlier run, in its run
/// history entry `entry_number`.
fn resolve_queued(
    s: &mut Schedule,
    entry: EntryContext,
    entry_number: u64,
    cause: Cause,
    outcome: Fate,
    seq: Option<Seq>,
) {
    if cause == Cause::Planned {
        s.totals[Fate::Queued as usize] -= 1;
        s.totals[outcome as usize] += 1;
    }
    set_run_outcome(s, entry, entry_number, outcome, seq);
}

fn set_run_outcome(
    s: &mut Schedule,
    entry: EntryContext,
    entry_number: u64,
    outcome: Fate,
    seq: Option<Seq>,
) {
    s.rewrite(entry_number, |fire| {
        fire.fate = outcome;
        fire.seq = seq;
        fire.decided = entry.now;
        fire.index = entry.index;
    });
}

/// Forgets the schedule's past pause intervals that can no longer affect an occurrence, because all
/// occurrences up to their end have been processed.
fn prune_pauses(s: &mut Schedule) {
    let watermark = s.watermark;
    s.pauses.retain(|(_, until)| *until > watermark);
}

/// Drops the oldest versions beyond the retention limit, once all their occurrences have been
/// processed.
fn prune_versions(s: &mut Schedule) {
    while s.versions.len() > VERSIONS_KEPT
        && let Some(first) = s.versions.front()
        && first.until.is_some_and(|until| until <= s.watermark)
    {
        s.versions.pop_front();
    }
}

/// Returns whether this version of the schedule has already run as often as its `max_runs` setting
/// allows.
fn reached_max_runs(s: &Schedule, version: u32) -> bool {
    let version = s.version_of(version);
    version.is_some_and(|v| v.definition.max_runs.is_some_and(|max| v.runs >= max))
}

/// Returns whether a postponed occurrence (queued behind an earlier run, or missed and awaiting
/// catch-up) can now start. The next `Fire` event will start it.
fn has_startable_occurrence(s: &Schedule) -> bool {
    !s.held.is_empty() || s.running.is_empty() && !s.queue.is_empty()
}

fn to_planner_input(s: &Schedule) -> Option<PlannerInput> {
    let has_startable = has_startable_occurrence(s);
    let build = |version: &Version, after, until| PlannerInput {
        id: s.id.clone(),
        created_index: s.born,
        watermark: s.watermark,
        version: version.number,
        plan: version.definition.plan.clone(),
        after,
        until,
        allows_overlap: version.definition.overlap == OverlapPolicy::Allow,
        has_startable,
    };
    match s.due_version() {
        Some((version, after)) => Some(build(version, after, version.until)),
        None if has_startable => s
            .version()
            .map(|v| build(v, s.watermark, Some(s.watermark))),
        None => None,
    }
}
