//! The HTTP API: `/v1`, the old paths, health, metrics.
//!
//! A request passes these stations; each has its file:
//!
//! ```text
//! serve (accept, time-outs) ─► access log ─► auth ─► route ─► body, params (400, 413, 415, 422)
//!    ─► dto ─► model event ─► Cluster::decide ─► problem | view
//! ```
//!
//! Handlers are thin: what can be wrong with a request is found before the cluster is asked, by
//! pure functions with tests of their own.
//!
//! The files lie in rooms. Each uses only those above it in this list, which `tests/floors.rs` keeps:
//!
//! ```text
//! base/        bodies, parameters, problems; tasks as JSON, in and out
//! serve/       the HTTP server: connections, their places, TLS, idleness
//! request/     what every request meets: access log, credentials, an event's way into the log
//! tasks/       one, many, lists, history, and `explain`, which turns a task's rows into sentences
//! queues/      what workers fetch, and how it ends
//! feed/        what happens, told to those who follow
//! schedules/   their definitions, versions and ledger, and the audit
//! operate/     members, shards, targets, applications, health, metrics
//! old/         the old paths, which speak their envelope over the same events
//! ```
//!
//! `routes.rs` names every handler, and `openapi.rs` completes their description.

mod base;
mod feed;
#[cfg(any(test, fuzzing))]
mod fuzz;
mod old;
mod openapi;
mod operate;
mod queues;
mod request;
mod routes;
mod schedules;
pub mod serve;
mod tasks;
#[cfg(test)]
mod tests;

pub use base::merge::{Members, Part, merge};
pub use base::problem::{Kind, Problem};
pub use feed::{FeedEvent, Filter as FeedFilter};
pub use old::dto::{SEND, record as old_record, submission as old_submission};
pub use operate::{bridges, metrics};
pub use request::access::{AccessLog, AccessRotation, Unasked};
pub use request::auth::is_loopback;
pub use request::compat::{Compat, CompatStatus};
pub use request::credential::Credential;
pub(crate) use request::rights::MEMOS as TOKEN_MEMO_PREFIX;
pub use request::settings::ApiSettings;
pub use request::{Api, CheckTarget, NewId, SeeTargets};
pub use routes::{inner, router};
pub use serve::tls::{ServerTls, ServerTlsFiles};
pub use tasks::explain::explain;
pub use tasks::history::events_told;
pub use tasks::list::to_cursor;

#[cfg(any(test, fuzzing))]
pub(crate) use fuzz::read_anything;
