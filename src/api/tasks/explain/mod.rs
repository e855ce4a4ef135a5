//! Explains a task's history in plain language.
//!
//! The explanation is a pure function of the task's history entries (`Row`), so it is the same on
//! every node and after every replay. Lateness is broken down by cause, because users need to know
//! which component delayed a task.

pub(crate) mod all_tasks_problem_summary;
mod current_status;
pub(crate) mod endpoint;
mod local_time;
mod past_status;
pub(crate) mod phrases;
pub(crate) mod time_window;
mod upserts;

use std::cmp::Ordering;

use self::current_status::describe_current_status;
use self::phrases::{
    DelayCause, ExecutorKind, LatenessBreakdown, RedispatchCause, by_suffix, describe_attempt_end,
    relative_to, shard_move_reason,
};
use self::upserts::{describe_pending_successor, describe_upsert};
use crate::api::wire_format::stored_error_wording::display_text;
use crate::model::{
    FlowAction, Recall, RetryUncounted, Row, RowKind, Spec, Stage, Task, Time, UpsertEffect, Wait,
};
use crate::queue::RELEASE_CAUSE;
use crate::raft::{REMOTE_ATTEMPT_CAUSE, WATCHDOG};

/// Returns one sentence per step of the task's history, followed by its status at `now`.
/// `is_paused` is whether its application is paused.
pub fn explain(task: &Task, rows: &[Row], now: Time, is_paused: bool) -> Vec<String> {
    let mut sentences = Narrator::from_rows(task, rows).sentences;
    sentences.extend(describe_pending_successor(task, rows));
    sentences.extend(describe_current_status(task, now, is_paused));
    sentences
}

/// Returns the lateness of each finished attempt, with the history entry that ended it.
pub fn attempt_lateness<'a>(task: &'a Task, rows: &'a [Row]) -> Vec<(&'a Row, LatenessBreakdown)> {
    Narrator::from_rows(task, rows).attempts
}

struct Narrator<'a> {
    task: &'a Task,
    /// What executes the task.
    executor: ExecutorKind,
    /// The due time that the next attempt's lateness is measured from.
    due: Time,
    submitted: Time,
    /// When the current attempt was triggered (assigned to a node for delivery).
    triggered: Option<Time>,
    /// When the attempt was first dispatched, before any redispatch to another node or worker.
    first_dispatched: Option<Time>,
    /// Why the attempt was most recently taken from its node or worker and dispatched again.
    redispatch_cause: RedispatchCause,
    trigger_delay: DelayCause,
    attempts: Vec<(&'a Row, LatenessBreakdown)>,
    sentences: Vec<String>,
}

impl<'a> Narrator<'a> {
    fn from_rows(task: &'a Task, rows: &'a [Row]) -> Narrator<'a> {
        let mut narrator = Narrator::new(task);
        rows.iter().for_each(|row| narrator.add_row(row));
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
            redispatch_cause: RedispatchCause::ShardMoved,
            trigger_delay: DelayCause::Uncommitted,
            attempts: Vec::new(),
            sentences: Vec::new(),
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
        let (at, due) = (row.at, row.until);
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

