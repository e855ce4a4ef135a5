//! The content of a task, as submitted by the user.
//!
//! * `spec`: the complete task specification
//! * `target`: what runs when the task is due (see `http`, `url`, `invoke` and `queue_target`)
//! * `placement`: which node executes an attempt
//! * `retry`: retry policy and back-off
//! * `chaining`: follow-up tasks and groups
//! * `deduplication`: content digests for idempotent submits
//! * `redacted_json`: JSON output with secrets masked
//! * `trace_context`: W3C Trace Context propagation
//! * `error_group`: grouping of similar failures

pub(crate) mod chaining;
mod deduplication;
pub(crate) mod error_group;
pub(crate) mod http;
pub(crate) mod invoke;
pub(crate) mod placement;
pub(crate) mod queue_target;
pub(crate) mod redacted_json;
pub(crate) mod retry;
pub(crate) mod spec;
pub(crate) mod target;
pub(crate) mod trace_context;
mod url;
