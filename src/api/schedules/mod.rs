//! Routes for schedules and calendars: definitions, versions, run history and its audit.

pub(crate) mod audit;
pub(crate) mod bulk;
pub(crate) mod calendars;
pub(crate) mod crud;
pub(crate) mod dry_run;
pub(crate) mod filter;
pub(crate) mod forecast;
pub(crate) mod health;
pub(crate) mod history;
mod id;
pub(crate) mod limits;
pub(crate) mod list;
pub(crate) mod manual_runs;
pub(crate) mod occurrences;
pub(crate) mod patch;
pub(crate) mod plan;
pub(crate) mod request;
pub(crate) mod revert;
mod scans;
pub(crate) mod target;
mod upcoming;
pub(crate) mod view;
