//! Plans the leader's next `TriggerFlows` event.
//!
//! Each round takes flows from the run queue and gives each an equal share of the event. Flows that
//! are on time go first, so a backlog delays them by at most one event. Failing flows share a rate
//! limit, and the flows that wait in line get up to half of the event. Planning changes no replicated
//! state, and a plan that is never committed is made again.

mod flows;
mod lines;

use std::collections::{BTreeMap, BTreeSet};

use crate::capacity::Capacity;
use crate::model::{FlowAction, Seq, Span, Time, TriggerFlows};
use crate::state::apply::State;
use crate::state::record::flow_index::{FlowId, Position};
use crate::state::store::StoreResult;
use crate::state::table::flows::failing::FAILING_BATCH;
use crate::state::table::flows::lines::LineId;
use crate::state::table::flows::run_queue::{Wakeup, trigger_horizon, trigger_time};
use flows::TurnSource;

/// Maximum number of flows per round. Each may need a read from the store, under the state lock.
const FLOWS_PER_ROUND: Capacity = Capacity::new("flows per round", 512, 2..=16);
/// This many times more flows are looked at if they are blocked or have to wait in line. Otherwise a
/// flood of new flows would fill the run queue faster than the rounds empty it.
const BLOCKED_PER_PLANNED: usize = 16;
/// A flow's minimum share of an event.
const SHARE_MIN: usize = 16;
/// A failing flow's minimum share. Small, so that each soon gets the chance to succeed again.
const FAILING_SHARE_MIN: usize = 2;
/// Tasks that are not due are re-indexed in batches of this size.
const REINDEX_BATCH: usize = 256;
/// Tasks that are not due are re-indexed at this rate per second, about a fifth of a core.
const REINDEX_RATE: u64 = 10_000;
/// A flow or line that waits for other flows is looked at again after a delay that doubles between these.
const RECHECK_DELAY: (Span, Span) = (Span::millis(10), Span::seconds(1));
/// Under backpressure, a flow that is behind waits this long, so that the others stay on time.
const THROTTLED_DELAY: Span = Span::millis(50);
/// A flow that is at most this late may pass a line, so that a failover or a slow checkpoint does not
/// leave it behind a herd.
const CATCH_UP_WITHIN: Span = Span::seconds(5);
/// A flow is behind once its first task is this late. It then waits for those that are on time.
const BEHIND_AFTER: Span = Span::seconds(1);

fn next_recheck_delay(previous: Span) -> Span {
    Span(2 * previous.0).clamp(RECHECK_DELAY.0, RECHECK_DELAY.1)
}

/// The inputs of a round.
#[derive(Clone, Copy, Debug)]
pub struct TriggerLimits {
    pub now: Time,
    /// Maximum number of tasks in the event.
    pub max: usize,
    /// Whether the state has too many changes that no checkpoint has written yet.
    pub throttled: bool,
}

struct Round {
    limits: TriggerLimits,
    /// The latest due time to trigger.
    until: Time,
    tasks: Vec<(Seq, FlowAction)>,
    /// The flows that have had their turn, and what each waits for next. They are put back only at the
    /// end, because a second turn would name the same tasks.
    served: Vec<(FlowId, Wakeup)>,
    /// The number of flows whose tasks have been looked up.
    planned: usize,
    /// The number of flows that the event will make active.
    activated: usize,
    /// The lines whose room those flows may take. They get their turns in the next round.
    postponed_lines: Vec<LineId>,
    /// The destinations that have tasks in retired flows, with the key's lane if only its attempt in
    /// progress is left. Computed on first use.
    reindexing: Option<BTreeSet<(u64, Option<u64>)>>,
    /// Whether each destination has retired flows that are not in memory. Computed on first use.
    stored_retired: BTreeMap<u64, bool>,
}

impl Round {
    fn add(&mut self, positions: &[Position], action: FlowAction) {
        (self.tasks).extend(positions.iter().map(|(_, seq)| (*seq, action)));
    }

    fn remaining(&self) -> usize {
        self.limits.max.saturating_sub(self.tasks.len())
    }
}

impl State {
    /// Returns whether tasks are triggered by flow.
    pub fn has_flows(&self) -> bool {
        self.table.flows.enabled
    }

    /// Returns the event that the leader should propose now, if any. It must be applied or given up
    /// before the next call, which would name the same tasks.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn plan_trigger(&mut self, limits: TriggerLimits) -> StoreResult<Option<TriggerFlows>> {
        let mut round = Round {
            limits,
            until: trigger_horizon(limits.now).min(Time::MAX),
            tasks: Vec::new(),
            served: Vec::new(),
            planned: 0,
            activated: 0,
            postponed_lines: Vec::new(),
            reindexing: None,
            stored_retired: BTreeMap::new(),
        };
        let flows = &mut self.table.flows;
        flows.run_queue.expire(&mut flows.flows, limits.now);
        let count = flows.run_queue.len().min(FLOWS_PER_ROUND.get());
        let share = (limits.max / count.max(1)).max(SHARE_MIN);

