//! Whether a schedule's runs succeed, as its run history shows.

use super::Schedule;
use super::fire::Fire;
use crate::model::task::stage::Stage;

impl Schedule {
    /// The principal under which a schedule pauses or deletes itself.
    pub(crate) const ACTOR: &str = "schedule";

    /// Returns the runs that are done or dead, newest first.
    pub(crate) fn results(&self) -> impl Iterator<Item = &Fire> {
        let has_result = |fire: &&Fire| matches!(fire.ended, Some((_, Stage::Done | Stage::Dead)));
        self.fires.iter().rev().filter(has_result)
    }

    /// Returns the dead runs since the last one that is done, newest first.
    pub(crate) fn failures(&self) -> impl Iterator<Item = &Fire> {
        self.results()
            .take_while(|fire| matches!(fire.ended, Some((_, Stage::Dead))))
    }

    /// Returns whether the latest result is a failure, or failures have paused the schedule. The
    /// occurrences that such a pause skips can push the failures out of the history.
    pub(crate) fn is_failing(&self) -> bool {
        let has_paused_itself =
            (self.paused.as_ref()).is_some_and(|pause| &*pause.by == Self::ACTOR);
        self.deleted.is_none() && (has_paused_itself || self.failures().next().is_some())
    }

    /// If the schedule pauses after repeated failures, returns how many count towards that, and how
    /// many it takes. An edit or a resume restarts the count.
    pub(crate) fn failures_towards_pause(&self) -> Option<(usize, usize)> {
        let limit = self.version()?.definition.options().pause_after_failures?;
        let counted = self.failures().take_while(|fire| fire.index > self.index);
        Some((counted.count(), limit as usize))
    }
}
