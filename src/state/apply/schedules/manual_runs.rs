//! Manual runs and backfills of a schedule.

use super::occurrence::Occurrence;
use crate::model::limits::QUEUE_MAX;
use crate::model::{Cause, Outcome, OverlapPolicy, Refusal, RunSchedule, ScheduleBound, Time};
use crate::state::apply::State;
use crate::state::record::EntryContext;

impl State {
    /// Starts a manual run or a backfill. A repeated request has no effect while its idempotency
    /// key (`tag`) is still in the run history.
    pub(in crate::state) fn run_schedule(
        &mut self,
        entry: EntryContext,
        event: &RunSchedule,
    ) -> Outcome {
        let schedule = match self.live_schedule(&event.id, None) {
            Ok(schedule) => schedule,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        let mut fires = schedule.fires.iter();
        if fires.any(|fire| fire.tag.as_deref() == Some(&*event.tag)) {
            return self.manual_run_outcome(&event.id, &event.tag, false);
        }
        let busy = !schedule.running.is_empty() || !schedule.queue.is_empty();
        let version = schedule.version();
        let overlap = version.map(|v| v.definition.overlap).unwrap_or_default();
        let number = version.map_or(0, |v| v.number);
        let now = event.planned.is_empty();
        if now && busy && overlap == OverlapPolicy::Skip {
            return Outcome::Refused(Refusal::ScheduleRuns);
        }
        if schedule.queue.len() + event.planned.len() > QUEUE_MAX {
            let most = QUEUE_MAX as u64;
            let what = ScheduleBound::Waiting;
            return Outcome::Refused(Refusal::SchedulesFull { most, what });
        }
        self.edit_schedule(&event.id, |state, s| {
            let occurrence = |planned, at, cause| Occurrence {
                version: number,
                planned,
                at,
                cause,
                tag: Some(event.tag.clone()),
            };
            if now {
                let o = occurrence(entry.now, entry.now, Cause::Manual);
                state.apply_overlap_policy(entry, s, o, false);
            }
            for (n, planned) in (0u64..).zip(&event.planned) {
                let at = entry.now.0.saturating_add(n * event.pace.0);
                let o = occurrence(*planned, Time(at).min(Time::MAX), Cause::Backfill);
                state.apply_overlap_policy(entry, s, o, true);
            }
        });
        self.manual_run_outcome(&event.id, &event.tag, true)
    }

    /// Builds the response to a request to run schedule `id` manually. It lists the runs that were
    /// recorded under the request's idempotency key, `tag`.
    pub(super) fn manual_run_outcome(&self, id: &str, tag: &str, new: bool) -> Outcome {
        let Some(schedule) = self.table.schedule(id) else {
            return Outcome::Refused(Refusal::NoSchedule);
        };
        let entries = schedule
            .fires
            .iter()
            .filter(|f| f.tag.as_deref() == Some(tag));
        let mut head = schedule.head();
        head.fires = entries.cloned().collect();
        Outcome::Schedule {
            new,
            schedule: Box::new(head),
        }
    }
}