    fn changed(&mut self, row: &Row) {
        if let Some(effect) = UpsertEffect::of(row) {
            if effect == UpsertEffect::Replaced {
                (self.due, self.submitted, self.first_dispatched) = (row.until, row.at, None);
            }
            return self.push(describe_upsert(row, effect));
        }
        if row.until.0 != 0 {
            self.due = row.until;
        }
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
        if row.node == 0 {
            (self.triggered, self.first_dispatched) = (None, None);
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
        self.trigger_delay = match row.by.as_deref() {
            Some(FlowAction::BACKLOG_CAUSE) => DelayCause::Backlog,
            Some(FlowAction::PAUSE_CAUSE) => DelayCause::Queued(Wait::Paused),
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
            WATCHDOG => (RedispatchCause::Lost, "Its attempt was lost"),
            REMOTE_ATTEMPT_CAUSE => (
                RedispatchCause::NoResponse,
                "The remote executor did not respond",
            ),
            RELEASE_CAUSE => (RedispatchCause::Released, "Its worker released the lease"),
            crate::state::State::RESTORE_ACTOR => {
                (RedispatchCause::ShardMoved, "It was restored from a backup")
            }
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
                waited_for: end.waited_for,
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
            Some(RetryUncounted::CAUSE) if row.end.is_some() => {
                "; the attempt does not count towards the retry limit"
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
            Ok(1) if self.task.stage == Stage::Dead => {
                "; its retry policy allows only one attempt".to_owned()
            }
            Ok(attempts) if self.task.stage == Stage::Dead && self.task.tries >= attempts => {
                format!("; all {attempts} attempts allowed by its retry policy have failed")
            }
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AttemptEnd, Epoch, Fence, Span};

    pub fn task(stage: Stage, at: u64) -> Task {
        let mut task = crate::api::wire_format::task_response::tests::task(
            r#"{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{"http":{"url":"http://a"}},"retry":{"attempts":2}}"#,
        );
        (task.stage, task.at, task.owner) = (stage, Time(at), 2);
        task.fence = Fence {
            epoch: Epoch(1),
            attempt: 1,
        };
        task
    }

    pub fn row(index: u64, at: u64, kind: RowKind, attempt: u32, until: u64) -> Row {
        Row {
            index,
            at: Time(at),
            kind,
            fence: Fence {
                epoch: Epoch(1),
                attempt,
            },
            node: 2,
            until: Time(until),
            error: None,
            by: None,
            end: None,
        }
    }

    fn ended(mut row: Row, started: u64, queued: u64, status: u16) -> Row {
        row.end = Some(Box::new(AttemptEnd {
            started: Time(started),
            ended: row.at,
            queued: Span(queued),
            waited_for: Default::default(),
            status,
            error: (status >= 400).then(|| "refused".into()),
            answer: None,
        }));
        row
    }

    pub fn explanation(task: &Task, rows: &[Row]) -> String {
        explain(task, rows, Time(12_000), false).join("\n")
    }

    #[test]
    fn names_reason_for_queueing() {
        use crate::model::Wait;
        for (waited_for, expected) in [
            (Wait::Turn, "2s in the queue of its target."),
            (
                Wait::Breaker,
                "2s in the queue of its target, whose circuit breaker was open.",
            ),
            (Wait::Paused, "2s because its application was paused."),
            (Wait::Node, "2s until an eligible node was available"),
        ] {
            let mut done = ended(row(3, 12_100, RowKind::Done, 1, 0), 12_000, 2_000, 200);
            if let Some(end) = &mut done.end {
                end.waited_for = waited_for;
            }
            let rows = [
                row(1, 5_000, RowKind::Submitted, 0, 10_000),
                row(2, 9_990, RowKind::Triggered, 1, 10_000),
                done,
            ];
            let text = explanation(&task(Stage::Done, 0), &rows);
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn explains_punctual_task() {
        let rows = [
            row(1, 1_000, RowKind::Submitted, 0, 10_000),
            row(5, 9_990, RowKind::Triggered, 1, 10_000),
            ended(row(6, 10_040, RowKind::Done, 1, 0), 10_002, 0, 200),
        ];
        let text = explanation(&task(Stage::Done, 10_040), &rows);
        for expected in [
            "to run 9s later",
            "log index 5, 10ms before it was due",
            "2ms after it was due",
            "200",
        ] {
            assert!(text.contains(expected), "{expected} in\n{text}");
        }
    }

    #[test]
    fn lateness_is_split_by_cause() {
        let rows = [
            row(1, 11_000, RowKind::Submitted, 0, 10_000),
            row(2, 11_200, RowKind::Triggered, 1, 10_000),
            row(3, 11_500, RowKind::Redispatched, 2, 10_000),
            ended(row(4, 11_900, RowKind::Done, 2, 0), 11_800, 250, 200),
        ];
        let text = explanation(&task(Stage::Done, 11_900), &rows);
        for expected in [
            "1s after its due time",
            "started 1s800ms late",
            "1s because it was submitted late",
            "200ms until its trigger was committed",
            "300ms until its shard had moved",
            "250ms in the queue of its target",
            "50ms on the node",
        ] {
            assert!(text.contains(expected), "{expected} in\n{text}");
        }
    }

    #[test]
    fn explains_unresponsive_remote_executor() {
        let mut redispatched = row(3, 13_000, RowKind::Redispatched, 2, 10_000);
        redispatched.by = Some(REMOTE_ATTEMPT_CAUSE.into());
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 9_990, RowKind::Triggered, 1, 10_000),
            redispatched,
            ended(row(4, 13_100, RowKind::Done, 2, 0), 13_000, 0, 200),
        ];
        let text = explanation(&task(Stage::Done, 13_100), &rows);
        for expected in [
            "did not respond: attempt 2 was dispatched to node 2",
            "3s until it was redispatched because the remote executor did not respond",
        ] {
            assert!(text.contains(expected), "{expected} in\n{text}");
        }
    }

    #[test]
    fn explains_watchdog_redispatch() {
        let mut redispatched = row(3, 41_000, RowKind::Redispatched, 2, 10_000);
        redispatched.by = Some(WATCHDOG.into());
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 9_990, RowKind::Triggered, 1, 10_000),
            redispatched,
            ended(row(4, 41_900, RowKind::Done, 2, 0), 41_000, 0, 200),
        ];
        let text = explanation(&task(Stage::Done, 41_900), &rows);
        for expected in [
            "Its attempt was lost: attempt 2 was dispatched to node 2",
            "does not count towards the retry limit",
            "started 31s late: 31s until the watchdog redispatched it",
        ] {
            assert!(text.contains(expected), "{expected} in\n{text}");
        }
    }

    #[test]
    fn measures_each_redispatch_from_the_previous_one() {
        let mut second = row(4, 15_000, RowKind::Redispatched, 3, 10_000);
        second.by = Some("lease".into());
        let rows = [
            row(2, 10_000, RowKind::Triggered, 1, 10_000),
            row(3, 13_000, RowKind::Redispatched, 2, 10_000),
            second,
        ];
        let text = explanation(&task(Stage::Triggered, 10_000), &rows);
        for expected in [
            "log index 3, 3s after the previous one",
            "Its shard moved because a node missed its heartbeats: attempt 3",
            "log index 4, 2s after the previous one",
        ] {
            assert!(text.contains(expected), "{expected} in\n{text}");
        }
    }

    #[test]
    fn explains_exhausted_retries() {
        let mut dead = ended(row(9, 11_100, RowKind::Dead, 2, 0), 11_050, 0, 500);
        dead.error = Some("HTTP 500".into());
        let rows = [
            row(1, 1_000, RowKind::Submitted, 0, 10_000),
            row(5, 9_990, RowKind::Triggered, 1, 10_000),
            ended(row(6, 10_040, RowKind::Retry, 1, 11_045), 10_002, 0, 503),
            row(8, 11_045, RowKind::Triggered, 2, 11_045),
            dead,
        ];
        let mut task = task(Stage::Dead, 11_100);
        task.tries = 2;
        let text = explanation(&task, &rows);
        for expected in [
            "HTTP 503",
            "no earlier than 1970-01-01T00:00:11.045Z, 1s5ms later",
            "all 2 attempts",
        ] {
            assert!(text.contains(expected), "{expected} in\n{text}");
        }
    }

    #[test]
    fn explains_manual_completion_and_cancellation() {
        let mut marked = row(2, 5_000, RowKind::Done, 0, 0);
        marked.by = Some("token".into());
        assert!(
            explanation(&task(Stage::Done, 5_000), &[marked])
                .contains("marked done at 1970-01-01T00:00:05.000Z by the API token")
        );
        let cancelled = row(2, 5_000, RowKind::Cancelled, 0, 0);
        assert!(
            explanation(&task(Stage::Cancelled, 5_000), &[cancelled]).contains("was cancelled")
        );
    }

    #[test]
    fn explains_http_410() {
        let dead = ended(row(3, 10_050, RowKind::Dead, 1, 0), 10_001, 0, 410);
        assert!(explanation(&task(Stage::Dead, 10_050), &[dead]).contains("410 means"));
    }
}
