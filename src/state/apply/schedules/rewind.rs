//! Rewinds schedules that were planned by a clock that ran ahead.
//!
//! This can happen because a single node trusts its own clock, and a machine may boot before it has
//! synchronised its time. Runs that already happened keep their run history entry and are counted
//! again when their real time comes. All other future occurrences are withdrawn and planned again.

use std::collections::BTreeMap;

use super::run_limit::count_runs;
use super::{set_run_outcome, version_mut};
use crate::model::{Ahead, Cause, Fate, Fire, Outcome, Rewind, Schedule, Time};
use crate::state::apply::State;
use crate::state::record::EntryContext;

/// The order in which a schedule's outcome counters are decremented when the outcome to subtract is
/// unknown. Outcomes that occur in bulk come first.
///
/// This is needed to undo occurrences that a fast clock planned too early, if they are no longer in
/// the run history.
const UNCOUNT_ORDER: [Fate; 8] = [
    Fate::Coalesced,
    Fate::SkippedCatchUp,
    Fate::SkippedPaused,
    Fate::SkippedOverlap,
    Fate::Missed,
    Fate::Cancelled,
    Fate::Late,
    Fate::Fired,
];

impl State {
    /// Undoes the schedule occurrences that were processed too early because the clock was ahead.
    /// Leaves a schedule unchanged if more of its occurrences have been processed since this event
    /// was proposed.
    pub(in crate::state) fn rewind(&mut self, entry: EntryContext, event: &Rewind) -> Outcome {
        let mut count = 0;
        for ahead in &event.schedules {
            let is_unchanged = |s: &Schedule| {
                let matches = (s.born, s.watermark) == (ahead.born, ahead.after);
                matches && s.is_ahead_of(event.to)
            };
            if self
                .table
                .schedule(&ahead.id)
                .is_some_and(|s| is_unchanged(s))
            {
                self.edit_schedule(&ahead.id, |_, s| {
                    withdraw_future_occurrences(entry, s, ahead, event.to);
                    clamp_times(s, event.to);
                });
                count += 1;
            }
        }
        Outcome::Counted { count, more: false }
    }
}

/// Returns the outcomes of the occurrences that already ran because the clock was ahead, by version
/// and planned time.
pub(super) fn early_runs(s: &Schedule) -> BTreeMap<(u32, Time), Fate> {
    let is_early = |fire: &&Fire| {
        fire.planned > s.watermark && fire.cause == Cause::Planned && fire.fate.ran()
    };
    let early = s.fires.iter().filter(is_early);
    early
        .map(|fire| ((fire.version, fire.planned), fire.fate))
        .collect()
}

/// Undoes the schedule's occurrences after `to`, which a fast clock processed too early: subtracts
/// them from the schedule's counters, and cancels those that did not run.
fn withdraw_future_occurrences(entry: EntryContext, s: &mut Schedule, ahead: &Ahead, to: Time) {
    let mut counted = 0u64;
    for (number, count, proof) in &ahead.taken {
        if let Some(version) = version_mut(s, *number) {
            counted += (*count).min(version.taken);
            version.taken = version.taken.saturating_sub(*count);
            version.proof = version.proof.wrapping_sub(*proof);
        }
    }
    let held = s.held.len();
    s.held.retain(|(_, planned)| *planned <= to);
    counted = counted.saturating_sub((held - s.held.len()) as u64);
    for queued in std::mem::take(&mut s.queue) {
        if queued.cause != Cause::Planned || queued.planned <= to {
            s.queue.push_back(queued);
            continue;
        }
        count_runs(s, queued.version, -1);
        let waiting = &mut s.totals[Fate::Queued as usize];
        *waiting = waiting.saturating_sub(1);
        counted = counted.saturating_sub(1);
        set_run_outcome(s, entry, queued.line, Fate::Cancelled, None);
    }
    for line in s.first..s.first + s.fires.len() as u64 {
        let Some(fire) = s.line(line) else { continue };
        let is_ahead = fire.planned > to && fire.planned <= ahead.after;
        // The clock rewind undoes only regular occurrences in the rewound period, not manual runs
        // or backfills. Also skip cancelled occurrences: an earlier rewind already subtracted them
        // from the counters.
        if fire.cause != Cause::Planned || !is_ahead || fire.fate == Fate::Cancelled {
            continue;
        }
        let fate = fire.fate;
        let total = &mut s.totals[fate as usize];
        *total = total.saturating_sub(1);
        counted = counted.saturating_sub(1);
        if !fate.ran() {
            set_run_outcome(s, entry, line, Fate::Cancelled, None);
        }
    }
    for fate in UNCOUNT_ORDER {
        let total = &mut s.totals[fate as usize];
        let taken = counted.min(*total);
        *total -= taken;
        counted -= taken;
    }
}

/// Moves every start and end time in the schedule that is later than `to` back to `to`.
fn clamp_times(s: &mut Schedule, to: Time) {
    for version in &mut s.versions {
        version.from = version.from.min(to);
        version.until = version.until.map(|until| until.min(to));
    }
    if let Some(pause) = &mut s.paused {
        pause.since = pause.since.min(to);
    }
    for (since, until) in &mut s.pauses {
        *since = (*since).min(to);
        *until = (*until).min(to);
    }
    if s.fixed_delay().is_some() {
        for line in s.first..s.first + s.fires.len() as u64 {
            if s.line(line).and_then(Fire::delay_start) > Some(to) {
                s.rewrite(line, |fire| {
                    fire.decided = fire.decided.min(to);
                    fire.ended = fire.ended.map(|(at, stage)| (at.min(to), stage));
                });
            }
        }
    }
    s.watermark = to;
    s.catch_until = s.catch_until.min(to);
    s.lost = s.lost.min(to);
    s.next = None;
}
