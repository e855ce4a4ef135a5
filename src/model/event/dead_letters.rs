//! The events that retry a dead task with changes and purge a finished one, from feature level 13.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use super::tasks::IfMatch;
use crate::model::primitives::ids::{By, Key};
use crate::model::spec::When;

/// Runs a dead task again with a fresh set of attempts, optionally with a corrected spec.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RetryDead {
    pub key: Key,
    pub if_match: IfMatch,
    /// The new due time.
    pub when: When,
    /// The complete new spec, or `None` to keep the current one.
    #[serde(serialize_with = "crate::model::spec::redaction::spec_or_none")]
    pub spec: Option<Arc<[u8]>>,
    pub by: By,
}

/// Removes a finished task now, without archiving its history.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct PurgeTask {
    pub key: Key,
    pub if_match: IfMatch,
    pub by: By,
}
