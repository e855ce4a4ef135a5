//! Store formats 1 and 2: one redb B-tree per table. They differ only in the checkpoint's metadata.
//!
//! A node keeps writing this format while the feature level allows a downgrade, and until it has
//! migrated to format 3.

mod bloom;
mod bulk_insert;
mod checkpoint_writer;
mod index_checks;
mod key_filter;
mod read_transaction;
mod scrub;
mod table_schema;
#[cfg(test)]
mod tests;

pub(super) use checkpoint_writer::write;
pub(super) use key_filter::KeyFilter;
pub(super) use read_transaction::BTreeView;
pub(super) use scrub::BTreeScrub;
pub(super) use table_schema::{create_tables, delete_tables};
