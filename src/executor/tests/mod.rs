//! Black-box tests of the executor. They feed it state machine notifications and a clock, and check
//! the resulting deliveries and outcome events.
#![allow(clippy::disallowed_methods)] // Real sockets and threads are waited for on the real clock.

mod clock_and_owner_lease;
mod expiry_and_metrics;
mod fixture;
mod http1;
mod http2;
mod in_process_handlers;
mod limits_and_backpressure;
mod proxy;
mod remote_attempts;
#[path = "../../../tests/support/shared_test_deadline.rs"]
mod shared_test_deadline;
mod start_and_withdraw;
mod start_latency;
mod tls;
