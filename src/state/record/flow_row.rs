//! The catalog's rows for flows and their scopes.

use bincode::{Decode, Encode};

use super::flow_scope::{FlowGroup, FlowTotals};
use crate::model::{Seq, Time};

/// A time that is never reached.
pub(crate) const NEVER: Time = Time(u64::MAX);

/// One of the two *lines* of a scope. A line lists the scope's children by time, and each child
/// with the first time in its own line. Flows with open attempts are in no line, because they are
/// always in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LineKind {
    /// By the time at which a task can be triggered.
    Ready,
    /// The flows whose due tasks wait for a retry, a dead task or a deferral, by oldest due time.
    Blocked,
}

impl LineKind {
    pub const ALL: [LineKind; 2] = [LineKind::Ready, LineKind::Blocked];
}

/// The task that no other task of an ordered flow may overtake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct KeyHolder {
    pub seq: Seq,
    /// When its next attempt is due: [`NEVER`] for a dead task.
    pub at: Time,
}

/// The times of a flow's first waiting task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FlowHead {
    /// The time in its position.
    pub sorted_at: Time,
    /// When it was first due.
    pub due: Time,
    /// When its next attempt is due.
    pub at: Time,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FlowRow {
    pub group: FlowGroup,
    pub lane: Option<u64>,
    pub waiting: u64,
    pub backlog: u64,
    pub holder: Option<KeyHolder>,
    /// No task is triggered before this time.
    pub deferred_until: Time,
    pub has_attempts: bool,
    /// `None` if no task waits, or if the flow has open attempts.
    pub head: Option<FlowHead>,
}

impl FlowRow {
    /// Returns the time with which its group's line of this kind lists the flow.
    pub fn listed_at(&self, kind: LineKind) -> Option<Time> {
        if self.has_attempts {
            return None;
        }
        let next = self.holder.map(|holder| holder.at);
        let next = next.or(self.head.map(|head| head.at)).unwrap_or(NEVER);
        let ready = next.max(self.deferred_until);
        let overdue = self.head.filter(|_| self.backlog > 0);
        let oldest = overdue.map_or(NEVER, |head| head.due);
        match kind {
            LineKind::Ready => (ready < NEVER).then_some(ready),
            LineKind::Blocked => (oldest < ready || ready == NEVER).then_some(oldest),
        }
    }
}

/// Exists while its scope has flows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ScopeRow {
    pub totals: FlowTotals,
    /// The first time in each of the scope's lines, by [`LineKind`].
    pub first: [Option<Time>; 2],
}
