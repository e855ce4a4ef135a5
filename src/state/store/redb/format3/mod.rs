//! Store format 3: every table is an LSM tree (`../lsm/`).
//!
//! A task's spec, which holds its payload, is stored apart from the fields that change, so a retry
//! or a cancel does not write it again. `schema.rs` lists the trees.

mod checkpoint_writer;
mod manifest;
mod read_transaction;
mod schema;
mod scrub;
#[cfg(test)]
mod tests;

pub(super) use checkpoint_writer::write;
pub(super) use manifest::{ManifestCache, create_tables};
pub(super) use read_transaction::RunView;
pub(super) use scrub::RunScrub;
