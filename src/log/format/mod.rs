//! The on-disk format of the log: its entries, and the metadata row that records its bounds.

mod bounds;
mod entry;
mod head;

pub use bounds::LogBounds;
pub(crate) use bounds::clamp_committed;
pub use entry::{Entry, HEADER_BYTES, LogEntryKind, LogPosition, PAYLOAD_BYTES_MAX};
pub use head::LogHead;
