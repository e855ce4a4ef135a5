//! The `sled` engine: sled 0.34, behind the `sled` feature.
//!
//! sled's own `flush` uses `sync_file_range`, which flushes neither file metadata nor the drive's
//! cache. On its own it survives a process crash, but not power loss. After each flush, this engine
//! therefore fsyncs sled's files through its own descriptors: always `db`, and also each new blob
//! and the blob folder. Every acknowledged frame has thus been fsynced.
//!
//! It is not proven that sled recovers from power loss *between* two acknowledgements, when only
//! some of its unsynced writes have reached the disk. sled cannot run on a simulated disk, so this
//! is untested, and the engine's durability text says so.
//!
//! sled also silently drops everything after the first corrupt byte of its file. The log's
//! high-water mark detects the missing end.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::{Engine, EngineFrame, RowOp};
use crate::log::disk::atomic::{self, SLED_FOLDER};
use crate::log::disk::catch_engine_panic;
use crate::log::error::LogFault;

/// The key of the log's metadata row. It shares one tree with the entries, because batches are only
/// atomic within a tree. Entry keys are 8-byte big-endian indexes, so they sort by index and after
/// this key.
const HEAD_KEY: &[u8] = b"";

const CACHE_BYTES: u64 = 32 << 20;

/// How many times to try opening the database while a dropped sled instance still holds its file
/// lock. With `LOCK_RETRY_INTERVAL`, this is one second in total.
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A log engine backed by a sled database.
pub struct SledEngine {
    db: sled::Db,
    files: SledFiles,
}

impl SledEngine {
    /// Opens or creates the log in a data directory.
    pub fn open(dir: &Path) -> Result<SledEngine, LogFault> {
        let folder = dir.join(SLED_FOLDER);
        let db = open_db(&folder).map_err(|fault| {
            if is_locked(&fault) {
                LogFault::InUse {
                    dir: dir.to_owned(),
                }
            } else {
                fault
            }
        })?;
        let files = SledFiles::open(&folder)?;
        atomic::sync_folder(dir)?;
        Ok(SledEngine { db, files })
    }
}

impl Engine for SledEngine {
    fn name(&self) -> &'static str {
        "sled"
    }

    fn durability(&self) -> &'static str {
        "survives the end of the process; every acknowledged write was also fsynced, but sled's \
         recovery from a power cut is not proven"
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        guarded("reading the head", || {
            Ok(self
                .db
                .get(HEAD_KEY)?
                .map(|row| Bytes::copy_from_slice(&row)))
        })
    }

    fn index_range(&self) -> Result<Option<(u64, u64)>, LogFault> {
        let ends = guarded("reading the log's first and last index", || {
            let mut rows = self.db.range(key(0)..).keys();
            let first = rows.next().transpose()?;
            let last = rows.next_back().transpose()?.or_else(|| first.clone());
            Ok(first.zip(last))
        })?;
        ends.map(|(first, last)| Ok((index_of(&first)?, index_of(&last)?)))
            .transpose()
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        let rows = guarded("reading entries", || {
            let mut rows = Vec::new();
            let mut budget = max_bytes;
            for row in self.db.range(key(range.start)..key(range.end)) {
                let (key, value) = row?;
                if !rows.is_empty() && value.len() > budget {
                    break;
                }
                budget = budget.saturating_sub(value.len());
                rows.push((key, Bytes::copy_from_slice(&value)));
            }
            Ok(rows)
        })?;
        rows.into_iter()
            .map(|(key, value)| Ok((index_of(&key)?, value)))
            .collect()
    }

    fn write(&self, frame: &EngineFrame) -> io::Result<()> {
        let written = guarded("writing a frame", || {
            let mut batch = sled::Batch::default();
            let mut put = BTreeSet::new();
            for op in &frame.ops {
                self.add_to_batch(&mut batch, &mut put, op)?;
            }
            batch.insert(HEAD_KEY, frame.head.as_ref());
            self.db.apply_batch(batch)?;
            self.db.flush().map(|_| ())
        });
        written?;
        self.files.sync()
    }

    fn bytes_on_disk(&self) -> u64 {
        self.db.size_on_disk().unwrap_or(0)
    }
}