        self.plan_unassigned(&mut round, if count == 0 { share } else { limits.max / 2 })?;
        self.plan_failing(&mut round)?;
        let for_lines = round.remaining().div_ceil(if count == 0 { 1 } else { 2 });
        self.plan_lines(&mut round, for_lines)?;
        let planned_max = round.planned + count;
        for _ in 0..BLOCKED_PER_PLANNED * count {
            if round.remaining() == 0 || round.planned == planned_max {
                break;
            }
            let flows = &mut self.table.flows;
            let Some(id) = flows.run_queue.pop(&mut flows.flows) else {
                break;
            };
            let max = share.min(round.remaining());
            self.serve_flow((id, TurnSource::RunQueue), &mut round, max)?;
        }
        for (id, wakeup) in round.served {
            self.table.flows.set_wakeup(id, wakeup);
        }

        // Counting the tasks of stored flows changes those flows, so it is subject to backpressure.
        let may_count = !(limits.throttled && self.table.flows.exceeds_cache());
        self.table.flows.counting_paused_until = if may_count {
            Time(0)
        } else {
            limits.now.plus(THROTTLED_DELAY)
        };
        let has_timeouts = self.table.has_expired_deadline(limits.now);
        let max_timeouts = if may_count || has_timeouts {
            limits.max
        } else {
            0
        };
        let is_needed = !round.tasks.is_empty()
            || has_timeouts
            || (may_count && self.has_uncounted(round.until)?);
        Ok(is_needed.then_some(TriggerFlows {
            until: round.until,
            max_timeouts: max_timeouts as u32,
            tasks: round.tasks,
        }))
    }

    /// Returns a lower bound on when [`State::plan_trigger`] will next return an event.
    pub fn next_trigger_at(&self) -> Option<Time> {
        let flows = &self.table.flows;
        let unassigned = flows.unassigned.ahead.lower_bound();
        let times = [
            flows.run_queue.next_wakeup(),
            flows.next_line_turn(),
            (flows.next_uncounted).map(|at| trigger_time(at).max(flows.counting_paused_until)),
            unassigned.map(|(at, _)| trigger_time(at).min(flows.reindexed_until)),
            self.table.deadlines.next(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns whether the watermark is behind a task that is due by `until`.
    fn has_uncounted(&mut self, until: Time) -> StoreResult<bool> {
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= until);
        if is_due(self.table.flows.next_uncounted) {
            let watermark = self.table.flows.watermark;
            self.table.flows.next_uncounted = self.table.first_due_after(watermark)?;
        }
        Ok(is_due(self.table.flows.next_uncounted))
    }

    /// Gives the failing flows a turn if their rate limit allows it, with at most half of the event.
    fn plan_failing(&mut self, round: &mut Round) -> StoreResult<()> {
        let now = round.limits.now;
        let failing = &self.table.flows.run_queue.failing;
        let is_ready = failing.next_turn().is_some_and(|at| at <= now);
        let count = if is_ready { failing.len() } else { 0 };
        let batch = FAILING_BATCH.min(round.remaining().div_ceil(2));
        let share = (batch / count.max(1)).max(FAILING_SHARE_MIN);
        let mut spent = 0;
        for _ in 0..count.min(FLOWS_PER_ROUND.get()) {
            if spent >= batch {
                break;
            }
            let flows = &mut self.table.flows;
            let Some(id) = flows.run_queue.pop_failing(&mut flows.flows) else {
                break;
            };
            let before = round.tasks.len();
            self.serve_flow((id, TurnSource::RunQueue), round, share.min(batch - spent))?;
            spent += round.tasks.len() - before;
            // A flow that has joined a line pays for its turn there in advance.
            let flow = self.table.flows.flows.get(&id);
            if flow.is_some_and(|flow| flow.wakeup == Wakeup::Room) {
                spent += FAILING_SHARE_MIN;
            }
        }
        (self.table.flows.run_queue.failing).charge(spent, now);
        Ok(())
    }

    /// Gives flows to the tasks from before feature level 10.
    fn plan_unassigned(&mut self, round: &mut Round, max: usize) -> StoreResult<()> {
        let mut positions = self.table.peek_unassigned(max)?;
        let due = positions.partition_point(|(at, _)| *at <= round.until);
        let flows = &self.table.flows;
        let is_early = flows.reindexed_until > round.limits.now || round.limits.throttled;
        positions.truncate(due.max(if is_early { 0 } else { REINDEX_BATCH }));
        if round.limits.throttled && !positions.is_empty() {
            positions.truncate(REINDEX_BATCH / 8);
        }
        round.add(&positions, FlowAction::Reindex);
        if round.limits.throttled {
            self.table.flows.reindexed_until = round.limits.now.plus(THROTTLED_DELAY);
        } else if positions.len() > due {
            self.pace_reindexing(positions.len() - due, round.limits.now);
        }
        Ok(())
    }

    /// Charges `count` tasks to the rate for re-indexing, and returns when the next may follow.
    fn pace_reindexing(&mut self, count: usize, now: Time) -> Time {
        let until = &mut self.table.flows.reindexed_until;
        let from = (*until).clamp(now, now.plus(RECHECK_DELAY.1));
        *until = from.plus(Span((count as u64 * 1_000).div_ceil(REINDEX_RATE)));
        *until
    }
}
