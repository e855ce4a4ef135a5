//! Chooses and performs merges (size-tiered compaction).
//!
//! A merge moves the entries of adjacent runs into a new run, in key order. It may span many
//! checkpoints, and frees each input segment as soon as it has passed it, so it needs only a few
//! segments of extra space. Merges of disjoint runs proceed side by side, smaller ones first.

use std::ops::Range;

use super::block_table::BlockWriter;
use super::cursor::{CursorDirection, MergeCursor};
use super::reader::TreeReader;
use super::segment_builder::{SegmentBuilder, segment_bytes_min};
use super::tree::{Run, Segment, Tree, TreeOptions};
use crate::bugs::{self, Bug};
use crate::state::store::StoreResult;

/// This many runs of similar size are merged. An entry is then rewritten once each time the tree
/// grows by this factor, and a scan reads up to one run fewer than this per size.
const MERGE_WIDTH: usize = 4;
/// A run counts as similar in size if it is at most this many times the largest newer one.
const SIZE_RATIO: u64 = 2;
/// All runs are merged once 1/N of the values are deleted. The tree then takes up to N/(N-1) times
/// its live size, and each deletion costs N-1 rewritten entries.
const DELETED_DIVISOR: u64 = 4;
/// A segment below this fraction of the minimum size is a remnant, which a sweep may leave behind. A
/// merge with the least budget still writes more.
const REMNANT_DIVISOR: u64 = 16;
/// A run is merged by itself once its remnants outnumber its other segments by this many. That
/// bounds the manifest, and drops their oversized filters.
const REMNANTS_EXCESS_MAX: usize = 8;
/// The budget of a checkpoint that changes nothing in the tree. Small in tests, so that merges span
/// checkpoints.
const BUDGET_ENTRIES_MIN: u64 = if cfg!(test) { 1 } else { 16_384 };
/// The byte budget of a checkpoint that writes little. Deletions are small but make merges read
/// whole values.
const BUDGET_BYTES_MIN: u64 = if cfg!(test) { 1 << 10 } else { 64 << 20 };
/// The most that one checkpoint merges per tree, which bounds its duration.
const BUDGET_BYTES_MAX: u64 = 256 << 20;

/// How many entries and uncompressed bytes a checkpoint may still merge in one tree.
pub(super) struct MergeBudget {
    entries: u64,
    bytes: u64,
}

impl MergeBudget {
    /// The budget grows with the number of runs, so merges catch up when they fall behind.
    pub(super) fn earned_by(flushed: &[Segment], tree: &Tree) -> MergeBudget {
        let factor = DELETED_DIVISOR + tree.runs.len() as u64;
        let entries = flushed.iter().map(|s| u64::from(s.values + s.tombstones));
        let bytes: u64 = flushed.iter().map(|s| s.raw_bytes).sum();
        MergeBudget {
            entries: BUDGET_ENTRIES_MIN + factor * entries.sum::<u64>(),
            bytes: (factor * bytes).clamp(BUDGET_BYTES_MIN, BUDGET_BYTES_MAX),
        }
    }

    fn spend(&mut self, bytes: usize) {
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes as u64);
    }

    fn is_spent(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }
}

pub(super) struct Merger<'a, 'txn> {
    writer: &'a mut BlockWriter<'txn>,
    tree: &'a mut Tree,
    options: TreeOptions,
    budget: MergeBudget,
    builder: SegmentBuilder,
}

impl<'a, 'txn> Merger<'a, 'txn> {
    pub(super) fn new(
        writer: &'a mut BlockWriter<'txn>,
        tree: &'a mut Tree,
        options: TreeOptions,
        budget: MergeBudget,
    ) -> Self {
        Merger {
            writer,
            tree,
            options,
            budget,
            builder: SegmentBuilder::new(options),
        }
    }

    /// Merges until nothing is left to merge or the budget is spent.
    pub(super) fn run(mut self) -> StoreResult<()> {
        loop {
            remove_empty_runs(self.tree);
            if self.budget.is_spent() {
                return Ok(());
            }
            if let Some(inputs) = choose_inputs(self.tree) {
                let output = Run {
                    segments: Vec::new(),
                    inputs: inputs.len() as u32,
                };
                self.tree.runs.insert(inputs.end, output);
            }
            match self.tree.runs.iter().position(|run| run.inputs > 0) {
                Some(output) => self.advance(output)?,
                None => return Ok(()),
            }
        }
    }

