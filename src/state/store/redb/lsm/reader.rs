//! Point look-ups and range scans.

use super::block_table::{BlockReader, Blocks};
use super::cursor::{CursorDirection, MergeCursor};
use super::filter;
use super::sweep_hints::{DENSE_EXCESS, SweepHints};
use super::tree::{FilterKey, Run, Segment, Tree, TreeOptions};
use crate::state::store::StoreResult;

/// Reads one tree.
///
/// A scan calls `visit` with each key and value until that returns `false`.
pub struct TreeReader<'a> {
    pub(super) runs: &'a [Run],
    pub(super) options: TreeOptions,
    pub(super) blocks: &'a dyn Blocks,
    /// Where scans report the ranges that are dense in tombstones.
    pub(super) hints: Option<&'a SweepHints>,
}

impl<'a> TreeReader<'a> {
    /// `None` stands for an empty tree.
    pub fn new(tree: Option<&'a Tree>, options: TreeOptions, blocks: &'a BlockReader) -> Self {
        TreeReader {
            runs: tree.map_or(&[], |tree| &tree.runs),
            options,
            blocks,
            hints: tree.map(|tree| &tree.hints),
        }
    }

    /// Looks up `key`, and returns what `decode` makes of its value.
    pub fn get<T>(
        &self,
        key: &[u8],
        decode: impl FnOnce(&[u8]) -> StoreResult<T>,
    ) -> StoreResult<Option<T>> {
        for candidate in self.candidates(key, |segment| *segment.first <= *key) {
            let block = self.blocks.entry(candidate?.1, key)?;
            let index = block.position(key);
            if block.key(index) == key {
                return block.value(index).map(decode).transpose();
            }
        }
        Ok(None)
    }

    /// Returns `false` only if no run has an entry for `key`. Reads no block.
    pub(super) fn may_contain(&self, key: &[u8]) -> StoreResult<bool> {
        let mut candidates = self.candidates(key, |segment| *segment.first <= *key);
        Ok(candidates.next().transpose()?.is_some())
    }

    /// Returns the first segment at or after `key` of each run, if it is `in_range` and its filter
    /// does not exclude `key`.
    fn candidates(
        &self,
        key: &[u8],
        in_range: impl Fn(&Segment) -> bool,
    ) -> impl Iterator<Item = StoreResult<(&'a Run, &'a Segment)>> {
        let hash = self.options.filter.of(key).map(filter::hash);
        let located = self.runs.iter().filter_map(move |run| {
            let segment = run.segments.get(run.position(key))?;
            in_range(segment).then_some((run, segment))
        });
        let mut located = located.peekable();
        std::iter::from_fn(move || {
            loop {
                let (run, segment) = located.next()?;
                let use_filter = self.options.expects_misses || located.peek().is_some();
                let Some(hash) = hash.filter(|_| use_filter) else {
                    return Some(Ok((run, segment)));
                };
                match self.blocks.filter(segment) {
                    Ok(filter) if !filter.may_contain(hash) => {}
                    loaded => return Some(loaded.map(|_| (run, segment))),
                }
            }
        })
    }

    /// Scans the keys from `from` to `to`, both inclusive. `None` scans to the end.
    pub fn scan(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        visit: impl FnMut(&[u8], &[u8]) -> StoreResult<bool>,
    ) -> StoreResult<()> {
        self.scan_entries(from, to, values_only(visit))
    }

    /// Like [`TreeReader::scan`], but also visits tombstones, as `None`. The caller can then bound
    /// the entries that it examines.
    pub fn scan_entries(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        visit: impl FnMut(&[u8], Option<&[u8]>) -> StoreResult<bool>,
    ) -> StoreResult<()> {
        let in_range = |key: &[u8]| to.is_none_or(|to| key <= to);
        let overlaps = |run: &&Run| {
            let segment = run.segments.get(run.position(from));
            segment.is_some_and(|segment| in_range(&segment.first))
        };
        let runs = self.runs.iter().filter(overlaps);
        let cursor = MergeCursor::new(self.blocks, runs, from, CursorDirection::Forward)?;
        self.drive(cursor, in_range, visit)
    }

    /// Scans the keys from `from` on that have the same filter prefix as `from`. The filters
    /// exclude most runs.
    pub fn scan_prefix(
        &self,
        from: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> StoreResult<bool>,
    ) -> StoreResult<()> {
        debug_assert!(matches!(self.options.filter, FilterKey::Prefix(_)));
        let prefix = self.options.filter.of(from).unwrap_or(from);
        // If a segment ends after `from` and lacks the prefix, it ends after all keys with the
        // prefix, so the run's later segments lack it too.
        let overlaps = |s: &Segment| *s.first <= *from || s.first.starts_with(prefix);
        let runs = self.candidates(from, overlaps).map(|found| Ok(found?.0));
        let runs = runs.collect::<StoreResult<Vec<&Run>>>()?;
        let cursor = MergeCursor::new(self.blocks, runs, from, CursorDirection::Forward)?;
        self.drive(cursor, |key| key.starts_with(prefix), values_only(visit))
    }

    /// Scans the keys below `before`, in descending order.
    pub fn scan_backward(
        &self,
        before: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> StoreResult<bool>,
    ) -> StoreResult<()> {
        let cursor = MergeCursor::new(self.blocks, self.runs, before, CursorDirection::Backward)?;
        self.drive(cursor, |_| true, values_only(visit))
    }

    /// Visits the cursor's entries. Tombstones are tested against `in_range` too, so that a scan
    /// never passes over deleted keys beyond its range.
    fn drive(
        &self,
        mut cursor: MergeCursor,
        in_range: impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(&[u8], Option<&[u8]>) -> StoreResult<bool>,
    ) -> StoreResult<()> {
        // By how many the deleted keys that were just passed outnumber the live ones.
        let mut excess: u32 = 0;
        while let Some((key, value)) = cursor.entry().filter(|(key, _)| in_range(key)) {
            if value.is_some() {
                excess = excess.saturating_sub(1);
            } else {
                excess = excess.saturating_add(1);
                if let Some(hints) = self.hints.filter(|_| excess == DENSE_EXCESS) {
                    hints.add(key);
                }
            }
            if !visit(key, value)? {
                break;
            }
            cursor.advance()?;
        }
        Ok(())
    }
}

fn values_only(
    mut visit: impl FnMut(&[u8], &[u8]) -> StoreResult<bool>,
) -> impl FnMut(&[u8], Option<&[u8]>) -> StoreResult<bool> {
    move |key, value| value.map_or(Ok(true), |value| visit(key, value))
}
