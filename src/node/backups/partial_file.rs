//! Writes a file atomically: under a unique temporary name first, which is renamed when the file is
//! complete.
//!
//! The writer locks the temporary file before its first write. A non-empty temporary file that is
//! not locked was therefore abandoned by a process that has died.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Suffix of a temporary file, whose full name is `TARGET.RANDOM.part`.
pub(super) const PART: &str = ".part";
const RANDOM_DIGITS: usize = 16;

/// An incomplete file, readable by its owner only. Dropping it deletes it.
pub(super) struct PartialFile {
    target: PathBuf,
    path: PathBuf,
    file: File,
}

impl PartialFile {
    pub(super) fn create(target: &Path) -> io::Result<PartialFile> {
        let name = target.file_name().filter(|_| is_replaceable(target));
        let name = name.ok_or_else(|| {
            io::Error::other("not a regular file; to write to a pipe or device, use - and redirect")
        })?;
        let dir = parent(target);
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        remove_abandoned(dir, |other| name == other);

        let random = getrandom::u64().map_err(|e| io::Error::other(e.to_string()))?;
        let mut temporary = name.to_owned();
        temporary.push(format!(".{random:0RANDOM_DIGITS$x}{PART}"));
        let path = dir.join(temporary);
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        // Ignore a locking error: on a file system without locks, `remove_abandoned` cannot lock
        // the file either, and so leaves it alone.
        let _ = file.lock();
        Ok(PartialFile {
            target: target.to_owned(),
            path,
            file,
        })
    }

    #[doc(hidden)]
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Replaces the target atomically and durably.
    pub(super) fn commit(self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        File::open(parent(&self.target))?.sync_all()
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // Ignore the error: after a commit, the file has been renamed and no longer exists.
        let _ = fs::remove_file(&self.path);
    }
}

/// Deletes abandoned temporary files whose final name is accepted by `selected`. Errors are
/// ignored.
pub(super) fn remove_abandoned(dir: &Path, selected: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        if name.to_str().and_then(target_name).is_some_and(&selected)
            && entry.metadata().is_ok_and(|m| m.is_file() && m.len() > 0)
            && File::open(entry.path()).is_ok_and(|file| file.try_lock_shared().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn target_name(temporary: &str) -> Option<&str> {
    let (target, random) = temporary.strip_suffix(PART)?.rsplit_once('.')?;
    let ours = random.len() == RANDOM_DIGITS && random.bytes().all(|b| b.is_ascii_hexdigit());
    ours.then_some(target)
}

/// Returns whether it is safe to rename a file over `target`. It is not for a pipe, a device, or a
/// link such as `/dev/stdout`, which resolves to a regular file when output is redirected.
fn is_replaceable(target: &Path) -> bool {
    let special = fs::metadata(target).is_ok_and(|meta| !meta.is_file());
    let descriptor = fs::read_link(target).is_ok_and(|to| to.starts_with("/proc"));
    !special && !descriptor
}

fn parent(file: &Path) -> &Path {
    let parent = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
