//! Tests of attempts that one node executes on behalf of another, from both sides.

use crate::raft::AttemptRejection;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::fixture::*;
use super::handlers::invokes;
use crate::executor::*;
use crate::model::*;
use crate::raft::{LiveNode, LiveNodes, RemoteAttempt, RemoteOutcome, RemoteResult, TargetHealth};
use crate::state::ShardRelease;

const OTHER: NodeId = NODE + 1;

type RespondFn = Box<dyn Fn(usize, RemoteAttempt) -> RemoteResult + Send + Sync>;

/// A fake peer node with no load. `respond` decides its response to the n-th attempt that it is
/// asked to execute.
struct FakePeer {
    requests: Mutex<Vec<RemoteAttempt>>,
    gate: tokio::sync::Semaphore,
    respond: RespondFn,
    is_live: AtomicBool,
}

impl FakePeer {
    fn new(
        respond: impl Fn(usize, RemoteAttempt) -> RemoteResult + Send + Sync + 'static,
    ) -> Arc<FakePeer> {
        Arc::new(FakePeer {
            requests: Mutex::default(),
            gate: tokio::sync::Semaphore::new(1 << 20),
            respond: Box::new(respond),
            is_live: AtomicBool::new(true),
        })
    }
    fn requests(&self) -> Vec<RemoteAttempt> {
        self.requests.lock().unwrap().clone()
    }
}

/// Exposes a `FakePeer` to the executor as a two-node cluster.
struct FakeCluster(Arc<FakePeer>);

impl RemoteNodes for FakeCluster {
    fn cluster_view(&self) -> LiveNodes {
        let live_node = |node| LiveNode {
            node,
            load: 0.0,
            labels: match node {
                OTHER => BTreeMap::from([("gpu".to_owned(), "yes".to_owned())]),
                _ => BTreeMap::new(),
            },
            handlers: match node {
                OTHER => Arc::new(["other.work".to_owned()].into()),
                _ => Arc::default(),
            },
        };
        let mut live = vec![live_node(NODE)];
        if self.0.is_live.load(Ordering::SeqCst) {
            live.push(live_node(OTHER));
        }
        LiveNodes {
            leader: Some(OTHER),
            live,
        }
    }
    fn execute_remote(
        &self,
        _: NodeId,
        attempt: RemoteAttempt,
    ) -> BoxFuture<'static, RemoteResult> {
        let nth = {
            let mut requests = self.0.requests.lock().unwrap();
            requests.push(attempt);
            requests.len()
        };
        let fake = self.0.clone();
        async move {
            fake.gate.acquire().await.unwrap().forget();
            (fake.respond)(nth, attempt)
        }
        .boxed()
    }
}

fn done(attempt: RemoteAttempt) -> RemoteResult {
    let done = Done {
        seq: attempt.seq,
        fence: attempt.fence,
        node: OTHER,
        end: AttemptEnd::default(),
    };
    ended(done.into(), true)
}

/// Returns the response of a peer that executed an attempt, with this outcome event and this report
/// on the target's health.
fn ended(event: LogEvent, healthy: bool) -> RemoteResult {
    RemoteResult::Finished(RemoteOutcome {
        event,
        health: TargetHealth {
            succeeded: Some(healthy),
            has_capacity: healthy.then_some(true),
        },
    })
}

fn fixture_with_peer(
    placement: &str,
    respond: impl Fn(usize, RemoteAttempt) -> RemoteResult + Send + Sync + 'static,
) -> (ExecutorFixture, Arc<FakePeer>) {
    let settings = Settings {
        placement: placement.parse().unwrap(),
        ..settings()
    };
    let fixture = ExecutorFixture::new(settings);
    let fake = FakePeer::new(respond);
    fixture
        .executor
        .set_remote_nodes(Arc::new(FakeCluster(fake.clone())));
    (fixture, fake)
}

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

/// Returns the next event that is not the report of a long attempt's start.
async fn final_outcome(fixture: &mut ExecutorFixture) -> LogEvent {
    loop {
        match fixture.outcome().await {
            LogEvent::Started(_) => {}
            event => return event,
        }
    }
}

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
