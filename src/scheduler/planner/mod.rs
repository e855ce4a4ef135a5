//! The schedule planner, which runs on the leader. It computes upcoming occurrences and proposes
//! them shortly before they are due.
//!
//! Each schedule has a replicated watermark: the time up to which it has been planned. Planning
//! resumes from there, never from the current time, so a new leader picks up the occurrences that
//! fell due while there was no leader. The state machine rejects a range that does not start at the
//! watermark, so no occurrence is planned twice.
//!
//! Each event also records a schedule's next occurrence, by which the store indexes it. The planner
//! holds only the ids of the schedules that are due within the next seconds.

mod burst_pacer;
mod calendar_cache;
mod full_scan;
mod index_reader;
mod next_step;
mod rewind;
mod wake_queue;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::bugs::{self, Bug};
use crate::calendar::Plan;
use crate::model::limits::FIRE_MAX;
use crate::model::{DeleteSchedule, LogEvent, Schedule, Stretch, Time};
use crate::raft::{
    BEAT_INTERVAL, ControlLoop, LeaderTerm, ProposalClass, ProposalResult, SchedulerContext,
};
use crate::state::{IndexedAs, PlannerInput};
use burst_pacer::{BurstLoad, BurstPacer};
use calendar_cache::CalendarCache;
use full_scan::FullScan;
use index_reader::IndexReader;
use next_step::{NextStep, next_step, parse};
use wake_queue::{Wake, WakeQueue};

/// The longest sleep while nothing is due, in case the wall clock jumps.
const MAX_SLEEP: Duration = BEAT_INTERVAL;
/// Delay before retrying a failed proposal, or one that backpressure has held back.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum number of schedules per event. Other applications wait while an event is applied.
const SCHEDULES_PER_EVENT: usize = 256;
/// Number of schedules planned before yielding to the runtime.
const YIELD_EVERY: usize = 32;
/// Maximum number of index batches read between two events.
const INDEX_BATCHES_PER_STEP: usize = 16;

/// The in-memory state of the planner. It lasts for one Raft term on the leader.
struct Planner {
    ctx: SchedulerContext,
    queue: WakeQueue,
    pacer: BurstPacer,
    index: IndexReader,
    scan: FullScan,
    calendars: CalendarCache,
    started: Time,
}

/// What to propose for a batch of schedules.
#[derive(Default)]
struct Proposals {
    ranges: Vec<(Stretch, Plan)>,
    deletions: Vec<LogEvent>,
    load: BurstLoad,
}

/// Proposes each schedule's occurrences shortly before they are due, until this node's term as
/// leader ends.
pub(crate) async fn run(ctx: &SchedulerContext, term: &LeaderTerm) {
    let mut planner = Planner {
        queue: WakeQueue::default(),
        pacer: BurstPacer::default(),
        index: IndexReader::default(),
        scan: ctx.state().read(FullScan::new),
        calendars: CalendarCache::default(),
        started: ctx.wall(),
        ctx: ctx.clone(),
    };
    let monitor = ctx.watch_loop(ControlLoop::Planner);
    while term.is_current() {
        monitor.beat().await;
        planner.step().await;
    }
}

impl Drop for Planner {
    fn drop(&mut self) {
        self.ctx.state().write(|state| state.watch_schedules(None));
    }
}

impl Planner {
    async fn step(&mut self) {
        let is_read = self.read_index().await;
        let is_scanned = self.continue_scan().await;
        let now = self.ctx.wall();
        let is_throttled = self.ctx.is_throttled()
            || self.ctx.waits_for_follower()
            || self.pacer.remaining(self.ctx.steady()).is_some();
        let due = self.queue.take_due(now, SCHEDULES_PER_EVENT, is_throttled);
        if !due.is_empty() {
            self.plan(due, now).await;
        } else if is_read && is_scanned {
            self.wait(now).await;
        }
    }

