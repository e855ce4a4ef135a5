//! Attempts that this node executes for another.

use super::*;

fn remote_attempt(fixture: &ExecutorFixture, seq: u64) -> RemoteAttempt {
    RemoteAttempt {
        seq: Seq(seq),
        fence: fence(1, 1),
        at: START,
        lease_end: fixture.clock.steady() + Duration::from_secs(1),
        leader_only: false,
        has_permit: false,
        timeout: Span::seconds(10),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn inbound_attempt_needs_current_fence_lease_and_capacity() {
    let settings = Settings {
        total: 1,
        ..settings()
    };
    let fixture = ExecutorFixture::new(settings);
    // Add attempts to this node's copy of the state without telling its executor, as if another
    // node owned them.
    let _ = fixture
        .state
        .trigger(1, fence(1, 1), START, &spec("http://slow/"));
    let _ = fixture
        .state
        .trigger(2, fence(1, 2), START, &spec("http://a/"));
    let _ = fixture
        .state
        .trigger(3, fence(1, 1), START, &spec("http://a/"));
    let rejected = |ran: Result<Option<RemoteOutcome>, AttemptRejection>| {
        ran.expect_err("expected a rejection").to_string()
    };
    let stale = fixture
        .executor
        .remote_attempt(remote_attempt(&fixture, 2))
        .await;
    assert!(rejected(stale).contains("not current"));
    let late = RemoteAttempt {
        lease_end: fixture.clock.steady(),
        ..remote_attempt(&fixture, 1)
    };
    assert!(rejected(fixture.executor.remote_attempt(late).await).contains("lease"));
    let early = RemoteAttempt {
        at: START.plus(Span(5)),
        ..remote_attempt(&fixture, 3)
    };
    let early = tokio::spawn(fixture.executor.remote_attempt(early));
    fixture.clock.advance(Duration::from_secs(2));
    assert!(
        rejected(early.await.unwrap()).contains("clock"),
        "never early"
    );

    let running = tokio::spawn(fixture.executor.remote_attempt(remote_attempt(&fixture, 1)));
    fixture.expect_started(vec![1]).await;
    assert_eq!(fixture.executor.load(), 1.0);
    assert!(
        rejected(
            fixture
                .executor
                .remote_attempt(remote_attempt(&fixture, 3))
                .await
        )
        .contains("room")
    );
    // If the sending node has already counted an attempt against the target's limit (`has_permit`),
    // this node's own limits must not block it.
    let _ = fixture
        .state
        .trigger(4, fence(1, 1), START, &spec("http://a/"));
    let in_turn = RemoteAttempt {
        has_permit: true,
        ..remote_attempt(&fixture, 4)
    };
    assert!(fixture.executor.remote_attempt(in_turn).await.is_ok());
    fixture.delivery.gate.add_permits(1);
    let Ok(Some(outcome)) = running.await.unwrap() else {
        panic!("expected an outcome")
    };
    assert_eq!(outcome.health.succeeded, Some(true));
    let LogEvent::Done(event) = outcome.event else {
        panic!("expected Done")
    };
    assert_eq!(
        (event.seq, event.fence, event.node),
        (Seq(1), fence(1, 1), NODE)
    );
    until(|| fixture.executor.in_flight() == 0).await;
    assert!(
        fixture
            .executor
            .remote_attempt(remote_attempt(&fixture, 3))
            .await
            .is_ok()
    );
}

/// If this node shuts down while executing an attempt for another node, it must not report the
/// attempt as rejected. The other node would take that to mean "never started", and could cancel or
/// restart an attempt that may have been delivered.
#[tokio::test(flavor = "multi_thread")]
async fn inbound_attempt_aborted_by_shutdown_is_not_rejected() {
    let fixture = ExecutorFixture::new(settings());
    let _ = fixture
        .state
        .trigger(1, fence(1, 1), START, &spec("http://slow/"));
    let running = tokio::spawn(fixture.executor.remote_attempt(remote_attempt(&fixture, 1)));
    fixture.expect_started(vec![1]).await;
    fixture.executor.stop(Duration::from_millis(10)).await;
    assert_eq!(running.await.unwrap(), Ok(None));
}
