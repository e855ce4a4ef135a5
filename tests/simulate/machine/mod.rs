//! A simulated machine: its clocks, its disks, and the node process that may run on it.
//!
//! A process is a separate single-threaded tokio runtime with a paused clock. Each tick advances it
//! by one millisecond. Killing the process drops the runtime, which cancels all its tasks at their
//! current await points.

mod api_client;
mod clock;
mod log_writer;
mod missing_files;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use axum::Router;
use horolog::api::{self, ApiSettings, ApiState};
use horolog::executor::{BreakerSettings, Guard, Settings, TimerMode};
use horolog::feed::{Feed, Keep};
use horolog::log::Identity;
use horolog::model::{Clock, Level, Span};
use horolog::node::Part;
use horolog::raft::{
    BlockingRunner, Cadence, Cluster, Origin, RaftOptions, Retention, ScrubPace, TimingProfile,
    Watch, Watermark, WeakCluster,
};
use horolog::rng::SplitMix64;
use tokio::runtime::{Builder, RngSeed, Runtime};
use tokio::time::Instant;

use crate::disk::{Disks, LogArchive, Termination};
use crate::network::SimNetwork;
use crate::webhook_sink::{RouteFault, Sink};

pub use api_client::{ApiResponse, exchange, exchange_bytes};
use clock::MachineClock;
pub use clock::TrueTime;
pub use missing_files::LostFiles;

/// The wall-clock time at which every simulation starts, in microseconds since the Unix epoch.
pub const EPOCH_US: u64 = 1_800_000_000_000_000;

/// The settings and simulated environment that all machines of a run share.
#[derive(Clone)]
pub struct SimContext {
    pub nodes: u64,
    pub timing: TimingProfile,
    pub cadence: Cadence,
    pub scrub: ScrubPace,
    pub retention: Retention,
    pub true_time: TrueTime,
    pub network: SimNetwork,
    pub sink: Sink,
    pub dir: PathBuf,
    /// Whether fsync on the log does nothing.
    pub ignore_fsync: bool,
}

/// Returns a retention that keeps finished tasks and the marks of ids for `span`.
pub fn uniform_retention(span: Span) -> Retention {
    Retention {
        finished: span,
        dead: span,
        marks: span,
        failures_only: false,
        period: Span::seconds(5),
        history: Span::hours(1),
        history_bytes: 1 << 30,
    }
}

/// Where to simulate a power failure: after `operations` disk operations within a write of kind
/// `step`, such as a log append or a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    pub step: &'static str,
    pub operations: u64,
}

/// Upper bound on how far a machine's clock lags the true time without a clock fault.
pub const MAX_CLOCK_LAG_US: u64 = 20_000;

/// State shared by a machine and its process.
pub struct MachineState {
    context: SimContext,
    id: u64,
    offset_us: AtomicI64,
    /// Blocking operations do not complete before this time.
    stalled_until_us: AtomicU64,
    /// Added to the duration of every sync.
    sync_delay_us: AtomicU64,
    disk_full: AtomicBool,
    rng: Mutex<SplitMix64>,
    armed: Mutex<Option<CrashPoint>>,
    /// The kind of disk write, such as `append` or `checkpoint`, that the last simulated power
    /// failure interrupted.
    crashed_step: Mutex<Option<&'static str>>,
    /// How many times each kind of disk write, such as `append` or `checkpoint`, has started.
    pub steps: Mutex<std::collections::BTreeMap<&'static str, u64>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MachineState {
    /// Returns the node's directory on the real file system. It holds the files that are not
    /// simulated: the node's identity and its change feed.
    pub fn dir(&self) -> PathBuf {
        self.context.dir.join(format!("node-{}", self.id))
    }

    /// Returns a random duration for a blocking operation, plus any remaining stall. It is below
    /// `typical_us`, except for 1% of outliers up to 20 times that.
    fn blocking_delay(&self, typical_us: u64) -> Duration {
        let stalled = self.stalled_until_us.load(Ordering::Relaxed);
        let stalled = stalled.saturating_sub(self.context.true_time.us());
        let mut rng = lock(&self.rng);
        let latency = match rng.below(100) {
            0 => rng.below(typical_us * 20),
            _ => rng.below(typical_us),
        };
        Duration::from_micros(stalled + latency)
    }

    /// Waits for as long as a sync takes beyond its usual duration.
    async fn wait_for_slow_sync(&self) {
        let delay_us = self.sync_delay_us.load(Ordering::Relaxed);
        if delay_us > 0 {
            #[allow(clippy::disallowed_methods)] // Simulates a slow disk.
            tokio::time::sleep(Duration::from_micros(delay_us)).await;
        }
    }

