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
//! Each submodule may only depend on those above it in this list, which the layering test enforces:
//!
//! ```text
//! wire_format/  body and parameter parsing, error responses, JSON types for tasks
//! serve/        the HTTP server: connections, connection limits, TLS, idle timeouts
//! request/      shared request handling: access log, authentication, proposing events
//! tasks/        single, batch and bulk operations, listing, history and `explain`
//! queues/       queues, and the routes that workers use to lease and settle tasks
//! feed/         the change feed
//! schedules/    schedule definitions, versions, run history and audit
//! admin/        membership, shards, targets, applications, endpoints, health, metrics
//! legacy/       the legacy routes: the same events in the legacy envelope
//! ```
//!
//! `routes.rs` registers every handler, and `openapi_document.rs` completes the OpenAPI document.
//! [`response_types`] exports the response types for clients.

mod admin;
mod feed;
#[cfg(any(test, fuzzing))]
mod fuzz_request_bodies;
mod legacy;
mod openapi_document;
mod openapi_request_schemas;
mod queues;
mod request;
pub mod response_types;
#[cfg(test)]
mod router_tests;
mod routes;
mod schedules;
pub mod serve;
mod tasks;
mod wire_format;

pub use admin::{bridges, metric_export_helpers};
pub use feed::{FeedEvent, Filter as FeedFilter};
pub use legacy::task_format::{SEND_METHOD, to_legacy_record, to_v1_submission};
pub use request::access_log::{AccessLog, AccessRotation, SkipAccessLog};
pub use request::auth::is_loopback;
pub use request::configured_secrets::Credential;
pub(crate) use request::cross_site::is_listed_origin;
pub use request::legacy_route_config::{Compat, CompatStatus};
pub(crate) use request::permissions::TOKEN_ENTRY_PREFIX as TOKEN_MEMO_PREFIX;
pub use request::settings::ApiSettings;
pub use request::{Api, CheckTarget, ListTargets, NewId};
pub use routes::{internal_router, router};
pub(crate) use schedules::calendar_lookup::CalendarSet;
pub(crate) use schedules::validate_and_dry_run::NO_FUTURE_OCCURRENCES;
#[cfg(feature = "sql")]
pub(crate) use schedules::validate_and_dry_run::check_new_schedule;
pub use serve::tls::{ServerTls, ServerTlsFiles};
pub(crate) use tasks::batch_submit::BatchDelimiter;
pub use tasks::explain::explain;
pub use tasks::history::event_views;
pub use tasks::list::to_cursor;
pub use wire_format::error_response::{Kind, Problem};
pub(crate) use wire_format::forward_compatible_parsing::RawFields;
pub use wire_format::merge_patch::{MergeScope, RawObject, merge};
pub(crate) use wire_format::secret_headers_on_update::same_origin;
pub use wire_format::stored_error_wording::{display_outcome, display_principal, display_text};
pub(crate) use wire_format::task_request::Submission;
pub(crate) use wire_format::task_request::check_submission;

#[cfg(any(test, fuzzing))]
pub(crate) use fuzz_request_bodies::fuzz_request_bodies;
