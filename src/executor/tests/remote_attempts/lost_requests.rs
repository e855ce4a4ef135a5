//! Requests that another node repeats after this one has lost them.

use super::*;

/// Triggers the repeat of a request that this node has lost.
fn trigger_repeat(fixture: &ExecutorFixture) {
    let now = fixture.clock.steady();
    let lost = (Seq(1), fence(1, 1));
    let context = &fixture.executor.context;
    context.lock().detours.record_loss(lost, NODE, now);
    let repeat = fixture
        .state
        .trigger(1, fence(1, 2), START, &spec("http://a/"));
    fixture.executor.on_changes(&[repeat]);
}

/// Waits until the peer has declined `count` requests and the attempt is waiting again or has been
/// sent from this node. Then moves both clocks by a second.
async fn advance_after_declines(fixture: &ExecutorFixture, peer: &FakePeer, count: usize) {
    let is_sent = || !fixture.delivery.started().is_empty();
    until(|| peer.requests().len() == count && (fixture.waiting() == 1 || is_sent())).await;
    assert!(!is_sent(), "the node that lost the request has repeated it");
    fixture.clock.advance(Duration::from_secs(1));
    fixture.renew();
    fixture.set_wall(Time(fixture.clock.wall().0 + 1_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn repeat_of_lost_request_waits_for_a_busy_peer() {
    let (mut fixture, peer) = fixture_with_peer("owner", |nth, attempt| match nth {
        1 => RemoteResult::Rejected("busy".into()),
        _ => done(attempt),
    });
    trigger_repeat(&fixture);
    advance_after_declines(&fixture, &peer, 1).await;
    let event = fixture.outcome().await;
    assert!(matches!(event, LogEvent::Done(done) if done.node == OTHER));
}

#[tokio::test(flavor = "multi_thread")]
async fn repeat_of_lost_request_stops_waiting_for_peers_that_keep_declining() {
    let (mut fixture, peer) =
        fixture_with_peer("owner", |_, _| RemoteResult::Rejected("busy".into()));
    trigger_repeat(&fixture);
    advance_after_declines(&fixture, &peer, 1).await;
    advance_after_declines(&fixture, &peer, 2).await;
    let event = fixture.outcome().await;
    assert!(matches!(event, LogEvent::Done(done) if done.node == NODE));
}

#[tokio::test(flavor = "multi_thread")]
async fn first_loss_on_a_detour_spends_no_retry() {
    let (mut fixture, _) = fixture_with_peer("owner", |_, attempt| {
        let RemoteResult::Finished(outcome) = done(attempt) else {
            unreachable!()
        };
        let feedback = flow::TargetFeedback {
            lost: true,
            ..flow::TargetFeedback::NONE
        };
        RemoteResult::Finished(RemoteOutcome {
            health: feedback.to_remote(),
            ..outcome
        })
    });
    let now = fixture.clock.steady();
    let context = &fixture.executor.context;
    context.lock().detours.start(&"http://a:80".into(), now);
    fixture.trigger(1, START, "http://a/");
    let event = fixture.outcome().await;
    assert!(matches!(event, LogEvent::Again(_)), "{event:?}");
}
