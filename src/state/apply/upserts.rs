//! Handles submits that replace the task with their key.
//!
//! ```text
//! existing task                      "final"      "always"
//! none                               create       create
//! finished                           new task     new task
//! waiting, or ready for a worker     reject       replace in place
//! an attempt may be running          reject       becomes the successor
//! ```
//!
//! A task has at most one successor, the newest such submit. It is stored in the task's record and
//! replaces the task in the event that ends the attempt, so no crash can lose or repeat it. Only the
//! owner knows whether a triggered delivery has started, so such a task gets a successor too. If the
//! owner then recalls the attempt, the successor replaces the task in place.
//!
//! Groups, their members and schedule runs are tracked elsewhere until they finish, so they cannot
//! be replaced before that. A successor therefore joins no group, and creating it cannot fail.

use crate::bugs::{self, Bug};
use crate::model::limits::REPLACE_REPEATED_WITHIN;
use crate::model::{
    Level, NormalizedUrl, Outcome, Refusal, RequestId, RoutingDestination, RoutingFields, RowKind,
    Seq, Span, Spec, Stage, Submit, Task, Time, Upsert, UpsertEffect, UpsertMode, When, is_fetched,
};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;
use crate::state::record::upsert::{Successor, UpsertState};
use crate::state::record::work_item::{WorkItem, WorkItemOrigin};

impl State {
    /// Handles `"replace": "final"` without an idempotency key. A recent task with the same content
    /// is kept unless it was cancelled, because the client is probably resending its request after
    /// a lost response. From feature level 10, that task must itself come from a `replace`.
    pub(super) fn replace(&mut self, entry: EntryContext, event: Submit) -> Outcome {
        let is_repeat = |task: &Task| {
            task.stage != Stage::Cancelled
                && entry.now.since(task.created) < REPLACE_REPEATED_WITHIN
                && (self.core.level < Level::FLOWS || self.table.upsert_state(task.seq).is_some())
                && self.has_same_content(task, &event)
        };
        match self.table.find(&event.key) {
            Some(task) if !task.stage.is_final() || is_repeat(task) => self.submit(entry, event),
            previous => {
                let previous = previous.cloned();
                self.create_replacement(entry, event, previous.as_ref(), None, None, None)
            }
        }
    }

    pub(super) fn upsert(&mut self, entry: EntryContext, event: Upsert) -> Outcome {
        let Upsert {
            mut submit,
            mode,
            request,
        } = event;
        let existing = self.table.find(&submit.key).cloned();
        if let Some(task) = &existing
            && self.remembers_request(task, request)
        {
            return self.task_outcome(task.seq, false);
        }
        let unfinished = existing.as_ref().filter(|task| !task.stage.is_final());
        match (mode, unfinished) {
            (UpsertMode::Final, Some(_)) => return Outcome::Refused(Refusal::Content),
            (UpsertMode::Final, None) => {}
            (UpsertMode::Always { .. }, _) if involves_group(&submit.spec) => {
                return Outcome::Refused(Refusal::Content);
            }
            (UpsertMode::Always { max_delay }, Some(task)) => {
                return self.replace_unfinished(entry, task, submit, max_delay, request, None);
            }
            (UpsertMode::Always { max_delay }, None) => {
                submit.when = When::At(bounded_due(submit.when, entry.now, entry.now, max_delay));
            }
        }
        self.create_replacement(entry, submit, existing.as_ref(), request, None, None)
    }

    pub(super) fn remembers_request(&self, task: &Task, request: Option<RequestId>) -> bool {
        let state = self.table.upsert_state(task.seq);
        (state.zip(request)).is_some_and(|(state, request)| state.requests.contains(&request))
            && !bugs::on(Bug::RequestForgotten)
    }

    /// Creates a task in place of the finished task `previous`, if any, and passes on the requests
    /// that it remembered.
    fn create_replacement(
        &mut self,
        entry: EntryContext,
        submit: Submit,
        previous: Option<&Task>,
        request: Option<RequestId>,
        pending_since: Option<Time>,
        origin: Option<WorkItemOrigin>,
    ) -> Outcome {
        let mut state = self.next_upsert_state(previous, request);
        state.pending_since = pending_since;
        let outcome = self.create_task(entry, submit, previous, origin);
        if let Outcome::Task { task, .. } = &outcome
            && self.core.level >= Level::FLOWS
        {
            self.table
                .set_upsert_state(entry, task.seq, state, None, None);
        }
        outcome
    }

