//! Tasks as stored by the state machine, with their histories, application pauses and shard sets.

pub(crate) mod app_pause;
pub(crate) mod history;
pub(crate) mod shard_set;
pub(crate) mod stage;
#[cfg(test)]
mod stages_doc;
pub(crate) mod task;
