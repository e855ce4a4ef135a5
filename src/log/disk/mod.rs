//! The disk under the log, and under the state's store: files that a crash leaves whole, blocks that
//! are watched, and what else lies in a data directory.

mod blocks;
mod caught;
pub(super) mod files;
mod identity;
mod overflow;
mod ring;
pub mod sim_disk;
mod witness;

pub use blocks::{Blocks, Watched};
pub use caught::{Held, caught, quiet_hook};
pub use identity::{DirLock, Identity};
pub use overflow::BLOCK_BYTES;
pub(crate) use overflow::fail_when_disk_is_full;
pub(super) use ring::Ring;
pub(super) use witness::Witness;
