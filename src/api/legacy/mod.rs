//! Routes that imitate the API of the legacy platform that horolog replaces. They have the same
//! effects as the `/v1` routes, but use that platform's field names and response envelope.

pub(crate) mod envelope;
pub(crate) mod shard_sets;
pub(crate) mod task_format;
pub(crate) mod tasks;
