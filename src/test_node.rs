//! Test fixture: an in-process single-node cluster with a fake executor that can drop attempts.

use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use crate::log::{EngineKind, Identity, LogStore};
use crate::model::Boot;
use crate::model::{
    AttemptEnd, Change, Clock, Done, Fence, Http, Key, Level, LogEvent, Outcome, Row, RowKind, Seq,
    Span, Spec, Submit, Target, Task, Time, When,
};
use crate::raft::AttemptRejection;
use crate::raft::Watermark;
use crate::raft::{
    Cadence, Cluster, ExecutorHooks, FsStoreDir, Origin, ProposalClass, RaftOptions, RemoteAttempt,
    RemoteOutcome, Retention, RunningRaft, ScrubPace, TimingProfile, TokioRunner, Watch,
};
use crate::rpc::{PeerListener, Tcp};
use crate::state::{OpenAttempt, ShardRelease};

/// The system clock.
struct RealClock(Instant);

impl Clock for RealClock {
    fn wall(&self) -> Time {
        Time(self.wall_us() / 1_000)
    }
    #[allow(clippy::disallowed_methods)] // Tests may read the system clock.
    fn wall_us(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        since.unwrap().as_micros() as u64
    }
    fn steady(&self) -> Duration {
        self.0.elapsed()
    }
}

/// An executor that records triggered attempts, never starts them, and can be told to drop some.
#[derive(Default)]
pub(crate) struct LossyExecutor {
    held: Mutex<BTreeSet<(Seq, Fence)>>,
    /// Drops the first attempt of every nth task; 0 drops none.
    pub(crate) drop_every: Mutex<u64>,
}

impl LossyExecutor {
    pub(crate) fn held(&self) -> BTreeSet<(Seq, Fence)> {
        self.held.lock().unwrap().clone()
    }
}

impl ExecutorHooks for LossyExecutor {
    fn on_changes(&self, changes: &[Change]) {
        let mut held = self.held.lock().unwrap();
        let drop_every = *self.drop_every.lock().unwrap();
        for change in changes {
            match *change {
                Change::Triggered { seq, fence, .. } => {
                    let lost = drop_every > 0 && seq.0 % drop_every == 0 && fence.attempt == 1;
                    if !lost {
                        held.insert((seq, fence));
                    }
                }
                Change::Closed { seq, fence } => drop(held.remove(&(seq, fence))),
                _ => {}
            }
        }
    }
    fn withdraw(&self, _: Seq, _: Fence) -> bool {
        false
    }
    fn restore(&self, _: Seq, _: Fence) {}
    fn release(&self, _: &ShardRelease) -> Vec<(Seq, Fence)> {
        Vec::new()
    }
    fn on_new_term(&self, _: u64) {}
    fn tracks(&self, open: &[OpenAttempt]) -> Vec<bool> {
        let held = self.held.lock().unwrap();
        open.iter()
            .map(|open| held.contains(&(open.seq, open.fence)))
            .collect()
    }
    fn renew_lease(&self, _: Duration) {}
    fn remote_attempt(
        &self,
        _: RemoteAttempt,
    ) -> BoxFuture<'static, Result<Option<RemoteOutcome>, AttemptRejection>> {
        unreachable!("a single node gets no remote attempts")
    }
    fn load(&self) -> f64 {
        0.0
    }
    fn queue_age(&self) -> Duration {
        Duration::ZERO
    }
}

/// A running single-node cluster in a temporary directory.
pub(crate) struct TestNode {
    pub(crate) cluster: Cluster,
    pub(crate) executor: Arc<LossyExecutor>,
    running: RunningRaft,
    dir: tempfile::TempDir,
}

impl TestNode {
    /// Starts the node and waits until it owns all shards.
    pub(crate) async fn start(watchdog: Watch, retention: Retention, cadence: Cadence) -> TestNode {
        TestNode::start_in(
            tempfile::tempdir().unwrap(),
            1,
            (watchdog, retention),
            cadence,
        )
        .await
    }

    /// Stops a node that has started once, and starts it again with [`manual_only`] settings.
    pub(crate) async fn restart(self) -> TestNode {
        drop(self.cluster);
        self.running.stop().await;
        TestNode::start_in(self.dir, 2, manual_only(), Cadence::default()).await
    }

