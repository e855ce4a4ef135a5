//! Handles the life cycle of attempts: trigger, start, result, timeout and retry.
//!
//! A report about an attempt counts only if it carries the fencing token of the task's current,
//! unfinished attempt. Duplicate and late reports therefore do not change the task.

use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::{OUTCOME_GRACE, TRIGGER_MAX};
use crate::model::{
    Accepted, AttemptEnd, CrowdedOut, Decision, Done, Failed, Fence, NodeId, Outcome, Refusal,
    RetryUncounted, RowKind, Seq, Snooze, Span, Spec, Stage, Started, Time, Trigger, Verb, Verdict,
    is_notification,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;

/// How far a start or end time reported by another node may be ahead of the leader's clock. Later
/// times are clamped.
const MAX_REPORTED_SKEW: Span = Span::seconds(1);

/// The minimum delay before an uncounted retry, since no attempt limit would end a tight loop.
const UNCOUNTED_DELAY_MIN: Span = Span::millis(100);

impl State {
    /// Times out the attempts whose deadline has passed, then triggers due tasks. Handles at most
    /// `event.max` tasks in total.
    pub(super) fn trigger(&mut self, entry: EntryContext, event: &Trigger) -> Outcome {
        let (expired, more_expired) = self.time_out_attempts(entry, event.max);
        if self.table.flows.enabled {
            // The event was proposed just before the feature level rose.
            return Outcome::Counted {
                count: expired as u32,
                more: more_expired,
            };
        }
        let max = event.max.min(TRIGGER_MAX) as usize;
        let (due, more_due) = self.table.take_due(event.until, max - expired);
        let mut last = None;
        for seq in &due {
            let Some(task) = self.table.task(*seq) else {
                continue;
            };
            let at = task.at;
            last = Some(at);
            if !self.skip_if_paused(entry, *seq) {
                self.trigger_attempt(entry, *seq, RowKind::Triggered, at, None);
            }
        }
        // Advance `triggered_until`. Invariant: every task due at or before that time has been
        // triggered.
        //
        // If due tasks remain, one may share its due time with the last triggered task, so stop 1
        // ms before that time.
        let reached = match (more_due, last) {
            (false, _) => event.until,
            (true, Some(at)) => Time(at.0.saturating_sub(1)),
            (true, None) => self.core.triggered_until,
        };
        self.core.triggered_until = self.core.triggered_until.max(reached);
        Outcome::Counted {
            count: (expired + due.len()) as u32,
            more: more_expired || more_due,
        }
    }

    /// Times out up to `max` attempts. Returns how many, and whether more have passed their deadline.
    pub(super) fn time_out_attempts(&mut self, entry: EntryContext, max: u32) -> (usize, bool) {
        let max = max.min(TRIGGER_MAX) as usize;
        let (expired, more) = self.table.take_deadlines(entry.now, max);
        for seq in &expired {
            self.handle_deadline(entry, *seq);
        }
        (expired.len(), more)
    }

    fn handle_deadline(&mut self, entry: EntryContext, seq: Seq) {
        if bugs::on(Bug::DeadlineIgnored) {
            return;
        }
        let Some(task) = self.table.task(seq) else {
            return;
        };
        if task.stage.decide(Verb::Deadline) != Decision::RetryOrDead {
            return;
        }
        let error: Arc<str> = match task.stage {
            Stage::Accepted => "accepted, but not marked done in time".into(),
            _ => "no outcome came from the attempt in time".into(),
        };
        let row = NewRow::of(RowKind::Retry);
        self.retry_or_dead(entry, seq, (entry.now, Span::ZERO), error, row);
    }

    pub(super) fn started(&mut self, entry: EntryContext, event: Started) -> Outcome {
        let mut count = 0;
        for (seq, fence, at) in event.attempts {
            if self.is_current_attempt(seq, fence) && self.stage(seq) == Some(Stage::Triggered) {
                self.record_start_delay(entry, seq, at);
                let timeout = self.spec(seq).map_or(Span::ZERO, |spec| spec.timeout());
                let from = entry.now.max(clamp_reported_time(at, entry.now));
                let until = from.plus(timeout).plus(OUTCOME_GRACE);
                let row = NewRow {
                    node: event.node,
                    until,
                    ..NewRow::of(RowKind::Started)
                };
                self.table.edit(entry, seq, row, |task| {
                    task.stage = Stage::Running;
                    task.at = until;
                });
                count += 1;
            }
        }
        Outcome::Counted { count, more: false }
    }

    pub(super) fn accepted(&mut self, entry: EntryContext, event: Accepted) -> Outcome {
        if !self.is_current_attempt(event.seq, event.fence) {
            return self.reject_stale_result(entry, event.seq, event.fence, event.node, event.end);
        }
        self.record_start_delay(entry, event.seq, event.end.started);
        // Incident tools respond with 202, and never report a completion.
        if self
            .table
            .task(event.seq)
            .is_some_and(|task| is_notification(&task.spec))
        {
            let row = attempt_end_row(RowKind::Done, event.node, event.end);
            self.finish(entry, event.seq, Stage::Done, "delivered", row);
            return Outcome::Folded;
        }
        let wait = self
            .spec(event.seq)
            .map_or(Span::ZERO, |spec| spec.accept_timeout());
        let until = entry.now.plus(wait);
        self.close_attempt(event.seq);
        let row = NewRow {
            until,
            ..attempt_end_row(RowKind::Accepted, event.node, event.end)
        };
        self.table.edit(entry, event.seq, row, |task| {
            task.stage = Stage::Accepted;
            task.at = until;
        });
        Outcome::Folded
    }

    pub(super) fn done(&mut self, entry: EntryContext, event: Done) -> Outcome {
        if !self.is_current_attempt(event.seq, event.fence) {
            return self.reject_stale_result(entry, event.seq, event.fence, event.node, event.end);
        }
        self.record_start_delay(entry, event.seq, event.end.started);
        let row = attempt_end_row(RowKind::Done, event.node, event.end);
        self.finish(entry, event.seq, Stage::Done, "delivered", row);
        Outcome::Folded
    }

    pub(super) fn failed(&mut self, entry: EntryContext, event: Failed) -> Outcome {
        if !self.is_current_attempt(event.seq, event.fence) {
            return self.reject_stale_result(entry, event.seq, event.fence, event.node, event.end);
        }
        if event.verdict != Verdict::Expired {
            self.record_start_delay(entry, event.seq, event.end.started);
            self.delay_stats.record_failure(entry.now);
        }
        let error = event.end.error.clone().unwrap_or_else(|| "failed".into());
        match event.verdict {
            Verdict::Retry { not_before } => {
                // The retry delay (the back-off, or the delay that the receiver requested) starts
                // now or at the attempt's reported end, whichever is later. The reported end can be
                // later if the reporting node's clock is slightly ahead.
                let from = entry
                    .now
                    .max(clamp_reported_time(event.end.ended, entry.now));
                let row = attempt_end_row(RowKind::Retry, event.node, event.end);
                self.retry_or_dead(entry, event.seq, (from, not_before), error, row);
            }
            Verdict::Final => {
                let row = attempt_end_row(RowKind::Dead, event.node, event.end);
                self.dead_letter(entry, event.seq, error, row);
            }
            Verdict::Expired => {
                let stage = self.stage(event.seq).unwrap_or(Stage::Dead);
                if stage.decide(Verb::Expired) == Decision::Refuse {
                    return Outcome::Refused(Refusal::Stage { stage });
                }
                let row = attempt_end_row(RowKind::Expired, event.node, event.end);
                self.dead_letter(entry, event.seq, error, row);
            }
        }
        Outcome::Folded
    }

    /// Schedules a retry without counting the attempt. The back-off grows with the work item's
    /// failures, and `max_age` still ends the task.
    pub(super) fn retry_uncounted(
        &mut self,
        entry: EntryContext,
        event: RetryUncounted,
    ) -> Outcome {
        let step = match self.table.record(event.seq) {
            Some(record) if self.table.has_work_items => {
                let work = record.work();
                let counted = work.backoff_step(record.task.tries.saturating_add(1));
                counted.saturating_add(work.uncounted_tries)
            }
            _ => event.fence.attempt,
        };
        self.retry_at_step(entry, event, step, RetryUncounted::CAUSE)
    }

    /// Schedules a retry without counting the attempt. The task repeats the step of its back-off that
    /// followed its last counted attempt, or else takes the first.
    pub(super) fn crowded_out(&mut self, entry: EntryContext, event: CrowdedOut) -> Outcome {
        let CrowdedOut(event) = event;
        let step = self.table.record(event.seq).map_or(0, |record| {
            let work = record.work();
            let mut tries = record.task.tries;
            if bugs::on(Bug::CrowdingAdvancesBackoff) {
                tries += 1 + work.uncounted_tries;
            }
            work.backoff_step(tries)
        });
        self.retry_at_step(entry, event, step.max(1), CrowdedOut::CAUSE)
    }

    /// Records a failure that does not count, and retries after the given step of the back-off.
    fn retry_at_step(
        &mut self,
        entry: EntryContext,
        event: RetryUncounted,
        step: u32,
        cause: &str,
    ) -> Outcome {
        let RetryUncounted {
            seq,
            fence,
            node,
            not_before,
            end,
        } = event;
        if !self.is_current_attempt(seq, fence) {
            return self.reject_stale_result(entry, seq, fence, node, end);
        }
        self.record_start_delay(entry, seq, end.started);
        self.delay_stats.record_failure(entry.now);

        let policy = self.spec(seq).map(|spec| spec.retry()).unwrap_or_default();
        let delay = policy.delay(step, seq).max(not_before);
        let from = entry.now.max(clamp_reported_time(end.ended, entry.now));
        let next = from.plus(delay.max(UNCOUNTED_DELAY_MIN));

        let error = end.error.clone().unwrap_or_else(|| "failed".into());
        let row = attempt_end_row(RowKind::Retry, node, end);
        self.postpone(entry, seq, next, cause, Some(error), row);
        Outcome::Folded
    }

    /// Postpones a task at its handler's request. This is not a failure, so the task keeps its error.
    pub(super) fn snooze(&mut self, entry: EntryContext, event: Snooze) -> Outcome {
        let Snooze {
            seq,
            fence,
            node,
            delay,
            end,
        } = event;
        if !self.is_current_attempt(seq, fence) {
            return self.reject_stale_result(entry, seq, fence, node, end);
        }
        let from = entry.now.max(clamp_reported_time(end.ended, entry.now));
        let next = if bugs::on(Bug::SnoozeDelayIgnored) {
            from
        } else {
            from.plus(delay.max(UNCOUNTED_DELAY_MIN))
        };
        let row = attempt_end_row(RowKind::Retry, node, end);
        self.postpone(entry, seq, next, Snooze::CAUSE, None, row);
        Outcome::Folded
    }

    /// Ends an attempt without counting it, and schedules the next one for `next`. Dead-letters the
    /// task if that is beyond its `max_age`.
    fn postpone(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        next: Time,
        cause: &str,
        error: Option<Arc<str>>,
        row: NewRow,
    ) {
        let max_age = self.spec(seq).and_then(|spec| spec.retry().max_age);
        let due = self.table.task(seq).map_or(next, |task| task.due);
        if max_age.is_some_and(|age| next > due.plus(age)) {
            let row = NewRow {
                kind: RowKind::Dead,
                ..row
            };
            let reason = past_max_age(error.as_deref().unwrap_or(cause));
            self.dead_letter(entry, seq, reason, row);
            return;
        }
        self.close_attempt(seq);
        let row = NewRow {
            until: next,
            by: Some(cause.into()),
            ..row
        };
        self.table.edit_with_work(entry, seq, row, |task, work| {
            task.stage = Stage::Retrying;
            task.at = next;
            work.uncounted_tries = work.uncounted_tries.saturating_add(error.is_some().into());
            task.error = error.or(task.error.take());
        });
        self.replace_retrying(entry, seq);
        self.trigger_if_due(entry, seq);
    }

    /// Adds the delay between an attempt's due time and its start to the statistics. Only the first
    /// report about the attempt is counted.
    fn record_start_delay(&mut self, entry: EntryContext, seq: Seq, started: Time) {
        let task = self.table.task(seq);
        if let Some(task) = task.filter(|task| task.stage == Stage::Triggered) {
            self.delay_stats.record_start(task.at, started, entry.now);
        }
    }

    /// Schedules a retry if the task's retry policy allows one, and otherwise dead-letters the
    /// task. The retry is due at `from` plus the back-off or plus `not_before`, whichever is later.
    pub(super) fn retry_or_dead(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        (from, not_before): (Time, Span),
        error: Arc<str>,
        row: NewRow,
    ) {
        let Some(task) = self.table.task(seq) else {
            return;
        };
        let tries = task.tries.saturating_add(1);
        let policy = self.spec(seq).map(|spec| spec.retry()).unwrap_or_default();
        let jitter_seed = if bugs::on(Bug::RandomJitter) {
            Seq(bugs::any_number(seq.0))
        } else {
            seq
        };
        let step = self.table.work(seq).backoff_step(tries);
        let next = if bugs::on(Bug::BackoffIgnored) {
            from
        } else {
            from.plus(policy.delay(step, jitter_seed).max(not_before))
        };
        let too_old = policy.max_age.is_some_and(|age| next > task.due.plus(age));
        let allowed = policy.attempts() + u32::from(bugs::on(Bug::OneRetryTooMany));
        if tries >= allowed || too_old {
            let reason = if too_old && tries < policy.attempts() {
                past_max_age(&error)
            } else {
                error
            };
            self.dead_letter(
                entry,
                seq,
                reason,
                NewRow {
                    kind: RowKind::Dead,
                    ..row
                },
            );
            return;
        }
        self.close_attempt(seq);
        let row = NewRow {
            until: next,
            error: Some(error.clone()),
            ..row
        };
        self.table.edit(entry, seq, row, |task| {
            task.stage = Stage::Retrying;
            task.at = next;
            task.tries = tries;
            task.error = Some(error);
        });
        self.count_outcome(entry, seq);
        self.replace_retrying(entry, seq);
        self.trigger_if_due(entry, seq);
    }

    /// Returns whether `fence` is the fencing token of the task's current, unfinished attempt.
    pub(super) fn is_current_attempt(&self, seq: Seq, fence: Fence) -> bool {
        self.table.task(seq).is_some_and(|task| {
            (task.fence == fence || bugs::on(Bug::FenceUnchecked)) && task.stage.is_open()
        })
    }

    pub(super) fn stage(&self, seq: Seq) -> Option<Stage> {
        self.table.task(seq).map(|task| task.stage)
    }

    /// Decodes a task's spec. Specs are validated on submission, so decoding does not fail.
    pub(super) fn spec(&self, seq: Seq) -> Option<Spec> {
        self.table
            .task(seq)
            .and_then(|task| Spec::decode(&task.spec).ok())
    }

    /// Rejects a result with a stale fencing token and records it in the task's history.
    fn reject_stale_result(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        fence: Fence,
        node: NodeId,
        end: AttemptEnd,
    ) -> Outcome {
        self.end_revoked_lease(seq, fence);
        let Some(current) = self.table.task(seq).map(|task| task.fence) else {
            return Outcome::Stale {
                held: Fence::default(),
            };
        };
        let row = NewRow {
            fence: Some(fence),
            ..attempt_end_row(RowKind::Stale, node, end)
        };
        self.table.append_history(entry, seq, row);
        Outcome::Stale { held: current }
    }
}

fn past_max_age(error: &str) -> Arc<str> {
    format!("{error}; the next attempt would come after max_age").into()
}

/// Caps a time reported by another node at `now` plus the tolerated clock skew.
fn clamp_reported_time(reported: Time, now: Time) -> Time {
    reported.min(now.plus(MAX_REPORTED_SKEW))
}

fn attempt_end_row(kind: RowKind, node: NodeId, end: AttemptEnd) -> NewRow {
    let error = end.error.clone();
    NewRow {
        node,
        error,
        until: Time(0),
        end: Some(Box::new(end)),
        ..NewRow::of(kind)
    }
}
