//! The console's pages, one module each.

pub mod applications;
mod attention;
pub mod bridges;
pub mod calendars;
pub mod cluster;
pub mod cron_preview;
pub mod dead_letters;
pub mod delivery_targets;
pub mod endpoints;
pub mod live_events;
pub mod notifications;
pub mod overview;
pub mod queues;
pub mod schedule_detail;
pub mod schedule_list;
mod schedule_runs;
mod schedule_settings;
mod settings;
mod task_actions;
pub mod task_detail;
pub mod task_list;
mod task_search;
mod task_timeline;
pub mod tokens;
