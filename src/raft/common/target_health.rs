//! What a node has learned about a delivery target, in the form that it sends to other nodes.

use bincode::{Decode, Encode};
use std::sync::Arc;

/// What a delivery revealed about the health of its target. A field is `None` if the delivery
/// revealed nothing about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TargetHealth {
    /// `true` if the circuit breaker should count a success, `false` for a failure, `None` for
    /// neither.
    pub succeeded: Option<bool>,
    /// Whether the adaptive concurrency limit should rise (`Some(true)`) or fall (`Some(false)`).
    pub has_capacity: Option<bool>,
}

/// Why a node holds back its deliveries to a target.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum TargetProblem {
    /// The circuit breaker of the target or of the path is open or half-open.
    BreakerOpen { target: Arc<str> },
    /// The receiver responds with 429.
    Paced { target: Arc<str> },
}
