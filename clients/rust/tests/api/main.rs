//! Tests the public API against a real node. The conformance suite covers what all clients share.

mod helpers;
mod management;
mod node;
mod readme;
mod tasks;
mod webhooks;
