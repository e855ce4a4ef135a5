//! Attempts that run on every node.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_yields_one_merged_outcome() {
    let (mut fixture, fake) = fixture_with_peer("broadcast", |_, attempt| done(attempt));
    fixture.trigger(1, START, "http://a/");
    let LogEvent::Done(event) = fixture.outcome().await else {
        panic!("expected Done")
    };
    assert_eq!((event.node, fake.requests().len()), (NODE, 1));
    assert_eq!(fixture.delivery.started(), [1]);
    let summary = event.end.answer.unwrap();
    assert_eq!(
        &*summary,
        &format!("node {NODE}: HTTP 200; node {OTHER}: no answer")
    );
}

/// Starts a broadcast that this node delivers and its peer keeps rejecting.
async fn rejected_broadcast(timeout: Span) -> (ExecutorFixture, Arc<FakePeer>) {
    let (fixture, fake) =
        fixture_with_peer("broadcast", |_, _| RemoteResult::Rejected("busy".into()));
    let mut spec = spec("http://a/");
    if let Target::Http(http) = &mut spec.target {
        http.timeout = Some(timeout);
    }
    let change = fixture.state.trigger(1, fence(1, 1), START, &spec);
    fixture.executor.on_changes(&[change]);
    until(|| fixture.delivery.started() == [1] && fixture.executor.in_flight() == 0).await;
    until_asked_again(&fake).await;
    (fixture, fake)
}

/// Waits until the executor has handled a new rejection by repeating its request.
async fn until_asked_again(fake: &FakePeer) {
    let before = fake.requests().len();
    until(|| fake.requests().len() >= before + 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_waits_for_busy_node_until_its_limit() {
    const TICK: Duration = Duration::from_millis(1);
    for (timeout, limit) in [(60, 15), (5, 5)] {
        let (mut fixture, fake) = rejected_broadcast(Span::seconds(timeout)).await;
        fixture.clock.advance(Duration::from_secs(limit) - TICK);
        fixture.renew();
        until_asked_again(&fake).await;
        fixture.clock.advance(TICK);
        let LogEvent::Failed(event) = final_outcome(&mut fixture).await else {
            panic!("expected Failed")
        };
        assert!(matches!(event.verdict, Verdict::Retry { .. }));
        assert_eq!(*event.end.error.unwrap(), format!("node {OTHER}: busy"));
    }
}

/// To an owner that is cut off, its healthy peers seem to have left.
#[tokio::test(flavor = "multi_thread")]
async fn broadcast_leaves_out_a_node_only_under_a_lease() {
    let (mut fixture, fake) = rejected_broadcast(Span::minutes(1)).await;
    fixture.clock.advance(LEASE);
    until_asked_again(&fake).await;
    fake.is_live.store(false, Ordering::SeqCst);
    until_asked_again(&fake).await;
    fixture.renew();
    let LogEvent::Done(event) = final_outcome(&mut fixture).await else {
        panic!("expected Done")
    };
    assert_eq!(*event.end.answer.unwrap(), format!("node {NODE}: HTTP 200"));
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_fails_if_a_lost_node_stays_live() {
    let (mut fixture, fake) =
        fixture_with_peer("broadcast", |_, _| RemoteResult::Lost("gone".into()));
    fixture.trigger(1, START, "http://a/");
    until(|| fixture.delivery.started() == [1] && fixture.executor.in_flight() == 0).await;
    let clock = fixture.clock.clone();
    let pass_time = until(|| {
        clock.advance(Duration::from_millis(100));
        false
    });
    let event = tokio::select! {
        event = final_outcome(&mut fixture) => event,
        () = pass_time => unreachable!(),
    };
    let LogEvent::Failed(event) = event else {
        panic!("expected Failed")
    };
    assert_eq!(*event.end.error.unwrap(), format!("node {OTHER}: gone"));
    assert_eq!(fake.requests().len(), 1);
}
