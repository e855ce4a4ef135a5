//! What callers ask for: submit, cancel, change, run, complete.

use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::limits::REPLACE_REPEATED_WITHIN;
use crate::model::{
    Cancel, Change, ChangeTask, Complete, Decision, Fence, Key, Level, Outcome, Refusal, RowKind,
    Run, Seq, Span, Spec, Stage, Submit, Task, Time, Verb, is_fetched,
};
use crate::state::fold::State;
use crate::state::records::record::NewRow;
use crate::state::records::{Entry, Mark};
use crate::state::table::Known;

impl State {
    pub(super) fn submit(&mut self, entry: Entry, event: Submit) -> Outcome {
        let Some(task) = self.table.find(&event.key) else {
            return self.plan(entry, event, None);
        };
        if self.is_content_of(task, &event) || bugs::on(Bug::ContentIgnored) {
            return Outcome::Task {
                new: false,
                task: Box::new(task.clone()),
            };
        }
        let stage = task.stage;
        Outcome::Refused(
            match stage.is_final() && self.core.level >= Level::DEFAULTS {
                true => Refusal::Ended { stage },
                false => Refusal::Content,
            },
        )
    }

    /// A submit that takes the place of a task that has ended. One that was planned just now with this
    /// content, and has run, was planned by this very submit, whose answer was lost.
    pub(super) fn replace(&mut self, entry: Entry, event: Submit) -> Outcome {
        let repeated = |task: &Task| {
            task.stage != Stage::Cancelled
                && entry.now.since(task.created) < REPLACE_REPEATED_WITHIN
                && self.is_content_of(task, &event)
        };
        let former = self.table.find(&event.key);
        match former.filter(|task| task.stage.is_final() && !repeated(task)) {
            Some(former) => {
                let former = former.clone();
                self.plan(entry, event, Some(&former))
            }
            None => self.submit(entry, event),
        }
    }

    fn is_content_of(&self, task: &Task, event: &Submit) -> bool {
        match self.core.level >= Level::DEFAULTS {
            true => Spec::is_content_of(task, &event.digest, event.when),
            false => task.digest == event.digest,
        }
    }

