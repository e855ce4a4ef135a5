//! The `redb` engine: one redb file, with one commit and one fsync per frame.
//!
//! The design follows from these properties of redb:
//!
//! * redb does not verify what it reads. Rows therefore have their own checksums, and opening scans
//!   the whole file once. redb does that after a crash anyway, so startup time does not depend on
//!   how the node stopped, and corruption is found before the node joins the cluster.
//! * A crash while redb *creates* a file leaves a file that cannot be opened. The file is therefore
//!   created under a temporary name, synced and renamed, and its folder is synced.
//! * A corrupt page can make redb panic instead of returning an error. Such panics are caught and
//!   reported as corruption. The transaction is rolled back and the file is unchanged.
//! * After a failed commit, redb rejects all operations until it is reopened. This matches the
//!   log's fail-stop behaviour.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use redb::{
    Builder, Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend,
    TableDefinition, TableStats,
};

use super::{Engine, EngineFrame, RowOp};
use crate::bugs::{self, Bug};
use crate::log::disk::atomic::{self, REDB_FILE};
use crate::log::disk::{BlockChecker, ChecksummedFile, GuardedDatabase, catch_engine_panic};
use crate::log::error::LogFault;

/// Temporary name of the file while it is being created.
const TEMP_FILE: &str = "log.redb.new";

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");
const HEAD: TableDefinition<(), &[u8]> = TableDefinition::new("head");

/// Size of redb's page cache. The log's own cache of recent entries serves most reads, so this one
/// only needs to cover inner B-tree pages and reads for followers that are far behind.
const CACHE_BYTES: usize = 16 << 20;

/// A log engine backed by a redb file.
pub struct RedbEngine {
    db: GuardedDatabase,
    /// The database file, used to measure its size on disk. `None` on a simulated disk.
    file: Option<fs::File>,
    blocks: Option<BlockChecker>,
}

impl RedbEngine {
    /// Opens or creates the log in a data directory.
    pub fn open(dir: &Path) -> Result<RedbEngine, LogFault> {
        let path = dir.join(REDB_FILE);
        let temp_path = dir.join(TEMP_FILE);
        if !path.exists() {
            atomic::remove_if_exists(&temp_path)?;
            guarded("creating the log's file", || {
                let db = builder().create(&temp_path).map_err(redb::Error::from)?;
                create_tables(&db)
            })?;
            atomic::rename_durably(&temp_path, &path)?;
        }
        let file = fs::File::open(&path)
            .map_err(|source| LogFault::io(format!("opening {}", path.display()), source))?;
        let mut block_checker = None;
        let db = open_verified(|builder| {
            let (backend, blocks) = ChecksummedFile::open(&path)?;
            block_checker = Some(blocks);
            builder.create_with_backend(backend)
        });
        let db = db.map_err(|fault| match fault {
            LogFault::InUse { .. } => LogFault::InUse {
                dir: dir.to_owned(),
            },
            other => other,
        })?;
        Ok(RedbEngine {
            db,
            file: Some(file),
            blocks: block_checker,
        })
    }

    /// Opens a log on a custom storage backend, such as a simulated disk.
    pub fn with_backend(backend: impl StorageBackend) -> Result<RedbEngine, LogFault> {
        let new = backend
            .len()
            .map_err(|source| LogFault::io("measuring the log's storage", source))?
            == 0;
        let mut backend = Some(backend);
        let db = open_verified(|builder| {
            let backend = backend
                .take()
                .ok_or(redb::DatabaseError::DatabaseAlreadyOpen)?;
            builder.create_with_backend(backend)
        })?;
        if new {
            guarded("creating the log's tables", || create_tables(&db))?;
        }
        Ok(RedbEngine {
            db,
            file: None,
            blocks: None,
        })
    }
}