    /// Returns a state that has only the requests of `task`, and `request`.
    fn next_upsert_state(&self, task: Option<&Task>, request: Option<RequestId>) -> UpsertState {
        let current = task.and_then(|task| self.table.upsert_state(task.seq));
        let mut state = UpsertState {
            requests: current.map_or_else(Vec::new, |state| state.requests.clone()),
            ..UpsertState::default()
        };
        state.remember(request);
        state
    }

    pub(super) fn replace_unfinished(
        &mut self,
        entry: EntryContext,
        task: &Task,
        mut submit: Submit,
        max_delay: Option<Span>,
        request: Option<RequestId>,
        origin: Option<WorkItemOrigin>,
    ) -> Outcome {
        let seq = task.seq;
        // The log shows whether a worker has leased a task, but not whether a delivery has started.
        let in_place =
            task.stage.is_waiting() || task.stage == Stage::Triggered && is_fetched(&task.spec);
        // A group cannot count a successor, but a follow-up can take an uncounted member's place.
        let keeps_groups = match origin {
            None => !involves_group(&task.spec),
            Some(_) if in_place && !task.ended => has_same_group(&task.spec, &submit.spec),
            Some(_) => !involves_group(&task.spec) && !involves_group(&submit.spec),
        };
        if self.table.run_of(seq).is_some() || !keeps_groups {
            return Outcome::Refused(Refusal::Content);
        }
        let pending_since = self.pending_since(task, in_place).unwrap_or(entry.now);
        let due = bounded_due(submit.when, entry.now, pending_since, max_delay);
        submit.when = When::At(due);
        let mut state = self.next_upsert_state(Some(task), request);
        let next = Successor {
            submit,
            pending_since,
        };
        if in_place {
            self.replace_in_place(entry, seq, next, state, origin);
        } else {
            let since = match self.table.successor(seq) {
                Some(_) => self
                    .table
                    .upsert_state(seq)
                    .and_then(|state| state.pending_since),
                None => self.pending_since(task, true),
            };
            // Taking the attempt back must not postpone the task beyond `max_delay`.
            let is_in_time = |since: &Time| max_delay.is_none_or(|max| due <= since.plus(max));
            // A receiver that has moved may never get the attempt, so the successor cannot wait for it.
            let has_moved = || {
                self.table.has_work_items && origin_of(&task.spec) != origin_of(&next.submit.spec)
            };
            state.pending_since = since
                .filter(is_in_time)
                .or_else(|| has_moved().then_some(pending_since))
                .filter(|_| task.stage == Stage::Triggered);
            let row = upsert_row(&next, UpsertEffect::Successor);
            state.successor = Some(next);
            self.table
                .set_upsert_state(entry, seq, state, origin, Some(row));
        }
        self.task_outcome(seq, false)
    }

    /// Gives a task that has no running attempt the content and due time of `next`.
    fn replace_in_place(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        next: Successor,
        mut state: UpsertState,
        origin: Option<WorkItemOrigin>,
    ) {
        self.count_replaced(entry, seq);
        let row = upsert_row(&next, UpsertEffect::Replaced);
        let due = next.due();
        let Successor {
            submit,
            pending_since,
        } = next;
        self.table.edit_with_work(entry, seq, row, |task, work| {
            *work = WorkItem {
                origin,
                ..WorkItem::default()
            };
            work.revise(entry, 0);
            // `edit` would resolve a deferred digest against the old spec.
            task.digest = Spec::resolve_digest(&submit.digest, &submit.spec);
            task.spec = submit.spec;
            task.stage = Stage::Scheduled;
            task.due = due;
            task.at = due;
            // The new content gets all of its attempts, and its `expires_at` applies.
            task.tries = 0;
            task.error = None;
            task.ended = false;
        });
        state.pending_since = Some(pending_since);
        self.table.set_upsert_state(entry, seq, state, None, None);
        self.trigger_if_due(entry, seq);
    }

    /// Replaces a task whose attempt was recalled with its successor. Returns false if that has to
    /// wait until the task has finished.
    pub(super) fn replace_recalled(&mut self, entry: EntryContext, seq: Seq) -> bool {
        let record = self
            .table
            .record(seq)
            .filter(|record| record.is_superseded());
        let Some(mut state) = record.and_then(|record| record.extras.upsert.as_deref().cloned())
        else {
            return false;
        };
        let Some((next, pending_since)) = state.successor.take().zip(state.pending_since) else {
            return false;
        };
        self.close_attempt(seq);
        let next = Successor {
            pending_since,
            ..next
        };
        let origin = self.table.work(seq).successor_origin;
        self.replace_in_place(entry, seq, next, state, origin);
        true
    }

