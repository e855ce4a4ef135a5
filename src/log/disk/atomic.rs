//! Crash-safe file operations: after a crash, either the old or the new state is on disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::log::error::LogFault;

/// The log's file name in a data directory, for the `redb` engine.
pub(crate) const REDB_FILE: &str = "log.redb";
/// The log's file name in a data directory, for the `append` engine.
pub(crate) const APPEND_FILE: &str = "log.append";
/// The log's folder name for the `sled` engine. It is recognised even in builds without sled.
pub(crate) const SLED_FOLDER: &str = "log.sled";

/// The sector size. A write of at most this size at the start of a file is atomic.
const SECTOR_BYTES: usize = 512;

/// Atomically replaces the contents of `path`: writes a temporary file, syncs it, renames it and
/// syncs the folder.
///
/// If the disk is too full for a temporary file, a file that keeps its length and fits in one
/// sector is overwritten in place, which is also atomic. This lets a node start on a completely
/// full disk.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), LogFault> {
    let temp_path = path.with_extension("new");
    match write_synced(&temp_path, bytes) {
        Ok(()) => rename_durably(&temp_path, path),
        Err(error) if is_disk_full(&error) && fits_in_place(path, bytes) => {
            remove_if_exists(&temp_path)?;
            let open_in_place = || File::options().write(true).open(path);
            let written = open_in_place().and_then(|file| {
                file.write_all_at(bytes, 0)?;
                file.sync_all()
            });
            written.map_err(|source| io_fault("writing", path, source))
        }
        Err(source) => Err(io_fault("writing", &temp_path, source)),
    }
}

/// Creates, writes and syncs a file. Some file systems only report a full disk at the sync.
fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn fits_in_place(path: &Path, bytes: &[u8]) -> bool {
    let length = fs::metadata(path).map_or(0, |file| file.len());
    bytes.len() <= SECTOR_BYTES && length == bytes.len() as u64
}

/// Returns whether `error` means that the disk is full or a quota is exceeded.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

/// Syncs a temporary file, renames it to `path`, and syncs the folder to make the rename durable.
pub(crate) fn rename_durably(temp_path: &Path, path: &Path) -> Result<(), LogFault> {
    File::open(temp_path)
        .and_then(|file| file.sync_all())
        .map_err(|source| io_fault("syncing", temp_path, source))?;
    fs::rename(temp_path, path).map_err(|source| io_fault("renaming", temp_path, source))?;
    match path.parent() {
        Some(folder) => sync_folder(folder),
        None => Ok(()),
    }
}

/// Syncs a folder, which makes its entries durable.
pub(crate) fn sync_folder(folder: &Path) -> Result<(), LogFault> {
    File::open(folder)
        .and_then(|file| file.sync_all())
        .map_err(|source| io_fault("syncing", folder, source))
}

pub(crate) fn remove_if_exists(path: &Path) -> Result<(), LogFault> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(io_fault("removing", path, source))
        }
        _ => Ok(()),
    }
}

/// Creates a folder if it does not exist, and syncs its parent.
pub(crate) fn create_folder(dir: &Path) -> Result<(), LogFault> {
    if dir.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(dir).map_err(|source| io_fault("creating", dir, source))?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_folder(parent),
        _ => Ok(()),
    }
}

pub(crate) fn io_fault(operation: &str, path: &Path, source: io::Error) -> LogFault {
    LogFault::io(format!("{operation} {}", path.display()), source)
}
