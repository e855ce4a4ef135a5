//! Compacts a nearly empty store when the disk is nearly full.
//!
//! Deleting rows does not shrink the file. Free pages are reused, but redb may first write to
//! sparse regions, which a nearly full disk cannot back. Compaction blocks the state machine, so it
//! is done only when the store has few rows.

use redb::{CompactionError, Database, backends::InMemoryBackend};
use std::sync::Arc;

use super::RedbStore;
use super::database::{DatabaseView, StoreDatabase};
use super::errors::read_error;
use super::format2::create_tables;
use crate::log::GuardedDatabase;
use crate::state::store::StoreResult;

/// Smaller files are never compacted.
const MIN_FILE_BYTES: u64 = 8 << 20;
/// Compact only if at most 1/N of the file is in use.
const MAX_USED_DIVISOR: u64 = 4;
/// Compact only if at most 1/N of the disk is free.
const LOW_SPACE_DIVISOR: u64 = 5;
/// Minimum free disk space for compaction, which may grow the file before shrinking it.
const MIN_FREE_BYTES: u64 = 2 << 20;

impl RedbStore {
    /// Compacts the file if that is worthwhile and there is no other reader.
    pub(super) fn compact_if_needed(&mut self) -> StoreResult<()> {
        if Arc::strong_count(&self.database) > 1 || !should_compact(&self.database)? {
            return Ok(());
        }
        // Close the store's read transaction by swapping in an empty view, because an open one
        // would block compaction. The caller opens a new one.
        self.view = empty_view()?;
        match Arc::get_mut(&mut self.database) {
            Some(database) => compact(&mut database.db),
            None => Ok(()),
        }
    }
}

/// Returns whether the disk is nearly full and the file is nearly empty.
pub(super) fn should_compact(database: &StoreDatabase) -> StoreResult<bool> {
    let Some(blocks) = &database.blocks else {
        return Ok(false);
    };
    let allocated = blocks.allocated_bytes();
    // Do not compact if the free space cannot be determined.
    let (free, total) = blocks.disk_space().unwrap_or((u64::MAX, 0));
    if allocated < MIN_FILE_BYTES || free > total / LOW_SPACE_DIVISOR || free < MIN_FREE_BYTES {
        return Ok(false);
    }
    let view = database.view()?;
    Ok(view.is_nearly_empty()? && view.bytes_used()? <= allocated / MAX_USED_DIVISOR)
}

pub(super) fn compact(db: &mut GuardedDatabase) -> StoreResult<()> {
    match db.get_mut().compact() {
        Err(CompactionError::Storage(e)) => Err(read_error(e)),
        // Either compaction succeeded, or an active reader prevented it. That is not an error,
        // because a later checkpoint tries again.
        _ => Ok(()),
    }
}

/// Returns a view of an empty in-memory store.
fn empty_view() -> StoreResult<DatabaseView> {
    let db = Database::builder().create_with_backend(InMemoryBackend::new());
    let db = db.map_err(read_error)?;
    create_tables(&db).map_err(read_error)?;
    StoreDatabase::new(GuardedDatabase::new(db), None).view()
}
