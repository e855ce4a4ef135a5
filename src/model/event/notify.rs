//! The event that sends a notification, from feature level 14.

use bincode::{Decode, Encode};
use serde::Serialize;

use super::tasks::SubmitV1;
use crate::model::notification::alert::Alert;
use crate::model::notification::rule_id::RuleId;

/// Fires or ends an alert, and submits the task that reports it. Either both happen or neither.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Notify {
    pub rule: RuleId,
    /// The version of the rule that the leader evaluated.
    pub version: u64,
    /// How many notifications the rule has sent before this one.
    pub number: u64,
    pub alert: Alert,
    pub firing: bool,
    pub submit: SubmitV1,
}
