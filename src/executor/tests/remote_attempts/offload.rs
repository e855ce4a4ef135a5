//! Attempts that a busy node hands to another.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn overloaded_node_offloads_queued_attempts() {
    let settings = Settings {
        total: 2,
        ..settings()
    };
    let mut fixture = ExecutorFixture::new(settings);
    let fake = FakePeer::new(|_, attempt| done(attempt));
    (1..=2).for_each(|seq| fixture.trigger(seq, START, "http://slow/"));
    until(|| fixture.executor.in_flight() == 2).await;
    // An attempt triggered before any peer is known is queued locally.
    fixture.trigger(3, START, "http://slow/");
    until(|| fixture.queued() == 1).await;
    fixture
        .executor
        .set_remote_nodes(Arc::new(FakeCluster(fake.clone())));
    fixture.trigger(4, START, "http://slow/");
    fixture.renew();
    let mut ended = Vec::new();
    while ended.len() < 2 {
        fixture.clock.advance(Duration::from_millis(50));
        fixture.renew();
        if let LogEvent::Done(event) = fixture.outcome().await {
            assert_eq!(event.node, OTHER);
            ended.push(event.seq.0);
        }
    }
    ended.sort_unstable();
    assert_eq!(ended, [3, 4]);
    fixture.delivery.gate.add_permits(2);
    for _ in 0..2 {
        let LogEvent::Done(event) = fixture.outcome().await else {
            panic!("expected Done")
        };
        assert_eq!(event.node, NODE);
    }
    let counts =
        [AttemptResult::Remote, AttemptResult::Done].map(|r| fixture.executor.result_count(r));
    assert_eq!(counts, [2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_rejects_a_backlog_still_gets_placed_attempts() {
    let mut fixture = ExecutorFixture::new(Settings {
        per_target: 1,
        ..settings()
    });
    let peer = FakePeer::new(|_, attempt| match attempt.seq {
        Seq(3) => done(attempt),
        _ => RemoteResult::Rejected("busy".into()),
    });
    fixture
        .executor
        .set_remote_nodes(Arc::new(FakeCluster(peer.clone())));

    (1..=2).for_each(|seq| fixture.trigger(seq, START, "http://slow/"));
    until(|| fixture.queued() == 1 && fixture.delivery.started().len() == 1).await;
    fixture.set_wall(START.plus(Span::seconds(5)));
    until(|| {
        let was_asked = !peer.requests().is_empty();
        if !was_asked && fixture.queued() == 1 {
            fixture.clock.advance(Duration::from_millis(10));
            fixture.renew();
        }
        was_asked && fixture.queued() == 1
    })
    .await;

    let placed = Spec {
        placement: Some(Placement::Leader),
        ..spec("http://a/")
    };
    let change = fixture.state.trigger(3, fence(1, 1), START, &placed);
    fixture.executor.on_changes(&[change]);
    let event = fixture.outcome().await;
    assert!(matches!(event, LogEvent::Done(done) if done.node == OTHER));
}
