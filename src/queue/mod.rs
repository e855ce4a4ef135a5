//! Worker queues: leasing tasks to workers that poll for them.
//!
//! ```text
//! worker ─► any node ─► queue owner: pick tasks within the limits ─► Lease ─► log ─► worker
//!              │             └─ extensions and lease expiry
//!              └──────► log: the outcome
//! ```
//!
//! Ready and leased tasks are replicated state. The *owner* of a queue (`State::keeper`) is the node that owns
//! the shard of the queue's name. Only the owner proposes leases, which keeps limits exact, and the state
//! machine rejects a lease from any other node. Lease deadlines and rate limit buckets live in the owner's
//! memory; a new owner starts both conservatively.
//!
//! | file | job |
//! |---|---|
//! | `long_poll.rs`, `ask.rs` | requests to the owners, from the node that the worker is connected to |
//! | `questions.rs`, `serve.rs` | those messages, and their handlers |
//! | `rounds.rs`, `turns.rs`, `rates.rs` | matching polls with ready tasks, within the limits in `settings.rs` |
//! | `grant.rs` | committing leases; why an attempt has one holder |
//! | `leases.rs`, `expiry.rs` | lease deadlines; why a lease lasts as long as the worker was told |
//! | `workers.rs` | recently seen and deregistered workers |

mod ask;
mod expiry;
mod grant;
mod leases;
mod long_poll;
mod questions;
mod rates;
mod rounds;
mod serve;
mod settings;
mod turns;
mod workers;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::model::{Clock, Fence, NodeId, Seq};
use crate::raft::{Cluster, WeakCluster};
use leases::LeaseTable;
use rates::Rates;
use rounds::Waiting;
use turns::Pending;
use workers::Workers;

pub use ask::{OwnerUnavailable, extend, leave, look, save_progress};
pub use grant::release_event;
pub use long_poll::{Claimed, Gone, fetch};
pub use questions::{Extended, Fetch, Given, Kept, Seen};
pub use settings::{Hold, KeyLimits, Limits, PerKey, QueueSettings, Rate, memo_of, settings_of};

/// The cause recorded when a lease is released without counting an attempt.
pub const GIVEN_BACK: &str = "given back";

/// Delay between retries while there is no leader or a queue is changing owner.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a stopping node waits for lease proposals in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// One attempt of one task.
pub type AttemptId = (Seq, Fence);

/// The owner's in-memory state. Locked before the replicated state, never after it.
#[derive(Default)]
struct Known {
    waiting: Waiting,
    leases: LeaseTable,
    workers: Workers,
    rates: Rates,
    pending: Pending,
    /// When the last successful read barrier started, on the monotonic clock.
    synced_at: Option<Duration>,
}

struct Inner {
    node: NodeId,
    clock: Arc<dyn Clock>,
    cluster: WeakCluster,
    known: Mutex<Known>,
    /// Starts a round.
    wake: Notify,
    /// Grants in flight, and the signal that aborts them.
    grants: TaskTracker,
    abort: CancellationToken,
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies everything committed before the call, and returns the time of the call.
    async fn sync(&self, cluster: &Cluster) -> Option<Duration> {
        let started = Some(self.clock.steady());
        cluster.barrier().await.ok()?;
        let mut known = self.lock();
        known.synced_at = known.synced_at.max(started);
        started
    }

    /// Finishes the grants in flight and stores unsaved progress, so that a graceful stop loses neither.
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
pub fn keep(
    cluster: &Cluster,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let inner = Arc::new(Inner {
        node: cluster.node(),
        clock,
        cluster: cluster.downgrade(),
        known: Mutex::default(),
        wake: Notify::new(),
        grants: TaskTracker::new(),
        abort: CancellationToken::new(),
    });
    cluster.open_desk(Arc::new(serve::Handler(inner.clone())));
    async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = inner.run_rounds() => {}
            () = inner.run_expiry() => {}
        }
        // Without a quorum nothing can finish; the next owner expires what is left.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, inner.drain()).await;
        inner.abort.cancel();
    }
}

#[allow(clippy::disallowed_methods)] // Retry delays and deadlines have no event to wait for.
async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}
