//! Routes for job queues, and for the workers that lease tasks from them.

mod lease_id;
pub(crate) mod lease_tasks;
pub(crate) mod queue_management;
pub(crate) mod report_outcomes;
pub(crate) mod worker_heartbeats_and_listing;
