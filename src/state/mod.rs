//! The replicated state machine, its store and its snapshots.
//!
//! The state machine is deterministic. [`State::prepare`] loads the records that a log entry needs;
//! it may read the disk and may fail. [`State::apply`] then cannot fail, and uses no clock,
//! randomness, settings, I/O or hash-map order. The same log therefore produces the same state,
//! byte for byte, on every node. A node starts by replaying the log from its last checkpoint.
//!
//! ```text
//! Batch ─► prepare (store ─► memory) ─► apply ─► an Outcome per event, Changes for the executor
//! ```
//!
//! Each submodule uses only those listed above it, which `tests/layers.rs` checks:
//!
//! ```text
//! record/    task records, the core state, and the layers that buffer changes
//! store/     the state as of the last checkpoint, in redb or in memory
//! table/     look-up across layers and store; flows; indexes by key, time and stage
//! apply/     event handlers, one file per family of events
//! preload/   reads records without the lock, before entries need them
//! query/     tasks, lists, histories, time windows
//! trigger/   plans which tasks the leader triggers next
//! snapshot/  checkpoints, snapshots and backups
//! ```
//!
//! Records change only through `table::Table`, which keeps the queues, the counts and the state
//! hash consistent with them. Changes since the last checkpoint are in memory (`record/layer.rs`).
//! Everything else is in the store, which a background checkpoint updates. `table/cache.rs` loads
//! the records that an entry needs.

mod apply;
pub(crate) mod preload;
mod query;
mod record;
mod shared;
mod snapshot;
mod store;
mod table;

#[cfg(test)]
mod invariants;
#[cfg(test)]
pub(crate) mod proptests;
#[cfg(test)]
mod tests;
pub mod trigger;

pub use apply::State;
pub use apply::flows::UNFETCHED_ERROR;
pub use apply::memos::SIGNING_KEYS_MEMO_PREFIX;
pub use apply::shards::{OpenAttempt, ShardRelease};
pub use query::consistency::{ConsistencyBatch, Inconsistency};
pub use query::crowding::{Crowding, CrowdingFlow, CrowdingScan, RoomWait};
pub use query::dry_run::DryRunSpan;
pub use query::flows::{OutdatedAttempt, OutdatedScan};
pub use query::forecast::ForecastScan;
pub use query::history::{TaskHistory, archive_cutoff, for_each_history};
pub(crate) use query::message_group;
pub(crate) use query::planner_input::{IndexedAs, PlannerInput};
pub(crate) use query::schedules::ScheduleSet;
pub use query::time_window::TimeWindowScan;
pub use query::timeline::{TimelinePage, TimelinePosition, TimelineScan};
pub use query::{Dispatch, ListScan, TaskFilter, TaskListPage};
pub use record::archive::{ArchiveSize, ArchivedTask};
pub use record::delay_stats::{DELAY_BUCKETS_MS, DelayStats, MINUTES_KEPT, MinuteDelayStats};
pub use record::flow_scope::FlowClass;
pub use record::label_index::LabelHash;
pub use record::layer::{IndexEntry, Layer, TaskDelta};
pub use record::progress::CommittedPosition;
pub(crate) use record::rule_table::ActiveRule;
pub(crate) use record::schedule_index::{ScheduleDue, ScheduleListing};
pub use record::state_hash::StateHash;
pub use record::task::TaskRecord;
pub use record::upsert::Successor;
pub use record::{CompletionMark, Memo, Ownership, RetentionClass};
pub use shared::SharedState;
pub use snapshot::backup::{BackupEncoder, BackupHeader, BackupReader};
pub use snapshot::checkpoint::{Checkpoint, CheckpointImage};
pub use snapshot::encoder::SnapshotEncoder;
pub use snapshot::error::SnapshotError;
pub use snapshot::new_cluster::{HeldWork, Overdue};
pub use snapshot::restorer::SnapshotRestorer;
pub use store::{
    CatalogReader, CheckpointMeta, CheckpointWriter, IntegrityReport, MemoryStore, RedbStore,
    RewriteProgress, Store, StoreFault, StoreFormat, StoreImage, StoreRewrite, StoreScrub,
    verify_store, verify_store_in_stages,
};
pub use table::NamePage;
pub use table::cache::PrefetchProgress;
pub use table::flows::EndpointBacklog;
pub use table::flows::policies::{ActiveEndpoint, QUEUE_MEMO_PREFIX};
pub use table::worker_queues::{FairnessGroup, QueueIndex, QueueLease, ReadyTask};
pub use trigger::TriggerLimits;

/// Returns the names and current sizes of the capacities that affect the state machine's results.
pub fn replicated_capacities() -> impl Iterator<Item = (&'static str, usize)> {
    let all = table::flows::REPLICATED_CAPACITIES.into_iter();
    all.chain([&record::upsert::REQUESTS_KEPT])
        .map(|capacity| (capacity.name(), capacity.get()))
}
