//! horolog: an event-sourced scheduler for delayed tasks and cron.
//!
//! The modules are layered, and each depends only on lower layers: `model` → `wheel`, `calendar`,
//! `log` → `state`, `holidays` → `feed`, `rpc` → `raft` → `scheduler` → `executor`, `queue` → `api`
//! → `bridge`, `console` → `node`. The command line is in the binary. Below all of them are `bugs`,
//! the seeded bugs that only test builds contain, `capacity`, the sizes that tests shrink, `rng`, a
//! seedable random number generator, and `supervisor`, which fails the node when an essential task
//! dies.
//!
//! The public API consists of `node`, `model`, `calendar` and `wheel`. The other modules are
//! internal to the server, may change in any version, and are hidden from the documentation.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod bridge;
#[doc(hidden)]
pub mod bugs;
pub mod calendar;
#[doc(hidden)]
pub mod capacity;
#[doc(hidden)]
pub mod console;
#[doc(hidden)]
pub mod executor;
mod exhaustion;
#[doc(hidden)]
pub mod feed;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
#[doc(hidden)]
pub mod holidays;
#[doc(hidden)]
pub mod log;
pub mod model;
pub mod node;
#[doc(hidden)]
pub mod queue;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod rng;
#[doc(hidden)]
pub mod rpc;
mod scheduler;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod stderr;
mod supervisor;
pub mod wheel;

#[cfg(test)]
mod test_config;
#[cfg(test)]
mod test_node;
