//! The content of a task, as submitted by the user.
//!
//! * `spec`: the complete task specification
//! * `target`: what runs when the task is due (see `http_target`, `url`, `invoke_target` and
//!   `queue_target`)
//! * `node_placement`: which node executes an attempt
//! * `retry`: retry policy and back-off
//! * `chains_and_groups`: follow-up tasks and groups
//! * `idempotency_content_digest`, `deferred_digest`: content digests for idempotent submits
//! * `redacted_json`: JSON output with secrets masked
//! * `trace_context`: W3C Trace Context propagation
//! * `error_group`: grouping of similar failures

pub(crate) mod chains_and_groups;
mod deferred_digest;
pub(crate) mod error_group;
pub(crate) mod handler_call_syntax;
pub(crate) mod http_target;
mod idempotency_content_digest;
pub(crate) mod node_placement;
pub(crate) mod normalized_url;
pub(crate) mod queue_target;
pub(crate) mod redacted_json;
pub(crate) mod retry;
pub(crate) mod routing_fields;
pub(crate) mod spec;
pub(crate) mod target;
pub(crate) mod trace_context;
pub(crate) mod url;
