//! A flow's turn: which of its tasks to trigger, expire or move, and what it waits for next.

use std::collections::btree_map::Entry;

use super::{
    BEHIND_AFTER, CATCH_UP_WITHIN, REINDEX_BATCH, Round, THROTTLED_DELAY, next_recheck_delay,
};
use crate::model::{FlowAction, Seq, Span, Time};
use crate::state::apply::State;
use crate::state::record::flow_descriptor::FlowGroupKind;
use crate::state::record::flow_index::{FlowId, Position};
use crate::state::record::flow_row::NEVER;
use crate::state::record::flow_scope::{FlowClass, FlowGroup, FlowScope};
use crate::state::store::StoreResult;
use crate::state::table::flows::CreditHistory;
use crate::state::table::flows::policies::app_destination;
use crate::state::table::flows::room::RoomTier;
use crate::state::table::flows::run_queue::{Wakeup, trigger_time};

/// An attempt that is due this far ahead was triggered by a wrong clock, and uses no credit.
const MISTIMED_BEYOND: Span = Span::seconds(5);

/// For this long after a deferral a flow gets one attempt at a time, since it may still be blocked.
const PROBATION: Span = Span::seconds(2);

/// Where a flow's turn comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TurnSource {
    RunQueue,
    /// Its group's line, which has already checked that there is room.
    Line,
}

impl State {
    /// Adds up to `max` tasks of a flow to the round, and notes what the flow waits for next.
    pub(super) fn serve_flow(
        &mut self,
        (id, source): (FlowId, TurnSource),
        round: &mut Round,
        max: usize,
    ) -> StoreResult<()> {
        let wakeup = match self.blocked_until(id, round.limits.now) {
            Some(wakeup) => wakeup,
            None if source == TurnSource::Line => self.plan_flow(id, round, max)?,
            None => match self.wait_for_room(id, round) {
                Some(wakeup) => wakeup,
                None => self.plan_flow(id, round, max)?,
            },
        };
        if wakeup == Wakeup::Room {
            // Its line may get to it within this round.
            self.table.flows.set_wakeup(id, wakeup);
        } else {
            round.served.push((id, wakeup));
        }
        Ok(())
    }

    /// Returns the wakeup of a flow that waits for its key's holder, or is deferred.
    fn blocked_until(&self, id: FlowId, now: Time) -> Option<Wakeup> {
        let flow = self.table.flows.flows.get(&id);
        let flow = flow.filter(|flow| flow.takes_attempts())?;
        let deferral = flow.is_deferred(now).then_some(flow.deferred_until);
        match flow.holder.map(|holder| holder.at).max(deferral)? {
            // A change of holder wakes the flow.
            NEVER => Some(Wakeup::Load(0)),
            at => (at > now).then_some(Wakeup::Time(at)),
        }
    }

    /// Returns `None` if a flow may go ahead. Otherwise it usually joins its group's line.
    fn wait_for_room(&mut self, id: FlowId, round: &Round) -> Option<Wakeup> {
        let now = round.limits.now;
        let flows = &mut self.table.flows;
        let flow = flows.flows.get(&id).filter(|_| flows.has_rows())?;
        let (first, _) = flow.ahead.lower_bound()?;
        let group = flow.group();
        if flow.descriptor.waiting == 0
            || flow.wakeup_time(first) > now
            || !flow.takes_attempts()
            || group.key.class() == FlowClass::Internal
        {
            return None;
        }
        let has_attempts = flow.has_attempts();
        if !flows.lines.is_queueing(&group, now) {
            let free = (flows.room).free(&FlowScope::Group(group.clone()), RoomTier::InLine);
            if has_attempts || free > 0 {
                return (!has_attempts && free <= round.activated).then_some(Wakeup::Turn);
            }
        }
        let is_behind = now.since(first) > BEHIND_AFTER;
        if now.since(first) <= CATCH_UP_WITHIN
            && (has_attempts || flows.room.overtake(&group, round.activated, is_behind))
        {
            return None;
        }
        flows.lines.join(group, id);
        Some(Wakeup::Room)
    }

