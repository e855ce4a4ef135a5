//! Tests the race between starting an attempt and holding it back for a cancel or update
//! ("withdrawing" it). Exactly one of the two must succeed.

use super::fixture::*;
use crate::executor::AttemptResult;
use crate::model::*;
use crate::state::ShardRelease;

#[tokio::test(flavor = "multi_thread")]
async fn withdraw_races_with_start() {
    let mut fixture = ExecutorFixture::new(settings());
    let mut withdrawn = 0;
    for seq in 0..1_000 {
        fixture.trigger(seq, START, "http://a/");
        let executor = fixture.executor.clone();
        let spins = seq % 50 * 20;
        let withdrew = tokio::spawn(async move {
            (0..spins).for_each(|_| std::hint::spin_loop());
            executor.withdraw(Seq(seq), fence(1, 1))
        });
        if withdrew.await.unwrap() {
            withdrawn += 1;
            fixture.close(seq);
        } else {
            let LogEvent::Done(done) = fixture.outcome().await else {
                panic!("expected Done")
            };
            assert_eq!(done.seq, Seq(seq));
        }
    }
    fixture.settle(5_000).await;
    let started = fixture.delivery.started().len() - 1;
    assert_eq!(started + withdrawn, 1_000, "{withdrawn} withdrawn");
}

#[tokio::test(flavor = "multi_thread")]
async fn early_withdrawal_holds_until_restored() {
    let fixture = ExecutorFixture::new(settings());
    assert!(fixture.executor.withdraw(Seq(1), fence(1, 1)));
    assert!(
        fixture.executor.withdraw(Seq(1), fence(1, 1)),
        "a second withdrawal also succeeds"
    );
    fixture.trigger(1, START, "http://a/");
    fixture.settle(90).await;
    fixture.expect_started(vec![90]).await;
    fixture.executor.restore(Seq(1), fence(1, 1));
    fixture.trigger(91, START, "http://a/");
    fixture.expect_started(vec![90, 91]).await;
    fixture.executor.restore(Seq(1), fence(1, 1));
    fixture.expect_started(vec![1, 90, 91]).await;
    assert!(!fixture.executor.withdraw(Seq(1), fence(1, 1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawal_can_be_restored_before_due_time() {
    let fixture = ExecutorFixture::new(settings());
    let at = START.plus(Span(50));
    fixture.trigger(1, at, "http://a/");
    assert!(fixture.executor.withdraw(Seq(1), fence(1, 1)));
    fixture.executor.restore(Seq(1), fence(1, 1));
    fixture.set_wall(at);
    fixture.expect_started(vec![1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_or_foreign_attempt_does_not_start() {
    let fixture = ExecutorFixture::new(settings());
    let at = START.plus(Span(50));
    fixture.trigger(1, at, "http://a/");
    fixture.trigger(2, at, "http://a/");
    fixture.close(1);
    let Change::Triggered {
        seq,
        fence,
        at,
        hash,
        ..
    } = fixture
        .state
        .trigger(3, fence(1, 1), at, &spec("http://a/"))
    else {
        unreachable!()
    };
    let owner = NODE + 1;
    let foreign = Change::Triggered {
        seq,
        fence,
        at,
        owner,
        hash,
    };
    fixture.executor.on_changes(&[foreign]);
    fixture.set_wall(at);
    fixture.settle(90).await;
    fixture.expect_started(vec![2, 90]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_attempt_is_not_delivered() {
    let fixture = ExecutorFixture::new(settings());
    let at = START.plus(Span(50));
    fixture.trigger(1, at, "http://a/");
    fixture.state.close(Seq(1), fence(1, 1));
    fixture.set_wall(at);
    fixture.settle(90).await;
    fixture.expect_started(vec![90]).await;
    assert_eq!(fixture.executor.result_count(AttemptResult::Stale), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn released_shard_starts_no_attempts() {
    let fixture = ExecutorFixture::new(settings());
    let at = START.plus(Span(50));
    // Tell the executor to stop working on shard 1 of 2. The fixture hashes each task to its
    // sequence number, so this shard holds the odd-numbered tasks.
    let release = ShardRelease {
        term: 1,
        total: 2,
        shards: vec![Shard(1)],
        epoch: Epoch(4),
    };
    let trigger = |seq, epoch, at, url| {
        let change = fixture.state.trigger(seq, fence(epoch, 1), at, &spec(url));
        fixture.executor.on_changes(&[change]);
    };
    trigger(1, 4, START, "http://slow/");
    fixture.expect_started(vec![1]).await;
    trigger(3, 4, at, "http://a/");
    trigger(4, 4, at, "http://a/");
    trigger(5, 5, at, "http://a/");
    let started = [(Seq(1), fence(4, 1))];
    assert_eq!(
        fixture.executor.release(&release),
        started,
        "started attempts are kept"
    );
    trigger(7, 4, START, "http://a/");
    fixture.set_wall(at);
    fixture.expect_started(vec![1, 4, 5]).await;
    trigger(90, 5, at, "http://settle/");
    fixture.expect_started(vec![1, 4, 5, 90]).await;
    fixture.delivery.gate.add_permits(1);
    until(|| fixture.executor.in_flight() == 0).await;
    assert_eq!(
        fixture.executor.release(&release),
        started,
        "kept until the log has its outcome"
    );
    fixture
        .executor
        .on_changes(&[fixture.state.close(Seq(1), fence(4, 1))]);
    assert_eq!(fixture.executor.release(&release), []);
    // Start a new Raft term, as if the leader that wanted to move the shard was deposed before the
    // move committed.
    fixture.executor.on_new_term(1);
    fixture.settle(92).await;
    fixture.expect_started(vec![1, 4, 5, 90, 92]).await;
    fixture.executor.on_new_term(2);
    fixture.expect_started(vec![1, 3, 4, 5, 7, 90, 92]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resource_exhaustion_uses_no_retry() {
    let mut fixture = ExecutorFixture::new(settings());
    fixture.trigger(1, START, "http://short/");
    fixture.trigger(2, START, "http://short/");
    until(|| {
        fixture
            .executor
            .result_count(AttemptResult::ResourceExhausted)
            == 2
    })
    .await;
    until(|| fixture.executor.in_flight() == 0).await;
    assert!(
        fixture.executor.withdraw(Seq(2), fence(1, 1)),
        "it has not started"
    );
    fixture.set_wall(START.plus(Span::seconds(1)));
    let LogEvent::Done(done) = fixture.outcome().await else {
        panic!("a retry was used up")
    };
    assert_eq!((done.seq, done.fence), (Seq(1), fence(1, 1)));
    fixture.settle(90).await;
    fixture.expect_started(vec![1, 1, 2, 90]).await;
}
