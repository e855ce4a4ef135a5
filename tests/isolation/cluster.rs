//! Runs a workload on simulated time, through the real state machine, trigger planner and executors.
//!
//! The nodes share one copy of the state, and an event is committed after a fixed delay. Raft, disks
//! and the network between nodes are left to `tests/simulate`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use horolog::executor::{Executor, Guard, RemoteNodes, Settings, StateReader, TimerMode};
use horolog::model::limits::SHARDS_DEFAULT;
use horolog::model::*;
use horolog::raft::{ExecutorHooks, LiveNode, LiveNodes, RemoteAttempt, RemoteResult, seed_rng};
use horolog::state::{MemoryStore, State, TriggerLimits};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::receiver::{Receivers, Request};
use crate::workload::{KeyPolicy, PER_TARGET, Stream, Workload};

/// The wall-clock time at which every run starts.
const START: Time = Time(1_000_000_000_000);
const COMMIT_DELAY: Duration = Duration::from_millis(20);
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(5);
const EVENTS_PER_ENTRY: usize = 1_024;

/// What became of one task.
pub struct TaskReport {
    pub due: u64,
    pub stage: Stage,
    pub requests: Vec<Request>,
    /// How often its node has asked another to deliver it.
    pub offers: u64,
}

impl TaskReport {
    /// Returns how long after its due time the task reached the receiver with success, if ever.
    pub fn lateness(&self) -> u64 {
        let success = self.requests.iter().find(|request| request.succeeded);
        success.map_or(u64::MAX, |request| request.start - self.due)
    }
}

/// Runs a workload, and returns the reports of each stream's tasks. At each of the times in `failovers`, a
/// node that has had no shards takes over all of them.
pub fn run(workload: &Workload, failovers: &[u64], seed: u64) -> Vec<Vec<TaskReport>> {
    seed_rng(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();

    runtime.block_on(async {
        let mut cluster = Cluster::start(workload, failovers.len() as NodeId, seed);
        cluster.submit(workload);

        for (time, node) in failovers.iter().zip(workload.nodes + 1..) {
            cluster.run_until(START.plus(Span(*time))).await;
            cluster.assign((0..SHARDS_DEFAULT).map(Shard).collect(), node);
        }
        cluster.run_until(START.plus(Span(workload.duration))).await;

        let streams = workload.streams.iter().enumerate();
        streams
            .map(|(index, stream)| cluster.report(index, stream))
            .collect()
    })
}

struct SimulatedClock(Instant);

impl Clock for SimulatedClock {
    fn wall(&self) -> Time {
        START.plus(self.steady().into())
    }

    fn wall_us(&self) -> u64 {
        self.wall().0 * 1_000
    }

    fn steady(&self) -> Duration {
        self.0.elapsed()
    }
}

/// How often each task has been sent to another node.
type Offers = Arc<Mutex<BTreeMap<Seq, u64>>>;

struct Peers {
    offers: Offers,
    executors: Weak<Vec<Executor>>,
    /// The node that uses this value.
    node: NodeId,
}

impl RemoteNodes for Peers {
    fn cluster_view(&self) -> LiveNodes {
        let executors = self.executors.upgrade().unwrap_or_default();
        let live = executors.iter().zip(1..).map(|(executor, node)| LiveNode {
            node,
            load: executor.load(),
            ..LiveNode::default()
        });
        LiveNodes {
            leader: Some(1),
            live: live.collect(),
        }
    }

    fn has_peers(&self) -> bool {
        self.executors.upgrade().is_some_and(|all| all.len() > 1)
    }

    fn announce(&self, message: Vec<u8>) -> BoxFuture<'static, ()> {
        let (executors, sender) = (self.executors.upgrade().unwrap_or_default(), self.node);
        Box::pin(async move {
            sleep(ANNOUNCEMENT_DELAY).await;
            for (executor, _) in executors
                .iter()
                .zip(1..)
                .filter(|(_, node)| *node != sender)
            {
                executor.on_announcement(&message).unwrap();
            }
        })
    }

    fn execute_remote(
        &self,
        node: NodeId,
        attempt: RemoteAttempt,
    ) -> BoxFuture<'static, RemoteResult> {
        *self.offers.lock().unwrap().entry(attempt.seq).or_default() += 1;

        let executor = self.executors.upgrade().unwrap()[node as usize - 1].clone();
        Box::pin(async move {
            match executor.remote_attempt(attempt).await {
                Ok(Some(outcome)) => RemoteResult::Finished(outcome),
                Ok(None) => RemoteResult::Lost("the node has stopped".into()),
                Err(rejection) => RemoteResult::Rejected(rejection.to_string()),
            }
        })
    }
}

