//! A storage backend that keeps a checksum of every block in memory, to detect silent disk
//! corruption.
//!
//! redb caches pages and does not verify what it reads. This backend records a CRC-32C for each 4
//! KiB block when the block is written or first read, and verifies every later read against it.
//! [`BlockChecker::check`] re-reads the file from disk, bypassing all caches. That detects flipped
//! bits, lost writes and misdirected writes, even in unused blocks. Corruption from before the file
//! was opened is left to the checksums of rows and pages.
//!
//! The checksums use 1 MiB of memory per GiB of file.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::backends::FileBackend;
use redb::{BackendError, DatabaseError, StorageBackend};

use super::full_buffer::{BLOCK_BYTES, DiskFullBuffer};

/// Marks a block whose checksum has not been recorded.
const UNKNOWN: u32 = 0;
/// The file is synced whenever this many bytes have been written. One big sync at the end of a
/// large checkpoint would stall the Raft log's syncs, and with them every submit.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;
/// The in-memory table of block checksums grows by this many entries at a time, enough for 1 GiB of
/// file. Doubling could allocate twice as many as needed.
const CHECKSUM_TABLE_GROWTH: usize = (1 << 30) / BLOCK_BYTES;

/// A file with per-block checksums, usable as a redb storage backend.
#[derive(Debug)]
pub struct ChecksummedFile(Arc<SharedFile>);

/// A handle for scrubbing and inspecting a `ChecksummedFile`. Clones refer to the same file.
#[derive(Clone, Debug)]
pub struct BlockChecker(Arc<SharedFile>);

#[derive(Debug)]
struct SharedFile {
    name: String,
    backend: FileBackend,
    file: File,
    /// Every read needs this lock, so it is not held during a read or a write.
    checksums: Mutex<Vec<u32>>,
    /// Held from the start of a write until its checksums are recorded. Locked before `checksums`.
    writing: Mutex<()>,
    /// A counter that is incremented when the file is resized or buffered writes are flushed. If it
    /// changes during a read, that read is not verified against the checksums.
    generation: AtomicU64,
    /// The approximate number of bytes written since the last sync.
    unsynced: AtomicU64,
    /// The offsets of the writes since redb last asked for a sync. Empty for other kinds of file.
    recent_writes: Mutex<BTreeSet<u64>>,
    /// Writes that are buffered because the disk is full.
    disk_full_buffer: DiskFullBuffer,
    /// Whether to split writes into single blocks, to avoid write amplification. Linux caches a
    /// large write as one large page, and then counts every later small write to it as a write of
    /// the whole page.
    write_per_block: bool,
}

impl ChecksummedFile {
    /// Opens an existing redb file.
    ///
    /// # Errors
    /// The file cannot be opened, or it is empty, which redb would mistake for a new database.
    pub fn open(path: &Path) -> Result<(ChecksummedFile, BlockChecker), DatabaseError> {
        ChecksummedFile::open_with(path, false)
    }

    /// Opens an existing file that is not a redb database. Every sync waits until all earlier
    /// writes are durable, including those buffered in memory while the disk was full.
    ///
    /// # Errors
    /// The file cannot be opened or is empty.
    pub fn open_strict(path: &Path) -> Result<(ChecksummedFile, BlockChecker), DatabaseError> {
        ChecksummedFile::open_with(path, true)
    }

    fn open_with(
        path: &Path,
        strict: bool,
    ) -> Result<(ChecksummedFile, BlockChecker), DatabaseError> {
        let file = File::options().read(true).write(true).open(path)?;
        if file.metadata()?.len() == 0 {
            let reason = io::Error::new(io::ErrorKind::InvalidData, "the file is empty");
            return Err(reason.into());
        }
        let name = path.file_name().unwrap_or(path.as_os_str());
        let inner = Arc::new(SharedFile {
            name: name.to_string_lossy().into_owned(),
            backend: FileBackend::new(file.try_clone()?)?,
            file,
            checksums: Mutex::default(),
            writing: Mutex::default(),
            generation: AtomicU64::default(),
            unsynced: AtomicU64::default(),
            recent_writes: Mutex::default(),
            disk_full_buffer: DiskFullBuffer::new(strict),
            write_per_block: strict,
        });
        Ok((ChecksummedFile(inner.clone()), BlockChecker(inner)))
    }
}

