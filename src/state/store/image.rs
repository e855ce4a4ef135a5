//! Read access to one fixed checkpoint.

use super::catalog::CatalogReader;
use super::checkpoint_meta::CheckpointMeta;
use super::fault::StoreResult;
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::flow_index::FlowId;
use crate::state::record::task::TaskRecord;

/// A read-only view of one checkpoint that later writes do not affect.
pub trait StoreImage: CatalogReader + Send {
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>>;
    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>>;
    /// See `Store::flow_entries`.
    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>>;
    /// Returns up to `max` records after `after` with their histories, by sequence number.
    fn records_after(
        &self,
        after: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(TaskRecord, Vec<Row>)>>;
    /// Returns up to `max` schedules after the id `after`, in order.
    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>>;
    /// Returns all completions that arrived before their task was submitted.
    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>>;
    /// Returns up to `max` archived tasks after the position `after`, by finish time.
    fn archived_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>>;
    /// Returns up to `max` archived tasks, skipping those that finished at or before `floor`.
    fn unexpired_archived_after(
        &self,
        floor: Time,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        self.archived_after(after.or(Some((floor, Seq(u64::MAX)))), max)
    }
    /// Returns the finish time, sequence number and size in bytes of up to `max` archived tasks
    /// after the cursor `after`, without decoding them.
    fn archived_sizes_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>>;
    fn archive_size(&self) -> StoreResult<ArchiveSize>;
    /// Returns the allocated but unused bytes in the file, which later checkpoints reuse. Reads the
    /// whole store.
    fn bytes_free(&self) -> StoreResult<u64> {
        Ok(0)
    }
}