struct Cluster {
    clock: Arc<SimulatedClock>,
    state: Arc<Mutex<State>>,
    last_index: u64,
    executors: Arc<Vec<Executor>>,
    outcomes: mpsc::Receiver<LogEvent>,
    receivers: Arc<Receivers>,
    offers: Offers,
}

impl Cluster {
    fn start(workload: &Workload, spare_nodes: NodeId, seed: u64) -> Cluster {
        let clock = Arc::new(SimulatedClock(Instant::now()));
        let state = Arc::new(Mutex::new(State::new(Box::new(MemoryStore::default()))));
        let receivers = Arc::new(Receivers::new(&workload.streams, seed));
        let (sender, outcomes) = mpsc::channel(EVENTS_PER_ENTRY);

        let start_executor = |node| {
            let settings = Settings {
                per_target: PER_TARGET as usize,
                timer_mode: TimerMode::Task,
                ..Settings::new(node, Guard::open())
            };
            let reader = state_reader(&state, node);
            Executor::start(
                settings,
                clock.clone(),
                reader,
                receivers.clone(),
                sender.clone(),
            )
        };
        let executors = Arc::new(Vec::from_iter(
            (1..=workload.nodes + spare_nodes).map(start_executor),
        ));
        let offers = Offers::default();
        for (executor, node) in executors.iter().zip(1..) {
            executor.set_remote_nodes(Arc::new(Peers {
                offers: offers.clone(),
                executors: Arc::downgrade(&executors),
                node,
            }));
            executor.renew_lease(Duration::from_millis(2 * workload.duration));
        }

        let mut cluster = Cluster {
            clock,
            state,
            last_index: 0,
            executors,
            outcomes,
            receivers,
            offers,
        };
        for node in 1..=workload.nodes {
            let shards = (0..SHARDS_DEFAULT).map(Shard).skip(node as usize - 1);
            cluster.assign(shards.step_by(workload.nodes as usize).collect(), node);
        }
        let level = Level::NEWEST;
        cluster.apply(vec![Raise { level }.into()]);
        cluster
    }

    fn assign(&mut self, shards: Vec<Shard>, node: NodeId) {
        self.apply(vec![LogEvent::from(Assign {
            shards,
            node,
            boot: 1,
            cause: "start".into(),
            kept: Vec::new(),
        })]);
    }

    fn submit(&mut self, workload: &Workload) {
        if let Some(policy) = workload.endpoint {
            self.apply(vec![endpoint(&workload.streams[0], policy).into()]);
        }
        for (index, stream) in workload.streams.iter().enumerate() {
            let tasks = (0..stream.task_count()).map(|task| submit(index, stream, task).into());
            self.apply(tasks.collect());
        }
    }

    /// Does the leader's work: commits the outcomes of attempts, and triggers the due tasks.
    async fn run_until(&mut self, end: Time) {
        while self.clock.wall() < end {
            let next_trigger = self.state.lock().unwrap().next_trigger_at();
            let idle = next_trigger
                .unwrap_or(end)
                .min(end)
                .since(self.clock.wall());
            let first = timeout(idle.std(), self.outcomes.recv()).await;
            sleep(COMMIT_DELAY).await;

            let mut events = Vec::from_iter(first.ok().flatten());
            events.extend(std::iter::from_fn(|| self.outcomes.try_recv().ok()));
            self.apply(events);

            let limits = TriggerLimits {
                now: self.clock.wall(),
                max: EVENTS_PER_ENTRY,
                throttled: false,
            };
            let trigger = self.state.lock().unwrap().plan_trigger(limits).unwrap();
            self.apply(Vec::from_iter(trigger.map(LogEvent::from)));
        }
    }

