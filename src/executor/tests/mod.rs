//! The executor as its neighbours see it: changes and a clock in, calls and outcomes out.
#![allow(clippy::disallowed_methods)] // Real sockets and threads are waited for on the real clock.

mod away;
mod begin;
mod handlers;
mod http2;
mod lateness;
mod proxy;
mod queues;
mod report;
mod rig;
mod secure;
mod time;
#[path = "../../../tests/support/timeout.rs"]
mod timeout;
mod wire;
