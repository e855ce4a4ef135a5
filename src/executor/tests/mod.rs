//! Black-box tests of the executor: changes and a clock go in, deliveries and outcomes come out.
#![allow(clippy::disallowed_methods)] // Real sockets and threads are waited for on the real clock.

mod clock_and_lease;
mod expiry_and_metrics;
mod fixture;
mod http1;
mod http2;
mod in_process_handlers;
mod limits_and_backpressure;
mod proxy;
mod remote_attempts;
mod start_and_withdraw;
mod start_latency;
#[path = "../../../tests/support/timeout.rs"]
mod timeout;
mod tls;
