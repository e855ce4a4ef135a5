//! Attempts that one node delivers on behalf of another.

pub(super) mod broadcast;
pub(super) mod inbound;
pub(super) mod outbound;
mod rotation;
pub(super) mod route;
