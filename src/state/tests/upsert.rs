//! Tests for upserts on tasks that have no running attempt, and for idempotency keys.

use super::*;
use crate::model::limits::REQUEST_IDS_KEPT;
use crate::state::TriggerLimits;

/// Advances the clock and applies the trigger that the leader would propose.
pub(super) fn advance(fx: &mut Fixture, now: u64) {
    let limits = TriggerLimits {
        now: Time(now),
        max: 100,
        throttled: false,
    };
    fx.at(now);
    if let Some(event) = fx.state.plan_trigger(limits).unwrap() {
        fx.apply(event);
    }
}

/// Returns a spec that [`version_of`] recognises. It allows two attempts, one second apart.
pub(super) fn version(number: u32) -> Spec {
    let retry = Retry {
        attempts: Some(2),
        backoff: Some(Backoff::Fixed(Span(1_000))),
        jitter_milli: Some(0),
        max_age: None,
    };
    Spec {
        labels: [("version".into(), number.to_string())].into(),
        ..with_retry(retry)
    }
}

pub(super) fn version_of(spec: &[u8]) -> u32 {
    Spec::decode(spec).unwrap().labels["version"]
        .parse()
        .unwrap()
}

/// Builds `"replace": "always"` for the task `a`, with a deferred digest if the spec allows one.
pub(super) fn always(spec: &Spec, delay: u64) -> Upsert {
    let when = When::After(Span(delay));
    let (stored, digest) = spec.clone().into_stored(when, 10, None, true);
    Upsert {
        submit: Submit {
            spec: stored,
            digest,
            ..submit("a", when, spec)
        },
        mode: UpsertMode::Always { max_delay: None },
        request: None,
    }
}

pub(super) fn debounced(number: u32, delay: u64, max_delay: u64) -> Upsert {
    let max_delay = Some(Span(max_delay));
    Upsert {
        mode: UpsertMode::Always { max_delay },
        ..always(&version(number), delay)
    }
}

pub(super) fn with_request(event: Upsert, request: u64) -> Upsert {
    let request = Some(RequestId(request));
    Upsert { request, ..event }
}

pub(super) fn queued(number: u32) -> Spec {
    let work = Work {
        queue: "mail".into(),
        key: None,
        priority: 5,
        payload: None,
        invoke: None,
        timeout: None,
        run_of: None,
        trace: None,
    };
    Spec {
        target: Target::Queue(work),
        ..version(number)
    }
}

pub(super) fn lease(task: &Task) -> Lease {
    Lease {
        node: OWNER,
        worker: "w".into(),
        attempts: vec![(task.seq, task.fence)],
    }
}

fn is_new(outcome: Outcome) -> bool {
    match outcome {
        Outcome::Task { new, .. } => new,
        other => panic!("not a task: {other:?}"),
    }
}

#[test]
fn always_creates_and_then_replaces_a_waiting_task() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        assert!(is_new(fx.apply(always(&version(1), 5_000))));
        let first = fx.task("a");
        fx.state.checkpoint_and_evict(|_| true);
        assert!(!is_new(fx.at(3_000).apply(always(&version(2), 5_000))));
        let task = fx.task("a");
        assert_eq!((task.seq, task.due), (first.seq, Time(8_000)));
        assert_eq!(version_of(&task.spec), 2);
        assert_ne!(task.etag(), first.etag());
        // A plain submit is compared with the new content.
        assert!(!is_new(fx.apply(always(&version(2), 5_000).submit)));
        let old = always(&version(1), 5_000).submit;
        assert_eq!(fx.apply(old), Outcome::Refused(Refusal::Content));

        advance(&mut fx, 6_000);
        assert_eq!(fx.stage("a"), Stage::Scheduled);
        advance(&mut fx, 8_000);
        assert_eq!(fx.row_kinds("a"), ["submitted", "changed", "triggered"]);
    }
}

#[test]
fn max_delay_counts_from_the_first_submit() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.apply(submit("a", When::After(Span(5_000)), &version(0)));
        for (now, due) in [(2_000, 7_000), (6_000, 11_000), (9_000, 11_000)] {
            let task = expect_task(fx.at(now).apply(debounced(1, 5_000, 10_000)));
            assert_eq!(task.due, Time(due));
        }
        advance(&mut fx, 11_000);
        fx.apply(done(&fx.task("a")));
        let next = expect_task(fx.apply(debounced(2, 50_000, 10_000)));
        assert_eq!(next.due, Time(21_000));
    }
}

#[test]
fn replacing_a_retrying_task_restarts_its_attempts_and_max_delay() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let first = expect_task(fx.apply(debounced(1, 0, 10_000)));
        fx.at(20_000).apply(failed(&first));
        let task = expect_task(fx.apply(debounced(2, 5_000, 10_000)));
        assert_eq!((task.stage, task.due), (Stage::Scheduled, Time(25_000)));
        assert_eq!((task.tries, task.error), (0, None));
        let task = expect_task(fx.at(24_000).apply(debounced(3, 9_000, 10_000)));
        assert_eq!(task.due, Time(30_000));

        advance(&mut fx, 30_000);
        assert!(fx.fence("a") > first.fence);
        fx.apply(failed(&fx.task("a")));
        assert_eq!(fx.stage("a"), Stage::Retrying);
    }
}

