//! Why a task is where it is, in plain sentences, from its rows alone.
//!
//! Pure: the rows are the log's events as seen from one task, so the story is the same on every
//! node and after every replay. Lateness is split by cause, because "it was late" is the question
//! and "whose fault" the answer that is wanted.

pub(crate) mod around;
pub(crate) mod at;
mod local;
mod now;
mod then;
pub(crate) mod words;

use self::now::standing;
use self::words::{Between, Lateness, Who, by, end_of, gap};
use crate::model::{Row, RowKind, Spec, Stage, Task, Time};
use crate::queue::GIVEN_BACK;
use crate::raft::{PERFORMER, WATCHDOG};

/// The story of a task, a sentence per step, and how it stands at `now`.
pub fn explain(task: &Task, rows: &[Row], now: Time) -> Vec<String> {
    let mut sentences = Story::of(task, rows).sentences;
    sentences.extend(standing(task, now));
    sentences
}

/// How late the attempts of a task began that have ended, each with the row that ended it.
pub fn lateness<'a>(task: &'a Task, rows: &'a [Row]) -> Vec<(&'a Row, Lateness)> {
    Story::of(task, rows).attempts
}

struct Story<'a> {
    task: &'a Task,
    /// That carries it out.
    who: Who,
    /// The instant that the next attempt is measured against.
    due: Time,
    submitted: Time,
    /// When the present attempt's trigger was folded.
    triggered: Option<Time>,
    /// When the first of a chain of redispatched attempts was handed out.
    handed: Option<Time>,
    /// Why it was handed out again.
    between: Between,
    attempts: Vec<(&'a Row, Lateness)>,
    sentences: Vec<String>,
}

