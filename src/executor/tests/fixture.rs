//! Test fixture for the executor: a manual clock, an in-memory state and a scripted delivery.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc};

use crate::executor::*;
use crate::model::*;
pub use crate::raft::ExecutorHooks;
use crate::state::{Dispatch, OpenAttempt};
pub use horolog_test_support::deadline;

pub const NODE: NodeId = 7;
/// Initial time of the manual clock. Far from zero, so that the clock can go backwards.
pub const START: Time = Time(1_000_000);

/// A clock that moves only when a test moves it.
pub struct ManualClock {
    wall_us: AtomicU64,
    steady_us: AtomicU64,
}

impl ManualClock {
    pub fn new() -> Arc<ManualClock> {
        Arc::new(ManualClock {
            wall_us: AtomicU64::new(START.0 * 1000),
            steady_us: AtomicU64::new(3_600_000_000),
        })
    }
    pub fn set_wall_us(&self, us: u64) {
        self.wall_us.store(us, SeqCst);
    }
    pub fn advance(&self, by: Duration) {
        self.steady_us.fetch_add(by.as_micros() as u64, SeqCst);
    }
}

impl Clock for ManualClock {
    fn wall(&self) -> Time {
        Time(self.wall_us() / 1000)
    }
    fn wall_us(&self) -> u64 {
        self.wall_us.load(SeqCst)
    }
    fn steady(&self) -> Duration {
        Duration::from_micros(self.steady_us.load(SeqCst))
    }
}

/// The system clock.
pub struct RealClock(pub Instant);

impl Clock for RealClock {
    fn wall(&self) -> Time {
        Time(self.wall_us() / 1000)
    }
    fn wall_us(&self) -> u64 {
        SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap()
            .as_micros() as u64
    }
    fn steady(&self) -> Duration {
        self.0.elapsed()
    }
}

/// A stand-in for the replicated state machine. It only holds the unfinished attempts.
#[derive(Default)]
pub struct FakeState {
    open: Mutex<BTreeMap<(Time, Seq), Dispatch>>,
    index: Mutex<HashMap<(Seq, Fence), Time>>,
}

pub fn fence(epoch: u32, attempt: u32) -> Fence {
    Fence {
        epoch: Epoch(epoch),
        attempt,
    }
}

pub fn spec(url: &str) -> Spec {
    Spec {
        target: Target::Http(Http {
            url: url.into(),
            ..Http::default()
        }),
        retry: None,
        accept_timeout: None,
        expires_at: None,
        labels: BTreeMap::new(),
        placement: None,
        next: Default::default(),
    }
}

impl FakeState {
    /// Adds an attempt that is due at `at` to the fake state, and returns the notification to pass
    /// to the executor.
    pub fn trigger(&self, seq: u64, fence: Fence, at: Time, spec: &Spec) -> Change {
        let seq = Seq(seq);
        let dispatch = Dispatch {
            work: 0,
            failures: 0,
            done_on_202: false,
            seq,
            fence,
            key: Key::new("shop", &format!("order-{}", seq.0)).unwrap(),
            spec: spec.encode(),
            due: at,
            at,
            tries: 0,
            may_expire: fence.attempt == 1,
            endpoint: None,
            outdated: false,
            level: crate::model::Level::NEWEST,
            group: None,
        };
        self.open.lock().unwrap().insert((at, seq), dispatch);
        self.index.lock().unwrap().insert((seq, fence), at);
        Change::Triggered {
            seq,
            fence,
            at,
            owner: NODE,
            hash: seq.0,
        }
    }

    /// Ends an attempt in the fake state, and returns the notification to pass to the executor.
    pub fn close(&self, seq: Seq, fence: Fence) -> Change {
        let at = self.index.lock().unwrap().remove(&(seq, fence));
        if let Some(at) = at {
            self.open.lock().unwrap().remove(&(at, seq));
        }
        Change::Closed { seq, fence }
    }

    pub fn open_seqs(&self) -> Vec<u64> {
        let open = self.open.lock().unwrap();
        open.keys().map(|(_, seq)| seq.0).collect()
    }

