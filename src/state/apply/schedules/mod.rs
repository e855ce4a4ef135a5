//! Schedules: their versions and the outcomes of their occurrences.
//!
//! Each schedule has a *watermark*: the time up to which its occurrences have been processed. The
//! leader's planner computes the occurrences after the watermark and proposes them as a range
//! (`Stretch`). A range that does not start at the watermark is ignored, so firing is idempotent: a
//! new leader continues where the log ends, and two leaders cannot fire an occurrence twice.
//!
//! * `definitions.rs` handles create, update, pause and delete.
//! * `rewind.rs` undoes planning by a clock that ran ahead.
//! * `withdraw.rs` withdraws runs that have not started.
//! * `stop.rs` pauses or deletes a schedule together with its runs.
//! * `run_limit.rs` counts runs towards `max_runs`.
//! * `occurrence.rs` decides the outcome of each occurrence:
//!
//! ```text
//! Fire ─► paused? ─► misfired? ─► overlap? ─► an ordinary task
//!            │           │           │
//!            └───────────┴───────────┴──► a run history entry
//! ```

mod definitions;
mod manual_runs;
mod occurrence;
mod preload;
mod rewind;
mod run_completion;
mod run_inputs;
mod run_limit;
mod stop;
mod withdraw;

use crate::bugs::{self, Bug};
use crate::model::limits::*;
use crate::model::{Cause, Fate, Schedule, Seq, Stretch, Time, Version};
use crate::state::record::EntryContext;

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
