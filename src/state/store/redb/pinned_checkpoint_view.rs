//! A long-lived read-only view of one checkpoint, used for snapshots and backups.

use redb::ReadableTable;
use std::sync::Arc;

use super::database_file::{READING, catch_corruption, read_error};
use super::read_transaction::{ReadView, decode_archived, decode_task};
use super::table_schema::*;
use crate::log::{BlockChecker, GuardedDatabase};
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::records::CompletionMark;
use crate::state::records::purged_task_history::{ArchiveEntry, ArchiveSize};
use crate::state::records::task_record::Record;
use crate::state::store::{CheckpointMeta, StoreImage, StoreResult};

/// A read-only view of one checkpoint. It keeps the database open, so that a snapshot being sent
/// from it stays readable even if this node installs a received snapshot meanwhile.
pub(super) struct RedbImage {
    pub(super) view: ReadView,
    pub(super) blocks: Option<BlockChecker>,
    pub(super) _db: Arc<GuardedDatabase>,
}

impl StoreImage for RedbImage {
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.view.checkpoint_meta.get().cloned().flatten())
    }

    fn records_after(
        &self,
        after: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(Record, Vec<Row>)>> {
        catch_corruption(READING, || {
            let from = after.map_or(0, |seq| seq.0.saturating_add(1));
            let rows = self.view.tasks.range(from..).map_err(read_error)?.take(max);
            rows.map(|row| {
                let (seq, value) = row.map_err(read_error)?;
                let seq = Seq(seq.value());
                Ok((decode_task(seq, value.value())?, self.view.rows(seq)?))
            })
            .collect()
        })
    }

    fn schedules(&self) -> StoreResult<Vec<Schedule>> {
        catch_corruption(READING, || self.view.all_schedules())
    }

    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>> {
        catch_corruption(READING, || {
            let rows = self.view.marks.iter().map_err(read_error)?;
            rows.map(|row| {
                let (key, mark) = row.map_err(read_error)?;
                Ok((
                    decode_key(key.value())?,
                    decode_checked("a mark", mark.value())?,
                ))
            })
            .collect()
        })
    }

    fn archived_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        catch_corruption(READING, || {
            let rows = self.view.archive_range(after, max)?;
            rows.map(|row| row.and_then(|(at, seq, value)| decode_archived(at, seq, value.value())))
                .collect()
        })
    }

    fn archived_sizes_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>> {
        catch_corruption(READING, || {
            let rows = self.view.archive_range(after, max)?;
            rows.map(|row| row.map(|(at, seq, value)| (at, seq, value.value().len() as u64)))
                .collect()
        })
    }

    fn archive_size(&self) -> StoreResult<ArchiveSize> {
        Ok(self.view.archive_size)
    }

    fn bytes_free(&self) -> StoreResult<u64> {
        let allocated = self
            .blocks
            .as_ref()
            .map_or(0, BlockChecker::allocated_bytes);
        Ok(allocated.saturating_sub(catch_corruption(READING, || self.view.bytes_used())?))
    }
}
