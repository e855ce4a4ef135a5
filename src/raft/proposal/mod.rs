//! The leader's write path: events are queued by priority, shared fairly between applications, and
//! batched into log entries.

pub(crate) mod busy;
pub(crate) mod fair_queue;
pub(crate) mod leader_term;
pub(crate) mod proposer;
pub(crate) mod queue;
pub(crate) mod result;
