//! `horolog schedule export` and `apply`: keep schedule definitions in files.
//!
//! `apply` first plans every change with dry runs on the server, so that an invalid file changes
//! nothing. Each update and deletion is then conditional on the version that was planned against.

mod apply;
mod count_limits;
mod export;
mod format;
mod plan;
mod prune;
mod report;
mod secrets;
mod sources;
mod variables;

pub use apply::{ApplyArgs, apply};
pub use export::{ExportArgs, export};
pub use variables::warn_about_placeholders;
