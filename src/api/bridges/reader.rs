//! The part of a bridge's status in which a source remembers more than its offsets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a source remembers besides its offsets. Versions below feature level 11 drop it when they
/// write the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReaderState {
    /// The consumer group to which the offsets are mirrored.
    pub group: Option<String>,
    /// Distinguishes records that reuse a position. `None` while the source still derives task ids
    /// as below feature level 11.
    pub generation: Option<u64>,
    /// By topic, each partition's end when the id scheme changed. Earlier records keep their ids.
    pub old_ids_below: BTreeMap<String, Vec<i64>>,
    /// The last stream entry when the id scheme changed.
    pub old_ids_until: Option<String>,
    /// By topic, the evidence from which its recreation is detected.
    pub anchors: BTreeMap<String, ReaderAnchor>,
}

impl ReaderState {
    pub(super) fn is_empty(&self) -> bool {
        *self == ReaderState::default()
    }
}

/// The beginning of one partition of a Kafka topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderAnchor {
    pub partition: i32,
    /// The offset of the first record.
    pub offset: i64,
    /// A hash of that record, or `None` once retention has deleted earlier ones.
    pub fingerprint: Option<u32>,
}
