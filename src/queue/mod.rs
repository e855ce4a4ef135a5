//! Worker queues: leasing tasks to workers that long-poll for them.
//!
//! ```text
//! worker ─► any node ─► queue owner: pick tasks within the limits ─► Lease ─► log ─► worker
//!              │             └─ extensions and lease expiry
//!              └──────► log: the outcome
//! ```
//!
//! Ready and leased tasks are replicated state. The *owner* of a queue (`State::queue_owner`) is
//! the node that owns the shard of the queue's name. Only the owner proposes leases, which keeps
//! concurrency and rate limits exact, and the state machine rejects a lease from any other node.
//! Lease deadlines and rate limit buckets live in the owner's memory; a new owner starts both
//! conservatively.
//!
//! * `long_poll.rs`, `owner_client.rs`: requests to the owners, from the node that the worker is
//!   connected to.
//! * `fetch.rs`, `messages.rs`, `owner_handler.rs`: those messages, and their handlers.
//! * `waiting_polls.rs`, `selection.rs`, `rate_limiter.rs`: matching polls with ready tasks,
//!   within the limits in `settings.rs`.
//! * `grant.rs`: committing leases, and why an attempt has only one holder.
//! * `lease_table.rs`, `lease_expiry.rs`: lease deadlines, and why a lease lasts as long as the
//!   worker was promised.
//! * `crowding.rs`: which tasks are offered when not all can be.
//! * `workers.rs`: recently seen and deregistered workers.

mod crowding;
mod fetch;
mod grant;
mod lease_expiry;
mod lease_table;
mod long_poll;
mod messages;
mod owner_client;
mod owner_handler;
mod poll;
mod rate_limiter;
mod selection;
mod settings;
mod tracer;
mod waiting_polls;
mod workers;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::model::{Clock, Fence, NodeId, Seq};
use crate::raft::{Cluster, ControlLoop, WeakCluster};
use crowding::AnnouncedQueues;
use lease_table::LeaseTable;
use rate_limiter::QueueRateLimiter;
use selection::PendingLeases;
use waiting_polls::WaitingPolls;
use workers::Workers;

pub use crate::model::Rate;
pub use fetch::{Fetch, GrantedTask};
pub use grant::release_event;
pub use long_poll::{ClaimedTasks, WorkerDeregistered, fetch};
pub use messages::{ExtensionRequest, OwnedQueueStatus, RecentWorker};
pub use owner_client::{OwnerUnavailable, deregister, extend, owner_status, save_progress};
pub use settings::{
    InvalidQueueSettings, KeyLimits, PerKeyLimits, QueueLimits, QueuePause, QueueSettings, memo_of,
    settings_of,
};
pub use tracer::AttemptTracer;

/// The reason recorded when a leased task is returned to its queue without using up an attempt.
pub const RELEASE_CAUSE: &str = "given back";

/// Delay between retries while there is no leader or a queue is changing owner.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a stopping node waits for lease proposals in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// One attempt of one task.
pub type AttemptId = (Seq, Fence);

/// The queue owner's in-memory state. Lock order: this first, then the replicated state.
#[derive(Default)]
struct OwnerState {
    waiting: WaitingPolls,
    leases: LeaseTable,
    workers: Workers,
    rate_limiter: QueueRateLimiter,
    pending: PendingLeases,
    announced: AnnouncedQueues,
    /// When the last successful read barrier started, on the monotonic clock.
    synced_at: Option<Duration>,
}

struct Inner {
    node: NodeId,
    clock: Arc<dyn Clock>,
    cluster: WeakCluster,
    tracer: Option<Arc<dyn AttemptTracer>>,
    owner_state: Mutex<OwnerState>,
    /// Wakes the loop that matches polls with ready tasks.
    wake: Notify,
    /// The tokio tasks that are committing worker leases and sending the leased tasks to workers.
    /// The `abort` field cancels them.
    grants: TaskTracker,
    abort: CancellationToken,
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, OwnerState> {
        self.owner_state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Linearizable read barrier: waits until everything committed before the call is applied.
    /// Returns the monotonic time at which the call began.
    async fn sync(&self, cluster: &Cluster) -> Option<Duration> {
        let started = Some(self.clock.steady());
        cluster.barrier().await.ok()?;
        let mut owner_state = self.lock();
        owner_state.synced_at = owner_state.synced_at.max(started);
        started
    }

    /// Waits for the worker leases that are still being committed and delivered, and writes
    /// workers' buffered progress reports to the Raft log, so that a graceful shutdown loses
    /// neither.
    async fn drain(&self) {
        self.lock().waiting.close();
        self.grants.close();
        self.grants.wait().await;
        if let Some(cluster) = self.cluster.upgrade() {
            let reports = self.lock().leases.all_progress();
            self.store_progress(&cluster, reports).await;
        }
    }
}

/// Registers this node as a queue owner. The returned future serves its queues until `stop`.
pub fn start_owner(
    cluster: &Cluster,
    clock: Arc<dyn Clock>,
    tracer: Option<Arc<dyn AttemptTracer>>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let inner = Arc::new(Inner {
        node: cluster.node(),
        clock,
        cluster: cluster.downgrade(),
        tracer,
        owner_state: Mutex::default(),
        wake: Notify::new(),
        grants: TaskTracker::new(),
        abort: CancellationToken::new(),
    });
    let monitor = cluster.loops().watch(ControlLoop::Queue);
    cluster.set_query_handler(Arc::new(owner_handler::OwnerRpcHandler(inner.clone())));
    async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = inner.run_rounds(monitor) => {}
            () = inner.run_expiry() => {}
            () = inner.run_deferrals() => {}
        }
        // Limit the wait, because without a quorum nothing can commit and shutdown would hang. The
        // queue's next owner expires any leases that are left.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, inner.drain()).await;
        inner.abort.cancel();
    }
}

#[allow(clippy::disallowed_methods)] // Retry delays and deadlines have no event to wait for.
async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}
