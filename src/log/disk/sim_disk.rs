//! A simulated disk with power loss and fault injection, for tests and the simulator.
//!
//! It is a storage backend for redb and the ring file. Writes since the last sync are tracked
//! separately from durable data. [`SimDisk::after_power_loss`] returns a state that the disk could
//! have after power loss: unsynced writes are reordered, and each is kept, lost or torn at 512-byte
//! sector boundaries. The disk can also lose power at a chosen operation, fill up, fail or ignore
//! syncs. All behaviour is deterministic for a given seed.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use redb::StorageBackend;

use crate::rng::SplitMix64;

/// The unit of atomic writes, in bytes.
const SECTOR_BYTES: usize = 512;

/// An operation that the disk has accepted but not synced.
#[derive(Clone, Debug)]
enum UnsyncedOp {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

/// The injected faults.
#[derive(Clone, Debug, Default)]
struct DiskFaults {
    sync_is_noop: bool,
    /// The number of operations left until the power fails.
    operations_left: Option<u64>,
    /// Whether an operation has failed because the power is off.
    off: bool,
    /// The number of bytes that the disk still accepts, and the error to return after that.
    bytes_left: Option<(u64, io::ErrorKind)>,
}

#[derive(Clone, Default)]
struct DiskImage {
    /// The contents that survive power loss.
    durable: Vec<u8>,
    /// The contents that reads return, including unsynced writes.
    visible: Vec<u8>,
    unsynced: Vec<UnsyncedOp>,
    faults: DiskFaults,
    digest: u64,
}

/// A simulated disk. Clones refer to the same disk.
#[derive(Clone, Default)]
pub struct SimDisk {
    image: Arc<Mutex<DiskImage>>,
}

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let image = self.image();
        write!(
            f,
            "SimDisk({} bytes, {} unsynced)",
            image.visible.len(),
            image.unsynced.len()
        )
    }
}

impl SimDisk {
    /// Creates an empty disk without faults.
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    /// Makes syncs succeed without persisting anything, as some drives do. Used to check that
    /// durability tests can detect data loss.
    pub fn ignore_syncs(&self) {
        self.image().faults.sync_is_noop = true;
    }

    /// Cuts the power after `operations` more writes, syncs and resizes. All later ones fail and
    /// change nothing.
    pub fn power_off_after(&self, operations: u64) {
        self.image().faults.operations_left = Some(operations);
    }

    /// Returns whether the power has failed.
    pub fn is_off(&self) -> bool {
        self.image().faults.off
    }

    /// Accepts `bytes` more bytes, then fails writes and growth with `kind`, like a full or failing
    /// disk.
    pub fn fail_after(&self, bytes: u64, kind: io::ErrorKind) {
        self.image().faults.bytes_left = Some((bytes, kind));
    }

    /// Acts like Linux after a failed sync: unsynced writes stay readable, but no sync persists
    /// them.
    #[cfg(test)]
    pub fn forget_unsynced(&self) {
        self.image().unsynced.clear();
    }

    /// Clears all injected faults.
    pub fn heal(&self) {
        self.image().faults = DiskFaults::default();
    }

    /// Returns a copy of the disk as it could be after power loss now. `seed` selects which
    /// unsynced writes survive.
    pub fn after_power_loss(&self, seed: u64) -> SimDisk {
        let image = self.image();
        let mut rng = SplitMix64::new(seed);
        let mut unsynced = image.unsynced.clone();
        shuffle(&mut unsynced, &mut rng);
        let mut contents = image.durable.clone();
        for change in unsynced {
            match change {
                UnsyncedOp::Length(length) if rng.below(2) == 0 => resize(&mut contents, length),
                UnsyncedOp::Length(_) => {}
                UnsyncedOp::Write { offset, bytes } => {
                    apply_surviving_sectors(&mut contents, offset, &bytes, &mut rng)
                }
            }
        }
        let after = DiskImage {
            visible: contents.clone(),
            durable: contents,
            ..DiskImage::default()
        };
        SimDisk {
            image: Arc::new(Mutex::new(after)),
        }
    }

    /// Returns a copy of the disk as a restarted process would find it, without power loss.
    /// Unsynced writes stay unsynced, faults are cleared, and the old handle no longer affects the
    /// copy.
    pub fn after_process_crash(&self) -> SimDisk {
        let image = self.image();
        let after = DiskImage {
            faults: DiskFaults::default(),
            ..image.clone()
        };
        SimDisk {
            image: Arc::new(Mutex::new(after)),
        }
    }

    /// Returns a hash of the sequence of all writes, syncs and resizes so far.
    pub fn digest(&self) -> u64 {
        self.image().digest
    }

    /// Returns the current contents, for tests that corrupt them.
    pub fn bytes(&self) -> Vec<u8> {
        self.image().visible.clone()
    }

    /// Creates a disk with these durable contents.
    pub fn from_bytes(bytes: Vec<u8>) -> SimDisk {
        let image = DiskImage {
            visible: bytes.clone(),
            durable: bytes,
            ..DiskImage::default()
        };
        SimDisk {
            image: Arc::new(Mutex::new(image)),
        }
    }

    fn image(&self) -> MutexGuard<'_, DiskImage> {
        self.image
            .lock()
            .unwrap_or_else(|poison| poison.into_inner())
    }
}

