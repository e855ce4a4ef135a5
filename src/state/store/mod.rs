//! The storage interface for the state as of the last checkpoint.
//!
//! Reads see that checkpoint and nothing later; newer changes are buffered in memory and take
//! precedence. Only `prepare`, checkpoints and queries use the store. Event handlers never do.

mod catalog;
mod catalog_update;
mod checkpoint_meta;
mod checkpoint_writer;
mod fault;
mod format;
mod image;
mod memory;
mod reader;
mod redb;
mod rewrite;
mod tally;

use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::flow_index::{FlowChange, FlowId};
use crate::state::record::label_index::LabelHash;
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::task::TaskRecord;
use crate::state::record::{CompletionMark, RetentionClass};

pub use self::redb::{
    IntegrityReport, RedbStore, StoreScrub, verify_store, verify_store_in_stages,
};
pub use catalog::CatalogReader;
pub(crate) use catalog::{Catalog, corrupt_row};
#[cfg(test)]
pub(crate) use catalog_update::catalog_writes;
pub use checkpoint_meta::CheckpointMeta;
pub use checkpoint_writer::CheckpointWriter;
pub use fault::StoreFault;
pub(crate) use fault::StoreResult;
pub use format::StoreFormat;
pub use image::StoreImage;
pub use memory::MemoryStore;
pub use reader::StoreReader;
pub use rewrite::{RewriteProgress, StoreRewrite};
pub(crate) use tally::Tally;

/// Read access to the last checkpoint.
pub trait Store: CatalogReader + Send {
    /// Returns a task's record.
    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>>;
    /// Returns a task's history, oldest event first.
    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>>;
    /// Returns the sequence number of the task with `key`.
    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>>;
    /// Returns up to `max` keys after `after`, in order.
    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>>;
    /// Returns up to `max` keys of tasks with `label` after `after`, in order.
    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>>;
    /// Returns up to `max` entries of one flow in the flow index, from the position `from` up to
    /// the time `until`.
    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>>;
    /// Like [`Store::flow_entries`], but the tombstones that the store still holds are returned
    /// too, and count towards `max`. Which those are differs between replicas.
    fn flow_entries_with_tombstones(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<FlowChange>> {
        let entries = self.flow_entries(flow, from, until, max)?.into_iter();
        Ok(entries.map(|(at, value)| (at, Some(value))).collect())
    }
    /// Returns up to `max` waiting tasks without a flow after the position `after` that are due by
    /// `until`, in order.
    fn waiting_after(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
    /// Returns every task that has an attempt in flight or awaits completion.
    fn open_tasks(&self) -> StoreResult<Vec<Seq>>;
    /// Returns up to `max` tasks of a retention class that finished by `until`, oldest first,
    /// starting after the cursor `after`.
    fn finished(
        &self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
    /// Returns up to `max` finished tasks of a retention class, newest first, starting before the
    /// cursor `before`.
    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
    /// Returns the completion that was reported for `key` before its task was submitted, if any.
    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>>;
    /// Returns up to `max` completion reports that arrived before their task was submitted, oldest
    /// first. Includes only those recorded at or before `until`.
    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>>;
    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>>;
    /// Returns up to `max` schedules after the id `after`, in order.
    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>>;
    /// Returns up to `max` entries of the schedule index with keys from `from` to `to`, both
    /// inclusive. `from` must not be above `to`.
    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>>;
    /// Returns up to `max` archived tasks with `key` that finished after `floor`, newest first.
    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>>;
    /// Returns the earliest finish time of an archived task that is later than `after`.
    fn first_archived_after(&self, after: Time) -> StoreResult<Option<Time>>;
    fn archive_size(&self) -> StoreResult<ArchiveSize>;
    /// Returns the checkpoint's metadata, or `None` if there is no checkpoint.
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>>;
    /// Returns a writer that can write a checkpoint on any thread.
    fn writer(&self) -> Box<dyn CheckpointWriter>;
    /// Returns a reader for another thread, without touching the disk.
    fn reader(&self) -> Box<dyn StoreReader>;
    /// Returns a read-only view of the current checkpoint that later writes do not affect.
    fn image(&self) -> StoreResult<Box<dyn StoreImage>>;
    /// Starts a scrub (a full integrity check) of the current checkpoint. Returns `None` if the
    /// store is not on disk.
    fn scrub(&self) -> StoreResult<Option<StoreScrub>>;
    /// Returns the disk usage of the store's file in bytes.
    fn disk_usage(&self) -> u64 {
        0
    }
    /// Estimates the disk usage of a fresh copy of the store, if that is known without reading it.
    fn live_bytes(&self) -> Option<u64> {
        None
    }
    /// Returns the format of the store's file, or `None` if no checkpoint has been written to one.
    fn format(&self) -> Option<StoreFormat> {
        None
    }
    /// Makes checkpoints fail on a full disk instead of waiting for free space.
    fn stop_waiting_for_space(&self) {}
    /// Makes the most recently written checkpoint visible to reads.
    fn refresh(&mut self) -> StoreResult<()>;
}
