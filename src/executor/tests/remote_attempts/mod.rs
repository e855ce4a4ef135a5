//! Tests of attempts that one node executes on behalf of another, from both sides.

mod broadcast;
mod inbound;
mod lost_requests;
mod offload;
mod placement;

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

/// Returns the next event that is not the report of a long attempt's start.
async fn final_outcome(fixture: &mut ExecutorFixture) -> LogEvent {
    loop {
        match fixture.outcome().await {
            LogEvent::Started(_) => {}
            event => return event,
        }
    }
}
