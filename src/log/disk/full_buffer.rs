//! Buffers writes in memory while the disk is full.
//!
//! redb treats any failed write as fatal, and a node that cannot write its log must stop. A full
//! disk is temporary, though: the same write succeeds once space is freed. Such writes are buffered
//! here and overlaid on reads, and the sync that would make them durable waits until they are on
//! disk. Nothing is acknowledged before that. If the process is killed meanwhile, the file is as of
//! the last sync.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::atomic::is_disk_full;

/// The size of a file block. Equal to redb's page size.
pub const BLOCK_BYTES: usize = 4_096;
/// Maximum size of the writes held in memory while the disk is full. Larger than what redb writes
/// before a commit, but small enough to be safe to hold in memory.
const MAX_BUFFERED_BYTES: usize = 128 << 20;
/// Interval between write retries while the disk is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

static FAIL_WHEN_FULL: AtomicBool = AtomicBool::new(false);

/// Makes every log and state store in this process fail on a full disk instead of waiting for free
/// space. Meant for CLI commands that run once and exit. The setting is process-wide because it
/// must already apply while a file is being opened, which writes to it.
pub fn fail_when_disk_is_full() {
    FAIL_WHEN_FULL.store(true, Ordering::SeqCst);
}

#[derive(Debug, Default)]
pub(super) struct DiskFullBuffer {
    /// Whether every sync must wait until the buffered blocks are on disk. If false, a sync waits
    /// only if the file's header was written since the last one.
    strict: bool,
    /// The buffered blocks, by block number.
    buffered: Mutex<BTreeMap<u64, Box<[u8]>>>,
    /// Whether any block is buffered. Lets the common path skip the lock.
    non_empty: AtomicBool,
    /// Whether the file's header was written since the last sync. The header may refer to blocks
    /// that are still buffered in memory, so the next sync must wait until they are on disk.
    header_written: AtomicBool,
    /// Whether syncs fail on a full disk instead of waiting.
    closing: AtomicBool,
    close_signal: Condvar,
}

/// A function that writes bytes at a file offset.
type WriteFn<'a> = &'a dyn Fn(u64, &[u8]) -> io::Result<()>;

