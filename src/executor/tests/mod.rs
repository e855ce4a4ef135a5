//! Black-box tests of the executor. They feed it state machine notifications and a clock, and check
//! the resulting deliveries and outcome events.
#![allow(clippy::disallowed_methods)] // Real sockets and threads are waited for on the real clock.

mod clocks;
mod fixture;
mod handlers;
mod http1;
mod http2;
mod keep_alive;
mod limits;
#[cfg(target_os = "linux")]
mod listen_queue;
mod outcomes;
mod proxy;
mod remote_attempts;
mod start;
mod start_latency;
mod tls;
