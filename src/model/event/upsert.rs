//! The events for submits that may replace an existing task, or that have a precondition.

use bincode::{Decode, Encode};
use serde::Serialize;

use super::tasks::SubmitV1;
use crate::model::primitives::ids::Seq;
use crate::model::primitives::span::Span;
use crate::model::task::history::{Row, RowKind};

/// Submits a task, replacing a task with the same key as far as `mode` allows.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Upsert {
    pub submit: SubmitV1,
    pub mode: UpsertMode,
    /// Identifies the client's request. Without it, every event is new work.
    pub request: Option<RequestId>,
}

/// A submit or an [`Upsert`] that is rejected unless its condition holds, from feature level 15.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct SubmitIf {
    pub submit: SubmitV1,
    /// `None` for a plain submit.
    pub replace: Option<UpsertMode>,
    pub request: Option<RequestId>,
    pub condition: SubmitCondition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SubmitCondition {
    /// A task with this key exists.
    Exists,
    /// That task has this sequence number and version.
    Version(Seq, u32),
    /// The event repeats one whose outcome is unknown, and cannot become its second effect.
    Repeat {
        /// A log index that was committed before the first try was sent.
        sent_after: u64,
    },
}

/// Which tasks an [`Upsert`] replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UpsertMode {
    /// Only a finished task.
    Final,
    /// Any task. If an attempt may be running, the submit becomes the task's successor.
    Always {
        /// The latest due time, relative to the first submit that has not been attempted yet.
        max_delay: Option<Span>,
    },
}

/// A hash of a request's idempotency key and content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct RequestId(pub u64);

/// What an [`Upsert`] did to an unfinished task. [`RowKind`] is frozen, so the history records it
/// as a note in the `error` field of a `Changed` row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpsertEffect {
    /// It replaced the task's content and due time, and discarded any successor.
    Replaced,
    /// It became the task's successor.
    Successor,
}

impl UpsertEffect {
    /// Returns the note for the history. Part of the replicated state.
    pub(crate) const fn note(self) -> &'static str {
        match self {
            UpsertEffect::Replaced => "replaced",
            UpsertEffect::Successor => "successor",
        }
    }

    /// Returns the effect that `row` records, if any.
    pub(crate) fn of(row: &Row) -> Option<UpsertEffect> {
        let note = row.error.as_deref();
        let note = note.filter(|_| row.kind == RowKind::Changed)?;
        let effects = [UpsertEffect::Replaced, UpsertEffect::Successor];
        effects.into_iter().find(|effect| effect.note() == note)
    }
}
