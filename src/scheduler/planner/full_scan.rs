//! Revisits all schedules when their recorded times can no longer be trusted: after the time-zone
//! data has changed, or the clock has moved back.

use std::sync::Arc;

use super::next_step::{LOOKAHEAD, next_after};
use super::rewind::{MAX_PLANNED_AHEAD, planned_ahead};
use super::{Planner, commit};
use crate::calendar::{Plan, tz_version};
use crate::model::{Level, Rewind, Schedule, Time};
use crate::state::State;

/// Number of schedules examined between two steps of the planner.
const BATCH_SIZE: usize = 64;
/// Maximum number of moved schedules that are logged one by one.
const LOGGED_MOVES_MAX: usize = 1_000;

pub(super) struct FullScan {
    /// While a scan runs: the id after which it continues.
    position: Option<Option<Arc<str>>>,
    /// The latest time that a leader's clock has shown since the last scan began.
    latest: Time,
    /// The version of the time-zone data with which next occurrences were computed, if it is not this
    /// node's.
    old_tz: Option<Arc<str>>,
    moves: usize,
}

impl FullScan {
    pub(super) fn new(state: &State) -> FullScan {
        let recorded = Some(state.tz_version());
        let old_tz = recorded.filter(|tz| !tz.is_empty() && *tz != tz_version());
        FullScan {
            position: old_tz.map(|_| None),
            latest: state.stamp(),
            old_tz: old_tz.map(Arc::from),
            moves: 0,
        }
    }

    /// Returns the version to record in events. It changes only once all schedules are up to date,
    /// so that the next leader repeats an interrupted scan.
    pub(super) fn tz_version(&self) -> Arc<str> {
        self.old_tz.clone().unwrap_or_else(|| tz_version().into())
    }

    /// Returns whether the new time-zone data has moved the schedule's next occurrence.
    fn has_moved(&mut self, s: &Schedule) -> bool {
        let due = s
            .due_version()
            .filter(|_| self.old_tz.is_some() && s.fixed_delay().is_none());
        let (Some((version, after)), Some(was)) = (due, s.next) else {
            return false;
        };
        let Ok(plan) = Plan::from_text(&s.id, &version.definition.plan) else {
            return false;
        };
        let was = Some(was).filter(|at| *at != Schedule::NEVER);
        let is = next_after(&plan.with_candidates(), after);
        self.moves += usize::from(was != is);
        if was != is && self.moves <= LOGGED_MOVES_MAX {
            let was = was.map(|at| at.to_string());
            let is = is.map(|at| at.to_string());
            tracing::warn!(
                schedule = &*s.id,
                was,
                is,
                "the schedule's next occurrence has moved"
            );
        }
        was != is
    }
}

impl Planner {
    /// Examines the next batch of schedules if a scan is needed. Returns whether none is.
    pub(super) async fn continue_scan(&mut self) -> bool {
        let ctx = &self.ctx;
        let scan = &mut self.scan;
        let now = ctx.wall();
        let may_rewind = ctx.is_at(Level::GUARDED);
        if scan.latest.plus(LOOKAHEAD) > now.plus(MAX_PLANNED_AHEAD) && may_rewind {
            scan.position = Some(None);
            scan.latest = now;
        }
        scan.latest = scan.latest.max(now);
        let Some(after) = &scan.position else {
            return true;
        };
        let page = self
            .ctx
            .state()
            .read(|state| state.schedules_after(after.as_deref(), BATCH_SIZE));
        let page = ctx.value_or_fail(page);
        let ahead = page.items.iter().filter(|_| may_rewind);
        let schedules: Vec<_> = ahead.filter_map(|s| planned_ahead(s, now)).collect();
        if !schedules.is_empty() {
            tracing::warn!(
                schedules = schedules.len(),
                "schedules were planned by a clock that ran ahead; replanning their future occurrences"
            );
            // The next step examines this batch again, because a schedule that has changed meanwhile
            // is not rewound.
            commit(&self.ctx, vec![Rewind { to: now, schedules }.into()]).await;
            return false;
        }
        let moved = page.items.iter().filter(|s| scan.has_moved(s));
        let moved = moved.map(|s| (now, s.id.clone())).collect();
        if self.plan(moved, now).await {
            self.scan.position = page.next.map(Some);
        }
        if self.scan.position.is_none()
            && let Some(was) = self.scan.old_tz.take()
        {
            let was = &*was;
            let is = tz_version();
            let moves = self.scan.moves;
            tracing::warn!(was, is, moves, "the time-zone data has changed");
        }
        tokio::task::yield_now().await;
        false
    }
}
