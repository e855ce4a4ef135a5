//! `backup save --dir`: reads a stopped node's data directory without changing it.
//!
//! Opening a log or a store writes to it, so both are copied to a scratch directory first.

use anyhow::{Context as _, Result, anyhow, bail};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use crate::cli::log::Stopped;
use crate::cli::output::say;
use crate::log::{EngineKind, Identity};
use crate::raft::{self, Coverage};
use crate::state::Backup;

const STORE: &str = "state/state.redb";

/// Blocks. The backup reads from `scratch`, which must outlive it.
pub fn open(dir: &Path, scratch: &Path) -> Result<(Backup, Coverage)> {
    copy_data(dir, scratch)?;
    let consistent = Stopped::open(scratch)?.check();
    let backup =
        raft::backup_offline(scratch, env!("BUILD_VERSION")).map_err(|error| anyhow!(error))?;
    // This directory may be the last copy, so an incomplete backup is better than none.
    if let Err(error) = consistent {
        say(&format!(
            "warning: the backup may lack acknowledged writes: {error:#}"
        ));
    }
    Ok(backup)
}

fn copy_data(dir: &Path, scratch: &Path) -> Result<()> {
    let _lock = lock(dir)?;
    let entries = fs::read_dir(dir)?;
    if EngineKind::found(dir).is_none() {
        bail!("it has no log, so it is not a complete data directory");
    }
    let identity = Identity::load(dir)?.context("it has no identity")?;
    identity.store(scratch)?;
    let copy_entry = |name: &Path| {
        copy(&dir.join(name), &scratch.join(name))
            .with_context(|| format!("cannot copy {}", name.display()))
    };
    for entry in entries {
        let name = entry?.file_name();
        if name.as_encoded_bytes().starts_with(b"log.") || name == "high-water" {
            copy_entry(name.as_ref())?;
        }
    }
    // Without a store, a log that was never purged still has everything.
    if dir.join(STORE).try_exists()? {
        fs::create_dir(scratch.join("state"))?;
        copy_entry(STORE.as_ref())?;
    }
    Ok(())
}

/// Keeps a node from starting in `dir`. Unlike `DirLock`, this works on a read-only file system.
fn lock(dir: &Path) -> Result<Option<File>> {
    let file = match File::open(dir.join("LOCK")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => bail!("it is in use; stop the node first, or omit --dir"),
        Err(TryLockError::Error(error)) => Err(error).context("cannot lock it"),
    }
}

/// Copies a file or a tree without its permissions: the copy must be writable.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop);
    }
    fs::create_dir(to)?;
    fs::read_dir(from)?.try_for_each(|entry| {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))
    })
}

/// Prints to standard error what the backup covers.
pub fn describe(coverage: &Coverage) {
    let Coverage {
        node,
        term,
        index,
        replayed,
        unconfirmed,
    } = coverage;
    say(&format!(
        "This backup covers the log of node {node} up to term {term}, index {index}: its checkpoint \
         and {replayed} later entries,\nof which {unconfirmed} may never have been acknowledged. \
         Writes that reached only other nodes are missing.\nIf other nodes survived, back them up \
         too, and restore the one with the highest term, then the highest index."
    ));
}
