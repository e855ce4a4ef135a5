//! Removes the deleted keys from ranges in which they outnumber the live ones.
//!
//! Merges bound the share of deleted keys in a whole tree, but all of those may lie in one range,
//! where every scan would pass them. A sweep starts at a hint, extends the range in both directions
//! while it stays dense, and rewrites only the blocks of that range. Its cost is therefore
//! proportional to the keys that it removes.
//!
//! A key whose newest entry is a tombstone loses its entries in *all* runs at once, so no older
//! value is uncovered. No entry moves, so unfinished merges stay valid.

use std::collections::BTreeSet;

use super::block_table::BlockWriter;
use super::cursor::{CursorDirection, MergeCursor};
use super::key_removal::remove_keys;
use super::sweep_hints::DENSE_EXCESS;
use super::tree::{Tree, TreeOptions};
use crate::state::store::StoreResult;

/// One of this many new tombstones becomes a hint. Following a hint reads a block of every run,
/// which scattered deletions must not pay for each key. Small in tests, like the limits below.
pub(super) const SAMPLE_INTERVAL: u64 = if cfg!(test) { 16 } else { 256 };
/// A range ends where this many further keys do not add to its excess of deleted keys.
const LOOKAHEAD_KEYS: u32 = if cfg!(test) { 8 } else { 32 };
/// The keys examined in one direction before the deleted ones are removed, which bounds memory.
const STEP_KEYS: u32 = if cfg!(test) { 64 } else { 16_384 };
/// The keys that a checkpoint may examine in a tree in which it deletes nothing.
pub(super) const BUDGET_KEYS_MIN: u64 = if cfg!(test) { 128 } else { 1 << 18 };
/// A dense range has under two keys per tombstone, so with twice that, sweeps catch up.
const BUDGET_KEYS_PER_TOMBSTONE: u64 = 4;
/// The most that one checkpoint reads per tree, which bounds its duration if values are large.
pub(super) const BUDGET_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 256 << 20 };

pub(super) struct Sweeper<'a, 'txn> {
    writer: &'a mut BlockWriter<'txn>,
    tree: &'a mut Tree,
    options: TreeOptions,
    keys_left: u64,
    /// The sweep ends when the writer has loaded this many bytes.
    loaded_bytes_max: usize,
}

/// The part of a dense range on one side of a hint.
#[derive(Default)]
struct Stretch {
    /// Nearest to the hint first.
    deleted: Vec<Vec<u8>>,
    /// The deleted keys minus the live ones.
    excess: i64,
    /// Where to continue, if a limit has cut the stretch short.
    rest: Option<Vec<u8>>,
}

impl<'a, 'txn> Sweeper<'a, 'txn> {
    /// `tombstones` is the number that this checkpoint has added to the tree.
    pub(super) fn new(
        writer: &'a mut BlockWriter<'txn>,
        tree: &'a mut Tree,
        options: TreeOptions,
        tombstones: u64,
    ) -> Self {
        Sweeper {
            keys_left: BUDGET_KEYS_MIN + BUDGET_KEYS_PER_TOMBSTONE * tombstones,
            loaded_bytes_max: writer.blocks.loaded_bytes() + BUDGET_BYTES_MAX,
            writer,
            tree,
            options,
        }
    }

    /// Follows `samples` and the tree's hints. Those beyond the budget wait for the next checkpoint.
    pub(super) fn run(mut self, samples: Vec<Vec<u8>>) -> StoreResult<()> {
        let mut hints = self.tree.hints.take();
        hints.extend(samples);
        while !self.is_spent()
            && let Some(hint) = hints.pop_first()
        {
            self.sweep_around(&hint, &mut hints)?;
        }
        hints.iter().for_each(|hint| self.tree.hints.add(hint));
        Ok(())
    }

    fn is_spent(&self) -> bool {
        self.keys_left == 0 || self.writer.blocks.loaded_bytes() >= self.loaded_bytes_max
    }

    /// Sweeps the range around `hint` if it is dense, and replaces the `hints` in it with its
    /// unfinished ends.
    fn sweep_around(&mut self, hint: &[u8], hints: &mut BTreeSet<Vec<u8>>) -> StoreResult<()> {
        let before = self.explore(hint, CursorDirection::Backward)?;
        let after = self.explore(hint, CursorDirection::Forward)?;
        if before.excess + after.excess < i64::from(DENSE_EXCESS) {
            return Ok(());
        }
        if let Some(last) = after.deleted.last() {
            *hints = hints.split_off(last);
        }
        hints.extend(before.rest.into_iter().chain(after.rest));
        let mut deleted = before.deleted;
        deleted.reverse();
        deleted.extend(after.deleted);
        for run in &mut self.tree.runs {
            remove_keys(self.writer, run, self.options, &deleted)?;
        }
        Ok(())
    }

    /// Returns the stretch from `hint` that has the greatest excess of deleted keys.
    fn explore(&mut self, hint: &[u8], direction: CursorDirection) -> StoreResult<Stretch> {
        let mut cursor = MergeCursor::new(&self.writer.blocks, &self.tree.runs, hint, direction)?;
        let mut stretch = Stretch::default();
        // The deleted keys beyond the stretch's current end.
        let mut beyond = Vec::new();
        let mut excess = 0;
        let mut examined = 0;
        let mut examined_max = LOOKAHEAD_KEYS;
        while let Some((key, value)) = cursor.entry().filter(|_| examined < examined_max) {
            // Only a stretch that will be swept may be cut short, or its hint would be lost.
            let is_dense = stretch.excess >= i64::from(DENSE_EXCESS);
            if is_dense && (examined >= STEP_KEYS || self.is_spent()) {
                stretch.rest = Some(key.to_vec());
                break;
            }
            examined += 1;
            self.keys_left = self.keys_left.saturating_sub(1);
            if value.is_some() {
                excess -= 1;
            } else {
                excess += 1;
                beyond.push(key.to_vec());
            }
            if excess > stretch.excess {
                stretch.excess = excess;
                stretch.deleted.append(&mut beyond);
                examined_max = examined + LOOKAHEAD_KEYS;
            }
            cursor.advance()?;
        }
        Ok(stretch)
    }
}