    /// Continues the merge into the run at index `output`.
    fn advance(&mut self, output: usize) -> StoreResult<()> {
        let inputs = output - self.tree.runs[output].inputs as usize..output;
        loop {
            let fronts = inputs.clone().filter_map(|run| {
                let front = self.tree.runs[run].segments.first()?;
                Some((run, front))
            });
            let Some((run, lowest)) = fronts.clone().min_by_key(|(_, front)| &front.last) else {
                self.tree.runs[output].inputs = 0;
                break;
            };
            if self.budget.is_spent() {
                break;
            }
            let mut others = fronts.filter(|(other, _)| *other != run);
            let is_oldest = output + 1 == self.tree.runs.len();
            let can_move = others.all(|(_, front)| front.first > lowest.last)
                && lowest.raw_bytes >= segment_bytes_min()
                && !lowest.trimmed
                && (lowest.tombstones == 0 || !is_oldest);
            if can_move {
                self.end_segment(output)?;
                let segment = self.tree.runs[run].segments.remove(0);
                self.tree.runs[output].segments.push(segment);
            } else {
                let until = lowest.last.clone();
                self.rewrite(inputs.clone(), &until)?;
            }
        }
        self.end_segment(output)
    }

    fn end_segment(&mut self, output: usize) -> StoreResult<()> {
        self.builder.end_segment();
        let segments = &mut self.tree.runs[output].segments;
        self.writer.insert(&mut self.builder.finished, segments)
    }

    /// Copies the inputs' entries up to and including `until`, and removes them from the inputs.
    fn rewrite(&mut self, inputs: Range<usize>, until: &[u8]) -> StoreResult<()> {
        let blocks = &self.writer.blocks;
        let output = inputs.end;
        let older = TreeReader {
            runs: &self.tree.runs[output + 1..],
            options: self.options,
            blocks,
            hints: None,
        };
        let runs = &self.tree.runs[inputs.clone()];
        let mut cursor = MergeCursor::new(blocks, runs, &[], CursorDirection::Forward)?;
        let drop_tombstones = bugs::on(Bug::MergeDropsTombstones);
        while let Some((key, value)) = cursor.entry().filter(|(key, _)| *key <= until) {
            self.budget.spend(key.len() + value.map_or(0, <[u8]>::len));
            // A tombstone is needed only while an older run may hold its key.
            if value.is_some() || (!drop_tombstones && older.may_contain(key)?) {
                self.builder.push(key, value);
            }
            cursor.advance()?;
        }
        let next_keys = cursor.runs.iter().map(|run| run.key().map(<[u8]>::to_vec));
        let next_keys: Vec<Option<Vec<u8>>> = next_keys.collect();
        for (run, next) in self.tree.runs[inputs].iter_mut().zip(next_keys) {
            self.writer.delete(run.discard_before(next.as_deref()))?;
        }
        let segments = &mut self.tree.runs[output].segments;
        self.writer.insert(&mut self.builder.finished, segments)
    }
}

/// Returns for each run whether it is an input or the output of an unfinished merge.
fn merging(tree: &Tree) -> Vec<bool> {
    let mut merging = vec![false; tree.runs.len()];
    for (index, run) in tree.runs.iter().enumerate() {
        if run.inputs > 0 {
            merging[index - run.inputs as usize..=index].fill(true);
        }
    }
    merging
}

fn remove_empty_runs(tree: &mut Tree) {
    let mut merging = merging(tree).into_iter();
    tree.runs
        .retain(|run| merging.next() == Some(true) || !run.segments.is_empty());
}

/// Returns the runs that should start a new merge, if any.
fn choose_inputs(tree: &Tree) -> Option<Range<usize>> {
    let merging = merging(tree);
    let (values, deleted) = tree.values_and_deleted();
    if deleted > 0 && deleted * DELETED_DIVISOR >= values && !merging.contains(&true) {
        return Some(0..tree.runs.len());
    }
    let sizes: Vec<u64> = tree.runs.iter().map(Run::disk_bytes).collect();
    let similar_runs = (0..sizes.len()).find_map(|start| {
        let mut largest = sizes[start];
        let similar = (start..sizes.len()).take_while(|run| {
            let joins = !merging[*run] && sizes[*run] <= largest * SIZE_RATIO;
            largest = largest.max(sizes[*run]);
            joins
        });
        let width = similar.count();
        (width >= MERGE_WIDTH).then_some(start..start + width)
    });
    similar_runs.or_else(|| {
        let run = (0..sizes.len()).find(|run| !merging[*run] && is_fragmented(&tree.runs[*run]))?;
        Some(run..run + 1)
    })
}

fn is_fragmented(run: &Run) -> bool {
    let is_remnant = |segment: &&Segment| segment.raw_bytes < segment_bytes_min() / REMNANT_DIVISOR;
    let remnants = run.segments.iter().filter(is_remnant).count();
    remnants >= run.segments.len() - remnants + REMNANTS_EXCESS_MAX
}