#[test]
fn always_replaces_a_backlogged_task_in_place() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        fx.apply(pause("shop"));
        let first = expect_task(fx.apply(always(&version(1), 0)));
        assert_eq!((first.stage, first.owner), (Stage::Triggered, 0));
        fx.state.checkpoint_and_evict(|_| true);
        // `max_delay` keeps the task's position in the backlog.
        let task = expect_task(fx.at(9_000).apply(debounced(2, 0, 0)));
        assert_eq!((task.due, version_of(&task.spec)), (first.due, 2));
        let task = expect_task(fx.apply(always(&version(3), 5_000)));
        assert_eq!((task.stage, version_of(&task.spec)), (Stage::Scheduled, 3));
    }
}

#[test]
fn always_replaces_a_task_that_is_ready_for_a_worker() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let first = expect_task(fx.apply(always(&queued(1), 0)));
        let second = expect_task(fx.apply(always(&queued(2), 0)));
        assert_eq!((second.seq, version_of(&second.spec)), (first.seq, 2));
        assert_eq!(fx.apply(lease(&first)), counted(0, false));
        assert_eq!(fx.apply(lease(&second)), counted(1, false));
    }
}

#[test]
fn new_content_does_not_inherit_progress() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let task = expect_task(fx.apply(always(&queued(1), 0)));
        let seq = task.seq;
        let fence = task.fence;
        let progress = "400".into();
        fx.apply(lease(&task));
        fx.apply(Progress {
            seq,
            fence,
            progress,
        });
        fx.apply(failed(&task));
        assert_eq!(fx.state.last_progress(seq).unwrap(), Some("400".into()));
        fx.apply(always(&queued(2), 0));
        assert_eq!(fx.state.last_progress(seq).unwrap(), None);
    }
}

#[test]
fn always_replaces_a_finished_task_with_equal_content() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let first = expect_task(fx.apply(always(&version(1), 0)));
        fx.apply(done(&first));
        assert!(is_new(fx.apply(always(&version(1), 0))));
        assert!(fx.fence("a") > first.fence);
    }
}

#[test]
fn completion_mark_finishes_only_the_first_upsert() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let mark = true;
        fx.apply(Complete {
            mark,
            ..complete("a")
        });
        for stage in [Stage::Done, Stage::Scheduled] {
            let task = expect_task(fx.apply(always(&version(1), 5_000)));
            assert_eq!(task.stage, stage);
        }
    }
}

#[test]
fn retried_request_does_not_undo_a_later_one() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let request = |n: u32| with_request(always(&version(n), 5_000), n.into());
        let kept = REQUEST_IDS_KEPT as u32;
        for n in 1..=kept {
            fx.apply(request(n));
        }
        let latest = fx.task("a");
        assert_eq!(expect_task(fx.at(2_000).apply(request(1))), latest);
        // The next task with this id inherits the requests, except for the oldest.
        fx.apply(cancel("a"));
        assert!(!is_new(fx.apply(request(1))));
        assert!(is_new(fx.apply(request(kept + 1))));
        assert_eq!(
            version_of(&expect_task(fx.apply(request(2))).spec),
            kept + 1
        );
        assert_eq!(version_of(&expect_task(fx.apply(request(1))).spec), 1);
    }
}

#[test]
fn final_with_request_id_tells_retries_from_new_work() {
    for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
        let request = |n| Upsert {
            mode: UpsertMode::Final,
            ..with_request(always(&version(1), 0), n)
        };
        for n in 1..4 {
            assert!(is_new(fx.apply(request(n))));
            assert!(!is_new(fx.apply(request(n))));
            assert_eq!(fx.apply(request(9)), Outcome::Refused(Refusal::Content));
            fx.apply(done(&fx.task("a")));
            assert!(!is_new(fx.apply(request(n))));
        }
    }
}

#[test]
fn five_minute_rule_needs_an_earlier_replace_from_level_10() {
    for (mut fx, replaces) in [
        (Fixture::at_level(Level::SCALE), false),
        (Fixture::new(), true),
    ] {
        let submit = always(&version(1), 0).submit;
        fx.apply(submit.clone());
        for expected in [replaces, false] {
            fx.apply(done(&fx.task("a")));
            let submit = submit.clone();
            assert_eq!(is_new(fx.apply(Replace { submit })), expected);
        }
    }
}

#[test]
fn replace_adds_nothing_to_the_record_below_level_10() {
    let mut fx = Fixture::at_level(Level::SCALE);
    let submit = always(&version(1), 0).submit;
    let seq = expect_task(fx.apply(Replace { submit })).seq;
    assert!(fx.state.table.record(seq).unwrap().extras.is_empty());
}

#[test]
fn always_rejects_unfinished_groups_and_members() {
    let grouped = |part_of: Option<&str>, waits_for| Spec {
        next: Next::default().grouped(part_of.map(Into::into), waits_for),
        ..version(1)
    };
    let group = grouped(None, Some(2));
    let member = grouped(Some("g"), None);
    let refused = Outcome::Refused(Refusal::Content);
    for spec in [&group, &member] {
        for mut fx in Fixture::at_each_level_from(Level::FLOWS) {
            let later = When::After(Span(5_000));
            fx.apply(submit("g", later, &group));
            assert_eq!(fx.apply(always(spec, 5_000)), refused);
            fx.apply(submit("a", later, spec));
            assert_eq!(fx.apply(always(&version(2), 0)), refused);
            fx.apply(cancel("a"));
            assert!(is_new(fx.apply(always(&version(2), 0))));
        }
    }
}
