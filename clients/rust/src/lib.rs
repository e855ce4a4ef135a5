//! A client for horolog, a scheduler for delayed webhooks, cron and job queues. It runs on tokio.
//!
//! | to | use |
//! |---|---|
//! | enqueue typed tasks | [`Definition`] |
//! | submit, read and change any task; manage endpoints and notification rules | [`Client`] |
//! | run handlers | [`Worker`] |
//! | declare schedules in code | [`Schedules`] |
//! | receive webhooks | [`webhook`] |
//! | enqueue within a database transaction | [`Outbox`] |
//! | test without a server | [`testing`] |
//!
//! ```no_run
#![doc = include_str!("../examples/quickstart.rs")]
//! ```

#![warn(missing_docs)]

mod client;
mod definition;
mod error;
mod handler;
mod log;
pub mod model;
mod outbox;
mod schedules;
#[cfg(test)]
mod scripted;
pub mod testing;
mod timing;
mod trace;
mod transport;
pub mod webhook;
mod worker;

pub use client::{BatchError, Call, Client, ClientBuilder, Submitted};
pub use definition::{Definition, Enqueue};
pub use error::{Error, ErrorKind};
pub use handler::{Failure, FailureKind, Job, Next, Outcome, StopReason};
#[doc(no_inline)]
pub use model::{Json, Retry, Schedule, Stage, Submission, Target, Task};
pub use outbox::{Dialect, Outbox, OutboxInsert};
pub use schedules::{Action, Change, Schedules};
pub use trace::TraceContext;
pub use worker::{Health, Worker, WorkerBuilder};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

type BoxFuture<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send>>;

/// Returns a UUIDv7. Time-ordered ids keep tasks that are submitted together adjacent.
fn new_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

/// Locks a mutex. No code of the application runs under this crate's locks, so poisoning is ignored.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|error| error.into_inner())
}
