//! Plans the leader's next `TriggerFlows` event.
//!
//! Each round takes flows from the run queue and gives each an equal share of the event. Flows that
//! are on time go first, so a backlog delays them by at most one event. Failing flows share a rate
//! limit. Planning changes no replicated state, and a plan that is never committed is made again.

use std::collections::BTreeSet;

use crate::model::limits::{FLOWS_MAX, GROUP_ACTIVE_FLOWS_MAX};
use crate::model::{FlowAction, Seq, Span, Stage, Time, TriggerFlows};
use crate::state::apply::State;
use crate::state::record::flow_descriptor::{FlowDescriptor, FlowGroupKind};
use crate::state::record::flow_index::{FlowId, Position};
use crate::state::store::StoreResult;
use crate::state::table::flows::failing::FAILING_BATCH;
use crate::state::table::flows::policies::app_destination;
use crate::state::table::flows::run_queue::{Wakeup, trigger_horizon, trigger_time};

/// Maximum number of flows per round. Each may need a read from the store, under the state lock.
const FLOWS_PER_ROUND: usize = 512;
/// A flow's minimum share of an event.
const SHARE_MIN: usize = 16;
/// A failing flow's minimum share. Small, so that each soon gets the chance to succeed again.
const FAILING_SHARE_MIN: usize = 2;
/// Tasks that are not due are re-indexed in batches of this size.
const REINDEX_BATCH: usize = 256;
/// Tasks that are not due are re-indexed at this rate per second, about a fifth of a core.
const REINDEX_RATE: u64 = 10_000;
/// A flow that waits for other flows is looked at again after a delay that doubles between these.
const RECHECK_DELAY: (Span, Span) = (Span::millis(10), Span::seconds(1));
/// Under backpressure, a flow that is this late waits, so that the others stay on time.
const THROTTLED_LATENESS: Span = Span::seconds(1);
/// How long such a flow waits before it is looked at again.
const THROTTLED_DELAY: Span = Span::millis(50);
/// An attempt that is due this far ahead was triggered by a wrong clock, and uses no credit.
const MISTIMED_BEYOND: Span = Span::seconds(5);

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
    /// The destinations that have tasks in retired flows, with the key's lane if only its attempt in
    /// progress is left. Computed on first use.
    reindexing: Option<BTreeSet<(u64, Option<u64>)>>,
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
            reindexing: None,
        };
        let flows = &mut self.table.flows;
        flows.run_queue.expire(&mut flows.flows, limits.now);
        let count = flows.run_queue.len().min(FLOWS_PER_ROUND);
        let share = (limits.max / count.max(1)).max(SHARE_MIN);

        self.plan_unassigned(&mut round, if count == 0 { share } else { limits.max / 2 })?;
        // A flow that is put back must not get a second turn, as it would name the same tasks.
        let mut served = self.plan_failing(&mut round)?;
        for _ in 0..count {
            if round.remaining() == 0 {
                break;
            }
            let flows = &mut self.table.flows;
            let Some(id) = flows.run_queue.pop(&mut flows.flows) else {
                break;
            };
            let max = share.min(round.remaining());
            served.push((id, self.plan_flow(id, &mut round, max)?));
        }
        let flows = &mut self.table.flows;
        for (id, wakeup) in served {
            if let Some(flow) = flows.flows.get_mut(&id) {
                flows.run_queue.set(id, flow, wakeup);
            }
        }

        let is_needed = !round.tasks.is_empty()
            || self.table.take_deadlines(limits.now, 0).1
            || self.has_uncounted(round.until)?;
        Ok(is_needed.then_some(TriggerFlows {
            until: round.until,
            max_timeouts: limits.max as u32,
            tasks: round.tasks,
        }))
    }

    /// Returns a lower bound on when [`State::plan_trigger`] will next return an event.
    pub fn next_trigger_at(&self) -> Option<Time> {
        let flows = &self.table.flows;
        let unassigned = flows.unassigned.ahead.lower_bound();
        let times = [
            flows.run_queue.next_wakeup(),
            flows.next_uncounted.map(trigger_time),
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
    /// Returns the flows, and what each waits for next.
    fn plan_failing(&mut self, round: &mut Round) -> StoreResult<Vec<(FlowId, Wakeup)>> {
        let now = round.limits.now;
        let start = round.tasks.len();
        let failing = &self.table.flows.run_queue.failing;
        let is_ready = failing.next_turn().is_some_and(|at| at <= now);
        let count = if is_ready { failing.len() } else { 0 };
        let batch = FAILING_BATCH.min(round.remaining().div_ceil(2));
        let share = (batch / count.max(1)).max(FAILING_SHARE_MIN);
        let mut served = Vec::new();
        while served.len() < count.min(FLOWS_PER_ROUND) && round.tasks.len() < start + batch {
            let flows = &mut self.table.flows;
            let Some(id) = flows.run_queue.pop_failing(&mut flows.flows) else {
                break;
            };
            let max = share.min(start + batch - round.tasks.len());
            served.push((id, self.plan_flow(id, round, max)?));
        }
        (self.table.flows.run_queue.failing).charge(round.tasks.len() - start, now);
        Ok(served)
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

    /// Adds up to `max` tasks of a flow to the round, and returns what the flow waits for next.
    fn plan_flow(&mut self, id: FlowId, round: &mut Round, max: usize) -> StoreResult<Wakeup> {
        let now = round.limits.now;
        let Some(flow) = self.table.flows.flows.get_mut(&id) else {
            return Ok(Wakeup::Task);
        };
        flow.history.on_turn(flow.load(), now);
        let is_stalled = flow.is_stalled(now);
        let descriptor = flow.descriptor.clone();
        let is_expiry = descriptor.group.kind == FlowGroupKind::Expiry;
        let until = if is_expiry || flow.is_ordered() {
            now
        } else {
            round.until
        };

        let first = self.table.peek_flow(id, until, 1)?.pop();
        let is_behind = first.is_some_and(|(at, _)| now.since(at) > THROTTLED_LATENESS)
            || descriptor.backlog > round.limits.max as u64;
        self.update_history(id, |history| history.is_behind = is_behind || is_stalled);
        if descriptor.retired {
            return if round.limits.throttled && (is_behind || first.is_none()) {
                Ok(Wakeup::Time(now.plus(THROTTLED_DELAY)))
            } else {
                self.plan_retired(id, round, max)
            };
        }
        let Some(first) = first else {
            return Ok(self.next_wakeup(id));
        };
        let is_paused = if is_expiry {
            self.is_held_by_restore(&descriptor.group.app)
        } else {
            self.is_group_paused(&descriptor.group)
        };
        if is_paused {
            self.update_history(id, |history| history.on_paused());
            return Ok(Wakeup::Resume);
        }
        if round.limits.throttled && is_behind {
            self.update_history(id, |history| history.limited_until = now);
            return Ok(Wakeup::Time(now.plus(THROTTLED_DELAY)));
        }
        if is_expiry {
            let expired = self.table.peek_flow(id, now, max)?;
            round.add(&expired, FlowAction::Expire);
            return Ok(Wakeup::Turn);
        }
        if self.waits_for_other_flows(&descriptor, first, round)? {
            return Ok(self.recheck_later(id, now));
        }
        match descriptor.lane {
            Some(_) => self.plan_attempts(id, round, until, max),
            None => self.plan_promotions(id, &descriptor, round, max),
        }
    }

    fn plan_retired(&mut self, id: FlowId, round: &mut Round, max: usize) -> StoreResult<Wakeup> {
        // A dead holder has no entry in the flow's index.
        if let Some(seq) = self.table.flows.flows.get(&id).and_then(|flow| flow.holder)
            && self
                .task_by_seq(seq)?
                .is_some_and(|task| task.stage == Stage::Dead)
        {
            round.tasks.push((seq, FlowAction::Reindex));
            return Ok(Wakeup::Turn);
        }
        let due = self.table.peek_flow(id, round.until, max)?;
        round.add(&due, FlowAction::Reindex);
        if !due.is_empty() {
            return Ok(Wakeup::Turn);
        }
        let later = (self.table).peek_flow(id, Time(u64::MAX), max.min(REINDEX_BATCH))?;
        round.add(&later, FlowAction::Reindex);
        let Some((first, _)) = later.first() else {
            return Ok(Wakeup::Task);
        };
        let next = self.pace_reindexing(later.len(), round.limits.now);
        Ok(Wakeup::Time(next.min(trigger_time(*first))))
    }

    fn plan_promotions(
        &mut self,
        id: FlowId,
        descriptor: &FlowDescriptor,
        round: &mut Round,
        max: usize,
    ) -> StoreResult<Wakeup> {
        let flows = &self.table.flows;
        let active = flows.group(&descriptor.group).map_or(0, |g| g.active);
        let room = (GROUP_ACTIVE_FLOWS_MAX.saturating_sub(active))
            .min(FLOWS_MAX.saturating_sub(flows.flows.len()));
        if room == 0 {
            return Ok(self.recheck_later(id, round.limits.now));
        }
        let due = self.table.peek_flow(id, round.until, max.min(room))?;
        round.add(&due, FlowAction::Promote);
        self.update_history(id, |history| history.recheck_delay = Span::ZERO);
        Ok(Wakeup::Turn)
    }

    fn plan_attempts(
        &mut self,
        id: FlowId,
        round: &mut Round,
        until: Time,
        max: usize,
    ) -> StoreResult<Wakeup> {
        let now = round.limits.now;
        let flows = &self.table.flows;
        let Some(flow) = flows.flows.get(&id) else {
            return Ok(Wakeup::Task);
        };
        let mistimed = if flow.is_ordered() {
            0
        } else {
            (flow.triggered.range((now.plus(MISTIMED_BEYOND), Seq(0))..)).count()
        };
        let load = flow.load();
        let is_ordered = flow.is_ordered();
        let credit = flows.earned_window(flow).saturating_sub(load - mistimed);
        if credit == 0 {
            self.update_history(id, |history| history.on_exhausted(load, now));
            // Wait for a quarter of the window, so that events are not tiny.
            return Ok(Wakeup::Load(load - (load - mistimed).div_ceil(4)));
        }
        let paused_until = flow.history.paused_until;
        let limited_until = flow.history.limited_until;
        let holder = flow.holder;
        let mut due = self.table.peek_flow(id, until, credit.min(max))?;
        if let Some((_, first)) = due.first_mut().filter(|_| is_ordered) {
            *first = holder.unwrap_or(*first);
            // A task that waits for a retry keeps its position. A change of holder wakes the flow.
            match self.task_by_seq(*first)? {
                Some(task) if task.stage == Stage::Dead => return Ok(Wakeup::Load(0)),
                Some(task) if task.at > now => return Ok(Wakeup::Time(task.at)),
                _ => {}
            }
        }
        round.tasks.extend(due.iter().map(|(at, seq)| match *at {
            at if at <= paused_until => (*seq, FlowAction::TriggerAfterPause),
            at if at <= limited_until => (*seq, FlowAction::TriggerAfterBacklog),
            _ => (*seq, FlowAction::Trigger),
        }));
        self.update_history(id, |history| {
            history.recheck_delay = Span::ZERO;
            if due.len() == max {
                history.limited_until = now;
            }
        });
        Ok(Wakeup::Turn)
    }

    /// Returns whether triggering `first` has to wait: for the previous owner of a limited endpoint,
    /// or, to keep order, for flows that may hold an earlier task with the same key.
    fn waits_for_other_flows(
        &mut self,
        descriptor: &FlowDescriptor,
        first: Position,
        round: &mut Round,
    ) -> StoreResult<bool> {
        let key = &descriptor.group;
        if self.is_handing_over(key) {
            return Ok(true);
        }
        // Notifications are never re-indexed, and must not wait for the tasks that are.
        if !key.is_ordered() || key.kind == FlowGroupKind::Notification {
            return Ok(false);
        }
        let flows = &self.table.flows;
        let reindexing = round.reindexing.get_or_insert_with(|| {
            let retired = flows.retired.iter().filter_map(|id| flows.flows.get(id));
            let blocked = retired.filter_map(|flow| {
                let is_in_progress = !flow.ordered_in_progress.is_empty();
                let has_unstarted = flow.descriptor.waiting > 0
                    || !flow.triggered.is_empty()
                    || (flow.holder.is_some() && !is_in_progress);
                let lane = flow.descriptor.lane.filter(|_| !has_unstarted);
                (has_unstarted || is_in_progress).then_some((flow.descriptor.destination, lane))
            });
            blocked.collect()
        });
        if flows.unassigned.ahead.lower_bound().is_some()
            || flows.unassigned.triggered > 0
            || reindexing.contains(&(descriptor.destination, None))
            || reindexing.contains(&(descriptor.destination, descriptor.lane))
            || (key.queue.is_none() && reindexing.contains(&(app_destination(&key.app), None)))
        {
            return Ok(true);
        }
        let overflow = flows.group(key).and_then(|group| group.overflow());
        let Some(overflow) = overflow.filter(|_| descriptor.lane.is_some()) else {
            return Ok(false);
        };
        let earliest = self.table.peek_flow(overflow, first.0, 1)?.pop();
        Ok(earliest.is_some_and(|earliest| earliest < first))
    }

    /// Returns the wakeup of a flow that has no due task.
    fn next_wakeup(&self, id: FlowId) -> Wakeup {
        let flow = self.table.flows.flows.get(&id);
        let at = flow.and_then(|flow| Some(flow.wakeup_time(flow.ahead.lower_bound()?.0)));
        at.map_or(Wakeup::Task, Wakeup::Time)
    }

    fn recheck_later(&mut self, id: FlowId, now: Time) -> Wakeup {
        let mut delay = RECHECK_DELAY.0;
        self.update_history(id, |history| {
            delay = Span(2 * history.recheck_delay.0).clamp(RECHECK_DELAY.0, RECHECK_DELAY.1);
            history.recheck_delay = delay;
            history.limited_until = now;
        });
        Wakeup::Time(now.plus(delay))
    }

    fn update_history(
        &mut self,
        id: FlowId,
        update: impl FnOnce(&mut crate::state::table::flows::CreditHistory),
    ) {
        if let Some(flow) = self.table.flows.flows.get_mut(&id) {
            update(&mut flow.history);
        }
    }
}
