//! The HTTP API: `/v1`, the legacy routes, health checks and metrics.
//!
//! A request passes through these steps:
//!
//! ```text
//! serve (accept, timeouts) ─► access log ─► auth ─► route ─► body, params (400, 413, 415, 422)
//!    ─► DTO ─► model event ─► Cluster::propose ─► problem | view
//! ```
//!
//! Handlers are thin. Requests are validated by pure, separately tested functions before anything
//! is sent to the cluster.
//!
//! Each resource has a module of its own. They share three more:
//!
//! ```text
//! types/    body and parameter parsing, error responses, JSON types for tasks
//! serve/    the HTTP server: connections, connection limits, TLS, idle timeouts
//! request/  access log, authentication, proposing events, updating memos
//! ```
//!
//! `routes.rs` registers every handler, and `openapi/` completes the OpenAPI document.
//! [`response_types`] exports the response types for clients.

mod app_settings;
mod apps;
pub mod bridges;
mod cluster;
mod endpoints;
mod feed;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod legacy;
pub mod metrics;
mod notifications;
mod openapi;
mod queues;
mod request;
pub mod response_types;
mod routes;
mod schedules;
pub mod serve;
mod sessions;
mod shard_sets;
mod signing_keys;
mod targets;
mod tasks;
#[cfg(test)]
mod tests;
mod tokens;
mod types;

pub use feed::FeedEvent;
pub use feed::filter::FeedFilter;
pub use legacy::task_format::{SEND_METHOD, to_legacy_record, to_v1_submission};
pub use request::access_log::{AccessLog, AccessRotation, SkipAccessLog};
pub(crate) use request::auth::cross_site::is_listed_origin;
pub use request::auth::is_loopback;
pub use request::auth::permissions::TOKEN_MEMO_PREFIX;
pub use request::compat::{Compat, CompatStatus};
pub use request::credential::Credential;
pub use request::settings::ApiSettings;
pub use request::{ApiState, CheckTarget, ListTargets, NewId};
pub use routes::{internal_router, router};
pub(crate) use schedules::calendars::set::CalendarSet;
pub use schedules::dry_run::NO_FUTURE_OCCURRENCES;
#[cfg(feature = "sql")]
pub use schedules::dry_run::check_new_schedule;
pub use serve::tls::{ServerTls, ServerTlsFiles};
pub(crate) use tasks::batch::CHUNK_LINES;
pub use tasks::explain::explain;
pub use tasks::history::event_views;
pub use tasks::list::to_cursor;
pub(crate) use tasks::record_batch;
pub use types::lenient::RawFields;
pub use types::merge_patch::{MergeScope, RawObject, merge};
pub use types::pause::bulk_pause_reason;
pub use types::problem::{Kind, Problem};
pub use types::secret_headers::same_origin;
pub use types::submission::Submission;
pub use types::submission::check_submission;
pub(crate) use types::task_view::retry_dto;
pub use types::wording::{display_outcome, display_principal, display_text, with_message};

#[cfg(any(test, fuzzing))]
pub(crate) use fuzz::fuzz_request_bodies;
