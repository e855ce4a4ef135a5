//! State shared by all parts of the executor.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::core::Core;
use super::delivery::Delivery;
use super::metrics::Metrics;
use super::remote_nodes::RemoteNodes;
use super::{Settings, StateReader};
use crate::model::{Clock, LogEvent};
use crate::raft::LoopMonitor;

/// Maximum number of attempts looked up per acquisition of the state lock.
pub(super) const LOOKUP_BATCH_SIZE: usize = 256;

/// Wakes the timer loop, whether it runs as a thread or as a task.
#[derive(Default)]
pub(super) struct TimerWaker {
    pub thread: Condvar,
    pub task: Notify,
}

impl TimerWaker {
    pub fn wake(&self) {
        self.thread.notify_one();
        self.task.notify_one();
    }
}

/// The state behind an `Executor` handle.
pub(super) struct ExecutorContext {
    pub settings: Settings,
    pub clock: Arc<dyn Clock>,
    pub source: StateReader,
    pub delivery: Arc<dyn Delivery>,
    pub outcomes: mpsc::Sender<LogEvent>,
    core: Mutex<Core>,
    pub timer: TimerWaker,
    pub runtime: Handle,
    pub deliveries: TaskTracker,
    pub abandon: CancellationToken,
    /// Set once, after the node has joined the cluster.
    pub remote_nodes: OnceLock<Arc<dyn RemoteNodes>>,
    /// A copy of [`RemoteNodes::has_peers`], which is too slow to call for every attempt.
    has_peers: AtomicBool,
    /// Set once, after the node has joined the cluster.
    pub timer_monitor: OnceLock<LoopMonitor>,
    pub attempt_started: Notify,
    pub timer_thread: Mutex<Option<std::thread::JoinHandle<()>>>,
    pub timer_task: Mutex<Option<JoinHandle<()>>>,
    pub reporter: Mutex<Option<JoinHandle<()>>>,
    pub metrics: Metrics,
}

impl ExecutorContext {
    pub fn new(
        settings: Settings,
        clock: Arc<dyn Clock>,
        source: StateReader,
        delivery: Arc<dyn Delivery>,
        outcomes: mpsc::Sender<LogEvent>,
    ) -> ExecutorContext {
        ExecutorContext {
            core: Mutex::new(Core::new(&settings)),
            settings,
            clock,
            source,
            delivery,
            outcomes,
            timer: TimerWaker::default(),
            runtime: Handle::current(),
            deliveries: TaskTracker::new(),
            abandon: CancellationToken::new(),
            remote_nodes: OnceLock::new(),
            has_peers: AtomicBool::new(false),
            timer_monitor: OnceLock::new(),
            attempt_started: Notify::new(),
            timer_thread: Mutex::new(None),
            timer_task: Mutex::new(None),
            reporter: Mutex::new(None),
            metrics: Metrics::default(),
        }
    }

    /// Returns whether the cluster had other nodes at the last renewal of the lease.
    pub fn has_peers(&self) -> bool {
        self.has_peers.load(Ordering::Relaxed)
    }

    pub fn refresh_has_peers(&self) {
        let nodes = self.remote_nodes.get();
        let has_peers = nodes.is_some_and(|nodes| nodes.has_peers());
        self.has_peers.store(has_peers, Ordering::Relaxed);
    }

    pub fn lock(&self) -> MutexGuard<'_, Core> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
