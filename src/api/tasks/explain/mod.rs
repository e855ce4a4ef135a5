//! Explains a task's history in plain language.
//!
//! The explanation is a pure function of the task's history entries (`Row`), so it is the same on
//! every node and after every replay. Lateness is broken down by cause, because users need to know
//! which component delayed a task.

mod blockers;
mod current_status;
mod endpoint;
pub(crate) mod incidents;
mod local_time;
mod narrator;
mod past_status;
pub(crate) mod phrases;
mod queue;
pub(crate) mod time_window;
mod upserts;

use self::current_status::describe_current_status;
use self::narrator::Narrator;
use self::phrases::LatenessBreakdown;
use self::upserts::describe_pending_successor;
use crate::model::{Row, Task, Time};

/// Returns one sentence per step of the task's history, followed by its status at `now`.
/// `is_paused` is whether its application is paused.
pub fn explain(task: &Task, rows: &[Row], now: Time, is_paused: bool) -> Vec<String> {
    let mut sentences = Narrator::from_rows(task, rows).sentences;
    sentences.extend(describe_pending_successor(task, rows));
    sentences.extend(describe_current_status(task, now, is_paused));
    sentences
}

/// Returns how many of the sentences of [`explain`] describe each row.
pub fn sentences_per_row(task: &Task, rows: &[Row]) -> Vec<usize> {
    Narrator::from_rows(task, rows).counts
}

/// Returns the lateness of each finished attempt, with the history entry that ended it.
pub fn attempt_lateness<'a>(task: &'a Task, rows: &'a [Row]) -> Vec<(&'a Row, LatenessBreakdown)> {
    Narrator::from_rows(task, rows).attempts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AttemptEnd, Epoch, Fence, RowKind, Span, Stage};
    use crate::raft::REMOTE_ATTEMPT_CAUSE;
    use crate::scheduler::WATCHDOG_CAUSE;

    pub fn task(stage: Stage, at: u64) -> Task {
        let mut task = crate::api::types::task_view::tests::task(
            r#"{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{"http":{"url":"http://a"}},"retry":{"attempts":2}}"#,
        );
        task.stage = stage;
        task.at = Time(at);
        task.owner = 2;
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
            (
                Wait::Paused,
                "2s because its application or endpoint was paused.",
            ),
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
    fn wait_before_a_change_is_not_blamed_on_the_cluster() {
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 10_000, RowKind::Triggered, 1, 10_000),
            row(3, 11_500, RowKind::Changed, 1, 10_000),
            row(3, 11_500, RowKind::Triggered, 2, 10_000),
            ended(row(4, 11_900, RowKind::Done, 2, 0), 11_500, 0, 200),
        ];
        let text = explanation(&task(Stage::Done, 11_900), &rows);
        assert!(
            text.contains("late: 1s500ms waiting for its target until it was changed."),
            "{text}"
        );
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
        redispatched.by = Some(WATCHDOG_CAUSE.into());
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
