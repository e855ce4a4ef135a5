//! Log events, their batch encoding and their feature levels.

pub(crate) mod batch;
pub(crate) mod cluster;
pub(crate) mod consistency_repair;
pub(crate) mod dead_letters;
pub(crate) mod event;
pub(crate) mod feature_level;
pub(crate) mod flows;
#[cfg(test)]
pub(crate) mod format_tests;
pub(crate) mod notify;
pub(crate) mod properties;
pub(crate) mod schedule_options;
mod schedules;
pub(crate) mod snooze;
mod tasks;
pub(crate) mod upsert;
