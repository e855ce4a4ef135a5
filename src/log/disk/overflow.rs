//! What a full disk did not take.
//!
//! redb gives a file up for good after one failed write, and a node that cannot write its log must
//! end. But a full disk is no broken one: it takes the same bytes a moment later, when somebody has
//! made room. So they are held here meanwhile, readers are given them, and the sync that would make
//! them durable waits until the disk has them. Nothing is acknowledged before; after a kill the file
//! is as the last sync left it.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::files::is_full;

/// redb's page.
pub const BLOCK_BYTES: usize = 4_096;
/// More than the pages that redb writes before a commit, and no danger to the machine's memory.
const HELD_BYTES_MAX: usize = 128 << 20;
/// How often a full disk is tried again.
const TRY_EVERY: Duration = Duration::from_millis(200);

static FAIL_WHEN_FULL: AtomicBool = AtomicBool::new(false);

/// Makes every log and store of this process fail on a full disk instead of waiting for space.
/// For one-shot commands. It is process-wide because opening a file already writes to it.
pub(crate) fn fail_when_disk_is_full() {
    FAIL_WHEN_FULL.store(true, Ordering::SeqCst);
}

#[derive(Debug, Default)]
pub(super) struct Overflow {
    /// Every sync makes something durable, and not only one behind a new header.
    strict: bool,
    /// By block.
    held: Mutex<BTreeMap<u64, Box<[u8]>>>,
    /// There is something in it: most of the time nobody takes the lock.
    any: AtomicBool,
    /// The header was written since the last sync, and so names what the next one makes durable.
    published: AtomicBool,
    /// Nobody waits for room any more.
    closing: AtomicBool,
    closes: Condvar,
}

/// Writes bytes at an offset.
type Write<'a> = &'a dyn Fn(u64, &[u8]) -> io::Result<()>;