impl BlockChecker {
    /// Reads and verifies `count` blocks from disk, starting at block `first`. Returns the number
    /// of blocks verified, which is less than `count` at the end of the file.
    ///
    /// # Errors
    /// A block is corrupt or unreadable.
    pub fn check(&self, first: u64, count: usize) -> io::Result<usize> {
        let offset = first * BLOCK_BYTES as u64;
        let remaining = self.0.file.metadata()?.len().saturating_sub(offset);
        let count = count.min((remaining / BLOCK_BYTES as u64) as usize);
        if count == 0 {
            return Ok(0);
        }
        let mut bytes = vec![0; count * BLOCK_BYTES];
        let generation = self.0.generation();
        self.0.evict_page_cache(offset, bytes.len());
        match self.0.file.read_exact_at(&mut bytes, offset) {
            // The file was truncated concurrently, which is allowed.
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
            read => read?,
        }
        self.0.verify_blocks(offset, &bytes, generation)?;
        Ok(count)
    }
}

impl BlockChecker {
    /// Returns the disk space allocated to the file, in bytes. Holes in a sparse file do not count.
    pub fn allocated_bytes(&self) -> u64 {
        self.0.file.metadata().map_or(0, |file| file.blocks() * 512)
    }

    /// Returns the free and total bytes of the file system that holds the file.
    ///
    /// # Errors
    /// `fstatvfs` fails.
    pub fn disk_space(&self) -> io::Result<(u64, u64)> {
        let stat = rustix::fs::fstatvfs(&self.0.file)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok((bytes(stat.f_bavail), bytes(stat.f_blocks)))
    }

    /// Makes current and future syncs fail on a full disk instead of waiting for free space.
    pub fn stop_waiting_for_space(&self) {
        self.0.disk_full_buffer.close();
    }
}

