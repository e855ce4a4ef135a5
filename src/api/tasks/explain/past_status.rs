//! Describes a task's status at a past time, using only its history entries.

use super::phrases::{DelayCause, ExecutorKind, by_suffix, describe_attempt_end};
use crate::api::types::wording::display_text;
use crate::model::{Row, RowKind, Snooze, Span, Spec, Stage, Task, Time, UpsertEffect};

/// Describes what the task was doing at time `at`.
pub fn describe_status_at(task: &Task, rows: &[Row], at: Time) -> String {
    let (before, after) = rows.split_at(rows.partition_point(|row| row.at <= at));
    // Skip history entries that are only informational and do not change the task's stage.
    let changes_stage = |row: &&Row| {
        let informational = [
            RowKind::Stale,
            RowKind::Followed,
            RowKind::Gathered,
            RowKind::Progress,
        ];
        !informational.contains(&row.kind) && UpsertEffect::of(row) != Some(UpsertEffect::Successor)
    };
    let Some(last) = before.iter().rev().find(changes_stage) else {
        return format!(
            "it did not exist yet: it was submitted at {}.",
            task.created
        );
    };
    match last.kind {
        RowKind::Submitted | RowKind::Changed => describe_waiting(last, at),
        RowKind::Redispatched | RowKind::Run if last.node == 0 => describe_waiting(last, at),
        RowKind::Triggered | RowKind::Redispatched | RowKind::Run | RowKind::Started => {
            let executor = ExecutorKind::from_spec(Spec::decode(&task.spec).ok().as_ref());
            describe_attempt(last, after, at, executor)
        }
        RowKind::Retry if Snooze::is_row(last) => format!(
            "its handler had snoozed it at {}, until {}.",
            last.at, last.until
        ),
        RowKind::Retry => {
            let reason = display_text(last.error.as_deref().unwrap_or("it failed"));
            format!(
                "it was waiting for a retry, no earlier than {}, because attempt {} had failed \
                 at {}: {reason}.",
                last.until, last.fence.attempt, last.at
            )
        }
        RowKind::Accepted => format!(
            "the receiver had accepted it at {} (202), and had not reported the outcome yet.",
            last.at
        ),
        RowKind::Done => format!("it had finished: done at {}{}.", last.at, by_suffix(last)),
        RowKind::Cancelled => format!(
            "it had finished: cancelled at {}{}.",
            last.at,
            by_suffix(last)
        ),
        _ => {
            let reason = display_text(last.error.as_deref().unwrap_or("no reason was given"));
            format!("it had finished: dead at {}: {reason}.", last.at)
        }
    }
}

fn describe_waiting(last: &Row, at: Time) -> String {
    if last.until > at {
        format!("it was not due yet: it was scheduled for {}.", last.until)
    } else {
        format!(
            "it had been due since {}, and the cluster had not triggered it yet.",
            last.until
        )
    }
}

/// Describes an attempt that was assigned to a node at time `at`. The outcome comes from the
/// history entry that ended the attempt.
fn describe_attempt(last: &Row, after: &[Row], at: Time, executor: ExecutorKind) -> String {
    let attempt = last.fence.attempt;
    let node = last.node;
    let end_row = after
        .iter()
        .find(|row| row.fence == last.fence && row.end.is_some());
    let Some((row, end)) = end_row.and_then(|row| Some((row, row.end.as_deref()?))) else {
        return format!("attempt {attempt} was assigned to node {node}.");
    };
    let outcome = describe_attempt_end(row, end, executor);
    match end.started {
        Time(0) => format!("attempt {attempt} was assigned to node {node}, and was never sent."),
        started if started > at => {
            let reason = DelayCause::Queued(end.waited_for).phrase();
            format!(
                "attempt {attempt} waited on node {node} {reason}; it started at {started}. \
                 {outcome}"
            )
        }
        started => {
            format!("attempt {attempt} had been running on node {node} since {started}. {outcome}")
        }
    }
}

