//! Pauses or deletes a schedule together with its runs.

use super::occurrence::Occurrence;
use super::resolve_queued;
use super::run_limit::count_runs;
use crate::model::{
    Cause, DeleteSchedule, Fate, Outcome, PauseSchedule, Refusal, Schedule, StopSchedule,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;

impl State {
    /// Also cancels the runs of a schedule that is already paused or deleted.
    pub(in crate::state) fn stop_schedule(
        &mut self,
        entry: EntryContext,
        event: StopSchedule,
    ) -> Outcome {
        let StopSchedule {
            id,
            delete,
            if_version,
            reason,
            by,
        } = event;
        let has_runs = self.table.schedule(&id).is_some_and(|s| !s.is_idle());
        let is_live = match self.live_schedule(&id, if_version) {
            Ok(_) => true,
            Err(Refusal::NoSchedule) if delete && has_runs => false,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        self.edit_schedule(&id, |state, s| {
            for queued in s.queue.clone() {
                if queued.cause == Cause::Planned {
                    count_runs(s, queued.version, -1);
                }
            }
            let reason = if delete {
                "its schedule was deleted"
            } else {
                "its schedule was paused"
            };
            state.withdraw_pending_runs(entry, s, reason);
            state.cancel_postponed(entry, s);
            state.cancel_runs(entry, s, reason);
        });
        if !is_live {
            self.schedule_outcome(&id, true)
        } else if delete {
            self.delete_schedule(entry, &DeleteSchedule { id, if_version, by })
        } else {
            let pause = PauseSchedule {
                id,
                paused: true,
                reason,
                by,
            };
            self.pause_schedule(entry, pause)
        }
    }

    /// Cancels the occurrences that wait for an earlier run or for the catch-up policy.
    pub(super) fn cancel_postponed(&mut self, entry: EntryContext, s: &mut Schedule) {
        for queued in std::mem::take(&mut s.queue) {
            self.take_run_input(&s.id, queued.cause, queued.tag.as_deref());
            resolve_queued(s, entry, queued.line, queued.cause, Fate::Cancelled, None);
        }
        for (version, planned) in std::mem::take(&mut s.held) {
            let occurrence = Occurrence::of(version, planned, planned);
            self.record_occurrence(entry, s, &occurrence, Fate::Cancelled, None);
        }
    }
}
