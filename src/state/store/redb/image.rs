//! A long-lived read-only view of one checkpoint, used for snapshots and backups.

use std::sync::Arc;

use super::database::{DatabaseView, StoreDatabase};
use super::errors::{READING, catch_corruption};
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::flow_index::FlowId;
use crate::state::record::task::TaskRecord;
use crate::state::store::{CatalogReader, CheckpointMeta, StoreImage, StoreResult};

/// A read-only view of one checkpoint. It keeps the database open, so that a snapshot being sent
/// from it stays readable even if this node replaces its store meanwhile.
pub(super) struct RedbImage {
    view: DatabaseView,
    database: Arc<StoreDatabase>,
}

impl RedbImage {
    pub(super) fn latest(database: &Arc<StoreDatabase>) -> StoreResult<Box<dyn StoreImage>> {
        Ok(Box::new(RedbImage {
            view: database.view()?,
            database: database.clone(),
        }))
    }
}

impl CatalogReader for RedbImage {
    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>> {
        catch_corruption(READING, || self.view.catalog_row(key))
    }

    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>> {
        catch_corruption(READING, || self.view.catalog_rows(from, to, max))
    }
}

impl StoreImage for RedbImage {
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.view.header().checkpoint.clone())
    }

    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        catch_corruption(READING, || self.view.record(seq))
    }

    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>> {
        catch_corruption(READING, || self.view.flow_entries(flow, from, until, max))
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
