//! Routes for job queues, and for the workers that lease tasks from them.

pub(crate) mod extend;
pub(crate) mod fetch;
mod lease_id;
pub(crate) mod manage;
pub(crate) mod settle;
pub(crate) mod view;
pub(crate) mod workers;
