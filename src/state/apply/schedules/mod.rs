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
mod manual_runs;
mod run_completion;
mod task_prefetch;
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
    /// The version to plan next.
    pub version: u32,
    pub plan: Arc<str>,
    /// Exclusive lower bound on this version's occurrences.
    pub after: Time,
    /// Inclusive upper bound on this version's occurrences.
    pub until: Option<Time>,
    /// Whether runs may overlap, in which case occurrences can be decided slightly early.
    pub allows_overlap: bool,
    /// Whether a deferred occurrence (queued, or held for catch-up) is ready, so that the next
    /// `Fire` event will start it.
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

    /// Returns whether any schedule needs replanning.
    pub fn needs_replanning(&self) -> bool {
        !self.table.schedules.needs_replan.is_empty()
    }

    /// Returns and clears the set of schedules that need replanning.
    pub fn take_replan_ids(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.table.schedules.needs_replan)
    }

    fn request_replan(&mut self, id: &Arc<str>) {
        self.table.schedules.needs_replan.insert(id.clone());
    }

    /// Returns the version of the time-zone data last used for planning, or an empty string.
    pub fn tz_version(&self) -> &str {
        &self.core.tz
    }

    /// Returns the planner's input for a schedule, or `None` if nothing is left to plan.
    pub fn planner_input(&self, id: &str) -> Option<PlannerInput> {
        self.table.schedule(id).and_then(|s| to_planner_input(s))
    }

    /// Returns the planner's input for up to `max` schedules after the id `after`.
    pub fn planner_inputs_after(&self, after: Option<&str>, max: usize) -> Vec<PlannerInput> {
        let schedules = self.table.schedules_after(after).take(max);
        schedules.filter_map(|s| to_planner_input(s)).collect()
    }

    /// Returns the planner's input for all schedules.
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
        // No schedule version has occurrences left. An empty range is still accepted, because it
        // can start queued occurrences.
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

/// Records the final outcome of a queued occurrence.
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

/// Drops past pauses once all occurrences up to their end have been processed.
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

/// Returns whether a version has reached `max_runs`.
fn reached_max_runs(s: &Schedule, version: u32) -> bool {
    let version = s.version_of(version);
    version.is_some_and(|v| v.definition.max_runs.is_some_and(|max| v.runs >= max))
}

/// Returns whether a deferred occurrence (queued, or held for catch-up) is ready, so that the next
/// `Fire` event will start it.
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
