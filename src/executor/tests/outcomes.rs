//! Tests of recording the start of long-running attempts in the Raft log, task expiry, metrics, and
//! the clean-up of attempts whose end was never reported.

use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
use std::time::Duration;

use super::fixture::*;
use crate::executor::AttemptResult;
use crate::model::*;

#[tokio::test(flavor = "multi_thread")]
async fn reports_long_running_attempts_once_in_a_batch() {
    let mut fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, START, "http://slow/");
    fixture.trigger(2, START, "http://slow/");
    fixture.expect_started(vec![1, 2]).await;
    fixture.clock.advance(Duration::from_secs(1));
    let LogEvent::Started(started) = fixture.outcome().await else {
        panic!("no report")
    };
    assert_eq!(started.node, NODE);
    let mut seqs: Vec<_> = started
        .attempts
        .iter()
        .map(|(seq, fence, at)| (seq.0, *fence, *at))
        .collect();
    seqs.sort_unstable();
    assert_eq!(seqs, [(1, fence(1, 1), START), (2, fence(1, 1), START)]);
    fixture.clock.advance(Duration::from_secs(5));
    fixture.delivery.gate.add_permits(2);
    for _ in 0..2 {
        assert!(matches!(fixture.outcome().await, LogEvent::Done(_)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_task_is_not_delivered() {
    let mut fixture = ExecutorFixture::new(settings());
    let late = Spec {
        expires_at: Some(START),
        ..spec("http://a/")
    };
    let change = fixture.state.trigger(1, fence(1, 1), START, &late);
    fixture.executor.on_changes(&[change]);
    let LogEvent::Failed(failed) = fixture.outcome().await else {
        panic!("no failure")
    };
    assert_eq!(failed.verdict, Verdict::Expired);
    assert!(fixture.delivery.started().is_empty());

    // Attempt number 2 runs even though the task's `expires_at` has passed. Expiry only applies to
    // tasks that never started, and attempt 1 may have started on another node.
    let change = fixture.state.trigger(2, fence(1, 2), START, &late);
    fixture.executor.on_changes(&[change]);
    assert!(matches!(fixture.outcome().await, LogEvent::Done(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn measures_lateness_and_queue_time_separately() {
    let mut fixture = ExecutorFixture::new(settings());
    let at = START.plus(Span(100));
    fixture.trigger(1, at, "http://a/");
    fixture.set_wall(at.plus(Span(30)));
    let LogEvent::Done(done) = fixture.outcome().await else {
        panic!("expected Done")
    };
    assert_eq!(
        (done.end.started, done.end.queued),
        (at.plus(Span(30)), Span(0))
    );
    let mut registry = Registry::default();
    let mut page = String::new();
    registry.register("late", "", fixture.executor.lateness());
    text::encode(&mut page, &registry).unwrap();
    for line in [
        "late_count 1",
        "late_sum 0.03",
        "late_bucket{le=\"0.025\"} 0",
        "late_bucket{le=\"0.05\"} 1",
    ] {
        assert!(page.lines().any(|l| l == line), "{line} is not in\n{page}");
    }
    assert_eq!(fixture.executor.result_count(AttemptResult::Done), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_panic_fails_attempt() {
    let mut fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, START, "http://defect/");
    let LogEvent::Failed(failed) = fixture.outcome().await else {
        panic!("no failure")
    };
    assert!(matches!(failed.verdict, Verdict::Retry { .. }));
    until(|| fixture.executor.in_flight() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sweep_removes_only_stale_attempts() {
    let mut fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, START, "http://a/");
    fixture.outcome().await;
    until(|| fixture.executor.in_flight() == 0).await;
    assert!(
        fixture.executor.withdraw(Seq(1), fence(1, 1)),
        "closed, so it can never start"
    );
    fixture.trigger(2, START, "http://a/");
    fixture.outcomes.recv().await.unwrap();
    let now = fixture.clock.steady() + Duration::from_secs(1);
    let left = || fixture.executor.context.lock().attempts.stale(now, 9).len();
    until(|| left() == 2).await;
    fixture.executor.context.remove_stale(now);
    assert_eq!(left(), 1, "the second is still current");
    fixture.state.close(Seq(2), fence(1, 1));
    fixture.executor.context.remove_stale(now);
    assert_eq!(left(), 0);
}
