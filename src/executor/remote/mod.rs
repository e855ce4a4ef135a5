//! Attempts that one node delivers on behalf of another.

pub(crate) mod broadcast;
pub(crate) mod inbound;
pub(crate) mod outbound;
pub(crate) mod route;
