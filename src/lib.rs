//! horolog: an event-sourced scheduler for delayed tasks and cron.
//!
//! The modules stand on floors; each uses only the floors below its own:
//! `model` → `wheel`, `calendar`, `log` → `state` → `feed` → `raft` → `executor`, `queue` → `api` →
//! `bridge`, `console` → `node` → `cli`.
//! Below all of them lies `bugs`: mistakes on purpose, of which a normal build has none; and `supervisor`,
//! which fails the node when an essential task dies.
//!
//! Programs use `node`, `model`, `calendar` and `wheel`. The others are the server's inside, may change
//! with any version, and are left out of the documentation.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod bridge;
#[doc(hidden)]
pub mod bugs;
pub mod calendar;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod console;
#[doc(hidden)]
pub mod executor;
#[doc(hidden)]
pub mod feed;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
#[doc(hidden)]
pub mod log;
pub mod model;
pub mod node;
#[doc(hidden)]
pub mod queue;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod state;
mod supervisor;
pub mod wheel;

#[cfg(test)]
mod thorough;
