//! The on-disk store, backed by a redb file.
//!
//! One read transaction stays open between checkpoints, so look-ups need no setup. It is renewed
//! after each checkpoint, because an open transaction prevents old pages from being reused.

use redb::{Database, ReadableTable, ReadableTableMetadata, StorageBackend};
use std::fs;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

mod bloom;
mod bulk_insert;
mod checkpoint_writer;
mod database_file;
mod integrity_checks;
mod low_disk_compaction;
mod offline_verify;
mod pinned_checkpoint_view;
mod read_transaction;
mod scrub;
mod table_schema;

use self::bloom::BloomFilter;
use self::checkpoint_writer::RedbWriter;
use self::database_file::{
    READING, builder, catch_corruption, check_pages, create, create_tables, open_database,
    read_error,
};
use self::low_disk_compaction::{compact, should_compact};
use self::pinned_checkpoint_view::RedbImage;
use self::read_transaction::ReadView;
use self::table_schema::*;
use super::{CheckpointMeta, CheckpointWriter, Store, StoreImage, StoreResult};
use crate::log::{BlockChecker, GuardedDatabase};
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::records::label_index::LabelHash;
use crate::state::records::purged_task_history::{ArchiveEntry, ArchiveSize};
use crate::state::records::task_record::Record;
use crate::state::records::{CompletionMark, RetentionClass};

pub use self::integrity_checks::VerifyReport;
pub use self::offline_verify::verify_store;
pub use self::scrub::StoreScrub;

/// When a store file of at most this size is opened, every page is verified, including redb's own
/// metadata. That takes up to a quarter of a second. The pages of a larger file are verified only
/// by the `log verify` command, but its rows are still checked on every read and by the background
/// scrub.
const CHECK_ON_OPEN_MAX_BYTES: u64 = 256 << 20;

/// A store in a redb database, with a Bloom filter over its keys.
pub struct RedbStore {
    db: Arc<GuardedDatabase>,
    /// Verifies the block checksums of the underlying file. `None` on a simulated disk.
    blocks: Option<BlockChecker>,
    view: ReadView,
    bloom: Arc<BloomFilter>,
    /// Whether the Bloom filter contains every key in the file.
    bloom_ready: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
}

impl Drop for RedbStore {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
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
        let new = backend.len().map_err(|e| failed(&e))? == 0;
        let length = backend.len().map_err(|e| failed(&e))?;
        let db = catch_corruption(context, || {
            let db = builder().create_with_backend(backend);
            let db = db.map_err(|e| failed(&e))?;
            if new {
                create_tables(&db).map_err(|e| failed(&e))?;
            }
            Ok(db)
        })?;
        RedbStore::from_database(db, None, length)
    }

    fn from_database(
        db: Database,
        blocks: Option<BlockChecker>,
        length: u64,
    ) -> StoreResult<RedbStore> {
        let mut db = GuardedDatabase::new(db);
        if length <= CHECK_ON_OPEN_MAX_BYTES
            && let Err(e) = check_pages(&mut db)
        {
            // Do not close the database, because closing would write to the corrupt file.
            db.leak();
            return Err(e);
        }
        if let Some(blocks) = &blocks
            && catch_corruption(READING, || should_compact(&db, blocks)).unwrap_or(false)
        {
            catch_corruption("compacting the store", || compact(&mut db))?;
        }
        let db = Arc::new(db);
        let view = match catch_corruption(READING, || ReadView::new(&db)) {
            Ok(view) => view,
            Err(e) => {
                if let Some(db) = Arc::into_inner(db) {
                    db.leak();
                }
                return Err(e);
            }
        };
        let ids = view.ids.len().map_err(read_error)? + view.marks.len().map_err(read_error)?;
        let store = RedbStore {
            db,
            blocks,
            view,
            bloom: Arc::new(BloomFilter::for_ids(ids)),
            bloom_ready: Arc::new(AtomicBool::new(ids == 0)),
            stop: Arc::default(),
        };
        if ids > 0 {
            store.fill_bloom()?;
        }
        Ok(store)
    }

    /// Fills the Bloom filter in the background. Until that finishes, every look-up goes to the
    /// table.
    fn fill_bloom(&self) -> StoreResult<()> {
        let (view, bloom) = (ReadView::new(&self.db)?, self.bloom.clone());
        let (ready, stop) = (self.bloom_ready.clone(), self.stop.clone());
        let fill = move || -> StoreResult<()> {
            for row in view.ids.iter().map_err(read_error)? {
                if stop.load(Ordering::Relaxed) {
                    return Ok(());
                }
                bloom.add(&decode_key(row.map_err(read_error)?.0.value())?);
            }
            for row in view.marks.iter().map_err(read_error)? {
                bloom.add(&decode_key(row.map_err(read_error)?.0.value())?);
            }
            ready.store(true, Ordering::Release);
            Ok(())
        };
        let fill = move || {
            if let Err(e) = catch_corruption(READING, fill) {
                // Only log the error. Without the Bloom filter, look-ups read the table directly,
                // and report any read error to their caller.
                tracing::warn!("cannot fill the Bloom filter: {e}");
            }
        };
        if self.blocks.is_none() {
            // In a simulation, fill the filter on this thread: simulations are single-threaded, and
            // their stores are small.
            fill();
            return Ok(());
        }
        let thread = std::thread::Builder::new().name("store-filter".into());
        thread
            .spawn(fill)
            .map(drop)
            .map_err(|e| fault("starting a thread", e))
    }

    fn is_definitely_absent(&self, key: &Key) -> bool {
        self.bloom_ready.load(Ordering::Acquire) && !self.bloom.may_contain(key)
    }
}

