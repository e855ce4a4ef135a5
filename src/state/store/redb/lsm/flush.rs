//! Writes one checkpoint's changes to a tree.

use std::sync::Arc;

use super::block_table::BlockWriter;
use super::merge::{MergeBudget, Merger};
use super::reader::TreeReader;
use super::segment_builder::{SegmentBuilder, segment_bytes_min};
use super::sweep::{SAMPLE_INTERVAL, Sweeper};
use super::sweep_hints::DENSE_EXCESS;
use super::tree::{Run, Segment, Tree, TreeOptions};
use crate::state::store::StoreResult;

/// Takes changes in strictly ascending key order, without reading old values. They take effect in
/// [`Flush::finish`].
pub struct Flush<'a, 'txn> {
    writer: &'a mut BlockWriter<'txn>,
    tree: &'a mut Tree,
    options: TreeOptions,
    builder: SegmentBuilder,
    segments: Vec<Segment>,
    /// The tree's greatest key before this flush.
    old_last_key: Option<Arc<[u8]>>,
    /// The index of the first of `segments` that lies beyond `old_last_key`.
    tail_start: Option<usize>,
    tombstones: u64,
    /// The keys of some of the new tombstones, around which the sweep looks for dense ranges.
    samples: Vec<Vec<u8>>,
}

impl<'a, 'txn> Flush<'a, 'txn> {
    pub fn new(
        writer: &'a mut BlockWriter<'txn>,
        tree: &'a mut Tree,
        options: TreeOptions,
    ) -> Self {
        Flush {
            old_last_key: tree.last_key(),
            writer,
            tree,
            options,
            builder: SegmentBuilder::new(options),
            segments: Vec::new(),
            tail_start: None,
            tombstones: 0,
            samples: Vec::new(),
        }
    }

    /// Sets the value of `key`, or deletes it for `None`. Deleting an absent key is harmless.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> StoreResult<()> {
        if value.is_none() {
            if !self.reader().may_contain(key)? {
                return Ok(());
            }
            self.tombstones += 1;
            // The offset spares a flush that deletes too little to make a range dense by itself.
            if self.tombstones % SAMPLE_INTERVAL == u64::from(DENSE_EXCESS) {
                self.samples.push(key.to_vec());
            }
        }
        let is_beyond = |last: &Arc<[u8]>| **last < *key;
        if self.tail_start.is_none() && self.old_last_key.as_ref().is_some_and(is_beyond) {
            self.builder.end_segment();
            self.tail_start = Some(self.segments.len() + self.builder.finished.len());
        }
        self.builder.push(key, value);
        self.writer
            .insert(&mut self.builder.finished, &mut self.segments)
    }

    /// Adds the changes to the tree, then sweeps and merges in proportion to the size of the changes.
    pub fn finish(mut self) -> StoreResult<()> {
        self.builder.end_segment();
        self.writer
            .insert(&mut self.builder.finished, &mut self.segments)?;
        let budget = MergeBudget::earned_by(&self.segments, self.tree);
        self.append_tail();
        if !self.segments.is_empty() {
            let segments = std::mem::take(&mut self.segments);
            let run = Run {
                segments,
                inputs: 0,
            };
            self.tree.runs.insert(0, run);
        }
        if self.tombstones > 0 {
            self.trim_front()?;
        }
        Sweeper::new(self.writer, self.tree, self.options, self.tombstones).run(self.samples)?;
        Merger::new(self.writer, self.tree, self.options, budget).run()
    }

    fn reader(&self) -> TreeReader<'_> {
        TreeReader {
            runs: &self.tree.runs,
            options: self.options,
            blocks: &self.writer.blocks,
            hints: None,
        }
    }

    /// Moves the keys beyond the old end of the tree directly into the oldest run. They shadow
    /// nothing, so ascending keys, such as those of new payloads, skip the merges of newer runs.
    fn append_tail(&mut self) {
        let Some(start) = self.tail_start else { return };
        let bytes: u64 = self.segments[start..].iter().map(|s| s.raw_bytes).sum();
        // A merge's output must stay below its inputs, so use its oldest input instead.
        let oldest = self.tree.runs.iter_mut().rfind(|run| run.inputs == 0);
        if let Some(run) = oldest.filter(|_| bytes >= segment_bytes_min()) {
            run.segments.extend(self.segments.drain(start..));
        }
    }

    /// Discards everything before the first live key. In a tree that is used as a queue, this frees
    /// space without a merge, and later scans do not pass the same tombstones again.
    fn trim_front(&mut self) -> StoreResult<()> {
        let mut first = None;
        self.reader().scan(&[], None, |key, _| {
            first = Some(key.to_vec());
            Ok(false)
        })?;
        for run in &mut self.tree.runs {
            self.writer.delete(run.discard_before(first.as_deref()))?;
        }
        Ok(())
    }
}
