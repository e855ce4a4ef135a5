//! The on-disk format of the log: its entries, and the metadata row that records its bounds.

mod entry;
mod first_and_last_positions;
mod metadata_row;

pub use entry::{Entry, HEADER_BYTES, LogEntryKind, LogPosition, PAYLOAD_BYTES_MAX};
pub use first_and_last_positions::LogBounds;
pub(crate) use first_and_last_positions::clamp_committed;
pub use metadata_row::LogHead;
