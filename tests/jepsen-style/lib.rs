//! The clients and checkers that the fault harness and the simulator share.
//!
//! This library must not depend on horolog, or both could have the same bug.

pub mod check;
pub mod clients;
