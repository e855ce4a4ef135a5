//! The schedule planner, which runs on the leader. It computes upcoming occurrences and proposes
//! them shortly before they are due.
//!
//! Each schedule has a replicated watermark: the time up to which it has been planned. Planning
//! resumes from there, never from the current time, so a new leader picks up the occurrences that
//! fell due while there was no leader. The state machine rejects a range that does not start at the
//! watermark, so no occurrence is planned twice.

mod clock_jump_rewind;
mod exclusion_calendars;
mod timer_queue;

use std::time::Duration;
use tokio::time::Instant;

use crate::bugs::{self, Bug};
use crate::calendar::{Foreseen, moved, tz_version};
use crate::model::{FireSchedules, Outcome, Time};
use crate::raft::proposal::priority_queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;
use crate::raft::proposal::term_scoped_proposer::LeaderTerm;
use crate::state::PlannerInput;
use exclusion_calendars::CalendarCache;
use timer_queue::{PlanQueue, parse};

/// The longest sleep while nothing is due, in case the wall clock jumps.
const MAX_SLEEP: Duration = Duration::from_secs(5);
/// Delay before retrying a failed proposal.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Number of schedules loaded before yielding to the runtime.
const YIELD_EVERY: usize = 32;

/// Returns whether this release can parse the schedule's recurrence rule, such as a cron
/// expression.
pub(super) fn can_parse(input: &PlannerInput) -> bool {
    parse(input).is_some()
}

/// The in-memory state of the planner, which proposes the upcoming occurrences of recurring
/// schedules. It lasts for one Raft term on the leader.
#[derive(Default)]
struct Planner {
    upcoming: PlanQueue,
    calendars: CalendarCache,
    /// When the planner last looked for schedules that were planned too far into the future by a
    /// clock that ran ahead.
    last_rewind_check: Option<Instant>,
}

/// Proposes each schedule's occurrences shortly before they are due, until this node's term as
/// leader ends.
pub(super) async fn run(term: &LeaderTerm) {
    let mut planner = Planner::default();
    // This loads every schedule, so discard the pending notifications that individual schedules
    // have changed.
    let inputs = term.replica.state.write(|state| {
        state.take_replan_ids();
        state.planner_inputs()
    });
    for (n, mut input) in inputs.into_iter().enumerate() {
        if bugs::on(Bug::OccurrenceLost) {
            input.after = input.after.max(term.replica.ctx.clock.wall());
        }
        if n % YIELD_EVERY == YIELD_EVERY - 1 {
            tokio::task::yield_now().await;
        }
        planner.upcoming.set(input);
    }
    planner.log_time_zone_changes(term);
    while term.is_current() {
        planner.step(term).await;
    }
}

impl Planner {
    async fn step(&mut self, term: &LeaderTerm) {
        let changed = term.replica.state.write(|state| {
            let changed = state.take_replan_ids().into_iter();
            changed
                .map(|id| (state.planner_input(&id), id))
                .collect::<Vec<_>>()
        });
        for (input, id) in changed {
            self.upcoming.update(&id, input);
        }
        let now = term.replica.ctx.clock.wall();
        if self.rewind_if_ahead(term, now).await {
            return;
        }
        let ranges = self.upcoming.due(now);
        if ranges.is_empty() {
            return self.wait(term, now).await;
        }
        let event = FireSchedules {
            now,
            tz: tz_version().into(),
            stretches: ranges.clone(),
        };
        let state = &term.replica.state;
        let event = self.calendars.with_exclusions(event, &self.upcoming, state);
        let results = term
            .proposer
            .propose(ProposalClass::Trigger, vec![event])
            .await;
        match results.first() {
            // The event was committed. If the state machine rejected or altered the occurrences
            // proposed for a schedule, it has flagged that schedule for the planner to reload, so
            // that case needs no handling here.
            Some(ProposalResult::Committed {
                outcome: Outcome::Counted { .. },
                ..
            }) => {
                let advance = |range| self.upcoming.advance(range);
                ranges.into_iter().for_each(advance);
            }
            _ => {
                // The event was not committed, or its outcome is unknown, so reload the affected
                // schedules from the state machine to learn how far they are planned.
                for id in ranges.iter().map(|range| &range.id) {
                    let input = term.replica.state.read(|state| state.planner_input(id));
                    self.upcoming.update(id, input);
                }
                #[allow(clippy::disallowed_methods)] // This sleep is the back-off before retrying.
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn wait(&self, term: &LeaderTerm, now: Time) {
        let next = self.upcoming.next().map(|at| at.since(now).std());
        let pause = next
            .unwrap_or(MAX_SLEEP)
            .min(MAX_SLEEP)
            .max(Duration::from_millis(1));
        #[allow(clippy::disallowed_methods)] // Sleeps until the next occurrence is to be planned.
        let sleep = tokio::time::sleep(pause);
        tokio::select! {
            () = term.replica.apply_ctx.plan.notified() => {}
            () = sleep => {}
        }
    }

    /// Logs the schedules whose next occurrence has moved because the time-zone data changed.
    fn log_time_zone_changes(&self, term: &LeaderTerm) {
        let (was, next) = term.replica.state.read(|state| {
            let next = self.upcoming.schedules.keys().filter_map(|id| {
                let s = state.schedule(id)?;
                Some((id.clone(), s.watermark, s.next?))
            });
            (state.tz_version().to_owned(), next.collect::<Vec<_>>())
        });
        if was.is_empty() || was == tz_version() {
            return;
        }
        let forecasts: Vec<_> = next
            .into_iter()
            .map(|(id, after, next)| {
                let tz_version = was.clone();
                (
                    id,
                    Foreseen {
                        tz_version,
                        after,
                        next: vec![next],
                    },
                )
            })
            .collect();
        let recorded = forecasts.iter().filter_map(|(id, forecasts)| {
            let plan = self.upcoming.schedules.get(id)?.plan.as_ref()?;
            Some((&**id, forecasts, plan))
        });
        let moves = moved(recorded);
        tracing::warn!(
            was,
            is = tz_version(),
            moves = moves.len(),
            "the time-zone data has changed"
        );
        for moved in moves {
            let (was, is) = (
                moved.was.map(|t| t.to_string()),
                moved.is.map(|t| t.to_string()),
            );
            tracing::warn!(
                schedule = moved.name,
                was,
                is,
                "the schedule's next occurrence has moved"
            );
        }
    }
}
