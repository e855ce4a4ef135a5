//! Low-level file I/O for the log and the state store: crash-safe file operations, block checksums,
//! the ring file and the data directory's metadata files.

pub(super) mod atomic;
mod checksummed_file;
mod dir_lock;
mod full_buffer;
mod high_water;
mod identity;
mod panic_guard;
mod ring_file;
pub mod sim_disk;

pub use checksummed_file::{BlockChecker, ChecksummedFile};
pub use dir_lock::DirLock;
pub use full_buffer::BLOCK_BYTES;
pub use full_buffer::fail_when_disk_is_full;
pub(super) use high_water::HighWaterMark;
pub use identity::Identity;
pub use panic_guard::{
    EnginePanic, GuardedDatabase, catch_engine_panic, install_engine_panic_hook,
};
pub(super) use ring_file::RingFile;