    /// Returns and clears the kind of durable write during which an injected power failure
    /// occurred.
    pub fn take_crashed_step(&self) -> Option<&'static str> {
        lock(&self.crashed_step).take()
    }

    /// Counts the start of the durable write `step`. If a power failure is planned for it, sets the
    /// disks to fail.
    fn begin_step(&self, step: &'static str, disks: &Disks) {
        *lock(&self.steps).entry(step).or_default() += 1;
        let mut armed = lock(&self.armed);
        if let Some(point) = armed.take_if(|point| point.step == step) {
            disks
                .all()
                .iter()
                .for_each(|disk| disk.power_off_after(point.operations));
            disks.folder.arm(point.operations);
            *lock(&self.crashed_step) = Some(step);
        }
    }
}

/// The kinds of durable write during which a power failure can be injected.
pub const STEPS: [&str; 6] = [
    "append",
    "vote",
    "truncate",
    "purge",
    "writing a checkpoint",
    "installing a snapshot",
];

/// Runs blocking work as a task after a random delay, instead of on a thread.
struct DelayedRunner(Arc<MachineState>, Arc<Disks>);

impl BlockingRunner for DelayedRunner {
    fn run(&self, step: &'static str, work: Box<dyn FnOnce() + Send>) {
        let shared = self.0.clone();
        let disks = self.1.clone();
        tokio::spawn(async move {
            #[allow(clippy::disallowed_methods)] // Simulates the duration of the work.
            tokio::time::sleep(shared.blocking_delay(5_000)).await;
            if STEPS.contains(&step) {
                shared.wait_for_space().await;
                shared.wait_for_slow_sync().await;
            }
            shared.begin_step(step, &disks);
            work();
        });
    }
}

/// The handles through which the simulator observes and controls a process.
#[derive(Default)]
pub struct ProcessHandles {
    pub part: Mutex<Option<Part>>,
    pub router: OnceLock<Router>,
    /// A weak handle, which does not keep the node alive.
    pub cluster: OnceLock<WeakCluster>,
    /// The node's fatal error. It has its own `Arc`, because a node that held the whole
    /// `ProcessHandles` would form a reference cycle.
    pub fault: Arc<Mutex<Option<String>>>,
    /// Whether a graceful shutdown has completed.
    pub stopped: Mutex<bool>,
}

/// A running node process.
pub struct Process {
    runtime: Runtime,
    origin: Instant,
    /// The simulated time that corresponds to zero on the process's tokio clock: when the runtime
    /// started, plus any time that was since skipped or spent suspended.
    origin_us: u64,
    pub handles: Arc<ProcessHandles>,
    pub disks: Arc<Disks>,
}

/// A simulated machine that runs at most one node process at a time.
pub struct Machine {
    pub id: u64,
    pub shared: Arc<MachineState>,
    pub archive: Arc<LogArchive>,
    /// The disks, while no process is running.
    disks: Option<Disks>,
    intact: Option<missing_files::IntactCopy>,
    pub process: Option<Process>,
    /// The end of the current pause, and whether the machine is suspended (`true`) or only the
    /// process is stopped (`false`).
    paused: Option<(u64, bool)>,
    incarnation: u128,
    rng: SplitMix64,
}