    /// Returns whether the queue has all the schedules that are due soon.
    async fn read_index(&mut self) -> bool {
        let ctx = &self.ctx;
        for _ in 0..INDEX_BATCHES_PER_STEP {
            let now = ctx.wall();
            let read = self
                .ctx
                .state()
                .write(|state| self.index.read(state, &mut self.queue, now));
            if ctx.ok_or_fail(read).unwrap_or(true) {
                return true;
            }
            tokio::task::yield_now().await;
        }
        false
    }

    /// Proposes what the schedules need at `now`. Returns whether it was committed.
    ///
    /// The state machine reports when a committed event leaves a schedule due soon, so only a failure
    /// returns the schedules to the queue.
    async fn plan(&mut self, wakes: Vec<Wake>, now: Time) -> bool {
        let started = self.ctx.steady();
        let ids: BTreeSet<&Arc<str>> = wakes.iter().map(|(_, id)| id).collect();
        let max = (FIRE_MAX / ids.len().max(1)).max(1);
        let mut proposals = Proposals::default();
        for (n, id) in ids.into_iter().enumerate() {
            if n % YIELD_EVERY == YIELD_EVERY - 1 {
                tokio::task::yield_now().await;
            }
            let input = self.ctx.state().write(|state| state.planner_input(id));
            if let Some(input) = self.ctx.value_or_fail(input) {
                self.plan_schedule(input, now, max, &mut proposals);
            }
        }
        let mut events = proposals.deletions;
        if !proposals.ranges.is_empty() {
            let tz = self.scan.tz_version();
            events.push(
                self.calendars
                    .fire_event(now, tz, proposals.ranges, self.ctx.state()),
            );
        }
        if events.is_empty() {
            return true;
        }
        let is_committed = commit(&self.ctx, events).await;
        if is_committed {
            self.pacer
                .record(proposals.load, started, self.ctx.steady());
        } else {
            wakes
                .into_iter()
                .for_each(|(at, id)| self.queue.insert(at, id));
        }
        is_committed
    }

    fn plan_schedule(
        &mut self,
        mut input: PlannerInput,
        now: Time,
        max: usize,
        proposals: &mut Proposals,
    ) {
        if input.awaits_deletion {
            let deletion = DeleteSchedule {
                id: input.id,
                if_version: Some(input.version),
                by: Schedule::ACTOR.into(),
            };
            return proposals.deletions.push(deletion.into());
        }
        if bugs::on(Bug::OccurrenceLost) {
            input.after = input.after.max(self.started);
        }
        let Some(plan) = parse(&input) else { return };
        match next_step(&input, &plan, now, max) {
            NextStep::Propose(range) => {
                if let Some((planned, _)) = range.occurrences.first() {
                    proposals.load.add(*planned, input.skipped_after, now);
                }
                proposals.ranges.push((range, plan));
            }
            NextStep::Wait(Some(at))
                if input.indexed == IndexedAs::Unindexed || self.index.covers(at) =>
            {
                self.queue.insert(at, input.id);
            }
            NextStep::Wait(_) => {}
        }
    }

    async fn wait(&self, now: Time) {
        let pause = match self.queue.next() {
            Some(at) if at <= now => {
                let paced = self.pacer.remaining(self.ctx.steady());
                paced.unwrap_or(RETRY_DELAY).min(RETRY_DELAY)
            }
            Some(at) => at.since(now).std().min(MAX_SLEEP),
            None => MAX_SLEEP,
        };
        #[allow(clippy::disallowed_methods)] // Sleeps until the next occurrence is to be planned.
        let sleep = tokio::time::sleep(pause);
        tokio::select! {
            () = self.ctx.schedule_changed() => {}
            () = sleep => {}
        }
    }
}

/// Returns whether the events were committed. If not, or if that is unknown, backs off first.
async fn commit(ctx: &SchedulerContext, events: Vec<LogEvent>) -> bool {
    let results = ctx.propose(ProposalClass::Trigger, events).await;
    let is_committed = |result: &ProposalResult| matches!(result, ProposalResult::Committed { .. });
    if !results.is_empty() && results.iter().all(is_committed) {
        return true;
    }
    #[allow(clippy::disallowed_methods)] // This sleep is the back-off before retrying.
    tokio::time::sleep(RETRY_DELAY).await;
    false
}
