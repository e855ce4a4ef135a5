//! Attempts whose placement or handler requires another node.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn remote_attempt_carries_owner_lease_and_fence() {
    let (mut fixture, fake) = fixture_with_peer("label:gpu=yes", |_, attempt| done(attempt));
    fixture.trigger(1, START, "http://a/");
    let LogEvent::Done(event) = fixture.outcome().await else {
        panic!("expected Done")
    };
    assert_eq!((event.seq, event.node), (Seq(1), OTHER));
    let attempt = fake.requests()[0];
    assert_eq!((attempt.fence, attempt.at), (fence(1, 1), START));
    assert_eq!(attempt.lease_end, fixture.clock.steady() + LEASE);
    assert!(
        fixture.delivery.started().is_empty(),
        "nothing was delivered locally"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_remote_attempt_without_lease() {
    let (mut fixture, fake) = fixture_with_peer("leader", |_, attempt| done(attempt));
    fixture.clock.advance(LEASE);
    fixture.trigger(1, START, "http://a/");
    until(|| fixture.queued() == 1).await;
    assert!(fake.requests().is_empty());
    fixture.renew();
    assert!(matches!(fixture.outcome().await, LogEvent::Done(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_attempt_is_retried_and_can_be_withdrawn() {
    let (fixture, fake) = fixture_with_peer("leader", |_, _| RemoteResult::Rejected("busy".into()));
    fixture.trigger(1, START, "http://a/");
    until(|| fake.requests().len() == 1 && fixture.executor.withdraw(Seq(1), fence(1, 1))).await;
    // Advance the clock well past the delay after which the executor tries again to find a node for
    // the attempt.
    fixture.clock.advance(Duration::from_secs(1));
    fixture.renew();
    fixture.set_wall(START.plus(Span::minutes(1)));
    fixture.settle_locally(90).await;
    assert_eq!(fake.requests().len(), 1, "it was withdrawn");
    fixture.executor.restore(Seq(1), fence(1, 1));
    until(|| fake.requests().len() == 2).await;
}

/// When a peer rejects an attempt and accepts it later, the outcome must report the time spent
/// waiting. The peer measures only from when it accepts, so the sending node must add the wait.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_attempt_reports_wait_for_node() {
    const LATE: Span = Span::seconds(2);
    let (mut fixture, fake) = fixture_with_peer("leader", |nth, attempt| match nth {
        1 => RemoteResult::Rejected("busy".into()),
        _ => {
            let done = Done {
                seq: attempt.seq,
                fence: attempt.fence,
                node: OTHER,
                end: AttemptEnd {
                    started: attempt.at.plus(LATE),
                    ..AttemptEnd::default()
                },
            };
            ended(done.into(), true)
        }
    });
    fixture.trigger(1, START, "http://a/");
    // The next try is timed from when the executor handles the rejection.
    until(|| fake.requests().len() == 1 && fixture.waiting() == 1).await;
    fixture.clock.advance(LATE.std());
    fixture.renew();
    fixture.set_wall(START.plus(LATE));
    let LogEvent::Done(event) = fixture.outcome().await else {
        panic!("expected Done")
    };
    assert_eq!((event.end.queued, event.end.waited_for), (LATE, Wait::Node));
}

#[tokio::test(flavor = "multi_thread")]
async fn unplaceable_attempt_fails_at_max_age() {
    let (mut fixture, fake) = fixture_with_peer("label:gpu=no", |_, attempt| done(attempt));
    let aged = Spec {
        retry: Some(Retry {
            max_age: Some(Span::seconds(30)),
            ..Retry::default()
        }),
        ..spec("http://a/")
    };
    let change = fixture.state.trigger(1, fence(1, 1), START, &aged);
    fixture.executor.on_changes(&[change]);
    fixture.set_wall(START.plus(Span::seconds(29)));
    fixture.settle_locally(90).await;
    assert!(matches!(fixture.outcome().await, LogEvent::Done(e) if e.seq == Seq(90)));
    fixture.set_wall(START.plus(Span::seconds(30)));
    let LogEvent::Failed(event) = fixture.outcome().await else {
        panic!("expected Failed")
    };
    let error = event.end.error.unwrap();
    assert!(
        event.seq == Seq(1) && error.contains("placement"),
        "{error}"
    );
    assert!(fake.requests().is_empty() && fixture.delivery.started() == [90]);
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_runs_on_node_that_has_it() {
    let (mut fixture, fake) = fixture_with_peer("owner", |_, attempt| done(attempt));
    let change = fixture
        .state
        .trigger(1, fence(1, 1), START, &invokes("other.work(1)"));
    fixture.executor.on_changes(&[change]);
    assert!(matches!(fixture.outcome().await, LogEvent::Done(e) if e.node == OTHER));
    let change = fixture
        .state
        .trigger(2, fence(1, 1), START, &invokes("nobodys.work(1)"));
    fixture.executor.on_changes(&[change]);
    // When another node asks this one to run a handler that it does not have, it must reject the
    // attempt.
    let rejected = fixture.executor.remote_attempt(RemoteAttempt {
        seq: Seq(2),
        ..fake.requests()[0]
    });
    let error = rejected.await.unwrap_err();
    assert_eq!(error.to_string(), "this node has no handler nobodys.work");
    assert_eq!(fake.requests().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_blocks_remote_attempts() {
    let (mut fixture, fake) = fixture_with_peer("leader", |_, attempt| done(attempt));
    let pause = |apps: &[&str]| Change::Paused {
        apps: Arc::new(apps.iter().map(|app| (*app).into()).collect()),
    };
    fixture.executor.on_changes(&[pause(&["shop"])]);
    fixture.trigger(1, START, "http://a/");
    until(|| fixture.executor.context.lock().flows.queued() == 1).await;
    assert!(fake.requests().is_empty());
    fixture.executor.on_changes(&[pause(&[])]);
    assert!(matches!(fixture.outcome().await, LogEvent::Done(e) if e.seq == Seq(1)));
    assert_eq!(fake.requests().len(), 1);
}

/// Attempts that will run on another node must wait in the sending node's queue. If they waited on
/// the executing node, it would reject them for as long as it had a backlog of its own.
#[tokio::test(flavor = "multi_thread")]
async fn remote_attempts_queue_on_owner() {
    let settings = Settings {
        per_target: 1,
        placement: Placement::Leader,
        breaker: BreakerSettings {
            least: 3,
            ..BreakerSettings::default()
        },
        ..settings()
    };
    let failed = |attempt: RemoteAttempt| {
        let failed = Failed {
            seq: attempt.seq,
            fence: attempt.fence,
            node: OTHER,
            verdict: Verdict::Final,
            end: AttemptEnd::default(),
        };
        ended(failed.into(), false)
    };
    let mut fixture = ExecutorFixture::new(settings);
    let fake = FakePeer::new(move |_, attempt| failed(attempt));
    let all = fake.gate.available_permits();
    fake.gate.forget_permits(all);
    fixture
        .executor
        .set_remote_nodes(Arc::new(FakeCluster(fake.clone())));
    (1..=5).for_each(|seq| fixture.trigger(seq, START, "http://a/"));
    until(|| fake.requests().len() == 1 && fixture.queued() == 4).await;
    assert!(fake.requests()[0].has_permit && fixture.executor.in_flight() == 0);
    // The fourth is the first probe.
    for seq in 1..=4 {
        fake.gate.add_permits(1);
        assert!(matches!(fixture.outcome().await, LogEvent::Failed(e) if e.seq == Seq(seq)));
    }
    fake.gate.add_permits(1);
    let is_open = |view: &TargetView| matches!(view.breaker, BreakerState::Open { .. });
    until(|| fixture.executor.targets().iter().any(is_open)).await;
    assert_eq!(fake.requests().len(), 4, "the next probe waits");
    fixture.clock.advance(BreakerSettings::default().open);
    fixture.renew();
    assert!(matches!(fixture.outcome().await, LogEvent::Failed(e) if e.seq == Seq(5)));
}

/// Attempts that are spread over the nodes round-robin must keep that order. Each advances the
/// round-robin counter exactly once, however often it was examined while queued.
#[tokio::test(flavor = "multi_thread")]
async fn queued_attempts_keep_round_robin_order() {
    let settings = Settings {
        per_target: 1,
        placement: Placement::RoundRobin,
        ..settings()
    };
    let mut fixture = ExecutorFixture::new(settings);
    let fake = FakePeer::new(|_, attempt| done(attempt));
    fixture
        .executor
        .set_remote_nodes(Arc::new(FakeCluster(fake.clone())));
    (1..=8).for_each(|seq| fixture.trigger(seq, START, "http://a/"));
    let mut nodes = Vec::new();
    while nodes.len() < 8 {
        if let LogEvent::Done(event) = fixture.outcome().await {
            nodes.push(event.node);
        }
    }
    let one = [NODE, OTHER].repeat(4);
    let other = [OTHER, NODE].repeat(4);
    assert!(nodes == one || nodes == other, "{nodes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_attempt_is_redispatched_through_log() {
    let (mut fixture, _) = fixture_with_peer("leader", |_, _| RemoteResult::Lost("gone".into()));
    fixture.trigger(1, START, "http://a/");
    let LogEvent::Again(again) = fixture.outcome().await else {
        panic!("expected Again")
    };
    assert_eq!(again.attempts, [(Seq(1), fence(1, 1))]);
    assert_eq!(&*again.cause, "performer");
    assert!(
        !fixture.executor.withdraw(Seq(1), fence(1, 1)),
        "it may have started"
    );
    assert_eq!(fixture.executor.result_count(AttemptResult::Lost), 1);
}

/// A peer rejects an attempt whose shard has begun moving to another node. This node has already
/// reported the attempt as started, so it must not requeue it locally. The attempt must be
/// redispatched through the Raft log.
#[tokio::test(flavor = "multi_thread")]
async fn rejection_after_shard_release_is_redispatched() {
    let (mut fixture, fake) =
        fixture_with_peer("leader", |_, _| RemoteResult::Rejected("busy".into()));
    let all = fake.gate.available_permits();
    fake.gate.forget_permits(all);
    fixture.trigger(1, START, "http://a/");
    until(|| fake.requests().len() == 1).await;
    let release = ShardRelease {
        term: 1,
        total: 1,
        shards: vec![Shard(0)],
        epoch: Epoch(1),
    };
    assert_eq!(fixture.executor.release(&release), [(Seq(1), fence(1, 1))]);
    fake.gate.add_permits(1);
    assert!(matches!(fixture.outcome().await, LogEvent::Again(_)));
}
