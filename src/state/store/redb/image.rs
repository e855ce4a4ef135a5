//! A long-lived read-only view of one checkpoint, used for snapshots and backups.

use std::sync::Arc;

use super::database::{DatabaseView, StoreDatabase};
use super::errors::{READING, catch_corruption};
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::task::TaskRecord;
use crate::state::store::{CheckpointMeta, StoreImage, StoreResult};

/// A read-only view of one checkpoint. It keeps the database open, so that a snapshot being sent
/// from it stays readable even if this node replaces its store meanwhile.
pub(super) struct RedbImage {
    pub(super) view: DatabaseView,
    pub(super) database: Arc<StoreDatabase>,
}

impl StoreImage for RedbImage {
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.view.header().checkpoint.clone())
    }

    fn records_after(
        &self,
        after: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(TaskRecord, Vec<Row>)>> {
        catch_corruption(READING, || self.view.records_after(after, max))
    }

    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>> {
        catch_corruption(READING, || self.view.schedules_after(after, max))
    }

    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>> {
        catch_corruption(READING, || self.view.marks())
    }

    fn archived_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        catch_corruption(READING, || self.view.archived_after(after, max))
    }

    fn archived_sizes_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>> {
        catch_corruption(READING, || self.view.archived_sizes_after(after, max))
    }

    fn archive_size(&self) -> StoreResult<ArchiveSize> {
        Ok(self.view.header().archive_size)
    }

    fn bytes_free(&self) -> StoreResult<u64> {
        let used = catch_corruption(READING, || self.view.bytes_used())?;
        Ok(self.database.allocated_bytes().saturating_sub(used))
    }
}
