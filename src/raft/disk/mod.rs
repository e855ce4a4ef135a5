//! Management of the local disk: free space, checkpoints, log purging, prefetching, scrubbing
//! and store rewrites.

pub(crate) mod checkpoints;
mod corruption_marker;
mod log_retention;
mod prefetch;
pub(crate) mod projection;
mod rewriter;
pub(crate) mod scrub;
pub(crate) mod space;
mod submit_rate;
pub(crate) mod watermark;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

use crate::raft::common::cadence::Cadence;
use crate::raft::common::context::NodeContext;
use crate::raft::common::local_status::LocalStatus;
use crate::raft::common::retention::Retention;
use crate::raft::consensus::replica::Replica;
use crate::raft::peers::Peers;
use crate::raft::proposal::proposer::Proposer;

use corruption_marker::CorruptionMarker;
use projection::SizeProjection;
use scrub::{ScrubControl, ScrubPace};
use space::DiskSpace;
use watermark::Watermark;

/// The state shared by this node's disk-related background tasks.
pub(crate) struct DiskManager {
    ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    replica: Arc<Replica>,
    proposer: Arc<Proposer>,
    peers: Arc<Peers>,
    /// Submits are rejected when free space falls below this.
    watermark: Watermark,
    space: DiskSpace,
    projection: Mutex<SizeProjection>,
    cadence: Cadence,
    /// The log index that a requested checkpoint must cover.
    requested_index: AtomicU64,
    /// Wakes the checkpoint loop.
    wake: Notify,
    scrub_pace: ScrubPace,
    scrub: ScrubControl,
    corruption: CorruptionMarker,
    /// When the last scrub (corruption scan) finished, or the node started, in monotonic
    /// milliseconds.
    scrubbed_at_ms: AtomicU64,
}

impl DiskManager {
    /// Returns the free bytes at the last measurement, without touching the disk.
    pub(crate) fn measured_free(&self) -> Option<u64> {
        self.space.measured_free()
    }

    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        peers: Arc<Peers>,
        watermark: Watermark,
        cadence: Cadence,
        scrub_pace: ScrubPace,
    ) -> DiskManager {
        let ctx = replica.ctx.clone();
        DiskManager {
            corruption: CorruptionMarker::load(&ctx.dir),
            scrubbed_at_ms: AtomicU64::new(ctx.now().as_millis() as u64),
            ctx,
            local,
            replica,
            proposer,
            peers,
            watermark,
            space: DiskSpace::default(),
            projection: Mutex::default(),
            cadence,
            requested_index: AtomicU64::new(0),
            wake: Notify::new(),
            scrub_pace,
            scrub: ScrubControl::default(),
        }
    }

    /// Sets the retention from which the store's size is projected.
    pub(crate) fn with_retention(self, retention: &Retention) -> DiskManager {
        let projection = Mutex::new(SizeProjection::new(retention.finished()));
        DiskManager { projection, ..self }
    }
}