impl DiskFullBuffer {
    pub(super) fn new(strict: bool) -> DiskFullBuffer {
        DiskFullBuffer {
            strict,
            closing: FAIL_WHEN_FULL.load(Ordering::SeqCst).into(),
            ..DiskFullBuffer::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Box<[u8]>>> {
        self.buffered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether any written block has not reached the file yet.
    pub(super) fn has_buffered_blocks(&self) -> bool {
        self.non_empty.load(Ordering::SeqCst)
    }

    /// Writes `bytes`, or buffers them if the disk is full. Returns whether they reached the file.
    pub(super) fn write(&self, offset: u64, bytes: &[u8], write: WriteFn) -> io::Result<bool> {
        let block = BLOCK_BYTES as u64;
        let is_aligned = offset.is_multiple_of(block) && bytes.len().is_multiple_of(BLOCK_BYTES);
        if self.strict || offset < block {
            self.header_written.store(true, Ordering::SeqCst);
        }
        let first = offset / block;
        let blocks = first..first + (bytes.len() / BLOCK_BYTES) as u64;
        // Lock before writing, so that a concurrent flush cannot overwrite these bytes with older
        // buffered ones.
        let buffered = self.has_buffered_blocks().then(|| self.lock());
        match write(offset, bytes) {
            Ok(()) => {
                if let Some(mut buffered) = buffered {
                    blocks.for_each(|block| drop(buffered.remove(&block)));
                }
                Ok(true)
            }
            Err(error) if is_disk_full(&error) && is_aligned => {
                let mut buffered = buffered.unwrap_or_else(|| self.lock());
                if buffered.len() * BLOCK_BYTES + bytes.len() > MAX_BUFFERED_BYTES {
                    return Err(error);
                }
                buffered.extend(blocks.zip(bytes.chunks(BLOCK_BYTES).map(Box::from)));
                self.non_empty.store(true, Ordering::SeqCst);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Patches `out`, which was read from the file at `offset`, with any newer blocks that are
    /// still buffered in memory.
    pub(super) fn overlay(&self, offset: u64, out: &mut [u8]) {
        if !self.has_buffered_blocks() {
            return;
        }
        let buffered = self.lock();
        let first = offset / BLOCK_BYTES as u64;
        let end = (offset + out.len() as u64).div_ceil(BLOCK_BYTES as u64);
        for (block, bytes) in buffered.range(first..end) {
            let at = block * BLOCK_BYTES as u64;
            let from = at.saturating_sub(offset);
            let skip = offset.saturating_sub(at);
            let into = out[from as usize..].iter_mut();
            into.zip(&bytes[skip as usize..])
                .for_each(|(out, byte)| *out = *byte);
        }
    }

    /// Discards buffered blocks beyond the file's new length.
    pub(super) fn truncate(&self, length: u64) {
        if self.has_buffered_blocks() {
            let end = length / BLOCK_BYTES as u64;
            self.lock().retain(|block, _| *block < end);
        }
    }

    /// Flushes the buffer before a sync, waiting for free space if necessary. Calls `on_flushed`
    /// once all buffered blocks are in the file.
    ///
    /// # Errors
    /// The disk is still full after `close`, or a write fails for another reason.
    pub(super) fn flush(
        &self,
        name: &str,
        write: WriteFn,
        on_flushed: &dyn Fn(),
    ) -> io::Result<()> {
        let mut logged = false;
        while self.has_buffered_blocks() {
            let mut buffered = self.lock();
            let full = match write_out(&mut buffered, write) {
                Ok(()) => {
                    on_flushed();
                    self.non_empty.store(false, Ordering::SeqCst);
                    break;
                }
                Err(error) if is_disk_full(&error) => error,
                Err(error) => return Err(error),
            };
            if !self.header_written.load(Ordering::SeqCst) {
                // Succeed although the disk is still full: the file's header does not refer to the
                // buffered blocks yet, so this sync only has to persist the file's length.
                return Ok(());
            }
            if self.closing.load(Ordering::SeqCst) {
                return Err(full);
            }
            if !std::mem::replace(&mut logged, true) {
                let bytes = buffered.len() * BLOCK_BYTES;
                tracing::error!(
                    file = name,
                    bytes,
                    "the disk is full; waiting for free space"
                );
            }
            drop(self.close_signal.wait_timeout(buffered, RETRY_INTERVAL));
        }
        if logged {
            tracing::info!(
                file = name,
                "disk space is available again; buffered writes were flushed"
            );
        }
        self.header_written.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Stops waiting for free space, in current and future syncs.
    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::SeqCst);
        self.close_signal.notify_all();
    }
}

fn write_out(buffered: &mut BTreeMap<u64, Box<[u8]>>, write: WriteFn) -> io::Result<()> {
    while let Some(next) = buffered.first_entry() {
        write(next.key() * BLOCK_BYTES as u64, next.get())?;
        next.remove();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::{Cell, RefCell};

    const PAGE: u64 = BLOCK_BYTES as u64;

    /// A fake disk: the first byte of each written block, and the number of free blocks.
    struct FakeDisk(RefCell<BTreeMap<u64, u8>>, Cell<usize>);

    impl FakeDisk {
        fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            let mut blocks = self.0.borrow_mut();
            for (n, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
                let at = offset / PAGE + n as u64;
                if !blocks.contains_key(&at) && self.1.replace(self.1.get().saturating_sub(1)) == 0
                {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                blocks.insert(at, block[0]);
            }
            Ok(())
        }
    }

    #[test]
    fn buffered_writes_are_readable_and_flushed_later() {
        let disk = FakeDisk(RefCell::default(), Cell::new(1));
        let buffer = DiskFullBuffer::default();
        let write = |offset, bytes: &[u8]| disk.write(offset, bytes);
        assert!(buffer.write(PAGE, &[1; BLOCK_BYTES], &write).unwrap());
        let two = [[2; BLOCK_BYTES], [3; BLOCK_BYTES]].concat();
        assert!(!buffer.write(2 * PAGE, &two, &write).unwrap());
        let mut out = vec![0; 3 * BLOCK_BYTES];
        buffer.overlay(PAGE, &mut out);
        assert_eq!((out[0], out[BLOCK_BYTES], out[2 * BLOCK_BYTES]), (0, 2, 3));
        let mut part = [0; 10];
        buffer.overlay(3 * PAGE + 7, &mut part);
        assert_eq!(part, [3; 10]);

        // The file's header does not refer to the buffered blocks yet, so the flush before a sync
        // succeeds without waiting for them.
        let flushed = Cell::new(false);
        let on_flushed = || flushed.set(true);
        buffer.flush("a", &write, &on_flushed).unwrap();
        assert!(buffer.has_buffered_blocks() && !flushed.get());
        // After a header write, a sync must not succeed until the blocks are on disk.
        disk.0.borrow_mut().insert(0, 0);
        buffer.write(0, &[9; 64], &write).unwrap();
        buffer.close();
        let full = buffer.flush("a", &write, &on_flushed).unwrap_err();
        assert!(is_disk_full(&full));
        disk.1.set(9);
        buffer.flush("a", &write, &on_flushed).unwrap();
        assert!(!buffer.has_buffered_blocks() && flushed.get());
        assert_eq!((disk.0.borrow()[&2], disk.0.borrow()[&3]), (2, 3));
    }

    #[test]
    fn overwrite_and_truncate_discard_buffered_blocks() {
        let disk = FakeDisk(RefCell::default(), Cell::new(0));
        let buffer = DiskFullBuffer::default();
        let write = |offset, bytes: &[u8]| disk.write(offset, bytes);
        for block in 1..4 {
            buffer
                .write(block * PAGE, &[1; BLOCK_BYTES], &write)
                .unwrap();
        }
        buffer.truncate(3 * PAGE);
        disk.1.set(1);
        assert!(buffer.write(PAGE, &[5; BLOCK_BYTES], &write).unwrap());
        let mut out = vec![0; 3 * BLOCK_BYTES];
        buffer.overlay(PAGE, &mut out);
        assert_eq!((out[0], out[BLOCK_BYTES], out[2 * BLOCK_BYTES]), (0, 1, 0));
    }
}