impl DiskImage {
    /// Called before each disk operation, and fails it if an injected fault applies. `bytes` is the
    /// number of bytes that the operation adds. `fingerprint` identifies the operation, and is
    /// added to the running hash of all operations.
    fn begin_operation(&mut self, bytes: usize, fingerprint: u64) -> io::Result<()> {
        if let Some(left) = &mut self.faults.operations_left {
            if *left == 0 {
                self.faults.off = true;
                return Err(io::Error::other("the power is off"));
            }
            *left -= 1;
        }
        self.digest = SplitMix64::new(self.digest ^ fingerprint).next_u64();
        if let Some((left, kind)) = &mut self.faults.bytes_left {
            if (bytes as u64) > *left {
                return Err(io::Error::new(
                    *kind,
                    "the simulated disk rejects further writes",
                ));
            }
            *left -= bytes as u64;
        }
        Ok(())
    }
}

impl StorageBackend for SimDisk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.image().visible.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let image = self.image();
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        let range = from
            .checked_add(out.len())
            .and_then(|end| image.visible.get(from..end));
        match range {
            Some(bytes) => {
                out.copy_from_slice(bytes);
                Ok(())
            }
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut image = self.image();
        let length = usize::try_from(length).map_err(io::Error::other)?;
        let growth = length.saturating_sub(image.visible.len());
        image.begin_operation(growth, length as u64)?;
        resize(&mut image.visible, length);
        image.unsynced.push(UnsyncedOp::Length(length));
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut image = self.image();
        image.begin_operation(0, 0)?;
        if !image.faults.sync_is_noop {
            let DiskImage {
                durable, unsynced, ..
            } = &mut *image;
            for change in unsynced.drain(..) {
                match change {
                    UnsyncedOp::Length(length) => resize(durable, length),
                    UnsyncedOp::Write { offset, bytes } => write_at(durable, offset, &bytes),
                }
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut image = self.image();
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let fingerprint = u64::from(crc32c::crc32c(bytes)) << 32 ^ offset as u64;
        image.begin_operation(bytes.len(), fingerprint)?;
        write_at(&mut image.visible, offset, bytes);
        image.unsynced.push(UnsyncedOp::Write {
            offset,
            bytes: bytes.to_vec(),
        });
        Ok(())
    }
}

/// Shuffles `items` with the Fisher–Yates algorithm.
fn shuffle<T>(items: &mut [T], rng: &mut SplitMix64) {
    for at in (1..items.len()).rev() {
        items.swap(at, rng.below(at as u64 + 1) as usize);
    }
}

/// Applies all, none or a random subset of the sectors of an unsynced write.
fn apply_surviving_sectors(
    contents: &mut Vec<u8>,
    offset: usize,
    bytes: &[u8],
    rng: &mut SplitMix64,
) {
    let outcome = rng.below(3);
    let mut at = 0;
    while at < bytes.len() {
        let to = (at + SECTOR_BYTES - (offset + at) % SECTOR_BYTES).min(bytes.len());
        let kept = match outcome {
            0 => true,
            1 => false,
            _ => rng.below(2) == 0,
        };
        if kept {
            write_at(contents, offset + at, &bytes[at..to]);
        }
        at = to;
    }
}

/// Resizes with zero fill. `Vec::resize` writes byte by byte in debug builds, which would dominate
/// the run time of power-loss tests.
fn resize(bytes: &mut Vec<u8>, length: usize) {
    let growth = length.saturating_sub(bytes.len());
    bytes.truncate(length);
    bytes.extend_from_slice(&vec![0; growth]);
}

fn write_at(bytes: &mut Vec<u8>, offset: usize, new: &[u8]) {
    let end = offset + new.len();
    if bytes.len() < end {
        resize(bytes, end);
    }
    bytes[offset..end].copy_from_slice(new);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(disk: &SimDisk, offset: u64, length: usize) -> Vec<u8> {
        let mut out = vec![0; length];
        disk.read(offset, &mut out).unwrap();
        out
    }

    #[test]
    fn synced_writes_survive_power_loss() {
        let disk = SimDisk::new();
        disk.write(100, &[7; 2000]).unwrap();
        disk.sync_data().unwrap();
        for seed in 0..100 {
            assert_eq!(read(&disk.after_power_loss(seed), 100, 2000), [7; 2000]);
        }
    }

    #[test]
    fn unsynced_writes_are_kept_lost_or_torn() {
        let disk = SimDisk::new();
        disk.write(0, &[1; 2048]).unwrap();
        disk.sync_data().unwrap();
        disk.write(0, &[2; 2048]).unwrap();
        let contents: Vec<_> = (0..100)
            .map(|seed| read(&disk.after_power_loss(seed), 0, 2048))
            .collect();
        assert!(contents.contains(&vec![1; 2048]));
        assert!(contents.contains(&vec![2; 2048]));
        assert!(contents.iter().any(|bytes| bytes[0] != bytes[2047]));
        for sector in contents.iter().flat_map(|bytes| bytes.chunks(SECTOR_BYTES)) {
            assert!(
                sector.iter().all(|byte| *byte == sector[0]),
                "a sector is never torn"
            );
        }
    }

    #[test]
    fn power_loss_is_deterministic_per_seed() {
        let disk = SimDisk::new();
        for at in 0..50 {
            disk.write(at * 700, &[at as u8; 900]).unwrap();
        }
        assert_eq!(
            disk.after_power_loss(5).bytes(),
            disk.after_power_loss(5).bytes()
        );
        assert_ne!(
            disk.after_power_loss(5).bytes(),
            disk.after_power_loss(6).bytes()
        );
    }

    #[test]
    fn full_disk_fails_writes_until_healed() {
        let disk = SimDisk::new();
        disk.fail_after(1000, io::ErrorKind::StorageFull);
        disk.write(0, &[1; 600]).unwrap();
        let error = disk.write(600, &[1; 600]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        disk.heal();
        disk.write(600, &[1; 600]).unwrap();
    }
}
