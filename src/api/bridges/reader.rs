//! The part of a bridge's status in which it remembers more than its offsets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a bridge remembers besides its offsets. Versions below feature level 11 drop it when they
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
    /// By partition, the positions before its offset whose records are not tasks yet. From feature
    /// level 15.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting: BTreeMap<String, String>,
    /// Whether `"replace": "final"` is submitted with an idempotency key. That starts when no record
    /// that was submitted without one can be read again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keys_final: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewind: Option<RewindPoint>,
}

/// Where a sink continues if its server has been replaced by a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewindPoint {
    /// A number that changes with each failover.
    pub epoch: u64,
    /// A change feed position.
    pub position: String,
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
