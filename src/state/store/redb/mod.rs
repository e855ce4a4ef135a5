//! The on-disk store, backed by a redb file in one of two formats ([`StoreFormat`]).
//!
//! A new file has the empty tables of format 2, which older versions can open. Its first checkpoint
//! chooses the format by the cluster's feature level.
//!
//! One read transaction stays open between checkpoints, so look-ups need no setup. It is renewed
//! after each checkpoint, because an open transaction prevents old pages from being reused.

use redb::{Database, StorageBackend};
use std::fs;
use std::path::Path;
use std::sync::Arc;

mod compaction;
mod database;
mod errors;
mod file;
mod format2;
mod format3;
mod image;
mod integrity;
mod lsm;
mod reader;
mod rows;
mod scrub;
mod tables;
mod verify;

use self::database::{DatabaseView, StoreDatabase};
use self::errors::{READING, catch_corruption, fault, read_error};
use self::format2::KeyFilter;
use super::{
    CatalogReader, CheckpointMeta, CheckpointWriter, Store, StoreFormat, StoreImage, StoreResult,
};
use crate::log::{BlockChecker, GuardedDatabase};
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::flow_index::{FlowChange, FlowId};
use crate::state::record::label_index::LabelHash;
use crate::state::record::layer::Layer;
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::task::TaskRecord;
use crate::state::record::{CompletionMark, RetentionClass};
use crate::state::store::StoreReader;
use compaction::{compact, should_compact};
use file::{builder, check_pages, create, open_database};
use image::RedbImage;
use reader::RedbReader;

pub use self::scrub::StoreScrub;
pub use integrity::IntegrityReport;
pub use verify::{verify_store, verify_store_in_stages};

/// When a store file of at most this size is opened, every page is verified, including redb's own
/// metadata. That takes up to a quarter of a second. The pages of a larger file are verified only
/// by the `log verify` command, but its rows are still checked on every read and by the background
/// scrub.
const CHECK_ON_OPEN_MAX_BYTES: u64 = 256 << 20;

/// A store in a redb database.
pub struct RedbStore {
    view: DatabaseView,
    /// Only in format 2; format 3 stores its filters in the file.
    key_filter: Option<KeyFilter>,
    database: Arc<StoreDatabase>,
    /// Overrides the format that the feature level would choose for the first checkpoint.
    first_format: Option<StoreFormat>,
}

impl Drop for RedbStore {
    fn drop(&mut self) {
        self.key_filter.iter().for_each(KeyFilter::stop_filling);
        self.stop_waiting_for_space();
    }
}

impl RedbStore {
    /// Opens the store at `path`, creating it if necessary.
    ///
    /// # Errors
    /// The file cannot be read or written, or is corrupt.
    pub fn open(path: &Path) -> StoreResult<RedbStore> {
        if !path.exists() {
            create(path)?;
        }
        let (db, blocks) = open_database(path)?;
        let length = fs::metadata(path).map_err(read_error)?.len();
        RedbStore::from_database(db, Some(blocks), length)
    }

    /// Opens a store on a custom backend, such as a simulated disk. An empty backend becomes an
    /// empty store.
    ///
    /// # Errors
    /// Same as [`RedbStore::open`].
    pub fn with_backend(backend: impl StorageBackend) -> StoreResult<RedbStore> {
        let context = "opening the store";
        let failed = |e: &dyn std::fmt::Display| fault(context, e);
        let length = backend.len().map_err(|e| failed(&e))?;
        let db = catch_corruption(context, || {
            let db = builder().create_with_backend(backend);
            let db = db.map_err(|e| failed(&e))?;
            if length == 0 {
                format2::create_tables(&db).map_err(|e| failed(&e))?;
            }
            Ok(db)
        })?;
        RedbStore::from_database(db, None, length)
    }

    /// Makes an empty store use `format` regardless of the feature level. For tests and benchmarks.
    pub fn with_first_format(mut self, format: StoreFormat) -> RedbStore {
        self.first_format = Some(format);
        self
    }

    fn from_database(
        db: Database,
        blocks: Option<BlockChecker>,
        length: u64,
    ) -> StoreResult<RedbStore> {
        let mut database = StoreDatabase::new(GuardedDatabase::new(db), blocks);
        let view = match first_view(&mut database, length) {
            Ok(view) => view,
            Err(e) => {
                // Do not close the database, because closing would write to the corrupt file.
                database.db.leak();
                return Err(e);
            }
        };
        let mut store = RedbStore {
            view,
            key_filter: None,
            database: Arc::new(database),
            first_format: None,
        };
        catch_corruption(READING, || store.update_key_filter())?;
        Ok(store)
    }

    fn update_key_filter(&mut self) -> StoreResult<()> {
        match &self.view {
            DatabaseView::SortedRuns(_) => self.key_filter = None,
            DatabaseView::BTrees(_) if self.key_filter.as_ref().is_none_or(KeyFilter::is_full) => {
                // Simulations are single-threaded, and their stores are small.
                let in_background = self.database.blocks.is_some();
                if let DatabaseView::BTrees(view) = self.database.view()? {
                    self.key_filter = Some(KeyFilter::fill(view, in_background)?);
                }
            }
            DatabaseView::BTrees(_) => {}
        }
        Ok(())
    }

