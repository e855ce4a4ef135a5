//! Tests of isolation between targets, concurrency limits, backpressure, queue overflow, shutdown,
//! and the detection of lost attempts.

use std::collections::HashSet;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use super::fixture::*;
use crate::executor::*;
use crate::model::*;
use crate::state::{OpenAttempt, ShardRelease};

fn small(per_target: usize, total: usize, held_max: usize) -> Settings {
    Settings {
        per_target,
        total,
        held_max,
        ..settings()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unresponsive_target_delays_no_other() {
    let mut fixture = ExecutorFixture::new(small(2, 16, 1 << 10));
    for seq in 0..100 {
        fixture.trigger(seq, START, "http://slow/");
    }
    for seq in 100..200 {
        fixture.trigger(seq, START, "http://quick/");
    }
    for _ in 0..100 {
        assert!(matches!(fixture.outcome().await, LogEvent::Done(done) if done.seq.0 >= 100));
    }
    until(|| fixture.executor.in_flight() == 2).await;
    assert_eq!(fixture.queued(), 98);
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_per_target_and_total_limits() {
    let mut fixture = ExecutorFixture::new(small(3, 7, 1 << 10));
    for seq in 0..60 {
        fixture.trigger(seq, START, &format!("http://slow:{}/", 1 + seq % 4));
    }
    until(|| fixture.delivery.in_flight.load(SeqCst) == 7).await;
    let mut started = [0; 4];
    fixture
        .delivery
        .started()
        .iter()
        .for_each(|seq| started[(seq % 4) as usize] += 1);
    assert!(started.iter().all(|n| *n <= 3), "{started:?}");
    fixture.delivery.gate.add_permits(60);
    for _ in 0..60 {
        fixture.outcome().await;
    }
    assert_eq!(fixture.delivery.max_in_flight.load(SeqCst), 7);
    until(|| fixture.executor.in_flight() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_per_target_limit() {
    let mut fixture = ExecutorFixture::new(small(3, 100, 1 << 10));
    for seq in 0..30 {
        fixture.trigger(seq, START, "http://slow/");
    }
    until(|| fixture.delivery.in_flight.load(SeqCst) == 3).await;
    fixture.settle(90).await;
    fixture.delivery.gate.add_permits(30);
    for _ in 0..31 {
        fixture.outcome().await;
    }
    assert!(
        fixture.delivery.max_in_flight.load(SeqCst) <= 4,
        "three, plus the barrier attempt"
    );
}

/// Checks that every attempt is delivered exactly once although only a tenth fit into memory.
async fn overflow(urls: &[&str], ahead: u64) {
    let mut fixture = ExecutorFixture::new(small(4, 8, 100));
    // Allow more attempts in memory than the configured limit of 100. The limit does not count
    // attempts that are being read from the state or hold a permit, and those may return to their
    // queue.
    let at_most = 2 * 100 + 8;
    let changes: Vec<Change> = (0..1_000)
        .map(|seq| {
            let url = urls[seq as usize % urls.len()];
            let at = START.plus(Span(ahead + seq * 31 % 50));
            fixture.state.trigger(seq, fence(1, 1), at, &spec(url))
        })
        .collect();
    changes
        .chunks(100)
        .for_each(|chunk| fixture.executor.on_changes(chunk));
    fixture.set_wall(START.plus(Span(ahead + 50)));
    fixture.delivery.gate.add_permits(1_000);
    let mut seen = HashSet::new();
    for _ in 0..1_000 {
        let LogEvent::Done(done) = fixture.outcome().await else {
            panic!("expected Done")
        };
        assert!(seen.insert(done.seq), "{:?} came twice", done.seq);
        let waiting = fixture.waiting();
        assert!(waiting <= at_most, "{waiting}");
    }
    fixture.settle(5_000).await;
    assert_eq!(fixture.delivery.started().len(), 1_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn reloads_spilled_attempts() {
    overflow(&["http://slow/"], 0).await;
    overflow(&["http://slow/"], 200).await;
    overflow(&["http://slow/", "http://a/", "http://b/"], 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stuck_target_cannot_exhaust_memory() {
    let mut fixture = ExecutorFixture::new(small(4, 8, 100));
    for seq in 0..500 {
        fixture.trigger(seq, START, "http://slow/");
    }
    for seq in 500..700 {
        fixture.trigger(seq, START, "http://quick/");
    }
    for _ in 0..200 {
        assert!(matches!(fixture.outcome().await, LogEvent::Done(done) if done.seq.0 >= 500));
    }
    fixture.delivery.gate.add_permits(500);
    for _ in 0..500 {
        fixture.outcome().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_outcome_channel_applies_backpressure() {
    let mut fixture = ExecutorFixture::new(small(256, 8, 1 << 10));
    for seq in 0..200 {
        fixture.trigger(seq, START, &format!("http://quick:{}/", 1 + seq % 50));
    }
    // Exactly 72 attempts start: 64 outcomes fill the outcome channel, and 8 more deliveries hold
    // all the concurrency permits while they wait to send theirs.
    until(|| fixture.delivery.started().len() == 72).await;
    until(|| fixture.executor.in_flight() == 8).await;
    assert!((fixture.executor.load() - 1.0).abs() < f64::EPSILON);
    for _ in 0..200 {
        fixture.outcome().await;
    }
    until(|| fixture.executor.in_flight() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_waits_for_in_flight_deliveries() {
    let mut fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, START, "http://slow/");
    fixture.expect_started(vec![1]).await;
    let executor = fixture.executor.clone();
    let stopping = tokio::spawn(async move { executor.stop(STOP_GRACE).await });
    until(|| fixture.executor.context.lock().stopping).await;
    fixture.trigger(2, START, "http://a/");
    fixture.delivery.gate.add_permits(1);
    stopping.await.unwrap();
    assert!(matches!(fixture.outcome().await, LogEvent::Done(done) if done.seq == Seq(1)));
    assert_eq!(fixture.delivery.started(), [1]);
    assert_eq!(fixture.executor.in_flight(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_abandons_deliveries_after_grace() {
    let fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, START, "http://slow/");
    fixture.expect_started(vec![1]).await;
    let stopping = fixture.executor.stop(Duration::from_millis(20));
    tokio::time::timeout(deadline(), stopping)
        .await
        .expect("stop timed out");
    assert_eq!(fixture.executor.in_flight(), 0);
}

/// If the tokio runtime is dropped before the executor is stopped, the executor must stop.
/// Otherwise dropping each attempt would spawn the next, recursing through the whole queue.
#[test]
fn dropping_runtime_stops_executor() {
    let runtime = || {
        tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let first = runtime();
    let second = runtime();
    let fixture = first.block_on(async { ExecutorFixture::new(small(1, 1, 1 << 18)) });
    let changes: Vec<Change> = (0..50_000)
        .map(|seq| {
            fixture
                .state
                .trigger(seq, fence(1, 1), START, &spec("http://slow/"))
        })
        .collect();
    fixture.executor.on_changes(&changes);
    second.block_on(until(|| fixture.queued() == 49_999));
    drop(first);
    second.block_on(until(|| fixture.executor.context.lock().stopping));
    second.block_on(fixture.executor.stop(STOP_GRACE));
}

fn open(seq: u64, fence: Fence) -> OpenAttempt {
    OpenAttempt {
        at: START,
        seq: Seq(seq),
        fence,
        hash: seq,
    }
}

fn tracked(fixture: &ExecutorFixture, seqs: std::ops::Range<u64>) -> Vec<u64> {
    let attempts: Vec<_> = seqs.clone().map(|seq| open(seq, fence(1, 1))).collect();
    let known = fixture.executor.tracks(&attempts);
    let known = seqs.zip(known).filter(|(_, known)| *known);
    known.map(|(seq, _)| seq).collect()
}

/// The watchdog dispatches lost attempts again. It must not take a queued attempt for lost, however
/// long that has waited.
#[tokio::test(flavor = "multi_thread")]
async fn watchdog_sees_only_queued_and_running_attempts() {
    let fixture = ExecutorFixture::new(small(2, 16, 1 << 10));
    for seq in 0..50 {
        fixture.trigger(seq, START, "http://slow/");
    }
    until(|| fixture.queued() == 48).await;
    fixture.clock.advance(Duration::from_secs(3_600));
    assert_eq!(tracked(&fixture, 0..60), Vec::from_iter(0..50));
    let other = [fence(1, 2), fence(2, 1)].map(|fence| open(3, fence));
    assert_eq!(
        fixture.executor.tracks(&other),
        [false, false],
        "another attempt"
    );
    fixture.close(7);
    assert!(!tracked(&fixture, 0..60).contains(&7), "the log closed it");
}

/// The watchdog dispatches lost attempts again. An attempt that a full queue dropped from memory
/// must not be taken for lost, even while it is being reloaded.
#[tokio::test(flavor = "multi_thread")]
async fn watchdog_sees_spilled_attempts() {
    let mut fixture = ExecutorFixture::new(small(1, 8, 40));
    for seq in 0..400 {
        fixture.trigger(seq, START, "http://slow/");
    }
    for _ in 0..400 {
        let open = fixture.state.open_seqs();
        let lost: Vec<u64> = {
            let tracked_seqs = tracked(&fixture, 0..400);
            open.into_iter()
                .filter(|seq| !tracked_seqs.contains(seq))
                .collect()
        };
        // Read the unfinished attempts again. An attempt that looked lost is fine if it simply
        // finished between the two reads above.
        let open = fixture.state.open_seqs();
        assert!(lost.iter().all(|seq| !open.contains(seq)), "{lost:?}");
        fixture.delivery.gate.add_permits(1);
        fixture.outcome().await;
    }
}

/// An attempt that the executor has lost must be detected, even while another queue is so full that
/// it drops attempts from memory.
#[tokio::test(flavor = "multi_thread")]
async fn watchdog_finds_lost_attempt_despite_spill() {
    let fixture = ExecutorFixture::new(small(1, 8, 40));
    for seq in 0..400 {
        fixture.trigger(seq, START, "http://slow/");
    }
    // Not all attempts fit into memory. Wait until the executor has completed one reload of the
    // missing ones, and the full queue has dropped the excess again.
    let lost = open(900, fence(1, 1));
    until(|| {
        let core = fixture.executor.context.lock();
        core.held() == 0 && !core.is_tracked(&lost, fixture.clock.steady())
    })
    .await;
    // Add an attempt to the state without telling the executor, so that it is lost.
    fixture
        .state
        .trigger(900, fence(1, 1), START, &spec("http://quick/"));
    until(|| tracked(&fixture, 900..901).is_empty()).await;
    assert_eq!(tracked(&fixture, 0..400), Vec::from_iter(0..400));
}

/// If an attempt's outcome is not committed within the grace period, the attempt counts as lost, so
/// that it is dispatched again.
#[tokio::test(flavor = "multi_thread")]
async fn uncommitted_outcome_counts_as_lost_after_grace() {
    let mut fixture = ExecutorFixture::new(small(2, 16, 1 << 10));
    fixture.trigger(1, START, "http://quick/");
    let dropped = fixture.outcomes.recv().await.unwrap();
    assert!(matches!(dropped, LogEvent::Done(_)));
    until(|| fixture.executor.in_flight() == 0).await;
    assert_eq!(tracked(&fixture, 0..5), [1], "it may be on its way");
    fixture.clock.advance(limits::OUTCOME_GRACE.std());
    assert!(tracked(&fixture, 0..5).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn watchdog_skips_released_shards() {
    let fixture = ExecutorFixture::unleased(settings());
    fixture.trigger(1, START, "http://quick/");
    until(|| fixture.queued() == 1).await;
    assert_eq!(tracked(&fixture, 0..5), [1], "it waits here");
    fixture.executor.release(&ShardRelease {
        term: 1,
        total: 1,
        shards: vec![Shard(0)],
        epoch: Epoch(1),
    });
    fixture.renew();
    until(|| fixture.queued() == 0).await;
    let all = [0, 1, 2, 3, 4];
    assert_eq!(
        tracked(&fixture, 0..5),
        all,
        "the leader will reassign the shard"
    );
    assert!(fixture.delivery.started().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_target_leaves_permits_for_others() {
    let mut fixture = ExecutorFixture::new(small(64, 64, 1 << 12));
    for seq in 0..500 {
        fixture.trigger(seq, START, "http://slow/");
    }
    until(|| fixture.executor.in_flight() >= 40).await;
    for seq in 500..600 {
        fixture.trigger(seq, START, "http://quick/");
    }
    for _ in 0..100 {
        assert!(matches!(fixture.outcome().await, LogEvent::Done(done) if done.seq.0 >= 500));
    }
    until(|| fixture.executor.in_flight() <= 40).await;
}

fn pause(fixture: &ExecutorFixture, apps: &[&str]) {
    let apps = apps.iter().map(|app| (*app).into()).collect();
    let apps = std::sync::Arc::new(apps);
    fixture.executor.on_changes(&[Change::Paused { apps }]);
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_application_waits_and_resumes() {
    let mut fixture = ExecutorFixture::new(small(2, 16, 1 << 10));
    pause(&fixture, &["shop"]);
    for seq in 0..300 {
        fixture.trigger(seq, START, "http://quick/");
    }
    until(|| fixture.executor.context.lock().held() == 0).await;
    assert_eq!(
        tracked(&fixture, 0..300).len(),
        300,
        "the watchdog must not redispatch them"
    );
    assert!(
        fixture.executor.withdraw(Seq(7), fence(1, 1)),
        "and cancel works"
    );
    fixture.close(7);
    assert!(fixture.delivery.started().is_empty());
    pause(&fixture, &["another"]);
    let mut seen = HashSet::new();
    for _ in 0..299 {
        let LogEvent::Done(done) = fixture.outcome().await else {
            panic!("expected Done")
        };
        assert_eq!(done.end.waited_for, Wait::Paused);
        assert!(seen.insert(done.seq) && done.seq != Seq(7));
    }
}