    fn apply(&mut self, events: Vec<LogEvent>) {
        if events.is_empty() {
            return;
        }
        let now = self.clock.wall();
        let batch = LogBatch {
            stamp: now,
            now,
            events,
        };
        self.last_index += 1;

        let mut changes = Vec::new();
        let mut state = self.state.lock().unwrap();
        state.prepare(&batch).unwrap();
        for outcome in state.apply(self.last_index, batch, &mut changes) {
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        drop(state);

        for executor in self.executors.iter() {
            executor.on_changes(&changes);
        }
    }

    fn report(&self, index: usize, stream: &Stream) -> Vec<TaskReport> {
        let state = self.state.lock().unwrap();
        let offers = self.offers.lock().unwrap();
        let report = |task| {
            let stored = state.task(&key(index, stream, task)).unwrap().unwrap();
            TaskReport {
                due: stream.due(task),
                stage: stored.stage,
                offers: offers.get(&stored.seq).copied().unwrap_or(0),
                requests: self.receivers.requests(index, task),
            }
        };
        (0..stream.task_count()).map(report).collect()
    }
}

fn state_reader(state: &Arc<Mutex<State>>, node: NodeId) -> StateReader {
    let for_dispatch = state.clone();
    let for_reload = state.clone();
    StateReader {
        dispatch: Box::new(move |ids| {
            let state = for_dispatch.lock().unwrap();
            ids.iter()
                .map(|(seq, fence)| state.dispatch(*seq, *fence).unwrap())
                .collect()
        }),
        open_after: Box::new(move |after, limit| {
            for_reload.lock().unwrap().open_after(node, after, limit)
        }),
    }
}

fn key(index: usize, stream: &Stream, task: u64) -> Key {
    Key::new(&format!("app{}", stream.app), &format!("{index}-{task}")).unwrap()
}

fn origin(stream: &Stream) -> String {
    format!("http://host{}.example", stream.host)
}

fn endpoint(stream: &Stream, policy: KeyPolicy) -> KeepMemo {
    let url = origin(stream);
    let settings = match policy {
        KeyPolicy::RatePerSecond(count) => {
            json!({ "url": url, "per_key": { "label": "key", "rate": format!("{count}/s") } })
        }
        KeyPolicy::Concurrency(count) => {
            json!({ "url": url, "per_key": { "label": "key", "concurrency": count } })
        }
        KeyPolicy::Ordered => json!({ "url": url, "per_key": { "label": "key", "ordered": true } }),
        KeyPolicy::SharedConcurrency(count) => json!({ "url": url, "concurrency": count }),
        KeyPolicy::SharedRatePerSecond(count) => {
            json!({ "url": url, "rate": format!("{count}/s") })
        }
    };
    KeepMemo {
        name: Endpoint::memo_name(&key(0, stream, 0).app, "api").into(),
        if_version: 0,
        text: Some(settings.to_string().into()),
    }
}

fn submit(index: usize, stream: &Stream, task: u64) -> Submit {
    // Segments are hashed to few values, so it takes several to keep the path classes apart.
    let path = stream.path(task);
    let mut url = format!("{}/a{path}/b{path}/c{path}", origin(stream));
    if stream.has_ids {
        url += &format!("/{:06}", stream.key(task));
    } else if stream.has_names {
        url += &format!("/shop{}", stream.key(task));
    }

    let http = Http {
        url,
        timeout: Some(Span(stream.timeout)),
        ..Http::default()
    };
    let retry = Retry {
        attempts: Some(stream.attempts),
        backoff: stream.backoff.clone(),
        ..Retry::default()
    };
    let spec = Spec {
        target: Target::Http(http),
        retry: Some(retry),
        accept_timeout: None,
        expires_at: None,
        labels: [("key".into(), stream.key(task).to_string())].into(),
        placement: None,
        next: Default::default(),
    };

    let when = When::At(START.plus(Span(stream.due(task))));
    let spec = spec.encode();
    Submit {
        key: key(index, stream, task),
        when,
        digest: Spec::digest(&spec, when),
        spec,
        by: "test".into(),
    }
}
