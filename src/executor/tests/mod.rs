//! Black-box tests of the executor: changes and a clock go in, deliveries and outcomes come out.
#![allow(clippy::disallowed_methods)] // Real sockets and threads are waited for on the real clock.

mod clock_and_lease;
mod fixture;
mod handlers;
mod http1;
mod http2;
mod lateness;
mod proxy;
mod queues;
mod remote_attempts;
mod reporting;
mod start_and_withdraw;
#[path = "../../../tests/support/timeout.rs"]
mod timeout;
mod tls;
