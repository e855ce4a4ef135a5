//! Restores a backup into a staging subdirectory of the data directory, then moves the files into
//! place.
//!
//! The data directory may be a mount point or a symlink, or have an unwritable parent, so it cannot
//! be replaced by a rename. Instead the staged files are moved up one by one, the identity file
//! last. That move is the commit point: before it, a node refuses to start there, and another
//! restore starts over.

use anyhow::{Context as _, Result, bail};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::log::DirLock;
use crate::node::file_permissions;

const STAGING: &str = ".restoring";
const IDENTITY: &str = "identity";
const LOCK: &str = "LOCK";
/// Files and directories that are ignored when checking that the data directory is empty.
const IGNORED: [&str; 4] = ["lost+found", ".snapshot", LOCK, STAGING];

/// A restore in progress. Dropping it before [`RestoreStaging::commit`] removes what it has
/// written.
pub struct RestoreStaging {
    dir: PathBuf,
    created_dir: bool,
    _lock: DirLock,
}

impl RestoreStaging {
    pub fn begin(dir: &Path) -> Result<RestoreStaging> {
        let created_dir = !dir.exists();
        let context = || format!("cannot restore into {}", dir.display());
        if created_dir {
            file_permissions::create_private_dir(dir).with_context(context)?;
        }
        // Check that the directory holds no unrelated files before locking it, so that no lock file
        // is left behind in the wrong directory.
        leftovers(dir).with_context(context)?;
        let lock = DirLock::acquire(dir)?;
        roll_back(dir).with_context(context)?;
        let staging = RestoreStaging {
            dir: dir.to_owned(),
            created_dir,
            _lock: lock,
        };
        file_permissions::create_private_dir(&staging.path()).with_context(context)?;
        Ok(staging)
    }

    /// Returns the directory in which to build the restored files.
    pub fn path(&self) -> PathBuf {
        self.dir.join(STAGING)
    }

    pub fn commit(self) -> io::Result<()> {
        let staged = self.path();
        file_permissions::restrict(&staged);
        let mut entries = fs::read_dir(&staged)?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(|entry| (entry.file_name() == IDENTITY, entry.file_name()));
        for entry in entries {
            fs::rename(entry.path(), self.dir.join(entry.file_name()))?;
            File::open(&self.dir)?.sync_all()?;
        }
        if self.created_dir {
            File::open(self.dir.join(".."))?.sync_all()?;
        }
        fs::remove_dir(staged)
    }

    /// Fails if a restore into `dir` was interrupted: a node would start an empty cluster there.
    pub(in crate::node) fn ensure_finished(dir: &Path) -> Result<()> {
        if dir.join(STAGING).exists() && !dir.join(IDENTITY).exists() {
            bail!(
                "{} holds an unfinished restore: run `horolog backup restore` again",
                dir.display()
            );
        }
        Ok(())
    }
}

impl Drop for RestoreStaging {
    fn drop(&mut self) {
        // Remove the files of an unfinished restore. After a successful restore, `roll_back` fails
        // because the directory holds a node's data, and nothing is removed.
        if roll_back(&self.dir).is_ok() {
            let _ = fs::remove_file(self.dir.join(LOCK));
            if self.created_dir {
                let _ = fs::remove_dir(&self.dir);
            }
        }
    }
}

/// Returns the files that an interrupted restore had already moved into `dir`. Fails if `dir` holds
/// anything else.
fn leftovers(dir: &Path) -> Result<Vec<PathBuf>> {
    let committing = dir.join(STAGING).join(IDENTITY).exists();
    let mut moved = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if committing && (name == "state" || name.starts_with("log.")) {
            moved.push(entry.path());
        } else if !IGNORED.contains(&name.as_str()) {
            bail!("the directory is not empty ({name}); use a new or empty directory");
        }
    }
    Ok(moved)
}

fn roll_back(dir: &Path) -> Result<()> {
    for path in leftovers(dir)?.into_iter().chain([dir.join(STAGING)]) {
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else if path.exists() {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