impl Engine for RedbEngine {
    fn name(&self) -> &'static str {
        "redb"
    }

    fn durability(&self) -> &'static str {
        "survives power cut: every acknowledged write was committed with fsync"
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        guarded("reading the head", || {
            let table = self.db.begin_read()?.open_table(HEAD)?;
            Ok(table
                .get(())?
                .map(|row| Bytes::copy_from_slice(row.value())))
        })
    }

    fn index_range(&self) -> Result<Option<(u64, u64)>, LogFault> {
        guarded("reading the log's first and last index", || {
            let table = self.db.begin_read()?.open_table(ENTRIES)?;
            let first = table.first()?.map(|(key, _)| key.value());
            let last = table.last()?.map(|(key, _)| key.value());
            Ok(first.zip(last))
        })
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        guarded("reading entries", || {
            let table = self.db.begin_read()?.open_table(ENTRIES)?;
            let mut rows = Vec::new();
            let mut budget = max_bytes;
            for row in table.range(range.clone())? {
                let (key, value) = row?;
                let value = value.value();
                if !rows.is_empty() && value.len() > budget {
                    break;
                }
                budget = budget.saturating_sub(value.len());
                rows.push((key.value(), Bytes::copy_from_slice(value)));
            }
            Ok(rows)
        })
    }

    fn write(&self, frame: &EngineFrame) -> io::Result<()> {
        guarded("writing a frame", || {
            let mut txn = self.db.begin_write()?;
            if bugs::on(Bug::AckBeforeSync) {
                txn.set_durability(redb::Durability::None)
                    .map_err(redb::Error::from)?;
            }
            {
                let mut entries = txn.open_table(ENTRIES)?;
                for op in &frame.ops {
                    apply(&mut entries, op)?;
                }
                txn.open_table(HEAD)?.insert((), frame.head.as_ref())?;
            }
            // The default durability is `Immediate`: commit returns after the fsync.
            txn.commit()?;
            Ok(())
        })
        .map_err(io::Error::from)
    }

    fn bytes_on_disk(&self) -> u64 {
        let length = self.file.as_ref().and_then(|file| file.metadata().ok());
        length.map_or(0, |metadata| metadata.len())
    }

    fn bytes_free(&self) -> Result<u64, LogFault> {
        let allocated = self
            .blocks
            .as_ref()
            .map_or(0, BlockChecker::allocated_bytes);
        let used = guarded("measuring the log", || {
            let table = self.db.begin_read()?.open_table(ENTRIES)?;
            Ok(page_bytes(&table.stats()?))
        });
        Ok(allocated.saturating_sub(used?))
    }

    fn block_checker(&self) -> Option<&BlockChecker> {
        self.blocks.as_ref()
    }
}

fn apply(entries: &mut redb::Table<'_, u64, &'static [u8]>, op: &RowOp) -> Result<(), redb::Error> {
    match op {
        RowOp::Put(entry) => {
            let mut reserved = entries.insert_reserve(entry.at.index, entry.encoded_len())?;
            entry.encode_into(reserved.as_mut());
        }
        RowOp::Remove(range) => entries.retain_in(range.clone(), |_, _| false)?,
    }
    Ok(())
}

/// Returns the total size of a table's pages, in bytes.
pub fn page_bytes(stats: &TableStats) -> u64 {
    stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes()
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

fn create_tables(db: &Database) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    txn.open_table(ENTRIES)?;
    txn.open_table(HEAD)?;
    txn.commit()?;
    Ok(())
}

/// Opens a database and ensures that the whole file is verified once: by redb's repair after an
/// unclean shutdown, or by its integrity check after a clean one.
fn open_verified(
    mut open: impl FnMut(&Builder) -> Result<Database, redb::DatabaseError>,
) -> Result<GuardedDatabase, LogFault> {
    let repaired = Arc::new(AtomicBool::new(false));
    let mut builder = builder();
    let seen = repaired.clone();
    builder.set_repair_callback(move |_| seen.store(true, Ordering::Relaxed));
    let opened = guarded("opening the log's file", || Ok(open(&builder)?))?;
    let mut db = GuardedDatabase::new(opened);
    if repaired.load(Ordering::Relaxed) {
        return Ok(db);
    }
    let checked = guarded("checking the log's file", || {
        Ok(db.get_mut().check_integrity()?)
    });
    match checked {
        Ok(true) => Ok(db),
        Ok(false) => {
            db.leak();
            let reason = "its pages do not match their checksums";
            Err(LogFault::corrupt("the log's file", reason))
        }
        Err(fault) => {
            db.leak();
            Err(fault)
        }
    }
}

/// Runs a redb operation, and converts its errors and panics into a `LogFault`.
fn guarded<T>(
    operation: &'static str,
    work: impl FnOnce() -> Result<T, redb::Error>,
) -> Result<T, LogFault> {
    let error = match catch_engine_panic(work) {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => error,
        Err(panic) => return Err(LogFault::corrupt("the log's file", panic.to_string())),
    };
    Err(match error {
        // redb reports these for a file that is truncated or has the wrong magic bytes.
        redb::Error::Io(source)
            if matches!(
                source.kind(),
                io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
            ) =>
        {
            LogFault::corrupt("the log's file", source.to_string())
        }
        redb::Error::Io(source) => LogFault::io(operation, source),
        redb::Error::Corrupted(reason) => LogFault::corrupt("the log's file", reason),
        redb::Error::DatabaseAlreadyOpen => LogFault::InUse {
            dir: Path::new(REDB_FILE).to_owned(),
        },
        redb::Error::TableDoesNotExist(_)
        | redb::Error::TableTypeMismatch { .. }
        | redb::Error::TypeDefinitionChanged { .. }
        | redb::Error::UpgradeRequired(_) => LogFault::corrupt("the log's file", error.to_string()),
        other => LogFault::Engine {
            engine: "redb",
            operation,
            reason: other.to_string(),
        },
    })
}
