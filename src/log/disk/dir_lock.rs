//! The lock that keeps a second process out of a data directory.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use super::atomic;
use crate::log::error::LogFault;

/// The file that is locked for exclusive access to the directory.
const LOCK_FILE: &str = "LOCK";

/// An exclusive lock on a data directory. Released on drop, or by the kernel when the process
/// exits.
#[derive(Debug)]
pub struct DirLock {
    file: File,
}

impl DirLock {
    /// Locks `dir`, creating it if necessary.
    ///
    /// # Errors
    /// [`LogFault::InUse`] if the directory is already locked.
    pub fn acquire(dir: &Path) -> Result<DirLock, LogFault> {
        atomic::create_folder(dir)?;
        let path: PathBuf = dir.join(LOCK_FILE);
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(|source| atomic::io_fault("opening", &path, source))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(DirLock { file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(LogFault::InUse {
                dir: dir.to_owned(),
            }),
            Err(errno) => Err(atomic::io_fault("locking", &path, errno.into())),
        }
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // Unlock explicitly: closing is not enough if a child process has inherited the descriptor.
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_lock_is_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let lock = DirLock::acquire(dir.path()).unwrap();
        let fault = DirLock::acquire(dir.path()).unwrap_err();
        assert!(
            fault
                .to_string()
                .contains("another process uses this directory"),
            "{fault}"
        );
        drop(lock);
        DirLock::acquire(dir.path()).unwrap();
    }
}
