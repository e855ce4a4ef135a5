//! An open store file in either format. Readers, the writer and the scrub share it.

use redb::{Durability, ReadTransaction, ReadableDatabase};

use super::errors::{READING, WRITING, catch_corruption, read_error, write_error};
use super::format2::{self, Format2View, KeyFilter};
use super::format3::{self, Format3View, ManifestCache};
use super::rows::{CHECKPOINT_META, META, StoreHeader, encode_header};
use super::tables::Tables;
use crate::log::{BlockChecker, GuardedDatabase};
use crate::state::record::layer::Layer;
use crate::state::store::{CheckpointMeta, StoreFormat, StoreResult};

pub(super) struct StoreDatabase {
    pub(super) db: GuardedDatabase,
    /// Verifies the block checksums of the underlying file. `None` on a simulated disk.
    pub(super) blocks: Option<BlockChecker>,
    manifest: ManifestCache,
}

/// A read transaction on the latest checkpoint. While it is open, redb cannot reuse the pages that
/// later checkpoints free.
pub(super) enum DatabaseView {
    BTrees(Box<Format2View>),
    SortedRuns(Box<Format3View>),
}

impl std::ops::Deref for DatabaseView {
    type Target = dyn Tables;

    fn deref(&self) -> &Self::Target {
        match self {
            DatabaseView::BTrees(view) => &**view,
            DatabaseView::SortedRuns(view) => &**view,
        }
    }
}

impl StoreDatabase {
    pub(super) fn new(db: GuardedDatabase, blocks: Option<BlockChecker>) -> StoreDatabase {
        StoreDatabase {
            db,
            blocks,
            manifest: ManifestCache::default(),
        }
    }

    pub(super) fn view(&self) -> StoreResult<DatabaseView> {
        self.view_with(StoreHeader::read)
    }

    /// Like [`StoreDatabase::view`], but the view's header has only the format. The rest can be
    /// large, and takes long to decode.
    pub(super) fn view_of_rows(&self) -> StoreResult<DatabaseView> {
        self.view_with(StoreHeader::read_format)
    }

    fn view_with(
        &self,
        read_header: fn(&ReadTransaction) -> StoreResult<StoreHeader>,
    ) -> StoreResult<DatabaseView> {
        catch_corruption(READING, || {
            let txn = self.db.begin_read().map_err(read_error)?;
            let header = read_header(&txn)?;
            Ok(match header.format {
                StoreFormat::BTrees => {
                    DatabaseView::BTrees(Box::new(Format2View::new(txn, header)?))
                }
                StoreFormat::SortedRuns => DatabaseView::SortedRuns(Box::new(Format3View::new(
                    txn,
                    header,
                    &self.manifest,
                )?)),
            })
        })
    }

    /// Returns the disk space allocated to the file, or 0 on a simulated disk.
    pub(super) fn allocated_bytes(&self) -> u64 {
        self.blocks
            .as_ref()
            .map_or(0, BlockChecker::allocated_bytes)
    }

    /// Writes a checkpoint in one transaction. The first checkpoint gives the store the format
    /// `first_format`, which it then keeps.
    pub(super) fn write(
        &self,
        layer: &Layer,
        meta: &CheckpointMeta,
        first_format: StoreFormat,
        key_filter: Option<&KeyFilter>,
    ) -> StoreResult<()> {
        let header = encode_header(meta)?;
        let mut view = self.view()?;
        catch_corruption(WRITING, || {
            if view.header().checkpoint.is_none()
                && view.header().format != first_format
                && first_format == StoreFormat::SortedRuns
            {
                // The tables are empty, so a crash after this commit leaves an empty store.
                self.commit(|txn| {
                    format2::delete_tables(txn).map_err(write_error)?;
                    format3::create_tables(txn)
                })?;
                view = self.view()?;
            }
            let manifest = self.commit(|txn| {
                let manifest = match &view {
                    DatabaseView::BTrees(_) => {
                        key_filter.inspect(|filter| filter.add(layer));
                        format2::write(txn, layer, meta).map_err(write_error)?;
                        None
                    }
                    DatabaseView::SortedRuns(view) => Some(format3::write(txn, view, layer, meta)?),
                };
                let mut table = txn.open_table(META).map_err(write_error)?;
                let inserted = table.insert(CHECKPOINT_META, &*header);
                inserted.map_err(write_error)?;
                Ok(manifest)
            })?;
            manifest.into_iter().for_each(|new| self.manifest.set(new));
            Ok(())
        })
    }

    fn commit<T>(
        &self,
        write: impl FnOnce(&redb::WriteTransaction) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let mut txn = self.db.begin_write().map_err(write_error)?;
        txn.set_durability(Durability::Immediate)
            .map_err(write_error)?;
        // Quick repair avoids a scan of the whole file when opening after a crash.
        txn.set_quick_repair(true);
        let result = write(&txn)?;
        txn.commit().map_err(write_error)?;
        Ok(result)
    }
}
