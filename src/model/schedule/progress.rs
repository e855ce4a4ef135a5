//! What a schedule waits for: its next occurrence, the end of a run, or nothing.

use super::Schedule;
use super::definition::Version;
use super::fire::{Fate, Fire};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::spec::run_of::Cause;

impl Schedule {
    /// From feature level 13, the value of `next` once the timing rules have no further occurrence.
    /// `None` then means that the planner has yet to compute it.
    pub(crate) const NEVER: Time = Time(u64::MAX);

    /// Returns whether no run is unfinished or waiting to start.
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.queue.is_empty() && self.held.is_empty()
    }

    /// Returns whether a postponed occurrence (queued behind an earlier run, or missed and awaiting
    /// catch-up) can now start. The next `Fire` event will start it.
    pub(crate) fn has_startable_occurrence(&self) -> bool {
        !self.held.is_empty() || self.running.is_empty() && !self.queue.is_empty()
    }

    /// Returns whether the schedule has finished its last run and asks to be deleted then.
    pub(crate) fn awaits_deletion(&self) -> bool {
        let has_ended = self.due_version().is_none_or(|(version, _)| {
            version.until.is_none() && self.next == Some(Schedule::NEVER)
        });
        let is_wanted = |version: &Version| version.definition.options().delete_when_finished;
        has_ended
            && self.deleted.is_none()
            && self.is_idle()
            && self.version().is_some_and(is_wanted)
    }

    /// Returns the fixed delay of the version whose occurrences are processed next.
    pub(crate) fn fixed_delay(&self) -> Option<Span> {
        self.due_version()?.0.definition.options().fixed_delay
    }

    /// Returns whether the schedule's further occurrences depend on a time after `now` that it has
    /// recorded as past.
    pub(crate) fn is_ahead_of(&self, now: Time) -> bool {
        let ends_later = |fire: &Fire| fire.delay_start() > Some(now);
        let is_delayed = || self.fixed_delay().is_some() && self.fires.iter().any(ends_later);
        self.due_version().is_some() && (self.watermark > now || is_delayed())
    }

    /// Returns the earliest time of the next occurrence of a version with a fixed delay, given the
    /// runs that have ended so far.
    pub(crate) fn delayed_until(&self, version: &Version, delay: Span) -> Time {
        let unprocessed = Time(version.from.max(self.watermark).0.saturating_add(1));
        let last = self.fires.iter().filter_map(Fire::delay_start).max();
        last.map_or(unprocessed, |last| last.plus(delay).max(unprocessed))
    }
}

impl Fire {
    /// Returns the time from which a fixed delay is counted after this entry: the end of its run,
    /// or when it was skipped.
    pub(crate) fn delay_start(&self) -> Option<Time> {
        let is_skipped =
            self.cause == Cause::Planned && !self.fate.ran() && self.fate != Fate::Cancelled;
        match self.ended {
            Some((at, _)) => Some(at),
            None if is_skipped => Some(self.planned.max(self.decided)),
            None => None,
        }
    }
}