    /// Makes a new task, in the place of a former one with its id. That one leaves as a retired one
    /// does; its fences go on in the new one, so that a late call of it is still refused.
    pub(super) fn plan(&mut self, entry: Entry, event: Submit, former: Option<&Task>) -> Outcome {
        let group = match self.joins(&event) {
            Ok(group) => group,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Some(former) = former {
            self.awaits_instead(entry, former, &event);
            self.table
                .retire(former.seq, self.core.history_floor, entry.stamp);
        }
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
            fence: former.map_or_else(Fence::default, |former| former.fence),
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
        let mark = self.table.take_mark(&task.key);
        let mark = mark.filter(|_| !bugs::on(Bug::MarkIgnored));
        let row = NewRow {
            until: due,
            by: Some(event.by),
            fence: Some(Fence::default()),
            ..NewRow::of(RowKind::Submitted)
        };
        self.table.create(entry, task, row);
        self.opened(seq);
        match mark {
            Some(mark) => {
                let row = NewRow {
                    by: Some(mark.by),
                    ..NewRow::of(RowKind::Done)
                };
                self.finish(
                    entry,
                    seq,
                    Stage::Done,
                    "marked done before it was submitted",
                    row,
                );
            }
            None => self.begin_if_due(entry, seq),
        }
        self.answer(seq, true)
    }

    pub(super) fn cancel(&mut self, entry: Entry, event: &Cancel) -> Outcome {
        let (seq, decision) = match self.decide(&event.key, event.if_match, Verb::Cancel) {
            Ok(found) => found,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Err(refusal) = self.still_there(seq, event.withdrawn) {
            return Outcome::Refused(refusal);
        }
        match decision {
            Decision::Same => {}
            Decision::To(_) if bugs::on(Bug::CancelledFires) => {
                return self.answer_as(seq, Stage::Cancelled);
            }
            Decision::To(_) => self.cancelled(entry, seq, event),
            Decision::Withdraw(_) => match self.withdrawn(seq, event.withdrawn) {
                Ok(()) => self.cancelled(entry, seq, event),
                Err(refusal) => return Outcome::Refused(refusal),
            },
            _ => return self.refuse_stage(seq),
        }
        self.answer(seq, false)
    }

    fn cancelled(&mut self, entry: Entry, seq: Seq, event: &Cancel) {
        let row = NewRow {
            by: Some(event.by.clone()),
            ..NewRow::of(RowKind::Cancelled)
        };
        self.finish(entry, seq, Stage::Cancelled, "cancelled", row);
    }

    pub(super) fn change(&mut self, entry: Entry, event: ChangeTask) -> Outcome {
        let (seq, decision) = match self.decide(&event.key, event.if_match, Verb::Change) {
            Ok(found) => found,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        if let Err(refusal) = self.still_there(seq, event.withdrawn) {
            return Outcome::Refused(refusal);
        }
        let stage = match decision {
            Decision::To(stage) => stage,
            Decision::Withdraw(stage) => match self.withdrawn(seq, event.withdrawn) {
                Ok(()) => stage,
                Err(refusal) => return Outcome::Refused(refusal),
            },
            _ => return self.refuse_stage(seq),
        };
        self.close(seq);
        let due = event.when.map(|when| when.resolve(entry.now));
        let until = due
            .or_else(|| self.table.task(seq).map(|task| task.at))
            .unwrap_or_default();
        let row = NewRow {
            until,
            by: Some(event.by),
            ..NewRow::of(RowKind::Changed)
        };
        self.table.edit(entry, seq, row, |task| {
            task.stage = stage;
            if let Some(due) = due {
                task.due = due;
                task.at = due;
            }
            if let Some(spec) = event.spec {
                task.spec = spec;
            }
        });
        self.begin_if_due(entry, seq);
        self.answer(seq, false)
    }

    pub(super) fn run(&mut self, entry: Entry, event: &Run) -> Outcome {
        let (seq, decision) = match self.decide(&event.key, event.if_match, Verb::Run) {
            Ok(found) => found,
            Err(refusal) => return Outcome::Refused(refusal),
        };
        match decision {
            Decision::Same => {}
            Decision::To(_) => self.run_now(entry, seq, event),
            Decision::Again(_) if event.again || bugs::on(Bug::DoneRevived) => {
                self.run_now(entry, seq, event);
            }
            Decision::Again(_) => return Outcome::Refused(Refusal::AlreadyDone),
            _ => return self.refuse_stage(seq),
        }
        self.answer(seq, false)
    }

    fn run_now(&mut self, entry: Entry, seq: Seq, event: &Run) {
        self.begin(entry, seq, RowKind::Run, entry.now, Some(event.by.clone()));
    }

    pub(super) fn complete(&mut self, entry: Entry, event: Complete) -> Outcome {
        let Some(task) = self.table.find(&event.key) else {
            return self.mark(entry, event);
        };
        let (seq, stage, held) = (task.seq, task.stage, task.fence.number());
        // What waits for its first attempt has sent its fence to nobody: it is that of a former task.
        let of_former =
            stage == Stage::Scheduled && task.tries == 0 && self.core.level >= Level::DEFAULTS;
        if let Some(fence) = event.fence
            && (fence != held || of_former && fence != 0)
        {
            return Outcome::Refused(Refusal::StaleFence { held });
        }
        let verb = if event.ok {
            Verb::CompleteOk
        } else {
            Verb::CompleteFailed
        };
        let goes_on = matches!(stage, Stage::Running | Stage::Accepted);
        if !(goes_on && event.asked == Some(task.fence))
            && let Err(refusal) = self.still_there(seq, event.asked)
        {
            return Outcome::Refused(refusal);
        }
        // Whoever knows the fence has it from the attempt itself, which so has begun.
        if stage.asks_owner(verb)
            && event.fence.is_none()
            && !self.is_fetched(seq)
            && let Err(refusal) = self.withdrawn(seq, event.asked)
        {
            return Outcome::Refused(refusal);
        }
        // With the fencing token it is the lease holder that reports the end.
        if event.fence.is_none() && stage.decide(verb) != Decision::Refuse {
            self.revoke_lease(entry, seq);
        }
        let by = Some(event.by);
        let result = |kind| NewRow {
            by: by.clone(),
            ..NewRow::of(kind)
        };
        match stage.decide(verb) {
            Decision::Same => {}
            Decision::To(Stage::Done) => {
                let why = event.result.as_deref().unwrap_or("marked done");
                self.finish(entry, seq, Stage::Done, why, result(RowKind::Done));
            }
            Decision::To(_) => {
                let error = event.error.unwrap_or_else(|| "marked failed".into());
                self.give_up(entry, seq, error, result(RowKind::Dead));
            }
            Decision::RetryOrDead => {
                let error = event.error.unwrap_or_else(|| "marked failed".into());
                let from = (entry.now, Span::ZERO);
                self.retry_or_dead(entry, seq, from, error, result(RowKind::Retry));
            }
            _ => return self.refuse_stage(seq),
        }
        self.answer(seq, false)
    }

    fn mark(&mut self, entry: Entry, event: Complete) -> Outcome {
        // Born done needs a success; there is no being born dead.
        if !event.mark || !event.ok {
            return Outcome::Refused(Refusal::Unknown);
        }
        let mark = Mark {
            at: entry.now,
            by: event.by,
        };
        if !matches!(self.table.look_mark(&event.key), Known::Here(_)) {
            self.table.put_mark(event.key, mark);
        }
        Outcome::Marked
    }

    /// Finds the task and looks up what the verb does to it.
    fn decide(
        &self,
        key: &Key,
        if_match: Option<(Seq, u32)>,
        verb: Verb,
    ) -> Result<(Seq, Decision), Refusal> {
        let task = self.table.find(key).ok_or(Refusal::Unknown)?;
        if if_match.is_some_and(|seen| seen != (task.seq, task.version)) {
            return Err(Refusal::Changed);
        }
        let decision = task.stage.decide(verb);
        Ok((
            task.seq,
            match is_fetched(&task.spec) {
                true => of_fetched(decision, verb, task.stage),
                false => decision,
            },
        ))
    }

    /// What was asked of an owner counts while its attempt is about to begin, and no longer: the
    /// event may be the repetition of one whose answer was lost.
    fn still_there(&self, seq: Seq, asked: Option<Fence>) -> Result<(), Refusal> {
        let stage = self.table.task(seq).map(|task| task.stage);
        match asked.is_some() && stage != Some(Stage::Triggered) {
            true => Err(Refusal::Moved),
            false => Ok(()),
        }
    }

    /// Whether the attempt that holds the task is the one its owner withdrew.
    fn withdrawn(&self, seq: Seq, withdrawn: Option<Fence>) -> Result<(), Refusal> {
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

    fn refuse_stage(&self, seq: Seq) -> Outcome {
        let stage = self.table.task(seq).map_or(Stage::Done, |task| task.stage);
        Outcome::Refused(Refusal::Stage { stage })
    }

    pub(super) fn answer(&self, seq: Seq, new: bool) -> Outcome {
        match self.table.task(seq) {
            Some(task) => Outcome::Task {
                new,
                task: Box::new(task.clone()),
            },
            None => Outcome::Refused(Refusal::Unknown),
        }
    }

    /// An answer that shows what is not so: only for [`bugs`].
    fn answer_as(&self, seq: Seq, stage: Stage) -> Outcome {
        match self.answer(seq, false) {
            Outcome::Task { new, mut task } => {
                task.stage = stage;
                Outcome::Task { new, task }
            }
            other => other,
        }
    }

    /// An instant that has passed already triggers in the same fold.
    pub(super) fn begin_if_due(&mut self, entry: Entry, seq: Seq) {
        let Some(task) = self.table.task(seq) else {
            return;
        };
        if task.stage.is_waiting() && task.at <= self.core.hand.max(entry.now) {
            self.begin(entry, seq, RowKind::Triggered, task.at, None);
        }
    }

    /// Tells the owner of an open attempt that it is over.
    pub(super) fn close(&mut self, seq: Seq) {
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

    /// The one way into a final stage.
    pub(super) fn finish(
        &mut self,
        entry: Entry,
        seq: Seq,
        stage: Stage,
        outcome: &str,
        row: NewRow,
    ) {
        if !self.stage(seq).is_none_or(Stage::is_final) {
            self.ended(seq);
        }
        if stage == Stage::Cancelled {
            self.revoke_lease(entry, seq);
        }
        self.close(seq);
        let outcome: Arc<str> = outcome.into();
        let error = row.error.clone();
        // An attempt that was withdrawn, or never began, has not ended.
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
        self.run_ended(entry, seq, stage);
        self.follow(entry, seq, stage);
        if first {
            self.gather(entry, seq, stage);
        }
    }

    /// To the dead-letter list.
    pub(super) fn give_up(&mut self, entry: Entry, seq: Seq, error: Arc<str>, row: NewRow) {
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

/// No owner has to be asked about a task that a worker fetches: the log says who has it. One that a worker
/// has can be cancelled, because the worker hears of it.
fn of_fetched(decision: Decision, verb: Verb, stage: Stage) -> Decision {
    match (decision, verb, stage) {
        (Decision::Withdraw(stage), ..) => Decision::To(stage),
        (Decision::Refuse, Verb::Cancel, Stage::Running) => Decision::To(Stage::Cancelled),
        _ => decision,
    }
}
