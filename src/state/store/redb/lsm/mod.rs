//! Log-structured merge (LSM) trees whose blocks are rows of one redb table.
//!
//! In a copy-on-write B-tree, a checkpoint with random keys rewrites about one page per key. Here a
//! checkpoint appends its changes as a sorted run, and runs are merged sequentially, so the cost
//! per key grows only with the logarithm of the tree's size. redb supplies the transaction, page
//! allocation and the block index.
//!
//! ```text
//! tree     runs, newest first; the first run that has a key decides its value
//! run      segments with disjoint key ranges, in key order
//! segment  a few megabytes of blocks, and a Bloom filter
//! block    sorted entries that fill one page; an entry is a value or a tombstone
//! ```
//!
//! A [`Tree`] is only the list of its segments, which the caller stores in the same transaction.
//! Merges run inside that transaction too, within a budget, so there is no background thread. So do
//! sweeps, which clear the ranges that are dense in tombstones, and are all that changes a segment.

mod block;
mod block_table;
mod checksum_scan;
mod cursor;
mod filter;
mod flush;
mod key_removal;
mod merge;
mod reader;
mod segment_builder;
mod sweep;
mod sweep_hints;
#[cfg(test)]
mod tests;
mod tree;

pub(super) use block_table::{BLOCKS, BlockReader, BlockWriter};
pub(super) use checksum_scan::ChecksumScan;
pub(super) use flush::Flush;
pub(super) use reader::TreeReader;
pub(super) use tree::{FilterKey, Tree, TreeOptions};