    fn plan_flow(&mut self, id: FlowId, round: &mut Round, max: usize) -> StoreResult<Wakeup> {
        let now = round.limits.now;
        let Some(flow) = self.table.flows.flows.get_mut(&id) else {
            return Ok(Wakeup::Task);
        };
        round.planned += 1;
        flow.history.on_turn(flow.load(), now);
        let group = flow.group();
        let is_stalled = flow.is_stalled(now);
        let descriptor = flow.descriptor.clone();
        let is_expiry = descriptor.group.kind == FlowGroupKind::Expiry;
        let until = if is_expiry || flow.is_ordered() {
            now
        } else {
            round.until
        };

        let first = self.table.peek_flow(id, until, 1)?.pop();
        let is_behind = first.is_some_and(|(at, _)| now.since(at) > BEHIND_AFTER)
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
        if self.waits_for_other_flows((&group, descriptor.lane), first, round)? {
            return Ok(self.recheck_later(id, now));
        }
        match descriptor.lane {
            Some(_) => self.plan_attempts(id, round, until, max),
            None => self.plan_promotions(id, round, max),
        }
    }

    fn plan_retired(&mut self, id: FlowId, round: &mut Round, max: usize) -> StoreResult<Wakeup> {
        // A dead holder has no entry in the flow's index.
        let holder = self.table.flows.flows.get(&id).and_then(|flow| flow.holder);
        if let Some(holder) = holder.filter(|holder| holder.at == NEVER) {
            round.tasks.push((holder.seq, FlowAction::Reindex));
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
        round: &mut Round,
        max: usize,
    ) -> StoreResult<Wakeup> {
        let flows = &self.table.flows;
        let room = (flows.flows.get(&id)).map_or(0, |flow| flows.promotions_allowed(flow));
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
        let probation = flow.deferred_until..flow.deferred_until.plus(PROBATION);
        let window = if flow.deferred_until > Time(0) && probation.contains(&now) {
            1
        } else {
            flows.earned_window(flow)
        };
        let credit = window.saturating_sub(load - mistimed);
        if credit == 0 {
            self.update_history(id, |history| history.on_exhausted(load, now));
            // Wait for a quarter of the window, so that events are not tiny.
            return Ok(Wakeup::Load(load - (load - mistimed).div_ceil(4)));
        }
        let paused_until = flow.history.paused_until;
        let limited_until = flow.history.limited_until;
        let holder = flow.holder.map(|holder| holder.seq);
        let has_attempts = flow.has_attempts();
        let mut due = self.table.peek_flow(id, until, credit.min(max))?;
        if let Some((_, first)) = due.first_mut().filter(|_| is_ordered) {
            *first = holder.unwrap_or(*first);
            // A task that waits for a retry keeps its position.
            if let Some(task) = self.task_by_seq(*first)?.filter(|task| task.at > now) {
                return Ok(Wakeup::Time(task.at));
            }
        }
        round.activated += usize::from(!has_attempts && !due.is_empty());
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
        (group, lane): (&FlowGroup, Option<u64>),
        first: Position,
        round: &mut Round,
    ) -> StoreResult<bool> {
        let key = &group.key;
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
            || reindexing.contains(&(group.destination, lane))
        {
            return Ok(true);
        }
        let of_app = key.queue.is_none().then(|| app_destination(&key.app));
        for destination in of_app.into_iter().chain([group.destination]) {
            if reindexing.contains(&(destination, None)) {
                return Ok(true);
            }
            let has_stored = match round.stored_retired.entry(destination) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(entry) => {
                    *entry.insert(self.table.has_stored_retired_flows(destination)?)
                }
            };
            if has_stored {
                return Ok(true);
            }
        }
        if lane.is_none() || flows.overflows == 0 {
            return Ok(false);
        }
        let Some(overflow) = self.table.find_flow(group, None)? else {
            return Ok(false);
        };
        self.table.prefetch_flow(overflow)?;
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
        let mut delay = Span::ZERO;
        self.update_history(id, |history| {
            delay = next_recheck_delay(history.recheck_delay);
            history.recheck_delay = delay;
            history.limited_until = now;
        });
        Wakeup::Time(now.plus(delay))
    }

    fn update_history(&mut self, id: FlowId, update: impl FnOnce(&mut CreditHistory)) {
        if let Some(flow) = self.table.flows.flows.get_mut(&id) {
            update(&mut flow.history);
        }
    }
}