    fn is_definitely_absent(&self, key: &Key) -> bool {
        let filter = self.key_filter.as_ref();
        filter.is_some_and(|filter| filter.is_definitely_absent(key))
    }
}

/// Checks and compacts a newly opened file of `length` bytes, and opens a view.
fn first_view(database: &mut StoreDatabase, length: u64) -> StoreResult<DatabaseView> {
    if length <= CHECK_ON_OPEN_MAX_BYTES {
        check_pages(&mut database.db)?;
    }
    if catch_corruption(READING, || should_compact(database)).unwrap_or(false) {
        catch_corruption("compacting the store", || compact(&mut database.db))?;
    }
    database.view()
}

/// Writes checkpoints concurrently with readers.
struct RedbWriter {
    database: Arc<StoreDatabase>,
    key_filter: Option<KeyFilter>,
    first_format: Option<StoreFormat>,
}

impl CheckpointWriter for RedbWriter {
    fn previous(&self) -> StoreResult<Box<dyn StoreImage>> {
        RedbImage::latest(&self.database)
    }

    fn write(&self, layer: &Layer, meta: &CheckpointMeta) -> StoreResult<()> {
        let by_level = StoreFormat::at_level(meta.core.level);
        let format = self.first_format.unwrap_or(by_level);
        self.database
            .write(layer, meta, format, self.key_filter.as_ref())
    }
}

impl CatalogReader for RedbStore {
    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>> {
        catch_corruption(READING, || self.view.catalog_row(key))
    }

    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>> {
        catch_corruption(READING, || self.view.catalog_rows(from, to, max))
    }
}

impl Store for RedbStore {
    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        catch_corruption(READING, || self.view.record(seq))
    }

    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        catch_corruption(READING, || self.view.rows(seq))
    }

    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>> {
        if self.is_definitely_absent(key) {
            Ok(None)
        } else {
            catch_corruption(READING, || self.view.seq(key))
        }
    }

    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>> {
        catch_corruption(READING, || self.view.keys_after(after, max))
    }

    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>> {
        catch_corruption(READING, || self.view.labelled_after(label, after, max))
    }

    fn waiting_after(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        catch_corruption(READING, || self.view.waiting_after(after, until, max))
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

    fn flow_entries_with_tombstones(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<FlowChange>> {
        let read = || {
            self.view
                .flow_entries_with_tombstones(flow, from, until, max)
        };
        catch_corruption(READING, read)
    }

    fn open_tasks(&self) -> StoreResult<Vec<Seq>> {
        catch_corruption(READING, || self.view.open_tasks())
    }

    fn finished(
        &self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        catch_corruption(READING, || self.view.finished(class, after, until, max))
    }

    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        catch_corruption(READING, || self.view.finished_before(class, before, max))
    }

    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>> {
        if self.is_definitely_absent(key) {
            Ok(None)
        } else {
            catch_corruption(READING, || self.view.mark(key))
        }
    }

    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>> {
        catch_corruption(READING, || self.view.schedule(id))
    }

    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>> {
        catch_corruption(READING, || self.view.schedules_after(after, max))
    }

    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>> {
        catch_corruption(READING, || self.view.schedule_index(from, to, max))
    }

    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>> {
        catch_corruption(READING, || self.view.marks_until(until, max))
    }

    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>> {
        catch_corruption(READING, || self.view.archived(key, floor, max))
    }

    fn first_archived_after(&self, after: Time) -> StoreResult<Option<Time>> {
        let after = Some((after, Seq(u64::MAX)));
        let first = catch_corruption(READING, || self.view.archived_sizes_after(after, 1))?;
        Ok(first.first().map(|(at, ..)| *at))
    }

    fn archive_size(&self) -> StoreResult<ArchiveSize> {
        Ok(self.view.header().archive_size)
    }

    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.view.header().checkpoint.clone())
    }

    fn writer(&self) -> Box<dyn CheckpointWriter> {
        Box::new(RedbWriter {
            database: self.database.clone(),
            key_filter: self.key_filter.clone(),
            first_format: self.first_format,
        })
    }

    fn reader(&self) -> Box<dyn StoreReader> {
        Box::new(RedbReader::new(self.database.clone()))
    }

    fn image(&self) -> StoreResult<Box<dyn StoreImage>> {
        RedbImage::latest(&self.database)
    }

    fn scrub(&self) -> StoreResult<Option<StoreScrub>> {
        StoreScrub::new(self.database.clone()).map(Some)
    }

    fn disk_usage(&self) -> u64 {
        self.database.allocated_bytes()
    }

    fn live_bytes(&self) -> Option<u64> {
        self.view.live_bytes()
    }

    fn format(&self) -> Option<StoreFormat> {
        let header = self.view.header();
        header.checkpoint.as_ref().map(|_| header.format)
    }

    fn stop_waiting_for_space(&self) {
        if let Some(blocks) = &self.database.blocks {
            blocks.stop_waiting_for_space();
        }
    }

    fn refresh(&mut self) -> StoreResult<()> {
        catch_corruption(READING, || {
            self.compact_if_needed()?;
            self.view = self.database.view()?;
            self.update_key_filter()
        })
    }
}