    pub fn source(self: &Arc<Self>) -> StateReader {
        let a = self.clone();
        let b = self.clone();
        StateReader {
            dispatch: Box::new(move |ids| {
                let open = a.open.lock().unwrap();
                let index = a.index.lock().unwrap();
                let find = |id: &(Seq, Fence)| open.get(&(*index.get(id)?, id.0)).cloned();
                ids.iter().map(find).collect()
            }),
            open_after: Box::new(move |after, limit| {
                let open = b.open.lock().unwrap();
                let is_after = |position: &(Time, Seq)| after.is_none_or(|after| *position > after);
                open.iter()
                    .filter(|(position, _)| is_after(position))
                    .take(limit)
                    .map(|((at, seq), dispatch)| OpenAttempt {
                        at: *at,
                        seq: *seq,
                        fence: dispatch.fence,
                        hash: seq.0,
                    })
                    .collect()
            }),
        }
    }
}

/// A scripted delivery that normally responds 200 immediately. A URL containing `slow` waits for
/// `gate`, one containing `short` first fails with resource exhaustion, and one containing `defect`
/// panics.
pub struct FakeDelivery {
    pub calls: Mutex<Vec<(DeliveryRequest, u64)>>,
    pub gate: Arc<Semaphore>,
    pub in_flight: Arc<AtomicUsize>,
    pub max_in_flight: Arc<AtomicUsize>,
    clock: Arc<dyn Clock>,
}

impl FakeDelivery {
    pub fn started(&self) -> Vec<u64> {
        self.calls
            .lock()
            .unwrap()
            .iter()
            .map(|(call, _)| call.seq.0)
            .collect()
    }
}

impl Delivery for FakeDelivery {
    fn deliver(&self, call: DeliveryRequest) -> BoxFuture<'static, DeliveryResult> {
        let succeeds = !call.http.url.contains("defect");
        let slow = call.http.url.contains("slow");
        let short = call.http.url.contains("short") && !self.started().contains(&call.seq.0);
        self.calls
            .lock()
            .unwrap()
            .push((call, self.clock.wall_us()));
        let gate = self.gate.clone();
        let in_flight = self.in_flight.clone();
        let max_in_flight = self.max_in_flight.clone();
        Box::pin(async move {
            assert!(succeeds, "deliberate panic");
            max_in_flight.fetch_max(in_flight.fetch_add(1, SeqCst) + 1, SeqCst);
            if slow {
                gate.acquire().await.unwrap().forget();
            }
            tokio::task::yield_now().await;
            in_flight.fetch_sub(1, SeqCst);
            if short {
                DeliveryResult::failed(FailureKind::ResourceExhausted, "too many open files")
            } else {
                DeliveryResult::status(200)
            }
        })
    }
}

/// An executor with its fake clock, state and delivery.
pub struct ExecutorFixture {
    pub clock: Arc<ManualClock>,
    pub state: Arc<FakeState>,
    pub delivery: Arc<FakeDelivery>,
    pub executor: Executor,
    pub outcomes: mpsc::Receiver<LogEvent>,
}

pub fn settings() -> Settings {
    Settings::new(NODE, Guard::open())
}

/// The length of the dispatch lease that [`ExecutorFixture::renew`] grants.
pub const LEASE: Duration = Duration::from_millis(1_500);

impl ExecutorFixture {
    /// Creates a fixture whose executor has just heard from a leader, and so may start attempts.
    pub fn new(settings: Settings) -> ExecutorFixture {
        let fixture = ExecutorFixture::unleased(settings);
        fixture.renew();
        fixture
    }

    /// Returns the number of attempts in memory that wait for their due time or a permit.
    pub fn waiting(&self) -> usize {
        self.executor.context.lock().waiting()
    }

    /// Returns the number of attempts that wait for a permit.
    pub fn queued(&self) -> usize {
        self.executor.context.lock().flows.queued()
    }

