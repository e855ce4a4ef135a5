//! A record as a source reads it.

use crate::model::Time;

/// A raw record from a source.
#[derive(Clone, Debug, Default)]
pub struct SourceRecord {
    /// The record's partition and the offset to resume from. Empty if the source has no offsets.
    pub offset: (String, String),
    /// A stable name for the record, used as the task id if the record has none.
    pub name: String,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Vec<u8>)>,
    /// The time at which the record was written.
    pub at: Option<Time>,
}
