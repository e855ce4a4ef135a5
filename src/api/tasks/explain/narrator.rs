//! Turns a task's history into one sentence per event.

use std::cmp::Ordering;

use super::phrases::{
    DelayCause, ExecutorKind, LatenessBreakdown, RedispatchCause, by_suffix, describe_attempt_end,
    relative_to, shard_move_reason,
};
use super::upserts::{describe_succession, describe_upsert};
use crate::api::types::wording::{display_text, with_message};
use crate::executor::UNSENT_CAUSE;
use crate::model::{
    CrowdedOut, Defer, FlowAction, Recall, RetryUncounted, Row, RowKind, Snooze, Spec, Stage, Task,
    Time, UpsertEffect, Wait,
};
use crate::queue::RELEASE_CAUSE;
use crate::raft::REMOTE_ATTEMPT_CAUSE;
use crate::scheduler::WATCHDOG_CAUSE;

pub(super) struct Narrator<'a> {
    task: &'a Task,
    /// The kind of executor that runs the task.
    executor: ExecutorKind,
    /// The due time that the next attempt's lateness is measured from.
    due: Time,
    submitted: Time,
    /// When the current attempt was triggered (assigned to a node for delivery).
    triggered: Option<Time>,
    /// When the attempt was first dispatched, before any redispatch to another node or worker.
    first_dispatched: Option<Time>,
    has_uncounted_attempts: bool,
    /// Why the attempt was most recently taken from its node or worker and dispatched again.
    redispatch_cause: RedispatchCause,
    trigger_delay: DelayCause,
    /// When the task last became ready for a new trigger, and the cause of any delay before that.
    released: (Time, DelayCause),
    /// The event that added the pending successor.
    successor: Option<&'a Row>,
    pub attempts: Vec<(&'a Row, LatenessBreakdown)>,
    pub sentences: Vec<String>,
    /// The number of sentences for each row.
    pub counts: Vec<usize>,
}