    pub fn unleased(settings: Settings) -> ExecutorFixture {
        let clock = ManualClock::new();
        let state = Arc::new(FakeState::default());
        let delivery = Arc::new(FakeDelivery {
            calls: Mutex::default(),
            gate: Arc::new(Semaphore::new(0)),
            in_flight: Arc::default(),
            max_in_flight: Arc::default(),
            clock: clock.clone(),
        });
        let (sender, outcomes) = mpsc::channel(64);
        let executor = Executor::start(
            settings,
            clock.clone(),
            state.source(),
            delivery.clone(),
            sender,
        );
        // Report a shard assignment with epoch 0, so that the executor skips no attempts. It would
        // treat attempts from epochs before its first assignment as left over from before a
        // restart.
        executor.on_changes(&[Change::Assigned {
            node: NODE,
            boot: 1,
            epoch: Epoch(0),
        }]);
        ExecutorFixture {
            clock,
            state,
            delivery,
            executor,
            outcomes,
        }
    }

    pub fn renew(&self) {
        self.executor.renew_lease(self.clock.steady() + LEASE);
    }

    /// Hands the executor an attempt to call `url` at time `at`, with fencing token (epoch 1,
    /// attempt 1).
    pub fn trigger(&self, seq: u64, at: Time, url: &str) {
        let change = self.state.trigger(seq, fence(1, 1), at, &spec(url));
        self.executor.on_changes(&[change]);
    }

    pub fn close(&self, seq: u64) {
        let change = self.state.close(Seq(seq), fence(1, 1));
        self.executor.on_changes(&[change]);
    }

    /// Sets the wall clock and wakes the timer thread, which would otherwise take up to a second to
    /// notice.
    pub fn set_wall(&self, to: Time) {
        self.set_wall_us(to.0 * 1000);
    }

    pub fn set_wall_us(&self, to: u64) {
        self.clock.set_wall_us(to);
        // Take the lock so that the wake-up below is not lost. The timer thread is then either
        // already asleep, or will read the new time before it sleeps.
        drop(self.executor.context.lock());
        self.executor.context.timer.wake();
    }

    /// Waits until exactly these attempts have started, in any order.
    pub async fn expect_started(&self, mut seqs: Vec<u64>) {
        seqs.sort_unstable();
        let sorted = || {
            let mut started = self.delivery.started();
            started.sort_unstable();
            started
        };
        until(|| sorted().len() >= seqs.len()).await;
        assert_eq!(sorted(), seqs);
    }

    /// Returns the next outcome event, and tells the executor that the attempt has ended, as the
    /// state machine would.
    pub async fn outcome(&mut self) -> LogEvent {
        let event = tokio::time::timeout(deadline(), self.outcomes.recv());
        let event = event
            .await
            .expect("an outcome in time")
            .expect("an open channel");
        let ended = match &event {
            LogEvent::Done(e) => Some((e.seq, e.fence)),
            LogEvent::Failed(e) => Some((e.seq, e.fence)),
            LogEvent::Accepted(e) => Some((e.seq, e.fence)),
            _ => None,
        };
        if let Some((seq, fence)) = ended {
            let change = self.state.close(seq, fence);
            self.executor.on_changes(&[change]);
        }
        event
    }

    /// Waits until every attempt due so far has started, by adding one more attempt and waiting for
    /// it, like [`ExecutorFixture::settle`]. The extra attempt runs on this node even if attempts
    /// go to other nodes by default.
    pub async fn settle_locally(&self, seq: u64) {
        let mut spec = spec("http://settle/");
        spec.placement = Some(Placement::Owner);
        let at = self.clock.wall();
        let change = self.state.trigger(seq, fence(1, 1), at, &spec);
        self.executor.on_changes(&[change]);
        until(|| self.delivery.started().contains(&seq)).await;
    }

    /// Waits until every attempt due so far has started. To do so, it adds an attempt that is due
    /// now, for a separate target, and waits for that one, which starts after all earlier ones.
    pub async fn settle(&self, seq: u64) {
        let at = self.clock.wall();
        self.trigger(seq, at, "http://settle/");
        until(|| self.delivery.started().contains(&seq)).await;
    }
}

/// Polls `condition` until it holds, and panics at the test deadline.
pub async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + deadline();
    while !condition() {
        assert!(Instant::now() < deadline, "the condition did not come true");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

pub const STOP_GRACE: Duration = Duration::from_secs(5);
