//! The durable Raft log of one node: its entries, its vote and its committed position.
//!
//! This module does not interpret entries and does not depend on openraft. It guarantees:
//!
//! * **Ordering.** All changes pass through one queue to one writer thread, which writes a batch,
//!   syncs once (group commit) and runs the callbacks in order. A change is readable immediately
//!   and is acknowledged once it is durable.
//! * **Durability.** No acknowledged write is lost in a crash. The default `append` engine and the
//!   `redb` engine are also safe against power loss. The `sled` engine fsyncs every write, but its
//!   recovery from power loss is not proven. [`LogStore::status`] reports the guarantee of the
//!   engine in use.
//! * **Integrity.** Corrupt data is never returned. Every entry has a CRC-32C that is verified on
//!   each read from disk. A metadata row (the *head*) records which entries must exist, so missing
//!   entries are detected too. Two high-water mark files outside the engine detect a log that has
//!   lost its end.
//! * **Scrubbing.** [`LogScrub`] slowly re-reads all entries in the background, and then the file's
//!   blocks, bypassing all caches ([`BlockChecker`]).
//! * **Waiting on a full disk.** Writes that do not fit are buffered until there is free space, and
//!   are not acknowledged before then.
//! * **Fail-stop.** After a failed commit or sync, the contents of the disk are unknown. The log
//!   stops, reports the fault once through [`LogStore::on_fault`] and rejects all further requests.
//!
//! On the write path, [`LogStore`] validates a request and updates the in-memory state. The
//! [`LogWriter`] turns the queued requests into one atomic write, an [`EngineFrame`], and an
//! [`Engine`] makes it durable. [`Identity`] records which node owns the data directory.
//!
//! Each submodule depends only on earlier ones in this list: `error`, `format`, `disk`, `engine`,
//! `tail_cache`, `state`, `shared_state`, `read`, `writer`, `store`,
//! `open`, `salvage`, `scrub`. The independent `segments` module
//! stores arbitrary records in append-only files.

mod disk;
mod engine;
mod error;
mod format;
mod open;
mod read;
mod salvage;
mod scrub;
mod segments;
mod shared_state;
mod state;
mod store;
mod tail_cache;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use disk::atomic::{remove_if_exists, rename_durably};
pub use disk::fail_when_disk_is_full;
pub use disk::{
    BLOCK_BYTES, BlockChecker, ChecksummedFile, DirLock, EnginePanic, GuardedDatabase, Identity,
    catch_engine_panic, install_engine_panic_hook, sim_disk,
};
#[cfg(feature = "sled")]
pub use engine::SledEngine;
pub use engine::{
    AppendEngine, Engine, EngineFrame, EngineKind, RedbEngine, RowOp, SWEEP_ROWS, page_bytes,
};
pub use error::LogFault;
pub(crate) use error::RECOVERY_ADVICE;
pub use format::{
    Entry, HEADER_BYTES, LogBounds, LogEntryKind, LogHead, LogPosition, PAYLOAD_BYTES_MAX,
};
pub use open::check_directory;
pub(crate) use salvage::SalvagedLog;
pub use scrub::{LogScrub, LogScrubStep};
pub use segments::{SegmentLocation, SegmentScan, Segments};
pub use state::{QUEUE_BYTES_MAX, QUEUE_REQUESTS_MAX, WriteCallback};
pub use store::{LogStatus, LogStore};
pub use tail_cache::TAIL_BYTES_MAX;
pub use writer::{LogWriter, WriterStep};
