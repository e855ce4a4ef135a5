//! The storage engine interface of the log: entries stored as ordered rows, one metadata row (the
//! *head*), and atomic, durable writes (*frames*).
//!
//! There are three implementations: `append` (the default), `redb` and `sled`. Tests also use the
//! trait to inject failures.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::disk::BlockChecker;
use super::error::LogFault;
use super::format::Entry;

mod append;
mod kind;
mod redb;
#[cfg(feature = "sled")]
mod sled;

pub use self::redb::{RedbEngine, page_bytes};
#[cfg(feature = "sled")]
pub use self::sled::SledEngine;
pub use append::AppendEngine;
pub use kind::EngineKind;

/// Purged entries are deleted from disk gradually, this many with each write. Small enough not to
/// delay the new entries in the same write, and large enough to keep up with any append rate.
pub const SWEEP_ROWS: u64 = 1_024;

/// A change to the stored log entries, as part of one atomic write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowOp {
    /// Stores an entry under its index.
    Put(Entry),
    /// Deletes all entries whose index is in the range.
    Remove(Range<u64>),
}

/// One atomic, durable write: a batch of changes to the entries, and the log's new metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineFrame {
    /// The operations, applied in order.
    pub ops: Vec<RowOp>,
    /// The log's encoded metadata (bounds, vote, committed position) after the operations.
    pub head: Bytes,
}

/// A storage engine for log entries. Reads may run concurrently with a write, and see either all of
/// it or none of it.
pub trait Engine: Send + Sync {
    /// Returns the engine's name, as used in the `log.engine` setting.
    fn name(&self) -> &'static str;

    /// Describes the engine's durability guarantee for operators.
    fn durability(&self) -> &'static str;

    /// Returns the log's encoded metadata as last written, or `None` for a new store.
    fn head(&self) -> Result<Option<Bytes>, LogFault>;

    /// Returns the lowest and highest stored index.
    fn index_range(&self) -> Result<Option<(u64, u64)>, LogFault>;

    /// Reads the encoded entries of `range` in order: at least one, then as many as fit in
    /// `max_bytes`. The caller verifies their contents.
    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault>;

    /// Writes the frame atomically and returns once it is durable. After an error the contents of
    /// the disk are unknown, and the engine must not be used again.
    fn write(&self, frame: &EngineFrame) -> io::Result<()>;

    /// Returns how many purged entries one write can delete without delaying its other operations.
    fn sweep_batch_size(&self) -> u64 {
        SWEEP_ROWS
    }

    /// Returns the size of the store on disk, in bytes.
    fn bytes_on_disk(&self) -> u64;

    /// Returns how many of the bytes on disk are unused and available for new writes. May scan the
    /// whole store.
    fn bytes_free(&self) -> Result<u64, LogFault> {
        Ok(0)
    }

    /// Returns the block checker of the engine's file, if the engine keeps block checksums.
    fn block_checker(&self) -> Option<&BlockChecker> {
        None
    }
}
