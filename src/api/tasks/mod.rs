//! Routes for tasks: single, batch and bulk operations, listing, history and `explain`.

pub(crate) mod actions;
pub(crate) mod batch;
pub(crate) mod bulk;
pub(crate) mod crud;
mod current_definition;
pub(crate) mod dead_letters;
pub(crate) mod error_groups;
pub(crate) mod explain;
pub(crate) mod filter;
pub(crate) mod history;
pub(crate) mod lateness;
pub(crate) mod line_reader;
pub(crate) mod list;
pub(crate) mod pagination;
pub(crate) mod patch;
mod patch_schema;
pub(crate) mod record_batch;
pub(crate) mod stats;
pub(crate) mod submits;
