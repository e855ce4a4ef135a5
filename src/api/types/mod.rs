//! Building blocks for all handlers: body and parameter parsing, error responses, and the JSON
//! types for tasks.

pub(crate) mod body;
pub(crate) mod bulk_bound;
pub(crate) mod lenient;
pub(crate) mod merge_patch;
pub(crate) mod params;
pub(crate) mod pause;
pub(crate) mod problem;
pub(crate) mod retry;
pub(crate) mod schemas;
pub(crate) mod secret_headers;
pub(crate) mod submission;
pub(crate) mod target;
pub(crate) mod task_view;
pub(crate) mod wording;
