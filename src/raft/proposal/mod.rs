//! The leader's write path: events are queued by priority, shared fairly between applications, and
//! batched into log entries.

pub(crate) mod fair_queue;
pub(crate) mod priority_queue;
pub(crate) mod proposer;
pub(crate) mod result;
pub(crate) mod term_scoped_proposer;