impl SharedFile {
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let chunk_bytes = if self.write_per_block {
            BLOCK_BYTES
        } else {
            usize::MAX
        };
        for (n, chunk) in bytes.chunks(chunk_bytes).enumerate() {
            self.backend
                .write(offset + (n * BLOCK_BYTES) as u64, chunk)?;
        }
        Ok(())
    }

    /// Returns whether the file already has `bytes` at `offset`, from a write since the last commit.
    ///
    /// redb writes pages early if a transaction outgrows its cache, and at the commit it writes all
    /// of them again, mostly unchanged. Older content is not trusted: after a failed sync, the page
    /// cache may hold bytes that are not on the disk.
    fn repeats_recent_write(&self, offset: u64, bytes: &[u8]) -> bool {
        let is_page = !self.write_per_block && offset >= BLOCK_BYTES as u64;
        if !is_page || self.recent_writes().insert(offset) {
            return false;
        }
        let mut stored = vec![0; bytes.len()];
        !self.disk_full_buffer.has_buffered_blocks()
            && self.file.read_exact_at(&mut stored, offset).is_ok()
            && stored == bytes
    }

    fn recent_writes(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.recent_writes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    fn checksums(&self) -> MutexGuard<'_, Vec<u32>> {
        self.checksums
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn exclude_writes(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Evicts a range from the page cache, so that the next read comes from the disk.
    #[cfg(target_os = "linux")]
    fn evict_page_cache(&self, offset: u64, length: usize) {
        let advice = rustix::fs::Advice::DontNeed;
        let length = std::num::NonZeroU64::new(length as u64);
        // `fadvise` is best effort. If it fails, the cached copy is verified instead.
        let _ = rustix::fs::fadvise(&self.file, offset, length, advice);
    }

    #[cfg(not(target_os = "linux"))]
    fn evict_page_cache(&self, _offset: u64, _length: usize) {}

    /// Verifies blocks that were read against their checksums, and records the checksums of blocks
    /// seen for the first time.
    fn verify_blocks(&self, offset: u64, bytes: &[u8], generation: u64) -> io::Result<()> {
        let read: Vec<(usize, u32)> = full_block_checksums(offset, bytes).collect();
        let mut checksums = self.checksums();
        if !self.is_verifiable(generation) {
            return Ok(());
        }
        if let Some((last, _)) = read.last()
            && checksums.len() <= *last
        {
            grow_checksum_table(&mut checksums, last + 1);
        }
        let mut mismatches = Vec::new();
        for (block, checksum) in read {
            match checksums[block] {
                UNKNOWN => checksums[block] = checksum,
                known if known == checksum => {}
                _ => mismatches.push(block),
            }
        }
        drop(checksums);
        (mismatches.into_iter()).try_for_each(|block| self.verify_again(block, generation))
    }

    /// Returns `false` if writes are buffered in memory, or the file has changed since `generation`.
    fn is_verifiable(&self, generation: u64) -> bool {
        // Check the buffer first: a flush increments the generation before it marks the buffer as
        // empty, so this order cannot miss a concurrent flush.
        !self.disk_full_buffer.has_buffered_blocks() && self.generation() == generation
    }

    /// Reads a block again while nothing is written, because its mismatch may only mean that a write
    /// overlapped the first read.
    fn verify_again(&self, block: usize, generation: u64) -> io::Result<()> {
        let _writing = self.exclude_writes();
        if !self.is_verifiable(generation) {
            return Ok(());
        }
        let known = self.checksums().get(block).copied().unwrap_or(UNKNOWN);
        if known == UNKNOWN || self.checksum_on_disk(block)? == known {
            return Ok(());
        }
        Err(self.corruption_error(block))
    }

    /// Replaces the checksums of the blocks that a write has touched. They become unknown unless all
    /// of `bytes` has `reached_the_file`.
    fn record_write(&self, offset: u64, bytes: &[u8], reached_the_file: bool) {
        let written = if reached_the_file { bytes } else { &[] };
        let written: Vec<(usize, u32)> = full_block_checksums(offset, written).collect();
        let from = (offset / BLOCK_BYTES as u64) as usize;
        let to = (offset + bytes.len() as u64).div_ceil(BLOCK_BYTES as u64) as usize;
        let mut checksums = self.checksums();
        if checksums.len() < to {
            grow_checksum_table(&mut checksums, to);
        }
        checksums[from..to].fill(UNKNOWN);
        for (block, checksum) in written {
            checksums[block] = checksum;
        }
    }

    fn checksum_on_disk(&self, block: usize) -> io::Result<u32> {
        let mut bytes = [0; BLOCK_BYTES];
        let offset = (block * BLOCK_BYTES) as u64;
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(block_checksum(&bytes))
    }

    fn corruption_error(&self, block: usize) -> io::Error {
        let name = &self.name;
        let from = block * BLOCK_BYTES;
        let to = from + BLOCK_BYTES - 1;
        let reason = format!("bytes {from} to {to} of {name} do not match what was written");
        io::Error::new(io::ErrorKind::InvalidData, reason)
    }
}

fn grow_checksum_table(checksums: &mut Vec<u32>, to: usize) {
    if checksums.capacity() < to {
        checksums.reserve_exact(to + CHECKSUM_TABLE_GROWTH - checksums.len());
    }
    checksums.resize(to, UNKNOWN);
}

fn block_checksum(block: &[u8]) -> u32 {
    crc32c::crc32c(block).max(UNKNOWN + 1)
}

/// Returns the number and checksum of each block that `bytes` covers completely. Skips block 0,
/// because redb writes its header in parts and protects it itself.
fn full_block_checksums(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (usize, u32)> + '_ {
    let first = offset.div_ceil(BLOCK_BYTES as u64).max(1);
    let skipped = (first * BLOCK_BYTES as u64 - offset) as usize;
    let blocks = bytes.get(skipped..).unwrap_or_default();
    let blocks = blocks.chunks_exact(BLOCK_BYTES);
    blocks
        .enumerate()
        .map(move |(n, block)| (first as usize + n, block_checksum(block)))
}

impl StorageBackend for ChecksummedFile {
    fn len(&self) -> io::Result<u64> {
        self.0.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let generation = self.0.generation();
        self.0.backend.read(offset, out)?;
        self.0.disk_full_buffer.overlay(offset, out);
        self.0.verify_blocks(offset, out, generation)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let _writing = self.0.exclude_writes();
        let mut checksums = self.0.checksums();
        // Drop the checksums of blocks beyond the new length. If the file grows, the checksums of
        // its new blocks are recorded on their first read or write.
        checksums.truncate((length / BLOCK_BYTES as u64) as usize);
        self.0.generation.fetch_add(1, Ordering::SeqCst);
        self.0.disk_full_buffer.truncate(length);
        self.0.backend.set_len(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        let write = |offset, bytes: &[u8]| self.0.write(offset, bytes);
        let on_flushed = || {
            self.0.generation.fetch_add(1, Ordering::SeqCst);
        };
        self.0
            .disk_full_buffer
            .flush(&self.0.name, &write, &on_flushed)?;
        self.0.unsynced.store(0, Ordering::Relaxed);
        self.0.recent_writes().clear();
        self.0.backend.sync_data()
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let writing = self.0.exclude_writes();
        if self.0.repeats_recent_write(offset, bytes) {
            return Ok(());
        }
        let write = |offset, bytes: &[u8]| self.0.write(offset, bytes);
        let written = self.0.disk_full_buffer.write(offset, bytes, &write);
        (self.0).record_write(offset, bytes, matches!(written, Ok(true)));
        drop(writing);
        written?;
        let written_bytes = bytes.len() as u64;
        if self.0.unsynced.fetch_add(written_bytes, Ordering::Relaxed) + written_bytes
            > UNSYNCED_BYTES_MAX
        {
            self.0.unsynced.store(0, Ordering::Relaxed);
            self.0.file.sync_data()?;
        }
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        self.0.backend.close()
    }

    fn try_lock_range(&self, from: Bound<u64>, to: Bound<u64>) -> Result<bool, BackendError> {
        self.0.backend.try_lock_range(from, to)
    }

    fn try_lock_shared_range(
        &self,
        from: Bound<u64>,
        to: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.0.backend.try_lock_shared_range(from, to)
    }

    fn lock_range(&self, from: Bound<u64>, to: Bound<u64>) -> Result<(), BackendError> {
        self.0.backend.lock_range(from, to)
    }

    fn lock_shared_range(&self, from: Bound<u64>, to: Bound<u64>) -> Result<(), BackendError> {
        self.0.backend.lock_shared_range(from, to)
    }

    fn unlock_range(&self, from: Bound<u64>, to: Bound<u64>) -> Result<(), BackendError> {
        self.0.backend.unlock_range(from, to)
    }

    fn query_lock_range(&self, from: Bound<u64>, to: Bound<u64>) -> Result<bool, BackendError> {
        self.0.backend.query_lock_range(from, to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a checksummed file of eight blocks, and a second handle that bypasses the checksums.
    fn checksummed_file() -> (tempfile::TempDir, ChecksummedFile, BlockChecker, File) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("some.redb");
        std::fs::write(&path, [0; 1]).unwrap();
        let (file, blocks) = ChecksummedFile::open(&path).unwrap();
        for n in 0..8 {
            let bytes = [n as u8 + 1; BLOCK_BYTES];
            file.write(n * BLOCK_BYTES as u64, &bytes).unwrap();
        }
        let raw_file = File::options().write(true).open(&path).unwrap();
        (dir, file, blocks, raw_file)
    }

    #[test]
    fn intact_file_passes_check() {
        let (_dir, file, blocks, _) = checksummed_file();
        assert_eq!(blocks.check(0, 100).unwrap(), 8);
        file.write(5 * 4_096, &[77; 2 * BLOCK_BYTES]).unwrap();
        file.set_len(6 * 4_096).unwrap();
        file.set_len(9 * 4_096).unwrap();
        assert_eq!(blocks.check(2, 4).unwrap(), 4);
        assert_eq!(blocks.check(6, 4).unwrap(), 3);
        assert_eq!(blocks.check(9, 4).unwrap(), 0);
    }

    #[test]
    fn read_and_check_detect_flipped_bytes() {
        let (_dir, file, blocks, raw_file) = checksummed_file();
        for at in (4_096..8 * 4_096).step_by(1_111) {
            let block = at / 4_096;
            raw_file.write_all_at(&[0xff], at).unwrap();
            let error = blocks.check(0, 8).unwrap_err().to_string();
            let from = block * 4_096;
            assert!(error.starts_with(&format!("bytes {from} to ")), "{error}");
            assert!(
                error.contains("of some.redb do not match what was"),
                "{error}"
            );
            let mut page = [0; BLOCK_BYTES];
            assert!(file.read(from, &mut page).is_err());
            raw_file.write_all_at(&[block as u8 + 1], at).unwrap();
            file.read(from, &mut page).unwrap();
        }
    }

    #[test]
    fn detects_lost_and_misdirected_writes() {
        let (_dir, file, blocks, raw_file) = checksummed_file();
        file.write(3 * 4_096, &[50; BLOCK_BYTES]).unwrap();
        raw_file.write_all_at(&[4; BLOCK_BYTES], 3 * 4_096).unwrap();
        assert!(blocks.check(0, 8).is_err(), "a lost write must be detected");
        raw_file
            .write_all_at(&[50; BLOCK_BYTES], 3 * 4_096)
            .unwrap();
        raw_file
            .write_all_at(&[50; BLOCK_BYTES], 4 * 4_096)
            .unwrap();
        assert!(
            blocks.check(0, 8).is_err(),
            "a misdirected write must be detected"
        );
    }

    #[test]
    fn skips_only_identical_writes_within_a_commit() {
        let (_dir, file, blocks, _) = checksummed_file();
        let reaches_the_file = |block: u64, byte: u8| {
            let before = file.0.unsynced.load(Ordering::Relaxed);
            let mut page = [byte; BLOCK_BYTES];
            file.write(block * 4_096, &page).unwrap();
            file.read(block * 4_096, &mut page).unwrap();
            assert_eq!(page, [byte; BLOCK_BYTES]);
            file.0.unsynced.load(Ordering::Relaxed) > before
        };
        assert!(!reaches_the_file(3, 4));
        assert!(reaches_the_file(3, 50));
        assert!(!reaches_the_file(3, 50));
        assert!(reaches_the_file(0, 1), "the header is always written");
        file.set_len(7 * 4_096).unwrap();
        assert!(reaches_the_file(7, 8), "the page was truncated");
        file.sync_data().unwrap();
        assert!(reaches_the_file(3, 50));
        assert_eq!(blocks.check(0, 100).unwrap(), 8);
    }

    #[test]
    fn reads_continue_during_a_write() {
        let (_dir, file, blocks, raw_file) = checksummed_file();
        let new = [99; BLOCK_BYTES];
        let (done, finished) = std::sync::mpsc::channel();
        let read = |block: u64| {
            let result = file.read(block * 4_096, &mut [0; BLOCK_BYTES]);
            done.send((block, result.is_ok())).unwrap();
        };
        let next = || finished.recv_timeout(std::time::Duration::from_secs(60));
        std::thread::scope(|scope| {
            let writing = file.0.exclude_writes();
            raw_file.write_all_at(&new, 3 * 4_096).unwrap();
            // This read sees a mismatch, and waits for the end of the write to judge it.
            scope.spawn(|| read(3));
            scope.spawn(|| read(5));
            assert_eq!(next(), Ok((5, true)));
            file.0.record_write(3 * 4_096, &new, true);
            drop(writing);
            assert_eq!(next(), Ok((3, true)));
        });
        assert_eq!(blocks.check(0, 100).unwrap(), 8);
    }

    #[test]
    fn first_read_records_checksum() {
        let (dir, _, _, raw_file) = checksummed_file();
        let (reopened, blocks) = ChecksummedFile::open(&dir.path().join("some.redb")).unwrap();
        reopened.read(4_096, &mut [0; BLOCK_BYTES]).unwrap();
        raw_file.write_all_at(&[9], 4_100).unwrap();
        assert!(reopened.read(4_096, &mut [0; BLOCK_BYTES]).is_err());
        assert_eq!(blocks.check(2, 6).unwrap(), 6);
        raw_file.write_all_at(&[9], 2 * 4_096).unwrap();
        assert!(blocks.check(2, 6).is_err());
    }
}
