//! The notifications and counters that the state machine shares with the rest of the node.

use prometheus_client::metrics::histogram::Histogram;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::dirty_state::DirtyState;
use super::feature_levels::FeatureLevels;
use super::history::ClusterHistory;
use super::preloader::PreloadControl;
use super::published_memos::PublishedMemos;
use super::removed_nodes::RemovedNodes;
use super::state_summary::StateSummary;
use crate::feed::Feed;
use crate::model::{Fence, Level, Seq};
use crate::raft::common::buckets::latency_histogram;
use crate::raft::common::cadence::Cadence;
use crate::raft::common::maintenance::MaintenanceTracker;
use crate::state::State;

/// Notifications and counters that the state machine publishes to the other replication components.
pub(crate) struct ApplyContext {
    /// The index of the last applied entry.
    pub(crate) applied: watch::Sender<u64>,
    /// Wakes the leader's loop that triggers due tasks, when a task may fall due before the time
    /// that the loop is sleeping until (`trigger_wakeup`).
    pub(crate) due: Notify,
    /// The time, in milliseconds, at which the leader's trigger loop will next wake up. A task that
    /// needs an earlier trigger must wake it through `due`. The loop may change this value between two
    /// applied log entries.
    pub(crate) trigger_wakeup: AtomicU64,
    /// Notified when new queue tasks may be available for workers to fetch.
    pub(crate) fetchable: Notify,
    /// Notified when attempts may have to be recalled.
    pub(crate) may_need_recall: Notify,
    /// Notified when a replicated memo, such as an API token, may have been deleted.
    pub(crate) memo_removals: Notify,
    /// Wakes the planner, which turns recurring schedules into tasks, when it must reload a
    /// schedule.
    pub(crate) plan: Notify,
    /// Broadcasts each task that reaches a final stage.
    pub(crate) finished: tokio::sync::broadcast::Sender<Seq>,
    /// The size of the changes not yet covered by a checkpoint.
    pub(crate) dirty: Arc<DirtyState>,
    pub(crate) jobs: MaintenanceTracker,
    pub(crate) preloads: PreloadControl,
    /// The log index of the latest shard assignment.
    pub(crate) last_assignment: AtomicU64,
    /// The epoch (version number of the shard assignment) in which this process first owned a
    /// shard; zero if it has owned none since it started.
    pub(super) owner_since: AtomicU64,
    /// Notified when the leader should re-evaluate shard ownership.
    pub(crate) owners_changed: Notify,
    /// Notified when the first log entry of a Raft term is applied. Only then may that term's
    /// leader grant dispatch leases, which let shard owners start attempts.
    pub(crate) new_term: Notify,
    pub(crate) levels: FeatureLevels,
    pub(crate) summary: StateSummary,
    pub(crate) memos: PublishedMemos,
    pub(crate) history: ClusterHistory,
    pub(crate) removed: RemovedNodes,
    /// The change feed, or `None` if it is disabled.
    pub(crate) feed: Option<Feed>,
    /// Time that entries waited before being applied.
    pub(crate) wait_latency: Histogram,
    pub(crate) apply_latency: Histogram,
    /// Tells the state machine to skip all further entries.
    pub(super) stop: CancellationToken,
    /// Cancelled when the state machine is dropped.
    pub(super) stopped: CancellationToken,
}

/// Capacity of the broadcast channel that announces finished tasks. A subscriber that falls further
/// behind misses some and must read the state instead.
const FINISHED_BACKLOG: usize = 4_096;

impl ApplyContext {
    pub(crate) fn new(cadence: &Cadence, level: Level, feed: Option<Feed>) -> ApplyContext {
        ApplyContext {
            applied: watch::Sender::new(0),
            due: Notify::new(),
            trigger_wakeup: AtomicU64::new(u64::MAX),
            fetchable: Notify::new(),
            may_need_recall: Notify::new(),
            memo_removals: Notify::new(),
            plan: Notify::new(),
            finished: tokio::sync::broadcast::Sender::new(FINISHED_BACKLOG),
            dirty: Arc::new(DirtyState::new(cadence.tasks, cadence.bytes)),
            jobs: MaintenanceTracker::default(),
            preloads: PreloadControl::default(),
            last_assignment: AtomicU64::new(0),
            owner_since: AtomicU64::new(0),
            owners_changed: Notify::new(),
            new_term: Notify::new(),
            levels: FeatureLevels::new(level),
            summary: StateSummary::default(),
            memos: PublishedMemos::default(),
            history: ClusterHistory::default(),
            removed: RemovedNodes::default(),
            feed,
            wait_latency: latency_histogram(),
            apply_latency: latency_histogram(),
            stop: CancellationToken::new(),
            stopped: CancellationToken::new(),
        }
    }

    /// Waits until the state machine no longer uses the log. Call this only once Raft has stopped, which
    /// leaves the state machine running. It skips its backlog, since a restart replays that anyway.
    pub(crate) async fn stop_state_machine(&self) {
        self.stop.cancel();
        self.stopped.cancelled().await;
    }

    /// Makes `state` emit change-feed events, if the feed is enabled.
    pub(super) fn attach_feed(&self, state: &mut State) {
        if let Some(feed) = &self.feed {
            feed.resume_at(state.applied());
            state.record_feed_events(true);
        }
    }

    /// Returns whether an attempt with this fencing token was certainly dispatched to the current
    /// process, and not to this node before a restart.
    pub(crate) fn is_from_this_boot(&self, fence: Fence) -> bool {
        let since = self.owner_since.load(Ordering::SeqCst);
        since > 0 && u64::from(fence.epoch.0) >= since
    }
}