    /// Replaces a task that has begun to wait for a retry with its successor, if it has one. Below
    /// feature level 15, the successor waits until the task has finished.
    pub(super) fn replace_retrying(&mut self, entry: EntryContext, seq: Seq) {
        if self.table.has_work_items {
            self.replace_with_successor(entry, seq);
        }
    }

    /// Replaces a task with its successor, if it has one. No attempt of the task may be running.
    pub(super) fn replace_with_successor(&mut self, entry: EntryContext, seq: Seq) {
        let state = self.table.upsert_state(seq);
        let state = state.filter(|state| state.successor.is_some());
        if let Some(mut state) = state.cloned()
            && let Some(next) = state.successor.take()
        {
            self.close_attempt(seq);
            let origin = self.table.work(seq).successor_origin;
            self.replace_in_place(entry, seq, next, state, origin);
        }
    }

    /// Returns the time of the earliest submit for this task that no attempt has covered yet.
    /// `is_waiting` is whether the task certainly has no running attempt.
    fn pending_since(&self, task: &Task, is_waiting: bool) -> Option<Time> {
        if let Some(successor) = self.table.successor(task.seq) {
            return Some(successor.pending_since);
        }
        let is_attempted = task.tries > 0 || task.ended || task.error.is_some();
        let state = self.table.upsert_state(task.seq);
        let since = state.and_then(|state| state.pending_since);
        (is_waiting && !is_attempted).then(|| since.unwrap_or(task.created))
    }

    /// Called when a task has finished. Cancelling a task also cancels its successor.
    pub(super) fn release_successor(&mut self, entry: EntryContext, seq: Seq, end: Stage) {
        if self.table.successor(seq).is_none() {
            return;
        }
        if end == Stage::Cancelled || bugs::on(Bug::SuccessorLost) {
            let state = self.next_upsert_state(self.table.task(seq), None);
            self.table.set_upsert_state(entry, seq, state, None, None);
        } else {
            self.superseded.push(seq);
        }
    }

    /// Replaces the tasks that the current event has finished with their successors. Runs after the
    /// event's handler, which still needs the finished tasks for its outcome.
    pub(super) fn start_successors(&mut self, entry: EntryContext) {
        for seq in std::mem::take(&mut self.superseded) {
            let task = self.table.task(seq);
            let successor = self.table.successor(seq);
            if let Some((task, successor)) = task.cloned().zip(successor.cloned()) {
                let since = Some(successor.pending_since);
                let origin = self.table.work(seq).successor_origin;
                self.create_replacement(entry, successor.submit, Some(&task), None, since, origin);
            }
        }
    }
}

fn upsert_row(next: &Successor, effect: UpsertEffect) -> NewRow {
    NewRow {
        until: next.due(),
        error: Some(effect.note().into()),
        by: Some(next.submit.by.clone()),
        ..NewRow::of(RowKind::Changed)
    }
}

/// Resolves `when`, but to at most `max_delay` after `pending_since`.
fn bounded_due(when: When, now: Time, pending_since: Time, max_delay: Option<Span>) -> Time {
    let due = when.resolve(now);
    max_delay.map_or(due, |delay| due.min(pending_since.plus(delay)))
}

/// Returns the origin that a task with this spec calls, if it is a webhook.
fn origin_of(spec: &[u8]) -> Option<String> {
    match RoutingFields::of(spec)?.destination {
        RoutingDestination::Url(url) => Some(NormalizedUrl::parse(url).origin().to_owned()),
        _ => None,
    }
}

/// Returns whether a task with this spec is a group or a member of one.
fn involves_group(spec: &[u8]) -> bool {
    let is_grouped = |spec: Spec| spec.next.part_of.is_some() || spec.next.waits_for.is_some();
    (Spec::concerns_others(spec) || Spec::waits(spec)) && Spec::decode(spec).is_ok_and(is_grouped)
}

/// Returns whether neither spec is a group, and both are members of the same one or of none.
fn has_same_group(old: &[u8], new: &[u8]) -> bool {
    let membership = |spec| {
        let next = Spec::decode(spec).ok()?.next;
        next.waits_for.is_none().then_some(next.part_of)
    };
    membership(old).is_some_and(|old| Some(old) == membership(new))
}