/// Returns how close the task's activity was to time `at`: the distance to its nearest history
/// event, or zero if an attempt was running or a retry was pending at that time.
pub fn distance_to_activity(task: &Task, rows: &[Row], at: Time) -> Span {
    let started = rows.iter().find(|row| row.fence.attempt != 0);
    let finished = if task.stage.is_final() {
        rows.iter().rfind(|row| row.kind != RowKind::Stale)
    } else {
        None
    };
    let started = started.map(|row| row.at);
    let finished = finished.map(|row| row.at);
    let is_scheduled = task.stage == Stage::Scheduled;
    if !is_scheduled
        && started.is_some_and(|started| started <= at)
        && finished.is_none_or(|finished| at <= finished)
    {
        return Span::ZERO;
    }
    let distances = rows
        .iter()
        .map(|row| row.at.since(at).max(at.since(row.at)));
    distances.min().unwrap_or(Span(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::AttemptEnd;

    fn row(at: u64, kind: RowKind, attempt: u32, until: u64) -> Row {
        crate::api::tasks::explain::tests::row(at, at, kind, attempt, until)
    }

    /// Returns the history of a task that is due at 10,000 ms, starts at 10,002 ms, times out after
    /// ten seconds, and then succeeds on retry.
    fn rows() -> Vec<Row> {
        let mut retry = row(20_003, RowKind::Retry, 1, 21_000);
        retry.error = Some("no answer within 10s".into());
        retry.end = Some(Box::new(AttemptEnd {
            started: Time(10_002),
            ended: Time(20_002),
            error: retry.error.clone(),
            ..AttemptEnd::default()
        }));
        let mut done = row(22_000, RowKind::Done, 2, 0);
        done.end = Some(Box::new(AttemptEnd {
            started: Time(21_500),
            ended: Time(21_999),
            status: 200,
            ..AttemptEnd::default()
        }));
        vec![
            row(5_000, RowKind::Submitted, 0, 10_000),
            row(9_990, RowKind::Triggered, 1, 10_000),
            row(11_000, RowKind::Started, 1, 50_000),
            retry,
            row(21_000, RowKind::Triggered, 2, 21_000),
            done,
        ]
    }

    #[test]
    fn queue_task_that_reported_progress_is_still_running() {
        let task =
            crate::api::types::task_view::tests::task(r#"{"app":"a","target":{"queue":"mail"}}"#);
        let mut rows = rows();
        rows.insert(3, row(12_000, RowKind::Progress, 1, 0));
        let sentence = describe_status_at(&task, &rows, Time(15_000));
        assert!(
            sentence.starts_with("attempt 1 had been running"),
            "{sentence}"
        );
        assert!(sentence.contains("the worker took"), "{sentence}");
    }

    #[test]
    fn describes_each_phase_of_a_task() {
        let mut task = crate::api::types::task_view::tests::task(
            r#"{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{"http":{"url":"http://a"}}}"#,
        );
        task.stage = Stage::Done;
        let rows = rows();
        for (at, expected, distance) in [
            (900, "did not exist yet", 4_100),
            (
                6_000,
                "it was scheduled for 1970-01-01T00:00:10.000Z",
                1_000,
            ),
            (
                9_995,
                "attempt 1 waited on node 2 in the queue of its target; it",
                0,
            ),
            (15_000, "attempt 1 had been running on node 2 since", 0),
            (
                20_500,
                "had failed at 1970-01-01T00:00:20.003Z: no answer within 10s",
                0,
            ),
            (21_600, "attempt 2 had been running", 0),
            (30_000, "it had finished: done at", 8_000),
        ] {
            let sentence = describe_status_at(&task, &rows, Time(at));
            assert!(sentence.contains(expected), "{at}: {sentence}");
            assert_eq!(
                distance_to_activity(&task, &rows, Time(at)),
                Span(distance),
                "{at}"
            );
        }
    }
}