impl Overflow {
    pub(super) fn new(strict: bool) -> Overflow {
        Overflow {
            strict,
            closing: FAIL_WHEN_FULL.load(Ordering::SeqCst).into(),
            ..Overflow::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Box<[u8]>>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the file lacks something that was written.
    pub(super) fn holds(&self) -> bool {
        self.any.load(Ordering::SeqCst)
    }

    /// Writes, or holds what the disk has no room for; says whether the disk has it.
    pub(super) fn write(&self, offset: u64, bytes: &[u8], write: Write) -> io::Result<bool> {
        let block = BLOCK_BYTES as u64;
        let whole = offset.is_multiple_of(block) && bytes.len().is_multiple_of(BLOCK_BYTES);
        if self.strict || offset < block {
            self.published.store(true, Ordering::SeqCst);
        }
        let first = offset / block;
        let blocks = first..first + (bytes.len() / BLOCK_BYTES) as u64;
        // Locked before it is written: what is older must not come after it.
        let held = self.holds().then(|| self.lock());
        match write(offset, bytes) {
            Ok(()) => {
                if let Some(mut held) = held {
                    blocks.for_each(|block| drop(held.remove(&block)));
                }
                Ok(true)
            }
            Err(error) if is_full(&error) && whole => {
                let mut held = held.unwrap_or_else(|| self.lock());
                if held.len() * BLOCK_BYTES + bytes.len() > HELD_BYTES_MAX {
                    return Err(error);
                }
                held.extend(blocks.zip(bytes.chunks(BLOCK_BYTES).map(Box::from)));
                self.any.store(true, Ordering::SeqCst);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Puts what is held over what was read from the file.
    pub(super) fn overlay(&self, offset: u64, out: &mut [u8]) {
        if !self.holds() {
            return;
        }
        let held = self.lock();
        let first = offset / BLOCK_BYTES as u64;
        let end = (offset + out.len() as u64).div_ceil(BLOCK_BYTES as u64);
        for (block, bytes) in held.range(first..end) {
            let at = block * BLOCK_BYTES as u64;
            let (from, skip) = (at.saturating_sub(offset), offset.saturating_sub(at));
            let into = out[from as usize..].iter_mut();
            into.zip(&bytes[skip as usize..])
                .for_each(|(out, byte)| *out = *byte);
        }
    }

    /// The file has another length now.
    pub(super) fn cut(&self, length: u64) {
        if self.holds() {
            let end = length / BLOCK_BYTES as u64;
            self.lock().retain(|block, _| *block < end);
        }
    }

    /// Before a sync: returns when the disk has everything that it is to make durable. `written` is
    /// called when the file has what it lacked.
    ///
    /// # Errors
    /// It is closed, and the disk is still full; or it fails.
    pub(super) fn settle(&self, name: &str, write: Write, written: &dyn Fn()) -> io::Result<()> {
        let mut said = false;
        while self.holds() {
            let mut held = self.lock();
            let full = match put_down(&mut held, write) {
                Ok(()) => {
                    written();
                    self.any.store(false, Ordering::SeqCst);
                    break;
                }
                Err(error) if is_full(&error) => error,
                Err(error) => return Err(error),
            };
            if !self.published.load(Ordering::SeqCst) {
                // The length alone is to be durable: nothing names what lies there yet.
                return Ok(());
            }
            if self.closing.load(Ordering::SeqCst) {
                return Err(full);
            }
            if !std::mem::replace(&mut said, true) {
                let bytes = held.len() * BLOCK_BYTES;
                tracing::error!(file = name, bytes, "the disk is full: waiting for room");
            }
            drop(self.closes.wait_timeout(held, TRY_EVERY));
        }
        if said {
            tracing::info!(file = name, "the disk has taken what waited");
        }
        self.published.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Nobody waits for room from now on.
    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::SeqCst);
        self.closes.notify_all();
    }
}

fn put_down(held: &mut BTreeMap<u64, Box<[u8]>>, write: Write) -> io::Result<()> {
    while let Some(next) = held.first_entry() {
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

    /// A disk with room for so many blocks more.
    struct Disk(RefCell<BTreeMap<u64, u8>>, Cell<usize>);

    impl Disk {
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
    fn what_a_full_disk_did_not_take_is_read_and_written_when_there_is_room() {
        let (disk, overflow) = (Disk(RefCell::default(), Cell::new(1)), Overflow::default());
        let write = |offset, bytes: &[u8]| disk.write(offset, bytes);
        assert!(overflow.write(PAGE, &[1; BLOCK_BYTES], &write).unwrap());
        let two = [[2; BLOCK_BYTES], [3; BLOCK_BYTES]].concat();
        assert!(!overflow.write(2 * PAGE, &two, &write).unwrap());
        let mut out = vec![0; 3 * BLOCK_BYTES];
        overflow.overlay(PAGE, &mut out);
        assert_eq!((out[0], out[BLOCK_BYTES], out[2 * BLOCK_BYTES]), (0, 2, 3));
        let mut part = [0; 10];
        overflow.overlay(3 * PAGE + 7, &mut part);
        assert_eq!(part, [3; 10]);

        // A file that only grows has nobody wait.
        let told = Cell::new(false);
        let written = || told.set(true);
        overflow.settle("a", &write, &written).unwrap();
        assert!(overflow.holds() && !told.get());
        // Once a header names it, it must not be taken for durable.
        disk.0.borrow_mut().insert(0, 0);
        overflow.write(0, &[9; 64], &write).unwrap();
        overflow.close();
        let full = overflow.settle("a", &write, &written).unwrap_err();
        assert!(is_full(&full));
        disk.1.set(9);
        overflow.settle("a", &write, &written).unwrap();
        assert!(!overflow.holds() && told.get());
        assert_eq!((disk.0.borrow()[&2], disk.0.borrow()[&3]), (2, 3));
    }

    #[test]
    fn the_newer_bytes_win_and_what_is_cut_off_is_gone() {
        let (disk, overflow) = (Disk(RefCell::default(), Cell::new(0)), Overflow::default());
        let write = |offset, bytes: &[u8]| disk.write(offset, bytes);
        for block in 1..4 {
            overflow
                .write(block * PAGE, &[1; BLOCK_BYTES], &write)
                .unwrap();
        }
        overflow.cut(3 * PAGE);
        disk.1.set(1);
        assert!(overflow.write(PAGE, &[5; BLOCK_BYTES], &write).unwrap());
        let mut out = vec![0; 3 * BLOCK_BYTES];
        overflow.overlay(PAGE, &mut out);
        assert_eq!((out[0], out[BLOCK_BYTES], out[2 * BLOCK_BYTES]), (0, 1, 0));
    }
}
