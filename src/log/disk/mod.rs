//! Low-level file I/O for the log and the state store: crash-safe file operations, block checksums,
//! the ring file and the data directory's metadata files.

pub(super) mod atomic_files;
mod checksumming_storage_backend;
mod disk_full_buffer;
mod engine_panic_guard;
mod identity_file_and_lock;
mod last_durable_frame_marker;
mod ring_file;
pub mod sim_disk;

pub use checksumming_storage_backend::{BlockChecker, ChecksummedFile};
pub use disk_full_buffer::BLOCK_BYTES;
pub(crate) use disk_full_buffer::fail_when_disk_is_full;
pub use engine_panic_guard::{
    EnginePanic, GuardedDatabase, catch_engine_panic, install_engine_panic_hook,
};
pub use identity_file_and_lock::{DirLock, Identity};
pub(super) use last_durable_frame_marker::HighWaterMark;
pub(super) use ring_file::Ring;