impl SledEngine {
    /// Adds an operation to the batch. sled has no range delete, so a removal lists every stored
    /// key in the range and every key that was `put` earlier in the same batch.
    fn add_to_batch(
        &self,
        batch: &mut sled::Batch,
        put: &mut BTreeSet<u64>,
        op: &RowOp,
    ) -> Result<(), sled::Error> {
        match op {
            RowOp::Put(entry) => {
                put.insert(entry.at.index);
                batch.insert(&key(entry.at.index), entry.encode().as_ref());
            }
            RowOp::Remove(range) => {
                for row in self.db.range(key(range.start)..key(range.end)).keys() {
                    batch.remove(row?);
                }
                for index in put.range(range.clone()) {
                    batch.remove(&key(*index));
                }
            }
        }
        Ok(())
    }
}

/// Opens the database, retrying briefly if it is locked. A sled instance that this process has
/// dropped only releases its lock when its background threads have finished.
fn open_db(folder: &Path) -> Result<sled::Db, LogFault> {
    let config = sled::Config::new()
        .path(folder)
        .cache_capacity(CACHE_BYTES)
        // Disable sled's background flushes, because the log writer flushes after every write.
        .flush_every_ms(None);
    let open = || guarded("opening the log's folder", || config.open());
    for _ in 0..LOCK_ATTEMPTS {
        match open() {
            #[allow(clippy::disallowed_methods)]
            // sled offers no notification when it releases the lock.
            Err(fault) if is_locked(&fault) => thread::sleep(LOCK_RETRY_INTERVAL),
            other => return other,
        }
    }
    open()
}

/// Returns whether `fault` is sled's lock error, which can only be recognised by its text.
fn is_locked(fault: &LogFault) -> bool {
    matches!(fault, LogFault::Io { source, .. } if source.to_string().contains("acquire lock"))
}

/// Separate descriptors for sled's files, used to fsync them.
struct SledFiles {
    db: File,
    blobs: PathBuf,
    /// The blob files (in which sled stores large values) that have already been fsynced. sled
    /// never changes a blob, so one sync is enough.
    synced: Mutex<BTreeSet<PathBuf>>,
}

impl SledFiles {
    fn open(folder: &Path) -> Result<SledFiles, LogFault> {
        let open = |name: &str| {
            let path = folder.join(name);
            File::open(&path).map_err(|source| atomic::io_fault("opening", &path, source))
        };
        let files = SledFiles {
            db: open("db")?,
            blobs: folder.join("blobs"),
            synced: Mutex::new(BTreeSet::new()),
        };
        // sled writes its `conf` file only when it creates the folder, so syncing it once here is
        // enough.
        let conf = open("conf")?;
        conf.sync_all()
            .and_then(|()| files.sync())
            .map_err(|source| atomic::io_fault("syncing", folder, source))?;
        atomic::sync_folder(folder)?;
        Ok(files)
    }

    fn sync(&self) -> io::Result<()> {
        let mut synced = self
            .synced
            .lock()
            .unwrap_or_else(|poison| poison.into_inner());
        let mut present = BTreeSet::new();
        let mut new = false;
        for blob in fs::read_dir(&self.blobs)? {
            let path = blob?.path();
            if !synced.contains(&path) {
                new = true;
                match File::open(&path) {
                    Ok(file) => file.sync_all()?,
                    // Skip a blob file that has disappeared: sled removes a blob after rewriting
                    // its contents.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => return Err(error),
                }
            }
            present.insert(path);
        }
        if new {
            File::open(&self.blobs)?.sync_all()?;
        }
        *synced = present;
        self.db.sync_all()
    }
}

fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

fn index_of(key: &[u8]) -> Result<u64, LogFault> {
    let key = <[u8; 8]>::try_from(key)
        .map_err(|_| LogFault::corrupt("the log's folder", "a key is not a valid log index"))?;
    Ok(u64::from_be_bytes(key))
}

/// Runs a sled operation, and converts its errors into a `LogFault`. Also catches panics, which
/// corrupt files can cause.
fn guarded<T>(
    operation: &'static str,
    work: impl FnOnce() -> Result<T, sled::Error>,
) -> Result<T, LogFault> {
    match catch_engine_panic(work) {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(sled::Error::Io(source))) => Err(LogFault::io(operation, source)),
        Ok(Err(sled::Error::Corruption { .. })) => Err(LogFault::corrupt(
            "the log's folder",
            format!("detected by sled while {operation}"),
        )),
        Ok(Err(other)) => Err(LogFault::Engine {
            engine: "sled",
            operation,
            reason: other.to_string(),
        }),
        Err(panic) => Err(LogFault::corrupt("the log's folder", panic.to_string())),
    }
}