    async fn start_in(
        dir: tempfile::TempDir,
        boot: Boot,
        (watchdog, retention): (Watch, Retention),
        cadence: Cadence,
    ) -> TestNode {
        let stored = Identity::load(dir.path()).unwrap();
        let identity = Identity {
            cluster: stored.map_or(0, |stored| stored.cluster),
            node: 1,
            incarnation: 7,
            boot,
        };
        identity.store(dir.path()).unwrap();
        let executor = Arc::new(LossyExecutor::default());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        #[allow(clippy::disallowed_methods)] // Tests may read the system clock.
        let clock = Arc::new(RealClock(Instant::now()));
        let options = RaftOptions {
            dir: dir.path().into(),
            identity,
            log: LogStore::open(dir.path(), EngineKind::Redb).unwrap(),
            peer_address: listener.local_addr().unwrap().to_string(),
            http_address: String::new(),
            listener: Box::new(PeerListener {
                listener,
                acceptor: Arc::new(Tcp),
            }),
            network: Arc::new(Tcp),
            store_dir: Arc::new(FsStoreDir::open(dir.path().join("state")).unwrap()),
            runner: Arc::new(TokioRunner),
            secret: None,
            origin: Origin::Alone,
            timing: Some(TimingProfile::Fast),
            labels: Default::default(),
            handlers: Default::default(),
            retention,
            cadence,
            scrub: ScrubPace::default(),
            watchdog,
            app_rate: 0,
            feed: None,
            level: Level::NEWEST,
            disk: Watermark::Bytes(0),
            node_timeout: Duration::from_secs(30),
            clock,
            fault: Arc::new(|reason| panic!("{reason}")),
        };
        let hooks = executor.clone();
        let running = crate::raft::start(options, move |_| hooks, crate::scheduler::new)
            .await
            .unwrap();
        let node = TestNode {
            cluster: running.cluster.clone(),
            executor,
            running,
            dir,
        };
        let ready = |node: &TestNode| node.cluster.state().read(|state| state.owns_all(1, boot));
        node.wait_until("the node owns all shards", ready).await;
        node
    }

    /// Waits until `condition` holds. Panics after 20 seconds.
    pub(crate) async fn wait_until(
        &self,
        description: &str,
        condition: impl Fn(&TestNode) -> bool,
    ) {
        let poll = async {
            while !condition(self) {
                // Some conditions change without a log entry, so poll as well.
                let entry = self
                    .cluster
                    .wait_applied(self.cluster.state().read(|state| state.applied()) + 1);
                let _ = tokio::time::timeout(Duration::from_millis(10), entry).await;
            }
        };
        let deadline = Duration::from_secs(20);
        let result = tokio::time::timeout(deadline, poll).await;
        assert!(
            result.is_ok(),
            "{description}: timed out after {deadline:?}"
        );
    }

    pub(crate) async fn commit(&self, class: ProposalClass, event: LogEvent) -> Outcome {
        let mut results = self.cluster.propose(class, vec![event]).await;
        results.pop().unwrap().unwrap().outcome
    }

    /// Submits a task that is due now.
    pub(crate) async fn submit(&self, id: &str) -> Task {
        let spec = Spec {
            target: Target::Http(Http {
                url: "http://127.0.0.1:9/".into(),
                ..Http::default()
            }),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            labels: Default::default(),
            placement: None,
            next: Default::default(),
        };
        let spec = spec.encode();
        let submit = Submit {
            key: Key::new("shop", id).unwrap(),
            when: When::Now,
            digest: Spec::digest(&spec, When::Now),
            spec,
            by: "test".into(),
        };
        match self.commit(ProposalClass::Submit, submit.into()).await {
            Outcome::Task { task, .. } => *task,
            other => panic!("{other:?}"),
        }
    }

    /// Commits a successful outcome for the task's current attempt.
    pub(crate) async fn complete(&self, id: &str) {
        let task = self.task(id).unwrap();
        let done = Done {
            seq: task.seq,
            fence: task.fence,
            node: 1,
            end: AttemptEnd::default(),
        };
        assert_eq!(
            self.commit(ProposalClass::Outcome, done.into()).await,
            Outcome::Folded
        );
    }

    pub(crate) fn task(&self, id: &str) -> Option<Task> {
        let key = Key::new("shop", id).unwrap();
        self.cluster.state().read(|state| state.task(&key)).unwrap()
    }

    /// Returns the `Redispatched` entries of the task's history.
    pub(crate) fn redispatches(&self, id: &str) -> Vec<Row> {
        let key = Key::new("shop", id).unwrap();
        let rows = self
            .cluster
            .state()
            .read(|state| state.task_with_history(&key))
            .unwrap();
        let mut rows = rows.unwrap().1;
        rows.retain(|row| row.kind == RowKind::Redispatched);
        rows
    }

    pub(crate) fn applied(&self) -> u64 {
        self.cluster.state().read(|state| state.applied())
    }

    pub(crate) async fn stop(self) {
        drop(self.cluster);
        self.running.stop().await;
    }
}

/// Returns settings under which the watchdog and retention run only on demand.
pub(crate) fn manual_only() -> (Watch, Retention) {
    let hour = Span::hours(1);
    let watchdog = Watch {
        period: hour,
        after: Span::ZERO,
    };
    let retention = Retention {
        finished: hour,
        dead: hour,
        marks: hour,
        failures_only: false,
        period: hour,
        history: hour,
        history_bytes: 1 << 30,
    };
    (watchdog, retention)
}
