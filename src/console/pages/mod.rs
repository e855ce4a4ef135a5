//! The console's pages, one module each.

pub mod bridges;
pub mod calendars;
pub mod cluster;
pub mod cron_preview;
pub mod dead_letters;
pub mod events;
pub mod overview;
pub mod queues;
pub mod schedule;
pub mod schedules;
pub mod targets;
pub mod task;
pub mod tasks;
pub mod tokens;