impl<'a> Narrator<'a> {
    pub fn from_rows(task: &'a Task, rows: &'a [Row]) -> Narrator<'a> {
        let mut narrator = Narrator::new(task);
        for row in rows {
            let before = narrator.sentences.len();
            narrator.add_row(row);
            narrator.counts.push(narrator.sentences.len() - before);
        }
        narrator
    }

    fn new(task: &'a Task) -> Narrator<'a> {
        Narrator {
            task,
            executor: ExecutorKind::from_spec(Spec::decode(&task.spec).ok().as_ref()),
            due: task.due,
            submitted: task.created,
            triggered: None,
            first_dispatched: None,
            has_uncounted_attempts: false,
            redispatch_cause: RedispatchCause::ShardMoved,
            trigger_delay: DelayCause::Uncommitted,
            released: (Time(0), DelayCause::Changed),
            successor: None,
            attempts: Vec::new(),
            sentences: Vec::new(),
            counts: Vec::new(),
        }
    }

    fn push(&mut self, sentence: String) {
        self.sentences.push(sentence);
    }

    fn add_row(&mut self, row: &'a Row) {
        match row.kind {
            RowKind::Submitted => self.submitted(row),
            RowKind::Changed => self.changed(row),
            RowKind::Run => self.run(row),
            RowKind::Triggered => self.triggered(row),
            RowKind::Redispatched => self.redispatched(row),
            RowKind::Started if self.executor == ExecutorKind::Worker => {
                let worker = row.by.as_deref().unwrap_or("a worker");
                let attempt = row.fence.attempt;
                self.push(format!("{worker} leased attempt {attempt} at {}.", row.at));
            }
            RowKind::Progress => {
                let progress = row.error.as_deref().unwrap_or_default();
                self.push(format!(
                    "At {} its worker reported progress: {progress}.",
                    row.at
                ));
            }
            RowKind::Started => self.push(format!(
                "Attempt {} was still running at {}, on node {}.",
                row.fence.attempt, row.at, row.node
            )),
            RowKind::Stale => self.push(format!(
                "Node {} reported a result at {} with the stale fencing token {}; it was rejected.",
                row.node,
                row.at,
                row.fence.number()
            )),
            RowKind::Followed => {
                let child = row.by.as_deref().unwrap_or_default();
                self.push(match row.error.as_deref() {
                    None => format!(
                        "It started the follow-up task {child}, due at {}.",
                        row.until
                    ),
                    Some(reason) => format!("Follow-up task {child}: {}.", display_text(reason)),
                });
            }
            RowKind::Gathered => {
                let member = row.by.as_deref().unwrap_or_default();
                let end = row.error.as_deref().unwrap_or("done");
                self.push(format!("Member {member} finished as {end} at {}.", row.at));
                self.due = row.until;
            }
            RowKind::Cancelled => {
                self.push(format!("It was cancelled at {}{}.", row.at, by_suffix(row)));
            }
            RowKind::Expired => {
                let text = "it was still waiting to run at its `expires_at`";
                self.push(format!("It expired at {}: {text}.", row.at));
            }
            RowKind::Accepted | RowKind::Retry | RowKind::Done | RowKind::Dead => self.ended(row),
        }
    }

    fn submitted(&mut self, row: &Row) {
        self.due = row.until;
        self.submitted = row.at;
        let at = row.at;
        let due = row.until;
        let timing = match due.cmp(&at) {
            Ordering::Greater => format!(", to run {} later, at {due}", due.since(at)),
            Ordering::Equal => ", to run immediately".to_owned(),
            Ordering::Less => format!(", {} after its due time of {due}", at.since(due)),
        };
        self.push(format!(
            "It was submitted at {at}{} (log index {}){timing}.",
            by_suffix(row),
            row.index
        ));
    }

    fn changed(&mut self, row: &'a Row) {
        if let Some(effect) = UpsertEffect::of(row) {
            if effect == UpsertEffect::Replaced {
                self.due = row.until;
                self.submitted = row.at;
                self.first_dispatched = None;
                if let Some(submit) = self
                    .successor
                    .take()
                    .filter(|submit| submit.until == row.until)
                {
                    self.submitted = submit.at;
                    self.released = (row.at, DelayCause::Predecessor);
                    return self.push(describe_succession(row));
                }
            } else {
                self.successor = Some(row);
            }
            return self.push(describe_upsert(row, effect));
        }
        if row.until.0 != 0 {
            self.due = row.until;
        }
        self.released = (row.at, DelayCause::Changed);
        self.submitted = self.submitted.max(row.at.min(self.due));
        let due = self.due;
        self.push(format!(
            "It was changed at {}{} (log index {}); due at {due}.",
            row.at,
            by_suffix(row),
            row.index
        ));
    }

    fn run(&mut self, row: &Row) {
        self.due = row.at;
        self.submitted = row.at;
        if row.node == 0 && row.until > row.at {
            self.due = row.until;
            self.triggered = None;
            self.first_dispatched = None;
            return self.push(format!(
                "It was retried manually at {}{} (log index {}); due at {}.",
                row.at,
                by_suffix(row),
                row.index,
                row.until
            ));
        }
        if row.node == 0 {
            self.triggered = None;
            self.first_dispatched = None;
            return self.push(format!(
                "It was run manually at {}{} (log index {}), and had to wait for its turn.",
                row.at,
                by_suffix(row),
                row.index
            ));
        }
        self.triggered = Some(row.at);
        self.first_dispatched = Some(row.at);
        self.push(format!(
            "It was run manually at {}{} (log index {}): attempt {} was dispatched to node {}.",
            row.at,
            by_suffix(row),
            row.index,
            row.fence.attempt,
            row.node
        ));
    }

    fn triggered(&mut self, row: &Row) {
        let (released, cause) = self.released;
        self.trigger_delay = match row.by.as_deref() {
            Some(FlowAction::BACKLOG_CAUSE) => DelayCause::Backlog,
            Some(FlowAction::PAUSE_CAUSE) => DelayCause::Queued(Wait::Paused),
            _ if released > self.due.max(self.submitted) => cause,
            _ => DelayCause::Uncommitted,
        };
        self.triggered = Some(row.at);
        self.first_dispatched = Some(row.at);
        self.push(format!(
            "Attempt {} was triggered at log index {}, {}, and dispatched to node {}.",
            row.fence.attempt,
            row.index,
            relative_to(row.at, self.due, "it was due"),
            row.node
        ));
    }

    fn redispatched(&mut self, row: &Row) {
        let previous = self.triggered.replace(row.at).unwrap_or(row.at);
        self.first_dispatched.get_or_insert(row.at);
        // This history entry records that the attempt was dispatched again. In such an entry, `by`
        // holds the reason instead of the name of a caller.
        let cause = row.by.as_deref().unwrap_or_default();
        let (redispatch_cause, summary) = match cause {
            WATCHDOG_CAUSE => (RedispatchCause::Lost, "Its attempt was lost"),
            REMOTE_ATTEMPT_CAUSE => (
                RedispatchCause::NoResponse,
                "The remote executor did not respond",
            ),
            UNSENT_CAUSE => (
                RedispatchCause::Unsent,
                "Its node could not send the request",
            ),
            RELEASE_CAUSE => (
                RedispatchCause::Released,
                "Its worker released the lease or never received it",
            ),
            crate::state::State::RESTORE_ACTOR => {
                (RedispatchCause::ShardMoved, "It was restored from a backup")
            }
            Defer::CAUSE => (RedispatchCause::Deferred, "It was deferred"),
            Recall::CAUSE => (RedispatchCause::PolicyChanged, "It was recalled"),
            _ => (RedispatchCause::ShardMoved, "Its shard moved"),
        };
        self.redispatch_cause = redispatch_cause;
        let reason =
            shard_move_reason(cause).map_or(String::new(), |why| format!(" because {why}"));
        if row.node == 0 {
            return self.push(format!(
                "{summary}{reason}: it waited for its turn again from log index {}; this does not \
                 count towards the retry limit.",
                row.index
            ));
        }
        self.push(format!(
            "{summary}{reason}: attempt {} was dispatched to node {} at log index {}, {} after \
             the previous one; this does not count towards the retry limit.",
            row.fence.attempt,
            row.node,
            row.index,
            row.at.since(previous)
        ));
    }

    fn ended(&mut self, row: &'a Row) {
        if let Some(end) = row.end.as_deref() {
            let lateness = LatenessBreakdown {
                due: self.due,
                submitted: self.submitted,
                first_dispatched: self.first_dispatched,
                triggered: self.triggered,
                redispatch_cause: self.redispatch_cause,
                trigger_delay: self.trigger_delay,
                started: end.started,
                queued: end.queued,
                queue_delay: match (self.executor, end.waited_for) {
                    (ExecutorKind::Worker, Wait::Turn) => DelayCause::Unleased,
                    (_, wait) => DelayCause::Queued(wait),
                },
            };
            self.push(lateness.sentence(row.fence.attempt));
            self.attempts.push((row, lateness));
            self.push(describe_attempt_end(row, end, self.executor));
        }
        match row.kind {
            RowKind::Retry => self.retried(row),
            // This attempt is still awaiting its completion report. Omit its deadline here, because
            // the description of the task's current status includes it.
            RowKind::Accepted
                if self.task.stage == Stage::Accepted && self.task.fence == row.fence =>
            {
                self.push("The receiver accepted it (202).".to_owned());
            }
            RowKind::Accepted => self.push(format!(
                "The receiver accepted it (202) and had until {} to report the outcome.",
                row.until
            )),
            RowKind::Dead => self.died(row),
            _ if row.end.is_none() => {
                self.push(format!(
                    "It was marked done at {}{}.",
                    row.at,
                    by_suffix(row)
                ));
            }
            _ => {}
        }
    }

    fn retried(&mut self, row: &Row) {
        let failure = match (&row.end, &row.error) {
            (None, Some(error)) => format!(
                "Attempt {} failed: {}. ",
                row.fence.attempt,
                display_text(error)
            ),
            _ => String::new(),
        };
        self.due = row.until;
        self.submitted = row.at;
        self.first_dispatched = None;
        let uncounted = match row.by.as_deref() {
            Some(RetryUncounted::CAUSE | Snooze::CAUSE) if row.end.is_some() => {
                self.has_uncounted_attempts = true;
                "; the attempt does not count towards the retry limit"
            }
            Some(CrowdedOut::CAUSE) if row.end.is_some() => {
                self.has_uncounted_attempts = true;
                "; the attempt does not count towards the retry limit, because other requests were \
                 crowding the receiver"
            }
            _ => "",
        };
        self.push(format!(
            "{failure}It will be retried no earlier than {}, {} later{uncounted}.",
            row.until,
            row.until.since(row.at)
        ));
    }

    fn died(&mut self, row: &Row) {
        let error = display_text(row.error.as_deref().unwrap_or("no reason was given"));
        let message = row.end.as_ref().and_then(|end| end.message());
        let error = with_message(&error, message.as_deref());
        self.push(format!(
            "It failed permanently at {}{}: {error}{}.",
            row.at,
            by_suffix(row),
            self.final_failure_reason(row)
        ));
    }

    /// Returns a clause that says why the task was not retried, or an empty string.
    fn final_failure_reason(&self, row: &Row) -> String {
        let status = row.end.as_ref().map_or(0, |end| end.status);
        if matches!(status, 410 | 489) {
            return match self.executor {
                ExecutorKind::Handler | ExecutorKind::Worker => {
                    format!(
                        "; the {} reported the failure as final",
                        self.executor.name()
                    )
                }
                ExecutorKind::Receiver => {
                    format!("; {status} means that the receiver wants no retries")
                }
            };
        }
        let attempts = Spec::decode(&self.task.spec).map(|spec| spec.retry().attempts());
        match attempts {
            Ok(1) if self.task.stage == Stage::Dead && self.has_uncounted_attempts => {
                "; its retry policy allows only one attempt that counts".to_owned()
            }
            Ok(1) if self.task.stage == Stage::Dead => {
                "; its retry policy allows only one attempt".to_owned()
            }
            Ok(attempts) if self.task.stage == Stage::Dead && self.task.tries >= attempts => {
                let others = if self.has_uncounted_attempts {
                    ", besides those that did not count"
                } else {
                    ""
                };
                format!("; all {attempts} attempts allowed by its retry policy have failed{others}")
            }
            _ => String::new(),
        }
    }
}
