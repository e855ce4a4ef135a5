//! Handles client commands on tasks: submit, cancel, change, run and complete.
//!
//! A submit is idempotent: the same key with the same content returns the existing task. A
//! completion that carries a fencing token is rejected unless the token is the task's current one.

use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::{
    By, Cancel, Change, ChangeTask, Complete, Decision, Fence, IfMatch, Key, Level, Outcome,
    Refusal, RowKind, Run, Seq, Span, Spec, Stage, Submit, Target, Task, Time, Verb, is_fetched,
};
use crate::state::apply::{MARKED_DONE, MARKED_DONE_EARLY, State};
use crate::state::record::purged_ids::Tombstone;
use crate::state::record::task::NewRow;
use crate::state::record::work_item::{WorkItem, WorkItemOrigin};
use crate::state::record::{CompletionMark, EntryContext};
use crate::state::table::TableLookup;

impl State {
    pub(super) fn submit(&mut self, entry: EntryContext, event: Submit) -> Outcome {
        let Some(task) = self.table.find(&event.key) else {
            return self.create_task(entry, event, None, None);
        };
        if self.has_same_content(task, &event) || bugs::on(Bug::ContentIgnored) {
            return self.task_outcome(task.seq, false);
        }
        let stage = task.stage;
        Outcome::Refused(if stage.is_final() && self.core.level >= Level::DEFAULTS {
            Refusal::Ended { stage }
        } else {
            Refusal::Content
        })
    }

    pub(super) fn has_same_content(&self, task: &Task, event: &Submit) -> bool {
        match self.core.level >= Level::DEFAULTS {
            // A verbatim repeat needs no normalisation.
            true if task.digest == event.digest && task.spec == event.spec => true,
            true => {
                let digest = Spec::resolve_digest(&event.digest, &event.spec);
                Spec::is_content_of(task, &digest, event.when)
            }
            false => task.digest == event.digest,
        }
    }

