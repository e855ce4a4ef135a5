//! `backup save --dir`: reads a stopped node's data directory without changing it.
//!
//! Opening a log or a store writes to it, so both are copied to a scratch directory first.

use anyhow::{Context as _, Result, anyhow, bail};
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use crate::cli::output::{plural, print_note};
use horolog::log::{Identity, check_directory};
use horolog::raft::{self, BackupCoverage};
use horolog::state::BackupEncoder;

const STORE: &str = "state/state.redb";

/// Builds a backup from a copy of `dir` that is made in `scratch`. The returned encoder reads from
/// `scratch`, which must outlive it. Blocks.
pub fn open(dir: &Path, scratch: &Path, salvage: bool) -> Result<(BackupEncoder, BackupCoverage)> {
    let lock = lock(dir)?;
    let identity = if salvage {
        Identity::load(dir).ok().flatten()
    } else {
        Some(check_directory(dir)?.context("not a node's data directory")?)
    };
    copy_data(dir, scratch)?;
    drop(lock);
    raft::backup_offline(scratch, identity, salvage, env!("BUILD_VERSION"))
        .map_err(|error| anyhow!(error))
}

fn copy_data(dir: &Path, scratch: &Path) -> Result<()> {
    let copy_entry = |name: &Path| {
        copy(&dir.join(name), &scratch.join(name))
            .with_context(|| format!("cannot copy {}", name.display()))
    };
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if name.as_encoded_bytes().starts_with(b"log.") || name == "high-water" {
            copy_entry(name.as_ref())?;
        }
    }
    // Copy the checkpoint file only if it exists. Without it, the state can be rebuilt from the
    // log, provided that no log entries were purged.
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
        Err(TryLockError::WouldBlock) => {
            bail!("the directory is in use; stop the node first, or omit --dir")
        }
        Err(TryLockError::Error(error)) => Err(error).context("cannot lock the directory"),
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

/// Prints the log range that the backup covers to standard error.
pub fn print_coverage(coverage: &BackupCoverage, salvage: bool) {
    let BackupCoverage {
        node,
        term,
        index,
        replayed,
        unconfirmed,
        last_found,
    } = coverage;
    let node = node.map_or("an unknown node".to_owned(), |id| format!("node {id}"));
    let replayed = plural(replayed, "later entry");
    print_note(&format!(
        "This backup covers the log of {node} up to term {term}, index {index}: its checkpoint \
         and {replayed}."
    ));
    if !salvage {
        print_note(&format!(
            "Of those, {unconfirmed} may never have been acknowledged."
        ));
    } else if let Some(last) = last_found.filter(|last| last > index) {
        print_note(&format!(
            "warning: entry {} cannot be read, so the writes from there to at least entry {last} \
             are lost",
            index + 1
        ));
    } else {
        print_note(
            "warning: a salvage cannot tell where the log ended; assume that writes are missing \
             from the time of this backup on",
        );
    }
    print_note(
        "Writes that reached only other nodes are missing. If other nodes survived, back them up \
         too,\nand restore the one with the highest term, then the highest index.",
    );
}
