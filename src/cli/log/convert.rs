//! `log convert`: a log goes into the file of another engine.
//!
//! The new one is written whole, beside the old, before anything is renamed. Whenever that is cut off, the
//! directory has a whole log; both, if it is cut off before the old one is removed.

use anyhow::{Context, Result, anyhow, bail};
use std::path::Path;
use std::sync::mpsc;

use super::{PIECE_BYTES, Stopped, first_index};
use crate::cli::output::line;
use crate::log::{Done, EngineKind, LogStore};

/// Where the new log is written.
const FOLDER: &str = "log.converted";

/// Moves the log of a stopped node.
///
/// # Errors
/// It cannot be read or written. The node can be started as before.
pub fn convert(dir: &Path, to: EngineKind) -> Result<()> {
    let node = Stopped::open(dir)?;
    if EngineKind::found(dir) == Some(to) {
        bail!("{} has such a log already", dir.display());
    }
    node.check()?;
    let old = node.log.context("the log cannot be opened")?;
    let folder = dir.join(FOLDER);
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    let new = old.successor(&folder, to)?;
    copy(&old, &new)?;
    let entries = new.status().entries;
    old.close();
    new.close();
    LogStore::replace(dir, &folder)?;
    line(&format!("{entries} entries are in their new place"));
    Ok(())
}

fn copy(old: &LogStore, new: &LogStore) -> Result<()> {
    let bounds = old.bounds();
    if let Some(purged) = bounds.purged {
        surely(|done| new.purge(purged, done))?;
    }
    let mut next = first_index(&bounds);
    while let Some(end) = bounds.next_index().filter(|end| next < *end) {
        let entries = old.read(next..end, PIECE_BYTES)?;
        let last = entries
            .last()
            .ok_or_else(|| anyhow!("entry {next} is missing"))?;
        next = last.at.index + 1;
        surely(|done| new.append(entries, done))?;
    }
    if let Some(vote) = old.vote() {
        surely(|done| new.save_vote(vote, done))?;
    }
    // It is written when the log is closed.
    new.note_committed(old.committed());
    match new.bounds() == bounds && new.vote() == old.vote() {
        true => Ok(()),
        false => bail!("the new log is not as the old one"),
    }
}

/// Waits until a change is durable.
fn surely(change: impl FnOnce(Done)) -> Result<()> {
    let (told, hears) = mpsc::channel();
    change(Box::new(move |result| drop(told.send(result))));
    Ok(hears.recv()??)
}
