//! Tests of the rounds, with a runner that the test controls, and of a running node.

use futures::FutureExt;
use std::pin::pin;

use super::concurrency::THREADS_MAX;
use super::*;
use crate::model::{
    Cancel, FlowAction, Http, Key, Level, LogBatch, Raise, Seq, Span, Spec, Stage, Submit, Target,
    TriggerFlows, When,
};
use crate::raft::common::runner::TokioRunner;
use crate::raft::{Cadence, MaintenanceJob, ProposalClass, Retention};
use crate::state::MemoryStore;
use crate::test_node::{TestNode, manual_only};

/// Holds work until the test runs it.
#[derive(Default)]
struct ManualRunner(Mutex<Vec<Box<dyn FnOnce() + Send>>>);

impl BlockingRunner for ManualRunner {
    fn run(&self, _: &'static str, work: Box<dyn FnOnce() + Send>) {
        self.0.lock().push(work);
    }
}

impl ManualRunner {
    /// Runs all work that waits, and returns how much that was.
    fn run_all(&self) -> usize {
        let work = std::mem::take(&mut *self.0.lock());
        work.into_iter().map(|work| work()).count()
    }
}

fn key(n: u64) -> Key {
    Key::new("shop", &n.to_string()).unwrap()
}

fn submit(n: u64, when: When) -> Submit {
    let spec = Spec {
        target: Target::Http(Http {
            url: "http://shop.example/".into(),
            ..Http::default()
        }),
        retry: None,
        accept_timeout: None,
        expires_at: None,
        labels: Default::default(),
        placement: None,
        next: Default::default(),
    };
    Submit {
        key: key(n),
        when,
        spec: spec.encode(),
        digest: [0; 16],
        by: "test".into(),
    }
}

/// Returns a state whose `count` tasks are due at 5,000 and only in the store.
fn stored(count: u64, spec: Option<Arc<[u8]>>) -> SharedState {
    let mut state = State::new(Box::new(MemoryStore::default()));
    let level = Level::NEWEST;
    let mut events = vec![Raise { level }.into()];
    for n in 0..count {
        let submit = submit(n, When::At(Time(5_000)));
        let spec = spec.clone().unwrap_or(submit.spec);
        events.push(Submit { spec, ..submit }.into());
    }
    let batch = LogBatch {
        stamp: Time(1_000),
        now: Time(1_000),
        events,
    };
    state.prepare(&batch).unwrap();
    state.apply(1, batch, &mut Vec::new());
    state.checkpoint_and_evict(|_| true);
    SharedState::new(state)
}

fn trigger(count: u64) -> Vec<LogEvent> {
    let trigger = TriggerFlows {
        until: Time(5_000),
        max_timeouts: 0,
        tasks: (1..=count).map(|n| (Seq(n), FlowAction::Trigger)).collect(),
    };
    vec![trigger.into()]
}

fn missing(state: &SharedState, events: &[LogEvent]) -> usize {
    state.read(|state| state.missing_records(events).len())
}

#[tokio::test(start_paused = true)]
async fn entry_is_read_in_rounds_that_outlast_a_checkpoint() {
    let count = (ROUND_RECORDS_MAX + THREAD_RECORDS_MIN) as u64;
    let state = stored(count, None);
    let runner = ManualRunner::default();
    let preloader = Preloader {
        control: &PreloadControl::default(),
        state: &state,
        runner: &runner,
    };
    let events = trigger(count);
    let mut load = pin!(tokio::task::coop::unconstrained(
        preloader.load_for(&events)
    ));
    assert!((&mut load).now_or_never().is_none());
    assert_eq!(runner.run_all(), THREADS_MAX);
    state
        .write(|state| state.checkpoint_now(Vec::new()))
        .unwrap();
    assert!((&mut load).now_or_never().is_none());
    assert_eq!(missing(&state, &events), count as usize);
    assert!(runner.run_all() < THREADS_MAX, "the reads were fast");
    assert!((&mut load).now_or_never().is_none());
    assert_eq!(runner.run_all(), 1);
    load.await.unwrap();
    assert_eq!(missing(&state, &events), 0);
}

#[tokio::test(start_paused = true)]
async fn hung_disk_blocks_one_round_and_delays_an_entry_until_the_deadline() {
    let state = stored(1, None);
    let runner = ManualRunner::default();
    let preloader = Preloader {
        control: &PreloadControl::default(),
        state: &state,
        runner: &runner,
    };
    let started = Instant::now();
    preloader.load_for(&trigger(1)).await.unwrap();
    preloader.load_for(&trigger(1)).await.unwrap();
    preloader.load_for(&trigger(0)).await.unwrap();
    assert_eq!(started.elapsed(), 2 * PRELOAD_TIMEOUT);
    assert_eq!(runner.run_all(), 1);
}

#[tokio::test(start_paused = true)]
async fn slow_reads_end_their_round_early() {
    let state = stored(3, None);
    let names = state.read(|state| state.missing_records(&trigger(3)));
    let preload = state.read(|state| state.begin_preload(names));
    let started = Instant::now();
    tokio::time::advance(ROUND_TIME_MAX).await;
    let (result, _) = read_for_a_while(preload, started, usize::MAX).unwrap();
    assert_eq!(state.write(|state| state.finish_preload(result)).len(), 2);
}

#[tokio::test]
async fn only_reading_ahead_stops_at_the_memory_limit() {
    const TASKS: u64 = 80;
    let mut large = Spec::decode(&submit(0, When::Now).spec).unwrap();
    large.labels.insert("padding".into(), "x".repeat(1 << 20));
    let state = stored(TASKS, Some(large.encode()));
    let preloader = Preloader {
        control: &PreloadControl::default(),
        state: &state,
        runner: &TokioRunner,
    };
    preloader.load_due(Time(5_000)).await.unwrap();
    assert_eq!(state.read(State::preload_room), 0);
    let loaded = TASKS as usize - missing(&state, &trigger(TASKS));
    assert!(loaded <= 32 + THREADS_MAX, "{loaded} MiB");
    preloader.load_for(&trigger(TASKS)).await.unwrap();
    assert_eq!(missing(&state, &trigger(TASKS)), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_cancels_purges_and_triggers_without_reading_records_under_the_lock() {
    let (watchdog, retention) = manual_only();
    let retention = Retention {
        finished: Span::ZERO,
        ..retention
    };
    let node = TestNode::start(watchdog, retention, Cadence::default()).await;
    // The second checkpoint evicts what the first has written.
    let evict = async || {
        for _ in 0..2 {
            let event = Raise {
                level: Level::NEWEST,
            }
            .into();
            node.commit(ProposalClass::Cancel, event).await;
            let checkpoint = node.cluster.run_job(MaintenanceJob::Checkpoint);
            checkpoint.await.unwrap();
        }
    };
    for (n, delay) in [(0, Span::hours(1)), (1, Span::seconds(3))] {
        let event = submit(n, When::After(delay)).into();
        node.commit(ProposalClass::Submit, event).await;
    }
    evict().await;
    let cancel = Cancel {
        key: key(0),
        if_match: None,
        withdrawn: None,
        by: "test".into(),
    };
    node.commit(ProposalClass::Cancel, cancel.into()).await;
    evict().await;
    node.cluster.run_job(MaintenanceJob::Retire).await.unwrap();
    assert!(node.task("0").is_none());
    let is_triggered = |node: &TestNode| node.task("1").unwrap().stage == Stage::Triggered;
    node.wait_until("the task is triggered", is_triggered).await;
    let misses = |state: &State| state.table.preloaded.misses;
    assert_eq!(node.cluster.state().read(misses), 0);
    node.stop().await;
}
