//! `horolog log convert`: converts a log to another storage engine.
//!
//! The new log is written completely, next to the old one, before anything is renamed. An
//! interruption at any point leaves an intact log, or two if it happens just before the old one is
//! removed.

use anyhow::{Context, Result, anyhow, bail};
use std::path::Path;
use std::sync::mpsc;

use super::{READ_CHUNK_BYTES, StoppedNode, first_index};
use crate::cli::output::{plural, print_line};
use horolog::log::{EngineKind, LogStore, WriteCallback};

/// Staging directory for the new log.
const STAGING_DIR: &str = "log.converted";

/// Converts the log of a stopped node to the engine `to`.
///
/// # Errors
/// Fails if a log cannot be read or written. The node can then still be started.
pub fn convert(dir: &Path, to: EngineKind) -> Result<()> {
    let node = StoppedNode::open(dir)?;
    if EngineKind::found(dir) == Some(to) {
        bail!("{} already uses this log engine", dir.display());
    }
    node.check()?;
    let old = node.log.context("cannot open the log")?;
    let staging = dir.join(STAGING_DIR);
    if staging.exists() {
        std::fs::remove_dir_all(&staging)?;
    }
    let new = old.successor(&staging, to)?;
    copy(&old, &new)?;
    let entries = new.status().entries;
    old.close();
    new.close();
    LogStore::replace(dir, &staging)?;
    print_line(&format!("converted {}", plural(entries, "entry")));
    Ok(())
}

fn copy(old: &LogStore, new: &LogStore) -> Result<()> {
    let bounds = old.bounds();
    if let Some(purged) = bounds.purged {
        write_durably(|done| new.purge(purged, done))?;
    }
    let mut next = first_index(&bounds);
    while let Some(end) = bounds.next_index().filter(|end| next < *end) {
        let entries = old.read(next..end, READ_CHUNK_BYTES)?;
        let last = entries
            .last()
            .ok_or_else(|| anyhow!("entry {next} is missing"))?;
        next = last.at.index + 1;
        write_durably(|done| new.append(entries, done))?;
    }
    if let Some(vote) = old.vote() {
        write_durably(|done| new.save_vote(vote, done))?;
    }
    // Copy the commit index. It is written to disk when the new log is closed.
    new.set_committed(old.committed());
    if new.bounds() == bounds && new.vote() == old.vote() {
        Ok(())
    } else {
        bail!("the converted log does not match the original")
    }
}

/// Starts a log write and blocks until it is durable.
fn write_durably(write: impl FnOnce(WriteCallback)) -> Result<()> {
    let (sender, receiver) = mpsc::channel();
    write(Box::new(move |result| drop(sender.send(result))));
    Ok(receiver.recv()??)
}