impl<'a> Story<'a> {
    fn of(task: &'a Task, rows: &'a [Row]) -> Story<'a> {
        let mut story = Story::new(task);
        rows.iter().for_each(|row| story.step(row));
        story
    }

    fn new(task: &'a Task) -> Story<'a> {
        Story {
            task,
            who: Who::of(Spec::decode(&task.spec).ok().as_ref()),
            due: task.due,
            submitted: task.created,
            triggered: None,
            handed: None,
            between: Between::Moved,
            attempts: Vec::new(),
            sentences: Vec::new(),
        }
    }

    fn say(&mut self, sentence: String) {
        self.sentences.push(sentence);
    }

    fn step(&mut self, row: &'a Row) {
        match row.kind {
            RowKind::Submitted => self.submitted(row),
            RowKind::Changed => self.changed(row),
            RowKind::Run => self.run(row),
            RowKind::Triggered => self.triggered(row),
            RowKind::Redispatched => self.redispatched(row),
            RowKind::Started if self.who == Who::Worker => {
                let worker = row.by.as_deref().unwrap_or("a worker");
                let attempt = row.fence.attempt;
                self.say(format!("{worker} fetched attempt {attempt} at {}.", row.at));
            }
            RowKind::Progress => {
                let progress = row.error.as_deref().unwrap_or_default();
                self.say(format!("At {} its worker had come so far: {progress}.", row.at));
            }
            RowKind::Started => self.say(format!(
                "Attempt {} was still open at {}, on node {}.",
                row.fence.attempt, row.at, row.node
            )),
            RowKind::Stale => self.say(format!(
                "A result that node {} reported at {} under the fence {} came too late and was refused.",
                row.node,
                row.at,
                row.fence.number()
            )),
            RowKind::Followed => {
                let child = row.by.as_deref().unwrap_or_default();
                self.say(match row.error.as_deref() {
                    None => format!("Its end started the task {child}, due at {}.", row.until),
                    Some(why) => format!("Its end asked for the task {child}, {why}."),
                });
            }
            RowKind::Gathered => {
                let part = row.by.as_deref().unwrap_or_default();
                let end = row.error.as_deref().unwrap_or("done");
                self.say(format!("{part}, which it waited for, was {end} at {}.", row.at));
                self.due = row.until;
            }
            RowKind::Cancelled => {
                self.say(format!("It was cancelled at {}{}.", row.at, by(row)));
            }
            RowKind::Expired => {
                let text = "it was still waiting to run at its `expires_at`";
                self.say(format!("It was given up at {}: {text}.", row.at));
            }
            RowKind::Accepted | RowKind::Retry | RowKind::Done | RowKind::Dead => self.ended(row),
        }
    }

    fn submitted(&mut self, row: &Row) {
        self.due = row.until;
        self.submitted = row.at;
        let arrival = if row.until > row.at {
            format!("{} ahead", row.until.since(row.at))
        } else if row.at.since(row.until).0 == 0 {
            "at once".to_owned()
        } else {
            format!("{} before it was submitted", row.at.since(row.until))
        };
        self.say(format!(
            "It was submitted at {}{} (log index {}), due at {}, {arrival}.",
            row.at,
            by(row),
            row.index,
            row.until
        ));
    }

    fn changed(&mut self, row: &Row) {
        if row.until.0 != 0 {
            self.due = row.until;
        }
        self.submitted = self.submitted.max(row.at.min(self.due));
        let due = self.due;
        self.say(format!(
            "It was changed at {}{} (log index {}); due at {due}.",
            row.at,
            by(row),
            row.index
        ));
    }

    fn run(&mut self, row: &Row) {
        self.due = row.at;
        self.submitted = row.at;
        self.triggered = Some(row.at);
        self.handed = Some(row.at);
        self.say(format!(
            "It was run by hand at {}{} (log index {}): attempt {} was handed to node {}.",
            row.at,
            by(row),
            row.index,
            row.fence.attempt,
            row.node
        ));
    }

    fn triggered(&mut self, row: &Row) {
        self.triggered = Some(row.at);
        self.handed = Some(row.at);
        self.say(format!(
            "Attempt {} was triggered at log index {}, {}, and handed to node {}.",
            row.fence.attempt,
            row.index,
            gap(row.at, self.due, "it was due"),
            row.node
        ));
    }

    fn redispatched(&mut self, row: &Row) {
        let handed = self.handed.unwrap_or(row.at);
        self.triggered = Some(row.at);
        self.handed = Some(handed);
        // The fold notes the cause of the assignment where other rows note the principal.
        let cause = row.by.as_deref().unwrap_or("no cause given");
        let (between, why) = match cause {
            WATCHDOG => (Between::Lost, "Nobody held its attempt any more"),
            PERFORMER => (
                Between::Unanswered,
                "The node that was to carry it out for its owner did not answer",
            ),
            GIVEN_BACK => (Between::GivenBack, "Its worker did not end it"),
            crate::state::State::RESTORE_ACTOR => (Between::Moved, "It was restored from a backup"),
            _ => (Between::Moved, "Its shard moved"),
        };
        self.between = between;
        self.say(format!(
            "{why} ({cause}): attempt {} was handed to node {} at log index {}, {} after the \
             one before; this does not count as a try.",
            row.fence.attempt,
            row.node,
            row.index,
            row.at.since(handed)
        ));
    }

    fn ended(&mut self, row: &'a Row) {
        if let Some(end) = row.end.as_deref() {
            let lateness = Lateness {
                due: self.due,
                submitted: self.submitted,
                handed: self.handed,
                triggered: self.triggered,
                between: self.between,
                started: end.started,
                queued: end.queued,
                waited_for: end.waited_for,
            };
            self.say(lateness.sentence(row.fence.attempt));
            self.attempts.push((row, lateness));
            self.say(end_of(row, end, self.who));
        }
        match row.kind {
            RowKind::Retry => self.retried(row),
            RowKind::Accepted => self.say(format!(
                "The receiver accepted it (202) and its completion is awaited until {}.",
                row.until
            )),
            RowKind::Dead => self.died(row),
            _ if row.end.is_none() => {
                self.say(format!("It was marked done at {}{}.", row.at, by(row)));
            }
            _ => {}
        }
    }

    fn retried(&mut self, row: &Row) {
        let why = match (&row.end, &row.error) {
            (None, Some(error)) => format!("Attempt {} failed: {error}. ", row.fence.attempt),
            _ => String::new(),
        };
        self.due = row.until;
        self.submitted = row.at;
        self.handed = None;
        self.say(format!(
            "{why}The next try is not before {}, {} later.",
            row.until,
            row.until.since(row.at)
        ));
    }

    fn died(&mut self, row: &Row) {
        let error = row.error.as_deref().unwrap_or("no reason was given");
        self.say(format!(
            "It was given up at {}{}: {error}{}.",
            row.at,
            by(row),
            self.last_straw(row)
        ));
    }

    /// Which rule ended it.
    fn last_straw(&self, row: &Row) -> String {
        let status = row.end.as_ref().map_or(0, |end| end.status);
        if matches!(status, 410 | 489) {
            return match self.who {
                Who::Handler | Who::Worker => {
                    format!(
                        "; the {} said that it is of no use to try again",
                        self.who.name()
                    )
                }
                Who::Receiver => format!("; {status} means that the receiver wants no more of it"),
            };
        }
        let attempts = Spec::decode(&self.task.spec).map(|spec| spec.retry().attempts());
        match attempts {
            Ok(1) if self.task.stage == Stage::Dead => {
                "; its policy allows no other attempt".to_owned()
            }
            Ok(attempts) if self.task.stage == Stage::Dead && self.task.tries >= attempts => {
                format!("; all {attempts} attempts that its policy allows have failed")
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
        let mut task = crate::api::base::view::tests::task(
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

    pub fn story(task: &Task, rows: &[Row]) -> String {
        explain(task, rows, Time(12_000)).join("\n")
    }

    #[test]
    fn what_kept_an_attempt_is_named() {
        use crate::model::Wait;
        for (waited_for, words) in [
            (Wait::Turn, "2s in the queue of its target."),
            (
                Wait::Breaker,
                "2s in the queue of its target, whose circuit breaker was open.",
            ),
            (Wait::Paused, "2s because its application was paused."),
            (Wait::Node, "2s until a node was there that may and can"),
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
            let story = story(&task(Stage::Done, 0), &rows);
            assert!(story.contains(words), "{story}");
        }
    }

    #[test]
    fn on_time() {
        let rows = [
            row(1, 1_000, RowKind::Submitted, 0, 10_000),
            row(5, 9_990, RowKind::Triggered, 1, 10_000),
            ended(row(6, 10_040, RowKind::Done, 1, 0), 10_002, 0, 200),
        ];
        let story = story(&task(Stage::Done, 10_040), &rows);
        for part in [
            "9s ahead",
            "log index 5, 10ms before it was due",
            "2ms after it was due",
            "200",
        ] {
            assert!(story.contains(part), "{part} in\n{story}");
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
        let story = story(&task(Stage::Done, 11_900), &rows);
        for part in [
            "1s before it was submitted",
            "began 1s800ms late",
            "1s because it was submitted late",
            "200ms until its trigger was committed",
            "300ms until its shard had moved",
            "250ms in the queue of its target",
            "50ms on the node",
        ] {
            assert!(story.contains(part), "{part} in\n{story}");
        }
    }

    #[test]
    fn a_performer_that_did_not_answer_is_named_as_the_cause() {
        let mut again = row(3, 13_000, RowKind::Redispatched, 2, 10_000);
        again.by = Some(PERFORMER.into());
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 9_990, RowKind::Triggered, 1, 10_000),
            again,
            ended(row(4, 13_100, RowKind::Done, 2, 0), 13_000, 0, 200),
        ];
        let story = story(&task(Stage::Done, 13_100), &rows);
        for part in [
            "did not answer (performer): attempt 2 was handed to node 2",
            "3s until it was handed out again because another node did not answer",
        ] {
            assert!(story.contains(part), "{part} in\n{story}");
        }
    }

    #[test]
    fn what_was_lost_and_handed_out_again_says_so() {
        let mut again = row(3, 41_000, RowKind::Redispatched, 2, 10_000);
        again.by = Some(WATCHDOG.into());
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 9_990, RowKind::Triggered, 1, 10_000),
            again,
            ended(row(4, 41_900, RowKind::Done, 2, 0), 41_000, 0, 200),
        ];
        let story = story(&task(Stage::Done, 41_900), &rows);
        for part in [
            "Nobody held its attempt any more (watchdog): attempt 2 was handed to node 2",
            "does not count as a try",
            "began 31s late: 31s until it was missed and handed out again",
        ] {
            assert!(story.contains(part), "{part} in\n{story}");
        }
    }

    #[test]
    fn retries_and_death() {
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
        let story = story(&task, &rows);
        for part in [
            "HTTP 503",
            "not before 1970-01-01T00:00:11.045Z, 1s5ms later",
            "all 2 attempts",
        ] {
            assert!(story.contains(part), "{part} in\n{story}");
        }
    }

    #[test]
    fn marked_and_cancelled() {
        let mut marked = row(2, 5_000, RowKind::Done, 0, 0);
        marked.by = Some("token".into());
        assert!(
            story(&task(Stage::Done, 5_000), &[marked])
                .contains("marked done at 1970-01-01T00:00:05.000Z by token")
        );
        let cancelled = row(2, 5_000, RowKind::Cancelled, 0, 0);
        assert!(story(&task(Stage::Cancelled, 5_000), &[cancelled]).contains("was cancelled"));
    }

    #[test]
    fn gone_for_the_receiver() {
        let dead = ended(row(3, 10_050, RowKind::Dead, 1, 0), 10_001, 0, 410);
        assert!(story(&task(Stage::Dead, 10_050), &[dead]).contains("410 means"));
    }
}
