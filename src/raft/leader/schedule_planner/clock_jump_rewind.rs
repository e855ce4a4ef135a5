//! Repairs schedules that a leader with a fast clock has planned far into the future, by rewinding
//! the time up to which they count as planned.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::Planner;
use super::timer_queue::PlannedSchedule;
use crate::calendar::Plan;
use crate::model::{Ahead, Level, Rewind, Schedule, Span, Time, Version, proof_with};
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;
use crate::raft::proposal::term_scoped_proposer::LeaderTerm;

/// How far ahead of the clock a schedule can have been planned under normal clock skew. Anything
/// further was planned by a wrong clock.
const MAX_PLANNED_AHEAD: Span = Span::seconds(5);
/// How often to check for schedules that were planned too far ahead.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of schedules per `Rewind` event.
const REWIND_MAX: usize = 256;

impl Planner {
    /// Periodically proposes a `Rewind` for schedules that were planned too far into the future.
    /// Returns whether one was committed.
    pub(super) async fn rewind_if_ahead(&mut self, term: &LeaderTerm, now: Time) -> bool {
        if self
            .last_rewind_check
            .is_some_and(|at| at.elapsed() < CHECK_INTERVAL)
        {
            return false;
        }
        self.last_rewind_check = Some(Instant::now());
        let limit = now.plus(MAX_PLANNED_AHEAD);
        let ahead = self.upcoming.schedules.iter();
        let ahead = ahead.filter(|(_, planned)| planned.input.watermark > limit);
        let to_rewind = |(id, _): (&Arc<str>, &PlannedSchedule)| {
            let schedule = term.replica.state.read(|state| state.schedule(id))?;
            planned_ahead(&schedule, now)
        };
        let schedules: Vec<Ahead> = ahead.filter_map(to_rewind).take(REWIND_MAX).collect();
        if schedules.is_empty() || !term.replica.apply_ctx.levels.allows(Level::GUARDED) {
            return false;
        }
        tracing::warn!(
            schedules = schedules.len(),
            "schedules were planned by a clock that ran ahead; replanning their future occurrences"
        );
        let event = Rewind { to: now, schedules };
        let events = vec![event.into()];
        let results = term.proposer.propose(ProposalClass::Trigger, events).await;
        let committed = matches!(results.first(), Some(ProposalResult::Committed { .. }));
        if committed {
            // Check again immediately, in case more schedules need rewinding than fit in one event.
            self.last_rewind_check = None;
        }
        committed
    }
}

/// Summarises the occurrences of schedule `s` that are already planned for times after `now`, as a
/// count and a hash for each version of its definition. Returns `None` if nothing needs to be
/// planned again.
fn planned_ahead(s: &Schedule, now: Time) -> Option<Ahead> {
    s.due_version()?;
    let taken = |version: &Version| {
        let plan = Plan::from_text(&s.id, &version.definition.plan).ok()?;
        let end = version
            .until
            .map_or(s.watermark, |until| until.min(s.watermark));
        let all = plan.after(version.from.max(now)).without_limit();
        let all = all.take_while(|planned| *planned <= end);
        let count = |(n, proof): (u64, u64), planned| (n + 1, proof_with(proof, planned));
        let (n, proof) = all.fold((0, 0), count);
        Some((version.number, n, proof))
    };
    Some(Ahead {
        id: s.id.clone(),
        born: s.born,
        after: s.watermark,
        taken: s.versions.iter().map(taken).collect::<Option<_>>()?,
    })
}