impl Machine {
    pub fn new(context: &SimContext, id: u64, mut rng: SplitMix64) -> Machine {
        let shared = MachineState {
            context: context.clone(),
            id,
            offset_us: AtomicI64::new(-(rng.below(MAX_CLOCK_LAG_US) as i64)),
            stalled_until_us: AtomicU64::new(0),
            rng: Mutex::new(SplitMix64::new(rng.next_u64())),
            sync_delay_us: AtomicU64::new(0),
            disk_full: AtomicBool::new(false),
            armed: Mutex::new(None),
            crashed_step: Mutex::new(None),
            steps: Mutex::default(),
        };
        Machine {
            id,
            shared: Arc::new(shared),
            archive: Arc::default(),
            disks: Some(Disks::new()),
            intact: None,
            process: None,
            paused: None,
            incarnation: u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()),
            rng,
        }
    }

    /// Starts a process. If start-up fails, the error appears in `ProcessHandles::fault`.
    pub fn start(&mut self) {
        let Some(disks) = self.disks.take() else {
            return;
        };
        let seed = RngSeed::from_bytes(&self.rng.next_u64().to_le_bytes());
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(seed)
            .build()
            .expect("a runtime starts");
        let handles = Arc::new(ProcessHandles::default());
        let disks = Arc::new(disks);
        let origin = runtime.block_on(async { Instant::now() });
        let node = run_node(
            self.shared.clone(),
            self.archive.clone(),
            handles.clone(),
            disks.clone(),
            self.incarnation,
        );
        let task_handles = handles.clone();
        runtime.spawn(async move {
            if let Err(error) = node.await {
                *lock(&task_handles.fault) = Some(format!("failed to start: {error:#}"));
            }
        });
        self.process = Some(Process {
            runtime,
            origin,
            origin_us: self.shared.context.true_time.us(),
            handles,
            disks,
        });
    }

    /// Terminates the process, if one is running.
    pub fn terminate(&mut self, how: Termination) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.paused = None;
        lock(&self.shared.armed).take();
        self.shared.stalled_until_us.store(0, Ordering::Relaxed);
        // Copy the disks' surviving contents before dropping the process, so that writes made by
        // its destructors are lost, as in a real crash.
        self.disks = Some(process.disks.after_crash(how, &mut self.rng));
        self.shared
            .context
            .network
            .disconnect(self.id, how == Termination::Killed);
        self.shared.context.sink.node_terminated(self.id);
        let cluster = process.handles.cluster.get().cloned();
        drop(process);
        let leaked = cluster.and_then(|cluster| cluster.upgrade());
        assert!(
            leaked.is_none(),
            "a terminated node must not leak its cluster handle"
        );
    }

    /// Advances the process to the current true time, unless it is paused.
    pub fn tick(&mut self) {
        let now_us = self.shared.context.true_time.us();
        if self.paused.is_some_and(|(until, _)| now_us < until) {
            return;
        }
        let slept = self.paused.take();
        let Some(process) = &mut self.process else {
            return;
        };
        let mut jump = Duration::ZERO;
        if let Some((_, suspended)) = slept {
            let elapsed = process.runtime.block_on(async { Instant::now() }) - process.origin;
            let missed = now_us - process.origin_us - elapsed.as_micros() as u64;
            if suspended {
                process.origin_us += missed;
            } else {
                jump = Duration::from_micros(missed.saturating_sub(1_000));
            }
        }
        let until = process.origin + Duration::from_micros(now_us - process.origin_us);
        process.runtime.block_on(async {
            if !jump.is_zero() {
                // Fire all timers that expired during the pause.
                tokio::time::advance(jump).await;
            }
            tokio::time::sleep_until(until).await;
        });
        if self.is_up() {
            self.intact = None;
        }
    }

    /// Leaves `us` of the true time out of the process's timers. See [`TrueTime::skip`].
    pub fn skip(&mut self, us: u64) {
        if let Some(process) = &mut self.process {
            process.origin_us += us;
        }
    }

    pub fn is_up(&self) -> bool {
        self.router().is_some()
    }

    pub fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    pub fn router(&self) -> Option<&Router> {
        self.process.as_ref()?.handles.router.get()
    }

    /// Pauses the process until `until_us`. If `suspended`, the runtime's timers stop too, as in a
    /// system suspend; the node's wall and monotonic clocks keep running.
    pub fn pause_until(&mut self, until_us: u64, suspended: bool) {
        self.paused = Some((until_us, suspended));
    }

    /// Sets the offset of the wall clock from the true time.
    pub fn set_offset(&self, us: i64) {
        self.shared.offset_us.store(us, Ordering::Relaxed);
    }

    /// Prevents blocking operations from completing before `until_us`.
    pub fn stall(&self, until_us: u64) {
        self.shared
            .stalled_until_us
            .store(until_us, Ordering::Relaxed);
    }

    pub fn set_sync_delay(&self, us: u64) {
        self.shared.sync_delay_us.store(us, Ordering::Relaxed);
    }

    pub fn set_route_fault(&self, fault: Option<RouteFault>) {
        self.shared.context.sink.set_route_fault(self.id, fault);
    }

    /// Returns the node's cluster handle, if it is running.
    pub fn cluster(&self) -> Option<Cluster> {
        self.process.as_ref()?.handles.cluster.get()?.upgrade()
    }

    pub fn arm(&self, point: CrashPoint) {
        *lock(&self.shared.armed) = Some(point);
    }

    pub fn disarm(&self) {
        lock(&self.shared.armed).take();
    }

    /// Starts a graceful shutdown. `ProcessHandles::stopped` reports its completion.
    pub fn stop(&mut self) {
        let Some(process) = &self.process else { return };
        let handles = process.handles.clone();
        let part = lock(&handles.part).take();
        process.runtime.spawn(async move {
            if let Some(part) = part {
                part.stop().await;
            }
            *lock(&handles.stopped) = true;
        });
    }

    /// Spawns `request` in the process with the node's API router. Does nothing if the node is
    /// down.
    pub fn spawn_request<F: Future<Output = ()> + Send + 'static>(
        &self,
        request: impl FnOnce(Router) -> F,
    ) {
        if let Some((process, router)) = self.process.as_ref().zip(self.router()) {
            process.runtime.spawn(request(router.clone()));
        }
    }
}

