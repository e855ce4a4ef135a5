//! Tests for retries, back-off, expiry and dead-lettering.

use super::*;

fn policy(attempts: u32, backoff: Backoff) -> Retry {
    Retry {
        attempts: Some(attempts),
        backoff: Some(backoff),
        jitter_milli: Some(0),
        max_age: None,
    }
}

/// Creates a fixture with one task that has the retry policy `retry`, was due at 2,000 ms and has
/// been triggered.
fn triggered(retry: Retry) -> Fixture {
    let mut fx = Fixture::new();
    fx.apply(submit("a", When::At(Time(2_000)), &with_retry(retry)));
    fx.trigger(2_000);
    fx
}

#[test]
fn retries_with_backoff_until_exhausted() {
    let list = Backoff::List(vec![Span(100), Span(700)]);
    let mut fx = triggered(policy(3, list));
    for (tries, delay) in [(1, 100), (2, 700)] {
        fx.apply(failed(&fx.task("a")));
        let task = fx.task("a");
        let next = fx.now + delay;
        assert_eq!(
            (task.stage, task.tries, task.at),
            (Stage::Retrying, tries, Time(next))
        );
        assert_eq!(task.due, Time(2_000), "the original due time");
        assert_eq!(fx.rows("a").pop().unwrap().until, Time(next));
        assert_eq!(fx.trigger(next - 1), counted(0, false), "I-19");
        assert_eq!(fx.trigger(next), counted(1, false));
    }
    fx.apply(failed(&fx.task("a")));
    let task = fx.task("a");
    assert_eq!((task.stage, task.tries), (Stage::Dead, 3));
    assert_eq!(task.error.as_deref(), Some("HTTP 500"));
    assert_eq!(fx.row_kinds("a").last(), Some(&"dead"));
    assert_eq!(fx.trigger(9_999_000), counted(0, false));
}

#[test]
fn one_attempt_means_no_retry() {
    let mut fx = triggered(policy(1, Backoff::Fixed(Span(1))));
    fx.apply(failed(&fx.task("a")));
    assert_eq!(fx.stage("a"), Stage::Dead);
}

#[test]
fn default_policy_allows_three_attempts() {
    let mut fx = triggered(Retry::default());
    for _ in 0..2 {
        fx.apply(failed(&fx.task("a")));
        assert_eq!(fx.stage("a"), Stage::Retrying);
        fx.trigger(fx.now + 10_000);
    }
    fx.apply(failed(&fx.task("a")));
    assert_eq!(fx.stage("a"), Stage::Dead);
}

#[test]
fn jitter_only_lengthens_backoff() {
    let retry = Retry {
        jitter_milli: Some(500),
        ..policy(9, Backoff::Fixed(Span(1_000)))
    };
    let mut fx = triggered(retry);
    for _ in 0..8 {
        fx.apply(failed(&fx.task("a")));
        let wait = fx.task("a").at.since(Time(fx.now)).0;
        assert!((1_000..=1_500).contains(&wait), "{wait}");
        fx.trigger(fx.now + 1_500);
    }
}

#[test]
fn retry_after_is_a_minimum() {
    for (retry_after, delay) in [(400, 1_000), (5_000, 5_000)] {
        let mut fx = triggered(policy(3, Backoff::Fixed(Span(1_000))));
        let not_before = Span(retry_after);
        fx.apply(failed_with(&fx.task("a"), Verdict::Retry { not_before }));
        assert_eq!(fx.task("a").at, Time(2_000 + delay));
    }
}

#[test]
fn zero_backoff_triggers_immediately() {
    let mut fx = triggered(policy(3, Backoff::Fixed(Span(0))));
    let seq = fx.task("a").seq;
    let fence = fx.fence("a");
    fx.apply(failed(&fx.task("a")));
    assert_eq!(fx.stage("a"), Stage::Triggered);
    assert_eq!(fx.changes[0], Change::Closed { seq, fence });
    assert!(matches!(fx.changes[1..], [Change::Triggered { .. }]));
    assert_eq!(
        fx.row_kinds("a"),
        ["submitted", "triggered", "retry", "triggered"]
    );
}

#[test]
fn backoff_counts_from_clamped_end_time() {
    for (ended, next) in [(1_500, 3_000), (2_400, 3_400), (9_000, 4_000)] {
        let mut fx = triggered(policy(3, Backoff::Fixed(Span(1_000))));
        let mut event = failed(&fx.task("a"));
        event.end.ended = Time(ended);
        fx.apply(event);
        assert_eq!(
            fx.task("a").at,
            Time(next),
            "ended at {ended}, reported at 2,000"
        );
    }
}

#[test]
fn future_end_time_does_not_trigger_early() {
    let mut fx = triggered(policy(3, Backoff::Fixed(Span(0))));
    let mut event = failed(&fx.task("a"));
    event.end.ended = Time(2_900);
    fx.apply(event);
    let task = fx.task("a");
    assert_eq!((task.stage, task.at), (Stage::Retrying, Time(2_900)), "I-7");
}

#[test]
fn max_age_counts_from_due_time() {
    let aged = |age| Retry {
        max_age: Some(Span(age)),
        ..policy(9, Backoff::Fixed(Span(1_000)))
    };
    let mut fx = triggered(aged(1_000));
    fx.apply(failed(&fx.task("a")));
    assert_eq!(fx.stage("a"), Stage::Retrying, "just in time");
    fx.trigger(3_000);
    fx.apply(failed(&fx.task("a")));
    let task = fx.task("a");
    assert_eq!((task.stage, task.tries), (Stage::Dead, 2));
    assert!(task.error.unwrap().contains("max_age"));

    let mut fx = triggered(aged(999));
    fx.apply(failed(&fx.task("a")));
    assert_eq!(fx.stage("a"), Stage::Dead);
}

#[test]
fn permanent_failure_is_not_retried() {
    for stage in [Stage::Triggered, Stage::Running] {
        for mut fx in Fixture::at_each_level() {
            let task = fx.create_in_stage("a", stage);
            assert_eq!(
                fx.apply(failed_with(&task, Verdict::Final)),
                Outcome::Folded
            );
            let after = fx.task("a");
            assert_eq!((after.stage, after.tries), (Stage::Dead, 1));
            assert_eq!(fx.row_kinds("a").last(), Some(&"dead"));
            assert!(fx.changes.contains(&Change::Finished {
                seq: task.seq,
                stage: Stage::Dead
            }));
        }
    }
}

#[test]
fn unstarted_task_expires_as_dead() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Triggered);
        fx.apply(failed_with(&task, Verdict::Expired));
        let after = fx.task("a");
        assert_eq!(
            (after.stage, after.tries),
            (Stage::Dead, 0),
            "nothing was tried"
        );
        assert_eq!(after.outcome.as_deref(), Some("expired"));
        assert_eq!(
            fx.row_kinds("a"),
            ["submitted", "triggered", "expired"],
            "in place of dead"
        );
    }
}

#[test]
fn started_task_cannot_expire() {
    for mut fx in Fixture::at_each_level() {
        let task = fx.create_in_stage("a", Stage::Running);
        assert_wrong_stage(
            fx.apply(failed_with(&task, Verdict::Expired)),
            Stage::Running,
        );
        assert_eq!(fx.task("a"), task);
    }
}
