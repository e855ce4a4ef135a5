//! The embedded log: entries, vote and committed place of one node, kept on its disk.
//!
//! It knows nothing of what entries mean and nothing of Raft. What it promises:
//!
//! * **Order.** Every change goes through one queue to one writer thread, which writes once, syncs
//!   once and calls back in order. A change is readable at once and reported when durable.
//! * **Nothing acknowledged is lost** in a crash. With the default `append` engine and with `redb`
//!   that includes power cuts; [`LogStore::status`] shows what each engine guarantees.
//! * **Nothing damaged is served.** Every row carries a CRC-32C that is checked on every read from
//!   disk, a head row knows what must be there, so that a missing row is found as well, and
//!   two witness files outside the engine record how far the log had come.
//! * **Damage is looked for.** [`LogScrub`] reads everything again, slowly, beside the rest: rows
//!   and, past all caches, blocks of the file ([`Blocks`]).
//! * **A full disk is waited for.** What it does not take is held until it does; nothing of it is
//!   acknowledged before.
//! * **A failed write is final.** After a failed commit or sync nobody knows what the disk holds:
//!   the log stops, says so once through [`LogStore::on_fault`], and refuses everything after.
//!
//! A request's way: [`LogStore`] checks it and changes what is readable;
//! the [`Writer`] turns the queue into one [`Frame`] of rows and a head; an [`Engine`]
//! makes it durable. [`Identity`] says whose directory it is.
//!
//! Its modules, each of which uses only those before it: the fault, `rows` (what is stored), `disk`
//! (files and blocks), `engine`, `tail`, `state`, `shared`, `read`, `writer`, `store`, `directory`,
//! `salvage`, `scrub`. Beside them `segments` keeps records of any kind in files that are appended to.

mod directory;
mod disk;
mod engine;
mod fault;
mod read;
mod rows;
mod salvage;
mod scrub;
mod segments;
mod shared;
mod state;
mod store;
mod tail;
#[cfg(test)]
mod tests;
mod writer;

pub use directory::{EngineKind, check_directory};
pub(crate) use disk::fail_when_disk_is_full;
pub(crate) use disk::files::{publish, remove_if_there};
pub use disk::{
    BLOCK_BYTES, Blocks, DirLock, Held, Identity, Watched, caught, quiet_hook, sim_disk,
};
#[cfg(feature = "sled")]
pub use engine::SledEngine;
pub use engine::{AppendEngine, Engine, Frame, Op, RedbEngine, SWEEP_ROWS, page_bytes};
pub use fault::LogFault;
pub(crate) use fault::REBUILD;
pub use rows::{Bounds, Entry, HEADER_BYTES, Head, Kind, PAYLOAD_BYTES_MAX, Position};
pub(crate) use salvage::SalvagedLog;
pub use scrub::{LogScrub, Slice};
pub use segments::{Place, Scan, Segments};
pub use state::{Done, QUEUE_BYTES_MAX, QUEUE_REQUESTS_MAX};
pub use store::{LogStatus, LogStore};
pub use tail::TAIL_BYTES_MAX;
pub use writer::{Step, Writer};
