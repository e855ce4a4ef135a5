//! Cluster events: shard ownership, feature levels, retention, metadata, shard sets and repairs.

use bincode::{Decode, Encode};
use serde::ser::SerializeStruct as _;
use serde::{Serialize, Serializer};
use std::sync::Arc;

use super::feature_level::Level;
use super::repair::Repair;
use crate::model::base::duration::Span;
use crate::model::base::ids::{Boot, By, Fence, NodeId, Seq, Shard};
use crate::model::base::time::Time;
use crate::model::content::redacted_json::{MASK, mask_signing_secrets};

/// Assigns shards to one boot of a node. This is the only way in which ownership changes. The
/// previous owner's in-flight attempts in these shards are redispatched, except those in `kept`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct AssignV1 {
    pub shards: Vec<Shard>,
    pub node: NodeId,
    pub boot: Boot,
    /// A one-word reason: `start`, `lease`, `drain` or `balance`.
    pub cause: Arc<str>,
    /// Attempts that the previous owner has started and will finish itself.
    pub kept: Vec<(Seq, Fence)>,
}

/// Redispatches lost attempts. Each one that is still in flight is replaced by a new attempt on the
/// current owner of its shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct AgainV1 {
    pub attempts: Vec<(Seq, Fence)>,
    /// A one-word reason: `watchdog`, `start` or `lease`.
    pub cause: Arc<str>,
}

/// Raises the cluster's feature level. Later entries may contain events of that level.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RaiseV1 {
    pub level: Level,
}

/// Purges finished tasks and unmatched completion markers. Done and cancelled tasks, dead tasks and
/// markers each have their own cutoff time. A purged task's history stays readable until
/// `history_up_to` passes the time at which the task finished.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RetireV1 {
    pub finished_up_to: Time,
    pub dead_up_to: Time,
    pub marks_up_to: Time,
    /// Deletes the histories of purged tasks that finished up to this time. Never decreases.
    pub history_up_to: Time,
    /// Maximum number to purge with this event.
    pub max: u32,
}

/// Writes or deletes a metadata entry by compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct KeepMemoV1 {
    pub name: Arc<str>,
    /// The version that the writer read, or 0 if the entry did not exist.
    pub if_version: u64,
    /// The new text, or `None` to delete the entry.
    pub text: Option<Arc<str>>,
}

/// Name prefix of metadata entries whose text is masked when events are displayed.
pub const MEMOS_HIDDEN: &str = "secret.";

impl Serialize for KeepMemoV1 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let hidden = self.name.starts_with(MEMOS_HIDDEN);
        let redact = |text: &Arc<str>| match hidden {
            true => MASK.to_owned(),
            false => mask_signing_secrets(text),
        };
        let mut fields = serializer.serialize_struct("KeepMemoV1", 3)?;
        fields.serialize_field("name", &self.name)?;
        fields.serialize_field("if_version", &self.if_version)?;
        fields.serialize_field("text", &self.text.as_ref().map(redact))?;
        fields.end()
    }
}

/// Creates or resizes a shard set, or deletes it if `total` is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct MakeSetV1 {
    pub name: Arc<str>,
    pub total: Option<u16>,
    pub by: By,
}

/// Makes the tasks that are due within `window` available in one shard set, or in all sets if
/// `name` is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct FillSetsV1 {
    pub name: Option<Arc<str>>,
    pub window: Span,
    pub by: By,
}

/// Takes the next shard from a set's latest fill.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct PopShardV1 {
    pub name: Arc<str>,
    pub by: By,
}

/// Repairs inconsistencies that the consistency check found.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct MendV1 {
    pub repairs: Vec<Repair>,
}