/// Starts a node on a simulated machine, in the same way as `Node::start`.
async fn run_node(
    shared: Arc<MachineState>,
    archive: Arc<LogArchive>,
    handles: Arc<ProcessHandles>,
    disks: Arc<Disks>,
    incarnation: u128,
) -> anyhow::Result<()> {
    let context = shared.context.clone();
    let id = shared.id;
    let dir = shared.dir();
    let stored = Identity::load(&dir)?;
    let identity = match stored {
        Some(stored) => Identity {
            boot: stored.boot + 1,
            ..stored
        },
        None => Identity {
            cluster: 0,
            node: id,
            incarnation,
            boot: 1,
        },
    };
    identity.store(&dir)?;
    let clock: Arc<dyn Clock> = Arc::new(MachineClock::new(&shared));
    let log = log_writer::open_log(&shared, &archive, &disks)?;
    let keep = Keep {
        age: Span::hours(24),
        bytes: 1 << 30,
    };
    let feed = Feed::open(&dir.join("feed"), keep)?;
    // Stop the change feed's writer thread, whose timing is not deterministic. Checkpoints still
    // write the feed's files.
    feed.close();
    let list = (1..=context.nodes).map(|id| (id, id.to_string()));
    let fault = handles.fault.clone();
    let options = RaftOptions {
        dir,
        identity,
        log,
        peer_address: id.to_string(),
        http_address: format!("node-{id}"),
        listener: context.network.listen(id),
        network: context.network.dialer_for(id),
        store_dir: disks.folder.clone(),
        runner: Arc::new(DelayedRunner(shared.clone(), disks)),
        secret: Some("simulated".into()),
        origin: Origin::Listed(list.collect()),
        timing: Some(context.timing),
        labels: Default::default(),
        handlers: Default::default(),
        retention: context.retention,
        cadence: context.cadence,
        scrub: context.scrub,
        watchdog: Watch {
            period: Span::seconds(2),
            after: Span::seconds(8),
        },
        app_rate: 0,
        feed: Some(feed),
        level: Level::NEWEST,
        // The free space of the real machine must not affect the simulation.
        disk: Watermark::Bytes(0),
        node_timeout: Duration::from_secs(30),
        clock: clock.clone(),
        fault: Arc::new(move |error| {
            lock(&fault).get_or_insert(error);
        }),
    };
    let settings = Settings {
        timer_mode: TimerMode::Task,
        // Keep the circuit breaker open only briefly. Some simulated targets never recover, and a
        // long wait would outlast the simulation.
        breaker: BreakerSettings {
            open_max: Duration::from_secs(1),
            ..BreakerSettings::default()
        },
        ..Settings::new(id, Guard::open())
    };
    let delivery = Arc::new(context.sink.client_for(id));
    let part = Part::start(options, settings, delivery, &OnceLock::new()).await?;
    // Cannot fail: this is the only place that sets it.
    let _ = handles.cluster.set(part.cluster().downgrade());
    let cluster = OnceLock::from(part.cluster().clone());
    let router = api::router(ApiState {
        shutdown: Default::default(),
        cluster: Arc::new(cluster),
        clock,
        settings: ApiSettings::default(),
        metrics: Arc::default(),
        check_target: Arc::new(|_| Ok(())),
        // Generate ids from the seeded RNG, for determinism. Only manual schedule runs need them,
        // because the workload's submits specify their own ids.
        new_id: Arc::new(move || format!("{:016x}", lock(&shared.rng).next_u64())),
        targets: Arc::new(Vec::new),
        delivery_permits: 4_096,
        tracer: None,
        https: false,
        access_log: None,
        keyring: Arc::default(),
    });
    *lock(&handles.part) = Some(part);
    let _ = handles.router.set(router);
    Ok(())
}
