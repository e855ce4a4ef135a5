//! Tasks: submitted, read, changed, one or many at once; what happened to them, and why.

pub(crate) mod actions;
pub(crate) mod batch;
pub(crate) mod batch_lines;
pub(crate) mod bulk;
pub(crate) mod explain;
pub(crate) mod history;
pub(crate) mod late;
pub(crate) mod list;
pub(crate) mod mistakes;
pub(crate) mod order;
pub(crate) mod patch;
mod patch_schema;
pub(crate) mod task;
