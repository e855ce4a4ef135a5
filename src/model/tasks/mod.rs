//! Tasks as stored by the state machine, with their histories, application pauses and the
//! partitions in which consumers read them.

pub(crate) mod app_pause;
pub(crate) mod consumer_shard_sets;
pub(crate) mod history;
pub(crate) mod stage;
#[cfg(test)]
mod stages_doc_generator;
pub(crate) mod task;
