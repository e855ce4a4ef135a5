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
//! records/      task records, the core state, and the layers that buffer changes
//! store/        the state as of the last checkpoint, in redb or in memory
//! table/        look-up across layers and store; indexes by key, time and stage
//! apply/        event handlers, one file per family of events
//! read/         queries: tasks, lists, histories, time windows
//! checkpoints/  checkpoints, snapshots and backups
//! ```
//!
//! Records change only through `table::Table`, which keeps the queues, the counts and the state
//! hash consistent with them. Changes since the last checkpoint are in memory (`records/layer.rs`).
//! Everything else is in the store, which a background checkpoint updates. `table/prefetch.rs`
//! loads the records that an entry needs.

mod apply;
mod checkpoints;
mod read;
mod records;
mod shared_state;
mod store;
mod table;

#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod invariants;
#[cfg(test)]
pub(crate) mod proptests;
#[cfg(test)]
mod tests;

pub use apply::State;
pub use apply::ownership::{OpenAttempt, ShardRelease};
pub use apply::schedules::PlannerInput;
pub use checkpoints::backup::{BackupEncoder, BackupHeader, BackupReader};
pub use checkpoints::new_cluster::{HeldWork, Overdue};
pub use checkpoints::restore::SnapshotRestorer;
pub use checkpoints::snapshot::{SnapshotEncoder, SnapshotError};
pub use checkpoints::{Checkpoint, CheckpointImage};
pub use read::consistency_check::{CheckBatch, Inconsistency};
pub use read::forecast::ForecastScan;
pub use read::task_history::{TaskHistory, archive_cutoff, for_each_history};
pub use read::time_window::TimeWindowScan;
pub use read::timeline::{TimelinePage, TimelinePosition, TimelineScan};
pub use read::{Dispatch, ListScan, TaskFilter, TaskListPage};
pub use records::archive::{ArchiveSize, ArchivedTask};
pub use records::delay_stats::{DELAY_BUCKETS_MS, DelayStats, MINUTES_KEPT, MinuteStats};
pub use records::label_index::LabelHash;
pub use records::layer::{IndexEntry, Layer, TaskDelta};
pub use records::shard_progress::CommittedPosition;
pub use records::state_hash::StateHash;
pub use records::task_record::Record;
pub use records::{CompletionMark, Memo, Ownership, RetentionClass};
pub use shared_state::SharedState;
pub use store::{
    CheckpointMeta, CheckpointWriter, MemoryStore, RedbStore, Store, StoreFault, StoreImage,
    StoreScrub, VerifyReport, verify_store,
};
pub use table::prefetch::PrefetchProgress;
pub use table::worker_queues::{QueueIndex, QueueLane, QueueLease, ReadyTask};
