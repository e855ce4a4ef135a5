//! Cursors over one run, and over the merged entries of several runs, in either direction.

use std::cmp::Ordering;
use std::sync::Arc;

use super::block::Block;
use super::block_table::Blocks;
use super::tree::{Run, Segment};
use crate::state::store::StoreResult;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CursorDirection {
    Forward,
    Backward,
}

pub(super) struct RunCursor<'a> {
    blocks: &'a dyn Blocks,
    segments: &'a [Segment],
    segment: usize,
    /// `None` once the cursor has left the run.
    block: Option<Arc<Block>>,
    entry: usize,
}

impl<'a> RunCursor<'a> {
    /// Positions a cursor on the first entry at or after `key` (forward), or on the last entry
    /// before `key` (backward).
    pub(super) fn new(
        blocks: &'a dyn Blocks,
        run: &'a Run,
        key: &[u8],
        direction: CursorDirection,
    ) -> StoreResult<RunCursor<'a>> {
        let mut cursor = RunCursor {
            blocks,
            segments: &run.segments,
            segment: run.position(key),
            block: None,
            entry: 0,
        };
        match (run.segments.get(cursor.segment), direction) {
            (None, CursorDirection::Forward) => {}
            (Some(segment), CursorDirection::Forward) => cursor.seek(key.max(&segment.first))?,
            (Some(segment), CursorDirection::Backward) if *segment.first < *key => {
                cursor.seek(key)?;
                cursor.step_backward()?;
            }
            (_, CursorDirection::Backward) => cursor.enter_previous_segment()?,
        }
        Ok(cursor)
    }

    pub(super) fn key(&self) -> Option<&[u8]> {
        Some(self.block.as_ref()?.key(self.entry))
    }

    /// Moves to the first entry at or after `key` in the current segment.
    fn seek(&mut self, key: &[u8]) -> StoreResult<()> {
        let block = self.blocks.block(&self.segments[self.segment], key)?;
        self.entry = block.position(key);
        self.block = Some(block);
        Ok(())
    }

    fn step_forward(&mut self) -> StoreResult<()> {
        self.entry += 1;
        let Some(block) = self.block.take_if(|block| self.entry == block.len()) else {
            return Ok(());
        };
        let segments = self.segments;
        if *block.last_key() < *segments[self.segment].last {
            return self.seek(&[block.last_key(), &[0]].concat());
        }
        self.segment += 1;
        match segments.get(self.segment) {
            Some(next) => self.seek(&next.first),
            None => Ok(()),
        }
    }

    fn step_backward(&mut self) -> StoreResult<()> {
        let Some(block) = self.block.take() else {
            return Ok(());
        };
        let previous = match self.entry {
            0 => block.base(),
            entry => block.key(entry - 1),
        };
        if *previous < *self.segments[self.segment].first {
            return self.enter_previous_segment();
        }
        if self.entry == 0 {
            return self.seek(previous);
        }
        self.entry -= 1;
        self.block = Some(block);
        Ok(())
    }

    fn enter_previous_segment(&mut self) -> StoreResult<()> {
        let Some(previous) = self.segment.checked_sub(1) else {
            return Ok(());
        };
        self.segment = previous;
        let segments = self.segments;
        self.seek(&segments[previous].last)
    }
}

/// Yields each key of several runs once, with the entry of the newest run that has it.
pub(super) struct MergeCursor<'a> {
    /// Newest first.
    pub(super) runs: Vec<RunCursor<'a>>,
    direction: CursorDirection,
    /// The indexes of the runs that are at the current key, newest first.
    current: Vec<usize>,
}

impl<'a> MergeCursor<'a> {
    /// Positions a cursor like [`RunCursor::new`]. `runs` must be newest first.
    pub(super) fn new(
        blocks: &'a dyn Blocks,
        runs: impl IntoIterator<Item = &'a Run>,
        key: &[u8],
        direction: CursorDirection,
    ) -> StoreResult<MergeCursor<'a>> {
        let open = |run| RunCursor::new(blocks, run, key, direction);
        let mut cursor = MergeCursor {
            runs: runs.into_iter().map(open).collect::<StoreResult<_>>()?,
            direction,
            current: Vec::new(),
        };
        cursor.select();
        Ok(cursor)
    }

    /// Returns the current key and its value, which is `None` for a tombstone.
    pub(super) fn entry(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let run = &self.runs[*self.current.first()?];
        let block = run.block.as_ref()?;
        Some((block.key(run.entry), block.value(run.entry)))
    }

    pub(super) fn advance(&mut self) -> StoreResult<()> {
        for index in &self.current {
            match self.direction {
                CursorDirection::Forward => self.runs[*index].step_forward()?,
                CursorDirection::Backward => self.runs[*index].step_backward()?,
            }
        }
        self.select();
        Ok(())
    }

    /// Finds the runs at the next key. There are too few runs for a heap to pay off.
    fn select(&mut self) {
        self.current.clear();
        let mut best: Option<&[u8]> = None;
        for (index, run) in self.runs.iter().enumerate() {
            let Some(key) = run.key() else { continue };
            let order = best.map_or(Ordering::Less, |best| match self.direction {
                CursorDirection::Forward => key.cmp(best),
                CursorDirection::Backward => best.cmp(key),
            });
            if order.is_lt() {
                self.current.clear();
                best = Some(key);
            }
            if order.is_le() {
                self.current.push(index);
            }
        }
    }
}