    /// Creates a task. If it replaces the task `previous`, that task is purged and the new task's
    /// fencing tokens continue upwards from the old one's, so that late reports about the old task
    /// are still rejected. `origin` is set for a follow-up task.
    pub(super) fn create_task(
        &mut self,
        entry: EntryContext,
        event: Submit,
        previous: Option<&Task>,
        origin: Option<WorkItemOrigin>,
    ) -> Outcome {
        let group = match self.validate_group(&event) {
            Ok(group) => group,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Some(previous) = previous {
            self.uncount_replaced_member(entry, previous, &event);
            self.table
                .purge(previous.seq, self.core.history_floor, entry.stamp);
        }
        let (mark, tombstone) = self.take_mark(&event.key);
        if let Some(tombstone) = &tombstone {
            self.uncount_purged_member(entry, tombstone, &event);
        }
        let purged_fence = tombstone.map(|tombstone| Fence::from_number(tombstone.fence));
        let fence = previous.map(|previous| previous.fence).or(purged_fence);
        let due = event.when.resolve(entry.now);
        let seq = Seq(self.core.next_seq);
        self.core.next_seq += 1;
        let task = Task {
            seq,
            key: event.key,
            spec: event.spec,
            digest: event.digest,
            stage: Stage::Scheduled,
            due,
            at: due,
            fence: fence.unwrap_or_default(),
            tries: 0,
            owner: 0,
            created: entry.now,
            finished: None,
            submitted: entry.index,
            index: entry.index,
            version: 1,
            outcome: None,
            error: None,
            ended: false,
            group,
        };
        let mark = mark.filter(|_| !bugs::on(Bug::MarkIgnored));
        let row = NewRow {
            until: due,
            by: Some(event.by),
            fence: Some(Fence::default()),
            ..NewRow::of(RowKind::Submitted)
        };
        self.track_new(&task);
        let is_due = self.is_due(entry, &task);
        // Most new tasks only wait, and need not be looked up again.
        let unchanged = (mark.is_none() && !is_due).then(|| Box::new(task.clone()));
        let work = WorkItem {
            origin,
            ..WorkItem::default()
        };
        self.table.create(entry, task, work, row);
        if let Some(task) = unchanged {
            return Outcome::Task { new: true, task };
        }
        match mark {
            Some(mark) => {
                let row = NewRow {
                    by: Some(mark.by),
                    ..NewRow::of(RowKind::Done)
                };
                self.finish(entry, seq, Stage::Done, MARKED_DONE_EARLY, row);
            }
            None => self.trigger_if_due(entry, seq),
        }
        self.task_outcome(seq, true)
    }

    pub(super) fn cancel(&mut self, entry: EntryContext, event: &Cancel) -> Outcome {
        let (seq, decision) = match self.find_transition(&event.key, event.if_match, Verb::Cancel) {
            Ok(found) => found,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Err(refusal) = self.check_still_triggered(seq, event.withdrawn) {
            return Outcome::Refused(refusal);
        }
        match decision {
            Decision::Same => {}
            Decision::To(_) if bugs::on(Bug::CancelledFires) => {
                return self.task_outcome_with_stage(seq, Stage::Cancelled);
            }
            Decision::To(_) => self.finish_cancelled(entry, seq, event),
            Decision::Withdraw(_) => match self.check_withdrawn(seq, event.withdrawn) {
                Ok(()) => self.finish_cancelled(entry, seq, event),
                Err(refusal) => return Outcome::Refused(refusal),
            },
            _ => return self.reject_for_stage(seq),
        }
        self.task_outcome(seq, false)
    }

    fn finish_cancelled(&mut self, entry: EntryContext, seq: Seq, event: &Cancel) {
        let row = NewRow {
            by: Some(event.by.clone()),
            ..NewRow::of(RowKind::Cancelled)
        };
        self.finish(entry, seq, Stage::Cancelled, "cancelled", row);
    }

    pub(super) fn change(&mut self, entry: EntryContext, event: ChangeTask) -> Outcome {
        let (seq, decision) = match self.find_transition(&event.key, event.if_match, Verb::Change) {
            Ok(found) => found,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Err(refusal) = self.check_still_triggered(seq, event.withdrawn) {
            return Outcome::Refused(refusal);
        }
        let stage = match decision {
            Decision::To(stage) => stage,
            Decision::Withdraw(stage) => match self.check_withdrawn(seq, event.withdrawn) {
                Ok(()) => stage,
                Err(refusal) => return Outcome::Refused(refusal),
            },
            _ => return self.reject_for_stage(seq),
        };
        self.close_attempt(seq);
        let due = event.when.map(|when| when.resolve(entry.now));
        let until = due
            .or_else(|| self.table.task(seq).map(|task| task.at))
            .unwrap_or_default();
        let row = NewRow {
            until,
            by: Some(event.by),
            ..NewRow::of(RowKind::Changed)
        };
        self.table.edit_with_work(entry, seq, row, |task, work| {
            task.stage = stage;
            if let Some(due) = due {
                task.due = due;
                task.at = due;
                work.place = None;
            }
            if let Some(spec) = event.spec {
                set_spec(entry, task, work, spec);
            }
        });
        self.trigger_if_due(entry, seq);
        self.task_outcome(seq, false)
    }

    pub(super) fn run(&mut self, entry: EntryContext, event: &Run) -> Outcome {
        let (seq, decision) = match self.find_transition(&event.key, event.if_match, Verb::Run) {
            Ok(found) => found,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        match decision {
            Decision::Same => {}
            Decision::To(_) if self.table.is_backlogged(seq) => {}
            Decision::To(_) => self.run_now(entry, seq, event.by.clone()),
            Decision::Again(_) if event.again || bugs::on(Bug::DoneRevived) => {
                self.run_now(entry, seq, event.by.clone());
            }
            Decision::Again(_) => return Outcome::Refused(Refusal::AlreadyDone),
            _ => return self.reject_for_stage(seq),
        }
        self.task_outcome(seq, false)
    }

    pub(super) fn run_now(&mut self, entry: EntryContext, seq: Seq, by: By) {
        let flow = self.table.flow_when_due(seq);
        if flow.is_none_or(|flow| self.has_credit(entry, seq, flow, entry.now)) {
            self.trigger_attempt(entry, seq, RowKind::Run, entry.now, Some(by))
        } else {
            self.wait_again(entry, seq, RowKind::Run, entry.now, by)
        }
    }

    pub(super) fn complete(&mut self, entry: EntryContext, event: Complete) -> Outcome {
        let Some(task) = self.table.find(&event.key) else {
            return self.record_early_completion(entry, event);
        };
        let seq = task.seq;
        let stage = task.stage;
        let current = task.fence.number();
        // Detect a fencing token that is left over from an earlier task with the same key, which
        // this task replaced. This task has had no attempt yet, so it cannot have issued any
        // non-zero token itself.
        let token_is_inherited =
            stage == Stage::Scheduled && task.tries == 0 && self.core.level >= Level::DEFAULTS;
        if let Some(fence) = event.fence
            && (fence != current || token_is_inherited && fence != 0)
        {
            return Outcome::Refused(Refusal::StaleFence { held: current });
        }
        let verb = if event.ok {
            Verb::CompleteOk
        } else {
            Verb::CompleteFailed
        };
        let in_flight = matches!(stage, Stage::Running | Stage::Accepted);
        if !(in_flight && event.asked == Some(task.fence))
            && let Err(refusal) = self.check_still_triggered(seq, event.asked)
        {
            return Outcome::Refused(refusal);
        }
        // If the caller has no fencing token, the pending attempt may not have started. Require
        // that the shard's owner has withdrawn it, so that it cannot start after this completion. A
        // caller with a token got it from the delivery, so its attempt has already started.
        if stage.asks_owner(verb)
            && event.fence.is_none()
            && !self.targets_queue(seq)
            && let Err(refusal) = self.check_withdrawn(seq, event.asked)
        {
            return Outcome::Refused(refusal);
        }
        // A completion without a fencing token does not come from the worker that holds the lease,
        // so revoke the lease.
        if event.fence.is_none() && stage.decide(verb) != Decision::Refuse {
            self.revoke_lease(entry, seq);
        }
        let by = Some(event.by);
        let result = |kind| NewRow {
            by: by.clone(),
            ..NewRow::of(kind)
        };
        match self.table.reported_stage(seq).unwrap_or(stage).decide(verb) {
            Decision::Same => {}
            Decision::To(Stage::Done) => {
                let reason = event.result.as_deref().unwrap_or(MARKED_DONE);
                self.finish(entry, seq, Stage::Done, reason, result(RowKind::Done));
            }
            Decision::To(_) => {
                let error = event.error.unwrap_or_else(|| "marked failed".into());
                self.dead_letter(entry, seq, error, result(RowKind::Dead));
            }
            Decision::RetryOrDead => {
                let error = event.error.unwrap_or_else(|| "marked failed".into());
                let from = (entry.now, Span::ZERO);
                self.retry_or_dead(entry, seq, from, error, result(RowKind::Retry));
            }
            _ => return self.reject_for_stage(seq),
        }
        self.task_outcome(seq, false)
    }

    fn record_early_completion(&mut self, entry: EntryContext, event: Complete) -> Outcome {
        // The task does not exist yet. Keep the completion for its later submission only if the
        // caller asked for that (`mark`) and reports success.
        if !event.mark || !event.ok {
            return Outcome::Refused(Refusal::Unknown);
        }
        let mark = CompletionMark {
            at: entry.now,
            by: event.by,
        };
        let existing = self.table.lookup_mark(&event.key);
        if !matches!(existing, TableLookup::Found(mark) if Tombstone::of(mark).is_none()) {
            let mut floor = self.memos.purge_floor();
            self.forget_mark(&event.key, &mut floor);
            self.store_purge_floor(entry, floor);
            self.table.put_mark(event.key, mark);
        }
        Outcome::Marked
    }

    /// Finds the task with `key` and checks the `if_match` precondition.
    pub(super) fn find_matching(&self, key: &Key, if_match: IfMatch) -> Result<&Task, Refusal> {
        let task = self.table.find(key).ok_or(Refusal::Unknown)?;
        if if_match.is_some_and(|expected| expected != (task.seq, task.version)) {
            Err(Refusal::Changed)
        } else {
            Ok(task)
        }
    }

    /// Returns what the command `verb` does in the current stage of the matching task.
    fn find_transition(
        &self,
        key: &Key,
        if_match: IfMatch,
        verb: Verb,
    ) -> Result<(Seq, Decision), Refusal> {
        let task = self.find_matching(key, if_match)?;
        let decision = task.stage.decide(verb);
        Ok((
            task.seq,
            if is_fetched(&task.spec) {
                adjust_for_queue(decision, verb, task.stage)
            } else {
                decision
            },
        ))
    }

    /// If the command withdrew a pending attempt (`withdrawn_fence` is set), checks that the task
    /// is still `Triggered`. This rejects a duplicate of the command that was resent after a lost
    /// response.
    fn check_still_triggered(
        &self,
        seq: Seq,
        withdrawn_fence: Option<Fence>,
    ) -> Result<(), Refusal> {
        let stage = self.table.task(seq).map(|task| task.stage);
        if withdrawn_fence.is_some() && stage != Some(Stage::Triggered) {
            Err(Refusal::Moved)
        } else {
            Ok(())
        }
    }

    /// Checks that the owner node has withdrawn the task's current attempt, so that it cannot
    /// start. Otherwise the error names the owner, which the proposer must ask to withdraw it.
    fn check_withdrawn(&self, seq: Seq, withdrawn: Option<Fence>) -> Result<(), Refusal> {
        let Some(task) = self.table.task(seq) else {
            return Err(Refusal::Unknown);
        };
        if withdrawn == Some(task.fence) || bugs::on(Bug::OwnerNotAsked) {
            return Ok(());
        }
        Err(Refusal::Withdraw {
            seq,
            fence: task.fence,
            owner: task.owner,
        })
    }

    fn reject_for_stage(&self, seq: Seq) -> Outcome {
        let stage = self.table.reported_stage(seq).unwrap_or(Stage::Done);
        Outcome::Refused(Refusal::Stage { stage })
    }

    pub(super) fn task_outcome(&self, seq: Seq, new: bool) -> Outcome {
        match self.table.reported(seq) {
            Some(task) => Outcome::Task {
                new,
                task: Box::new(task),
            },
            None => Outcome::Refused(Refusal::Unknown),
        }
    }

    /// Builds a command's result with the given `stage` instead of the task's real one. Used only
    /// by the deliberate [`bugs`] that tests inject.
    fn task_outcome_with_stage(&self, seq: Seq, stage: Stage) -> Outcome {
        match self.task_outcome(seq, false) {
            Outcome::Task { new, mut task } => {
                task.stage = stage;
                Outcome::Task { new, task }
            }
            other => other,
        }
    }

    fn is_due(&self, entry: EntryContext, task: &Task) -> bool {
        let is_counted =
            (task.at, task.seq) <= self.table.flows.watermark && self.table.flows.enabled;
        task.stage.is_waiting()
            && (task.at <= self.core.triggered_until.max(entry.now) || is_counted)
    }

    /// Triggers a waiting task immediately if it is already due and its flow has credit.
    pub(super) fn trigger_if_due(&mut self, entry: EntryContext, seq: Seq) {
        let Some(task) = self.table.task(seq) else {
            return;
        };
        let has_credit = || {
            let flow = self.table.current_flow(seq);
            flow.is_some_and(|flow| self.has_credit(entry, seq, flow, task.at))
        };
        if self.is_due(entry, task) && (!self.table.flows.enabled || has_credit()) {
            self.trigger_attempt(entry, seq, RowKind::Triggered, task.at, None);
        }
    }

    /// Notifies the owner node that the task's current attempt has ended.
    pub(super) fn close_attempt(&mut self, seq: Seq) {
        if let Some(task) = self.table.task(seq)
            && task.stage.is_open()
            && !is_fetched(&task.spec)
        {
            self.changes.push(Change::Closed {
                seq,
                fence: task.fence,
            });
        }
    }

    /// Moves a task to a final stage. This is the only transition to a final stage.
    pub(super) fn finish(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        stage: Stage,
        outcome: &str,
        row: NewRow,
    ) {
        if !self.stage(seq).is_none_or(Stage::is_final) {
            self.track_finished(seq);
        }
        if stage == Stage::Cancelled {
            self.revoke_lease(entry, seq);
        }
        self.close_attempt(seq);
        let outcome: Arc<str> = outcome.into();
        let error = row.error.clone();
        // Add the last attempt to the task's attempt count, unless the task was cancelled or
        // expired: then the attempt was withdrawn or never started.
        let tried = !matches!(row.kind, RowKind::Cancelled | RowKind::Expired);
        let mut first = false;
        self.table.edit(entry, seq, row, |task| {
            if tried && (task.stage.is_open() || task.stage == Stage::Accepted) {
                task.tries = task.tries.saturating_add(1);
            }
            first = !std::mem::replace(&mut task.ended, true);
            task.stage = stage;
            task.finished = Some(entry.now);
            task.at = entry.now;
            task.outcome = Some(outcome);
            if error.is_some() || stage == Stage::Done {
                task.error = error;
            }
        });
        self.changes.push(Change::Finished { seq, stage });
        self.count_outcome(entry, seq);
        self.delay_stats.record_result(stage, entry.now);
        self.on_run_finished(entry, seq, stage);
        if !first {
            self.on_run_finished_again(seq, stage);
        }
        self.submit_follow_up(entry, seq, stage);
        if first {
            self.count_group_member(entry, seq, stage);
        }
        self.release_successor(entry, seq, stage);
    }

    /// Finishes a task as permanently failed (dead-lettered) with `error`.
    pub(super) fn dead_letter(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        error: Arc<str>,
        row: NewRow,
    ) {
        let row = NewRow {
            error: Some(error),
            until: Time(0),
            ..row
        };
        let outcome = match row.kind {
            RowKind::Expired => "expired",
            _ => "given up",
        };
        self.finish(entry, seq, Stage::Dead, outcome, row);
    }
}

/// Replaces a task's spec. A new work item begins if the receiver would get something else.
pub(super) fn set_spec(entry: EntryContext, task: &mut Task, work: &mut WorkItem, spec: Arc<[u8]>) {
    let content = |spec: &[u8]| {
        let mut target = Spec::decode(spec).ok()?.target;
        match &mut target {
            Target::Http(http) => http.timeout = None,
            Target::Handler(handled) => handled.timeout = None,
            Target::Queue(queued) => (queued.timeout, queued.priority) = (None, 0),
        }
        Some(target)
    };
    if content(&task.spec) != content(&spec) {
        work.revise(entry, task.tries);
    }
    task.spec = spec;
}

/// Adjusts `decision`, the effect of the command `verb` in `stage`, for a task that workers lease
/// from a queue:
///
/// * the shard's owner need not first withdraw the pending attempt, because the log already shows
///   whether a worker has leased it;
/// * the task can be cancelled even while it runs, because its worker is notified.
fn adjust_for_queue(decision: Decision, verb: Verb, stage: Stage) -> Decision {
    match (decision, verb, stage) {
        (Decision::Withdraw(stage), ..) => Decision::To(stage),
        (Decision::Refuse, Verb::Cancel, Stage::Running) => Decision::To(Stage::Cancelled),
        _ => decision,
    }
}
