//! Bridges (connectors) to Kafka, Redis and SQL databases. A source turns records into tasks, and a
//! sink publishes the change feed.
//!
//! ```text
//! source: record ─► template ─► in-process POST /v1/tasks/batch ─► offset saved in the log ─► upstream commit
//! sink:   change feed ─► filter ─► send and await confirmation ─► offset saved in the log
//! ```
//!
//! Every node has the same bridges in its settings. A bridge runs on the owner of the shard that
//! its name hashes to, and moves with that shard. Its offsets are stored in a replicated memo
//! (`claim.rs`). A new owner first writes that memo by compare-and-swap,
//! which fences the previous owner: that node's next write fails and it stops.
//!
//! Delivery is at least once. Work in flight is repeated as the same idempotent submit, or as an
//! event with the same id.
//!
//! A topic or list can also be a task's target instead of an HTTP endpoint; see
//! `targets.rs`.
//!
//! `settings/` has the configuration and `record/` maps records to submits.
//! `source_loop.rs` and `sink_loop.rs` have the loops that all systems share. `backlog/` holds the
//! records that wait for room. Each system is a Cargo feature.

// Some shared code is unused unless the Kafka, Redis and SQL features are all enabled.
#![cfg_attr(
    not(all(feature = "kafka", feature = "redis", feature = "sql")),
    allow(dead_code, unused_imports, unused_variables, unreachable_code)
)]

mod backlog;
mod claim;
mod context;
mod error;
mod imported_jobs;
#[cfg(feature = "kafka")]
mod kafka;
mod mirror_audit;
pub(crate) mod record;
#[cfg(feature = "redis")]
mod redis;
mod rewind;
mod seek;
pub mod settings;
mod setup;
mod sink;
mod sink_loop;
mod source;
mod source_loop;
mod source_options;
mod source_requests;
#[cfg(feature = "sql")]
pub mod sql;
mod supervisor;
mod targets;
mod time_format;

pub use context::{BRIDGE_ACTOR, BridgeContext};
pub use error::{BridgeTargetError, ConfigError};
pub use imported_jobs::NAME_LABEL;
pub use imported_jobs::imported_schedule_id;
pub use imported_jobs::name_label;
pub use record::mapping::MappedRequest;
pub use record::mapping::{RecordAction, Records};
pub use record::source::SourceRecord;
pub use settings::{SinkSettings, SourceSettings, TargetSettings};
pub use source_options::SourceOptions;
pub use source_options::earlier_consumer;
pub use supervisor::Bridges;
pub use targets::add_targets;
pub use time_format::TimeFormat;
pub use time_format::TimeUnit;
