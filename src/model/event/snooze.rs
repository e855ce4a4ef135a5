//! The event with which a worker or a webhook receiver postpones a task, from feature level 12.

use bincode::{Decode, Encode};
use serde::Serialize;

use crate::model::primitives::ids::{Fence, NodeId, Seq};
use crate::model::primitives::span::Span;
use crate::model::task::history::{AttemptEnd, Row, RowKind};

/// Ends an attempt without counting it. The task runs again after `delay`, without a back-off.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Snooze {
    pub seq: Seq,
    pub fence: Fence,
    pub node: NodeId,
    pub delay: Span,
    pub end: AttemptEnd,
}

impl Snooze {
    /// The actor of the `Retry` row that records a snooze.
    pub const CAUSE: &str = "snoozed";

    /// Creates the event, and describes the snooze in the attempt's `error`.
    pub fn new(seq: Seq, fence: Fence, node: NodeId, delay: Span, mut end: AttemptEnd) -> Snooze {
        end.error = Some(format!("snoozed for {delay}").into());
        Snooze {
            seq,
            fence,
            node,
            delay,
            end,
        }
    }

    /// Returns whether a history row records a snooze. An external completion can have any actor,
    /// but has no `end`.
    pub fn is_row(row: &Row) -> bool {
        row.kind == RowKind::Retry && row.end.is_some() && row.by.as_deref() == Some(Self::CAUSE)
    }
}
