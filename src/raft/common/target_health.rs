//! What a node has learned about a delivery target, in the form that it sends to other nodes.

use bincode::{Decode, Encode};
use std::sync::Arc;

use crate::model::NodeId;

/// What a delivery revealed about the health of its target. A field is `None` if the delivery
/// revealed nothing about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TargetHealth {
    /// `true` if the circuit breaker should count a success, `false` for a failure, `None` for
    /// neither.
    pub succeeded: Option<bool>,
    /// `Some(false)` if the result suggests that the receiver is overloaded.
    pub has_capacity: Option<bool>,
}

/// Why a node holds back its deliveries to a target.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TargetProblem {
    /// The circuit breaker of the target or of the path is open or half-open.
    BreakerOpen { target: Arc<str> },
    /// The receiver is overloaded.
    Paced { target: Arc<str> },
}

/// Why a node holds back some deliveries. The fields are text, so that a node can pass on the causes
/// that a later version adds.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct DeliveryHold {
    pub target: String,
    /// `key`, `path`, `endpoint`, `application` or `origin`.
    pub scope: String,
    /// Names the scope.
    pub subject: String,
    pub cause: String,
    /// A clause that can follow "because".
    pub evidence: String,
    /// A sentence that says what ends the hold.
    pub remedy: String,
    pub queued: u64,
}

impl DeliveryHold {
    /// The most holds that one node lists.
    pub const LISTED_MAX: usize = 100;

    pub const OUTAGE: &str = "outage";
    pub const OVERLOAD: &str = "overload";
    pub const ENDPOINT_LIMIT: &str = "endpoint_limit";
    pub const NODE_REFUSED: &str = "node_refused";

    /// Describes the hold, its evidence and its remedy.
    pub fn explain(&self, node: NodeId) -> String {
        let subject = &self.subject;
        let effect = match self.cause.as_str() {
            Self::OUTAGE => format!("The circuit breaker of {subject} is open on node {node}"),
            Self::OVERLOAD => format!("Node {node} has slowed its deliveries to {subject}"),
            Self::NODE_REFUSED => {
                format!("Node {node} leaves its deliveries to {subject} to the other nodes")
            }
            _ => format!("Deliveries to {subject} wait on node {node}"),
        };
        format!("{effect} because {}. {}", self.evidence, self.remedy)
    }
}
