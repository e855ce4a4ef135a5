//! The legacy routes. They propose the same events as `/v1`, but use the legacy platform's field
//! names and response envelope.

pub(crate) mod shard_routes;
pub(crate) mod task_format;
pub(crate) mod task_routes;
