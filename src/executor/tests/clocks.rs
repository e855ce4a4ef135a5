//! Tests that attempts never start early, even if the clock jumps, and start only while the node
//! has had recent contact with a leader (the dispatch lease).

use std::time::Duration;

use super::fixture::*;
use crate::model::*;

fn after(ms: u64) -> Time {
    START.plus(Span(ms))
}

#[tokio::test(flavor = "multi_thread")]
async fn never_starts_a_microsecond_early() {
    let fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, after(100), "http://a/");
    fixture.set_wall_us(after(100).0 * 1000 - 1);
    fixture.settle(90).await;
    fixture.expect_started(vec![90]).await;
    fixture.set_wall_us(after(100).0 * 1000);
    fixture.expect_started(vec![1, 90]).await;
    let calls = fixture.delivery.calls.lock().unwrap();
    assert!(
        calls
            .iter()
            .all(|(call, us)| *us >= call.due.0 * 1000 && call.started >= call.due)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clock_jumps_cause_no_early_or_stalled_starts() {
    let fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, after(1_000), "http://a/");
    fixture.trigger(2, after(3_600_000), "http://a/");
    fixture.set_wall(Time(START.0 - 500_000));
    fixture.settle(90).await;
    fixture.expect_started(vec![90]).await;
    fixture.set_wall(after(2_000));
    fixture.expect_started(vec![1, 90]).await;
    fixture.set_wall(after(0));
    fixture.trigger(3, after(500), "http://a/");
    fixture.settle(91).await;
    fixture.expect_started(vec![1, 90, 91]).await;
    fixture.set_wall(after(4_000_000));
    fixture.expect_started(vec![1, 2, 3, 90, 91]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notices_clock_jump_without_wake_up() {
    let fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, after(3_600_000), "http://a/");
    fixture.clock.set_wall_us(after(3_600_000).0 * 1000);
    fixture.expect_started(vec![1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn never_early_with_oscillating_clock() {
    let mut fixture = ExecutorFixture::new(settings());
    for seq in 0..1_000 {
        fixture.trigger(seq, after(seq * 7919 % 1_000), "http://a/");
    }
    let drain = async {
        for _ in 0..1_000 {
            fixture.outcomes.recv().await.unwrap();
        }
    };
    let clock = fixture.clock.clone();
    let context = fixture.executor.context.clone();
    let drive = tokio::spawn(async move {
        for step in 0u64.. {
            // The clock moves forward twice and then jumps back, repeatedly.
            let ms = step / 3 * 10 + [20, 30, 5][(step % 3) as usize];
            clock.set_wall_us(after(ms).0 * 1000);
            context.timer.wake();
            tokio::time::sleep(Duration::from_micros(200)).await;
        }
    });
    tokio::time::timeout(deadline(), drain).await.unwrap();
    drive.abort();
    let calls = fixture.delivery.calls.lock().unwrap();
    assert_eq!(calls.len(), 1_000);
    assert!(calls.iter().all(|(call, _)| call.started >= call.due));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_lease_blocks_starts_until_renewed() {
    let fixture = ExecutorFixture::unleased(settings());
    let waits = |n| move |fixture: &ExecutorFixture| fixture.queued() == n;
    fixture.trigger(1, START, "http://a/");
    until(|| waits(1)(&fixture)).await;
    fixture.renew();
    fixture.expect_started(vec![1]).await;

    fixture.clock.advance(Duration::from_millis(1_499));
    fixture.trigger(2, START, "http://a/");
    fixture.expect_started(vec![1, 2]).await;

    fixture.clock.advance(Duration::from_millis(1));
    fixture.trigger(3, START, "http://a/");
    fixture.trigger(4, START, "http://a/");
    until(|| waits(2)(&fixture)).await;
    fixture.close(4);
    fixture.executor.renew_lease(Duration::ZERO);
    fixture.expect_started(vec![1, 2]).await;
    fixture.renew();
    fixture.settle(90).await;
    fixture.expect_started(vec![1, 2, 3, 90]).await;
}