/// Returns the start of a range scan that resumes after `key`: the encoded key plus a zero byte.
/// For `None`, the scan starts at the beginning.
fn bytes_after(key: Option<&Key>) -> Vec<u8> {
    key.map_or_else(Vec::new, |key| [&*encode_key(key), b"\0"].concat())
}

impl Store for RedbStore {
    fn record(&self, seq: Seq) -> StoreResult<Option<Record>> {
        catch_corruption(READING, || self.view.record(seq))
    }

    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        catch_corruption(READING, || self.view.rows(seq))
    }

    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>> {
        catch_corruption(READING, || {
            if self.is_definitely_absent(key) {
                return Ok(None);
            }
            let row = self.view.ids.get(&*encode_key(key)).map_err(read_error)?;
            Ok(row.map(|row| Seq(row.value())))
        })
    }

    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>> {
        catch_corruption(READING, || {
            let from = bytes_after(after);
            let rows = self.view.ids.range(&*from..).map_err(read_error)?.take(max);
            rows.map(|row| {
                let (key, seq) = row.map_err(read_error)?;
                Ok((decode_key(key.value())?, Seq(seq.value())))
            })
            .collect()
        })
    }

    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>> {
        catch_corruption(READING, || {
            let from = bytes_after(after);
            let rows = self.view.labels.range((label.0, &*from)..);
            let mut labelled = Vec::new();
            for row in rows.map_err(read_error)?.take(max) {
                let (index_key, seq) = row.map_err(read_error)?;
                let (of, key) = index_key.value();
                if of != label.0 {
                    break;
                }
                labelled.push((decode_key(key)?, Seq(seq.value())));
            }
            Ok(labelled)
        })
    }

    fn waiting_after(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        catch_corruption(READING, || {
            let from = after.map_or(Bound::Unbounded, |(at, seq)| Bound::Excluded((at.0, seq.0)));
            let end = (until, Seq(u64::MAX));
            if after.is_some_and(|after| after >= end) {
                return Ok(Vec::new());
            }
            let range = (from, Bound::Included((until.0, u64::MAX)));
            let rows = self
                .view
                .waiting
                .range(range)
                .map_err(read_error)?
                .take(max);
            rows.map(|row| {
                let (at, seq) = row.map_err(read_error)?.0.value();
                Ok((Time(at), Seq(seq)))
            })
            .collect()
        })
    }

    fn open_tasks(&self) -> StoreResult<Vec<Seq>> {
        catch_corruption(READING, || {
            let rows = self.view.open.iter().map_err(read_error)?;
            rows.map(|row| Ok(Seq(row.map_err(read_error)?.0.value())))
                .collect()
        })
    }

    fn finished(
        &self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        catch_corruption(READING, || {
            let from = after.map_or((0, 0), |(at, seq)| (at.0, seq.0.saturating_add(1)));
            if from > (until.0, u64::MAX) {
                return Ok(Vec::new());
            }
            let range = (class as u8, from.0, from.1)..=(class as u8, until.0, u64::MAX);
            let rows = self
                .view
                .finished
                .range(range)
                .map_err(read_error)?
                .take(max);
            rows.map(|row| {
                let (_, at, seq) = row.map_err(read_error)?.0.value();
                Ok((Time(at), Seq(seq)))
            })
            .collect()
        })
    }

    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        catch_corruption(READING, || {
            let class = class as u8;
            let end = before.map_or((class + 1, 0, 0), |(at, seq)| (class, at.0, seq.0));
            let rows = self.view.finished.range((class, 0, 0)..end);
            let rows = rows.map_err(read_error)?.rev().take(max);
            rows.map(|row| {
                let (_, at, seq) = row.map_err(read_error)?.0.value();
                Ok((Time(at), Seq(seq)))
            })
            .collect()
        })
    }

    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>> {
        catch_corruption(READING, || {
            if self.is_definitely_absent(key) {
                return Ok(None);
            }
            let row = self.view.marks.get(&*encode_key(key)).map_err(read_error)?;
            row.map(|row| decode_checked("a mark", row.value()))
                .transpose()
        })
    }

    fn schedules(&self) -> StoreResult<Vec<Schedule>> {
        catch_corruption(READING, || self.view.all_schedules())
    }

    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>> {
        catch_corruption(READING, || {
            let end = until.0.saturating_add(1);
            let rows = self
                .view
                .marks_by_time
                .range(..(end, &b""[..]))
                .map_err(read_error)?
                .take(max);
            rows.map(|row| {
                let row = row.map_err(read_error)?.0;
                let (at, key) = row.value();
                Ok((Time(at), decode_key(key)?))
            })
            .collect()
        })
    }

    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>> {
        catch_corruption(READING, || {
            let key = encode_key(key);
            let ids = self.view.archive_ids.range((&*key, 0)..=(&*key, u64::MAX));
            let mut found = Vec::new();
            for row in ids.map_err(read_error)?.rev() {
                let (index_key, at) = row.map_err(read_error)?;
                let (at, seq) = (Time(at.value()), Seq(index_key.value().1));
                if at > floor && found.len() < max {
                    found.push(self.view.archived_task(at, seq)?);
                }
            }
            Ok(found)
        })
    }

    fn first_archived_after(&self, after: Time) -> StoreResult<Option<Time>> {
        catch_corruption(READING, || {
            let mut first = self.view.archive_range(Some((after, Seq(u64::MAX))), 1)?;
            Ok(first.next().transpose()?.map(|(at, ..)| at))
        })
    }

    fn archive_size(&self) -> StoreResult<ArchiveSize> {
        Ok(self.view.archive_size)
    }

    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>> {
        Ok(self.view.checkpoint_meta.get().cloned().flatten())
    }

    fn writer(&self) -> Box<dyn CheckpointWriter> {
        Box::new(RedbWriter {
            db: self.db.clone(),
            bloom: self.bloom.clone(),
        })
    }

    fn image(&self) -> StoreResult<Box<dyn StoreImage>> {
        let view = catch_corruption(READING, || ReadView::new(&self.db))?;
        Ok(Box::new(RedbImage {
            view,
            blocks: self.blocks.clone(),
            _db: self.db.clone(),
        }))
    }

    fn scrub(&self) -> StoreResult<Option<StoreScrub>> {
        StoreScrub::new(self.db.clone(), self.blocks.clone()).map(Some)
    }

    fn disk_usage(&self) -> u64 {
        self.blocks
            .as_ref()
            .map_or(0, BlockChecker::allocated_bytes)
    }

    fn stop_waiting_for_space(&self) {
        if let Some(blocks) = &self.blocks {
            blocks.stop_waiting_for_space();
        }
    }

    fn refresh(&mut self) -> StoreResult<()> {
        catch_corruption(READING, || {
            self.compact_if_needed()?;
            self.view = ReadView::new(&self.db)?;
            if self.bloom.is_full() && self.bloom_ready.swap(false, Ordering::AcqRel) {
                let ids = self.view.ids.len().map_err(read_error)?;
                self.bloom = Arc::new(BloomFilter::for_ids(ids));
                self.fill_bloom()?;
            }
            Ok(())
        })
    }
}
