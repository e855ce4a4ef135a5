//! Triggers tasks by flow, from feature level 10.
//!
//! A task that is due when it begins to wait is triggered at once if its flow has credit. All other
//! tasks are triggered when the leader names them (`../trigger/`).

use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::{DEFERRAL_MAX, TRIGGER_LEAD, TRIGGER_MAX, TRIGGER_STEP};
use crate::model::{
    By, Defer, Demand, Fence, FlowAction, Level, LogBatch, LogEvent, Outcome, Recall,
    RoutingFields, RowKind, Seq, Span, Stage, Time, TriggerFlows,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::flow_descriptor::{FlowGroupKey, FlowGroupKind};
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_scope::FlowScope;
use crate::state::record::task::NewRow;
use crate::state::store::StoreFault;
use crate::state::table::flows::FlowAdmission;
use crate::state::table::flows::room::RoomTier;

/// The error of a queue task that stayed in the backlog until its `max_age`. Part of the state.
pub const UNFETCHED_ERROR: &str = "no worker fetched it until its max_age had passed";

impl State {
    pub(super) fn raise_level(&mut self, entry: EntryContext, level: Level) {
        self.core.level = self.core.level.max(level);
        if self.core.level >= Level::FLOWS && !self.table.flows.enabled {
            self.table.enable_flows(self.core.triggered_until);
        }
        if self.core.level >= Level::OPERATIONS && !self.table.schedules.is_on_disk() {
            self.table.move_schedules_to_disk();
        }
        if self.core.level >= Level::WORK_ITEMS && !self.table.has_work_items {
            self.table.has_work_items = true;
            if self.submitted() > 0 {
                self.raise_floor_above_all_tokens(entry);
            }
        }
    }

    /// Reads how far the triggers in `batch` move the watermark.
    pub(super) fn prepare_watermark(&mut self, batch: &LogBatch) -> Result<(), StoreFault> {
        let counts = |trigger: &TriggerFlows| {
            trigger.max_timeouts > 0
                || self.core.level < Level::WORK_ITEMS
                || bugs::on(Bug::ThrottledTriggerCounts)
        };
        let until = batch.events.iter().filter_map(|event| match event {
            LogEvent::TriggerFlows(trigger) if counts(trigger) => {
                Some(trigger.until.min(Time::MAX))
            }
            _ => None,
        });
        self.watermark_step = match until.max().filter(|_| self.table.flows.enabled) {
            Some(until) => self.table.plan_watermark_step(until)?,
            None => None,
        };
        let mut flows = self.watermark_step.iter().flat_map(|step| step.flows());
        flows.try_for_each(|id| self.table.prefetch_flow(id))
    }

    /// Completes the flows' part of a log entry.
    pub(super) fn finish_flows(&mut self, now: Time) {
        if cfg!(debug_assertions) {
            self.table.assert_no_duplicate_flows();
        }
        self.table.flows.finish_entry(now);
        if self.core.level >= Level::WORK_ITEMS && !self.table.flows.has_rows() {
            self.table.flows.remove_cap(now);
            self.table.is_catalog_new = true;
        }
        self.table.flows.has_isolation = self.core.level >= Level::ISOLATION;
        self.table.evict_flows(now);
    }

    pub(super) fn move_watermark(&mut self) {
        let Some(step) = self.watermark_step.take() else {
            return;
        };
        self.table.move_watermark(step);
        let (at, seq) = self.table.flows.watermark;
        let reached = Time(at.0.saturating_sub(u64::from(seq != Seq(u64::MAX))));
        self.core.triggered_until = self.core.triggered_until.max(reached);
    }

    pub(super) fn trigger_flows(&mut self, entry: EntryContext, event: &TriggerFlows) -> Outcome {
        let (timeouts, more) = self.time_out_attempts(entry, event.max_timeouts);
        let tasks = event.tasks.iter().take(TRIGGER_MAX as usize);
        let applied = tasks.filter(|(seq, action)| self.act(entry, *seq, *action, event.until));
        let count = (timeouts + applied.count()) as u32;
        Outcome::Counted { count, more }
    }

    /// Returns whether the action still applied to the task.
    fn act(&mut self, entry: EntryContext, seq: Seq, action: FlowAction, until: Time) -> bool {
        let applies = self.table.record(seq).is_some_and(|record| {
            let is_dead_holder = record.task.stage == Stage::Dead && record.held_flow().is_some();
            record.task.stage.is_waiting() || (is_dead_holder && action == FlowAction::Reindex)
        });
        if !self.table.flows.enabled || !applies {
            return false;
        }
        let cause = match action {
            FlowAction::Trigger => None,
            FlowAction::TriggerAfterBacklog => Some(FlowAction::BACKLOG_CAUSE),
            FlowAction::TriggerAfterPause => Some(FlowAction::PAUSE_CAUSE),
            FlowAction::Reindex => return self.reindex(entry, seq, None),
            FlowAction::Promote => return self.reindex(entry, seq, Some(FlowAdmission::Always)),
            FlowAction::Expire => return self.expire(entry, seq),
        };
        let flows = &self.table.flows;
        let Some((at, flow)) = self.table.record(seq).and_then(|record| {
            let flow = flows.flows.get(&flows.current_flow(record)?)?;
            Some((record.task.at, flow))
        }) else {
            return false;
        };
        let is_out_of_order = flow.is_ordered()
            && (flow.load() > 0 || flow.holder.is_some_and(|holder| holder.seq != seq));
        if at > until || is_out_of_order || self.is_handing_over(&flow.descriptor.group) {
            return false;
        }
        if !self.skip_if_paused(entry, seq) {
            self.trigger_attempt(entry, seq, RowKind::Triggered, at, cause.map(By::from));
        }
        true
    }

    fn reindex(&mut self, entry: EntryContext, seq: Seq, admission: Option<FlowAdmission>) -> bool {
        if self.table.current_flow(seq).is_some() {
            return false;
        }
        self.table.reassign(entry, seq, admission);
        if self.table.is_backlogged(seq) && !self.skip_if_paused(entry, seq) {
            self.trigger_if_due(entry, seq);
        }
        true
    }

    fn expire(&mut self, entry: EntryContext, seq: Seq) -> bool {
        let Some(record) = self.table.record(seq) else {
            return false;
        };
        let task = &record.task;
        let expiry = record.extras.slot.and_then(|slot| slot.expiry);
        if expiry.is_none_or(|(_, at)| at > entry.now) || self.is_held_by_restore(&task.key.app) {
            return false;
        }
        let expires_at = RoutingFields::of(&task.spec).and_then(|fields| fields.expires_at);
        let expired = expires_at.filter(|at| task.may_expire() && *at <= entry.now);
        let error: Arc<str> = match expired {
            Some(at) => format!("not started by {at}").into(),
            None => UNFETCHED_ERROR.into(),
        };
        let row = |kind| NewRow {
            // No attempt was open, so the row must not change the result of the previous one.
            fence: Some(Default::default()),
            ..NewRow::of(kind)
        };
        match expired {
            Some(_) => self.dead_letter(entry, seq, error, row(RowKind::Expired)),
            None => {
                let row = row(RowKind::Retry);
                self.retry_or_dead(entry, seq, (entry.now, Span::ZERO), error, row);
            }
        }
        true
    }

    /// Returns whether a task that is due at `at` may be triggered from `flow` without the leader.
    pub(super) fn has_credit(&self, entry: EntryContext, seq: Seq, flow: FlowId, at: Time) -> bool {
        let flows = &self.table.flows;
        let Some(flow) = flows.flows.get(&flow) else {
            return false;
        };
        let group = &flow.descriptor.group;
        // After a clock jump, the watermark can be far ahead. Such attempts would occupy the window.
        let is_imminent = at <= entry.now.plus(TRIGGER_LEAD).plus(TRIGGER_STEP);
        let has_room = || {
            let group = FlowScope::Group(flow.group());
            !flows.has_rows() || flows.room.free(&group, RoomTier::Immediate) > 0
        };
        is_imminent
            && !flow.is_deferred(entry.now)
            && flow.takes_attempts()
            && !flow.is_ordered()
            && flow.descriptor.backlog <= u64::from(self.table.is_backlogged(seq))
            && flow.load() < flows.window(flow)
            && !self.is_group_paused(group)
            && !self.is_handing_over(group)
            && (flow.has_attempts() || has_room())
    }

    pub(in crate::state) fn is_group_paused(&self, group: &FlowGroupKey) -> bool {
        if group.kind == FlowGroupKind::Notification {
            return self.is_held_by_restore(&group.app);
        }
        let policies = &self.table.flows.policies;
        let endpoint = group.endpoint();
        let endpoint = endpoint.and_then(|name| policies.endpoint(&group.app, name));
        self.paused(&group.app).is_some() || endpoint.is_some_and(|e| e.policy.paused.is_some())
    }

    /// Returns whether a limited endpoint's previous owner still has attempts in flight. The new
    /// owner cannot count those against the limits, so it gets none until they have ended.
    pub(in crate::state) fn is_handing_over(&self, key: &FlowGroupKey) -> bool {
        let Some(hash) = key.shard_hash() else {
            return false;
        };
        let owner = self.owner_of(hash).node;
        let owners = self.table.flows.owners.get(key);
        owners.is_some_and(|owners| owners.keys().any(|node| *node != owner))
            && !bugs::on(Bug::HandoverIgnored)
    }

    pub(super) fn recall(&mut self, entry: EntryContext, event: &Recall) -> Outcome {
        let mut count = 0;
        for (seq, fence) in event.attempts.iter().take(TRIGGER_MAX as usize) {
            if let Some(at) = self.unstarted_at(*seq, *fence) {
                self.take_back(entry, *seq, at, Recall::CAUSE);
                count += 1;
            }
        }
        Outcome::Counted { count, more: false }
    }

    pub(super) fn defer(&mut self, entry: EntryContext, event: &Defer) -> Outcome {
        let mut count = 0;
        for (seq, fence, until) in event.attempts.iter().take(TRIGGER_MAX as usize) {
            if let Some(at) = self.unstarted_at(*seq, *fence) {
                if let Some(flow) = self.table.current_flow(*seq) {
                    let until = entry.now.plus(DEFERRAL_MAX).min(*until);
                    self.table.flows.defer(flow, until);
                }
                self.take_back(entry, *seq, at, Defer::CAUSE);
                count += 1;
            }
        }
        Outcome::Counted { count, more: false }
    }

    pub(super) fn demand(&mut self, entry: EntryContext, event: Demand) -> Outcome {
        for queue in event.queues {
            self.table.flows.add_demand(queue, entry.now);
        }
        Outcome::Folded
    }

    /// Returns when an attempt is due, if it is the task's current one and has not started.
    fn unstarted_at(&self, seq: Seq, fence: Fence) -> Option<Time> {
        let task = self.table.task(seq).filter(|_| self.table.flows.enabled)?;
        (task.fence == fence && task.stage == Stage::Triggered).then_some(task.at)
    }

    fn take_back(&mut self, entry: EntryContext, seq: Seq, at: Time, cause: &str) {
        if !self.replace_recalled(entry, seq) {
            self.wait_again(entry, seq, RowKind::Redispatched, at, cause.into());
        }
    }

    /// Makes a task wait in its flow until `at`, whatever its stage.
    pub(super) fn wait_again(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        kind: RowKind,
        at: Time,
        by: By,
    ) {
        self.end_previous_attempt(seq);
        let row = NewRow {
            until: at,
            by: Some(by),
            ..NewRow::of(kind)
        };
        self.table.edit_with_work(entry, seq, row, |task, work| {
            super::reopen(entry, task, work, at);
            task.stage = match task.tries {
                0 => Stage::Scheduled,
                _ => Stage::Retrying,
            };
        });
        self.trigger_if_due(entry, seq);
    }
}
