//! The timing wheel's queue of entries that are due but have not been returned yet. They are kept
//! in sorted sequences, called runs.
//!
//! When more entries become due than one call can return, they become a run, which is drained
//! through a cursor and frees its chunks as they empty. Sorting a million entries at once would
//! block for 40 ms, so a run can be *lazily sorted*: its chunks are in order relative to each
//! other, but each is only sorted when it reaches the front, after being split by key range if it
//! is long.
//!
//! Entries that are already overdue when inserted are collected unsorted until the next expiry, and
//! then become a run of their own. As in an LSM tree, a run is merged into the previous one once it
//! is at least half as long. This keeps the number of runs small, and each entry is merged only a
//! few times.
use std::collections::VecDeque;

use super::Slot;
use super::bucket::{ChunkPool, WheelBucket};

/// The buffer for entries that are already due when inserted is preallocated to the size of the
/// previous such batch, but to at most this many entries (64 KiB).
const MAX_OVERDUE_PREALLOC: usize = 4096;

/// Maximum length of a chunk that is sorted in one step, which takes a fraction of a millisecond.
/// Small in tests, so that small inputs cover every path.
pub(super) const SORT_MAX: usize = if cfg!(test) { 16 } else { 8192 };

/// A chunk of entries that is too long to sort in one step is split by key into at most this many
/// parts.
const MAX_SPLIT_PARTS: usize = if cfg!(test) { 4 } else { 256 };

struct SortedRun {
    /// The entries, in chunks. All entries of a chunk come before those of the next. The first
    /// chunk is always sorted; the others are too, unless `lazily_sorted` is set.
    chunks: VecDeque<Vec<Slot>>,
    lazily_sorted: bool,
    /// The number of entries already consumed from the first chunk.
    cursor: usize,
    remaining: usize,
}

impl SortedRun {
    fn new(chunks: impl IntoIterator<Item = Vec<Slot>>, lazily_sorted: bool) -> SortedRun {
        let chunks: VecDeque<_> = chunks
            .into_iter()
            .filter(|chunk| !chunk.is_empty())
            .collect();
        let remaining = chunks.iter().map(Vec::len).sum();
        let mut run = SortedRun {
            chunks,
            lazily_sorted,
            cursor: 0,
            remaining,
        };
        run.sort_first_chunk();
        run
    }

    /// Sorts the first chunk, splitting it first if it is long.
    fn sort_first_chunk(&mut self) {
        while self.lazily_sorted
            && let Some(first) = self.chunks.front_mut()
            && !first.is_sorted()
        {
            if first.len() <= SORT_MAX || first.iter().any(|slot| slot.due != first[0].due) {
                return first.sort_unstable();
            }
            let first = std::mem::take(first);
            self.chunks.pop_front();
            for part in split_by_key_range(&[first])
                .into_iter()
                .rev()
                .filter(|part| !part.is_empty())
            {
                self.chunks.push_front(part);
            }
        }
    }

    fn head(&self) -> Option<Slot> {
        self.chunks.front().map(|chunk| chunk[self.cursor])
    }

    fn slices(&self) -> impl Iterator<Item = &[Slot]> {
        let cursor = self.cursor;
        self.chunks
            .iter()
            .enumerate()
            .map(move |(i, chunk)| &chunk[if i == 0 { cursor } else { 0 }..])
    }

    /// Moves up to `limit` entries that are not after `last` into `out`.
    fn drain_into(
        &mut self,
        last: Slot,
        mut limit: usize,
        out: &mut Vec<Slot>,
        pool: &mut ChunkPool,
    ) {
        while let Some(chunk) = self.chunks.front() {
            let offered = &chunk[self.cursor..];
            let offered = &offered[..offered.len().min(limit)];
            let count = offered.partition_point(|&slot| slot <= last);
            out.extend_from_slice(&offered[..count]);
            self.cursor += count;
            self.remaining -= count;
            limit -= count;
            if self.cursor < chunk.len() {
                return;
            }
            self.cursor = 0;
            if let Some(chunk) = self.chunks.pop_front() {
                pool.recycle(chunk);
            }
            self.sort_first_chunk();
        }
    }

    fn memory(&self) -> usize {
        self.chunks.iter().map(Vec::capacity).sum::<usize>() * size_of::<Slot>()
            + self.chunks.capacity() * size_of::<Vec<Slot>>()
    }
}

/// Entries that are due but have not been returned yet.
pub(super) struct DueQueue {
    /// Entries that were already due when they were inserted, since the last expiry. Unsorted.
    overdue: Vec<Slot>,
    /// The earliest due tick in `overdue`.
    overdue_min: u64,
    /// Sorted sequences of due entries. Each was at least twice as long as the next when it was
    /// added.
    runs: Vec<SortedRun>,
}

impl DueQueue {
    pub fn new() -> DueQueue {
        DueQueue {
            overdue: Vec::new(),
            overdue_min: u64::MAX,
            runs: Vec::new(),
        }
    }

    pub fn insert(&mut self, slot: Slot) {
        self.overdue_min = self.overdue_min.min(slot.due);
        self.overdue.push(slot);
    }

    /// Returns the earliest due tick.
    pub fn min_due(&self) -> Option<u64> {
        let runs = self
            .runs
            .iter()
            .filter_map(SortedRun::head)
            .map(|slot| slot.due)
            .min();
        if self.overdue.is_empty() {
            return runs;
        }
        Some(runs.map_or(self.overdue_min, |due| due.min(self.overdue_min)))
    }

    /// Queues a batch of due entries that is too large to return in one call. Entries usually
    /// arrive already sorted, so this checks for that first and then reuses their storage as it is.
    pub fn push_burst(&mut self, burst: &mut WheelBucket) {
        if burst.is_empty() {
            return;
        }
        if burst.chunks().flatten().is_sorted() {
            self.push(SortedRun::new(burst.take_chunks(), false));
        } else if burst.len() > SORT_MAX {
            // A batch this large always consists of entries with the same due tick, so splitting it
            // by key alone keeps the entries in `(due, key)` order.
            self.push(SortedRun::new(
                split_by_key_range(&burst.take_chunks()),
                true,
            ));
        } else {
            self.push(SortedRun::new([burst.take_chunks().concat()], true));
        }
    }

    /// Sorts the entries that were already due when they were inserted, and adds them to the
    /// queue's sorted sequences. Must be called before [`DueQueue::pop_due`].
    pub fn sort_overdue(&mut self) {
        if self.overdue.is_empty() {
            return;
        }
        self.overdue.sort();
        let capacity = if self.overdue.capacity() <= MAX_OVERDUE_PREALLOC {
            self.overdue.len()
        } else {
            0
        };
        let overdue = std::mem::replace(&mut self.overdue, Vec::with_capacity(capacity));
        self.overdue_min = u64::MAX;
        self.push(SortedRun::new([overdue], false));
    }

    /// Appends up to `limit` entries that are due by `until` to `out`, in order.
    pub fn pop_due(
        &mut self,
        until: u64,
        mut limit: usize,
        out: &mut Vec<Slot>,
        pool: &mut ChunkPool,
    ) {
        debug_assert!(self.overdue.is_empty(), "sort_overdue must be called first");
        while limit > 0 {
            let heads = self.runs.iter().map(SortedRun::head).enumerate();
            let Some((head, next)) = heads.filter_map(|(i, head)| Some((head?, i))).min() else {
                return;
            };
            if head.due > until {
                return;
            }
            let others = self.runs.iter().enumerate().filter(|&(i, _)| i != next);
            let bound = others.filter_map(|(_, run)| run.head()).min();
            let last = Slot {
                due: until,
                key: u64::MAX,
            };
            let last = bound.map_or(last, |bound| bound.min(last));
            let before = out.len();
            self.runs[next].drain_into(last, limit, out, pool);
            limit -= out.len() - before;
            if self.runs[next].remaining == 0 {
                self.runs.remove(next);
            }
        }
    }

    /// Removes the entries for which `keep` returns false. Returns the number of remaining entries.
    pub fn sweep(&mut self, keep: &mut impl FnMut(Slot) -> bool) -> usize {
        self.overdue.retain(|&slot| keep(slot));
        self.overdue_min = self
            .overdue
            .iter()
            .map(|slot| slot.due)
            .min()
            .unwrap_or(u64::MAX);
        for run in &mut self.runs {
            let kept = run.slices().flatten().copied().filter(|&slot| keep(slot));
            *run = SortedRun::new([kept.collect::<Vec<_>>()], run.lazily_sorted);
        }
        self.runs.retain(|run| run.remaining > 0);
        self.overdue.len() + self.runs.iter().map(|run| run.remaining).sum::<usize>()
    }

    pub fn memory(&self) -> usize {
        self.overdue.capacity() * size_of::<Slot>()
            + self
                .runs
                .iter()
                .map(|run| size_of::<SortedRun>() + run.memory())
                .sum::<usize>()
    }

    fn push(&mut self, run: SortedRun) {
        self.runs.push(run);
        while let [.., longer, shorter] = self.runs.as_slice()
            && shorter.remaining * 2 >= longer.remaining
        {
            let mut merged = Vec::with_capacity(longer.remaining + shorter.remaining);
            for slice in longer.slices().chain(shorter.slices()) {
                merged.extend_from_slice(slice);
            }
            // The stable sort finds the ascending runs and merges them in linear time.
            merged.sort();
            self.runs.truncate(self.runs.len() - 2);
            self.runs.push(SortedRun::new([merged], false));
        }
    }
}

/// Splits entries that have the same due tick into ascending key ranges, in linear time, using the
/// highest bits in which their keys differ. The smallest and largest key always land in different
/// parts, so repeated splitting terminates.
fn split_by_key_range(chunks: &[Vec<Slot>]) -> Vec<Vec<Slot>> {
    let keys = || chunks.iter().flatten().map(|slot| slot.key);
    debug_assert!(
        chunks
            .iter()
            .flatten()
            .all(|slot| slot.due == chunks[0][0].due)
    );
    let min_key = keys().min().unwrap_or(0);
    let range = keys().max().unwrap_or(0) - min_key;
    let shift = u64::BITS.saturating_sub(range.leading_zeros() + MAX_SPLIT_PARTS.ilog2());
    let parts = (range >> shift) as usize + 1;
    let average_len = chunks.iter().map(Vec::len).sum::<usize>() / parts;
    let mut split: Vec<_> = (0..parts)
        .map(|_| Vec::with_capacity(average_len + average_len / 8))
        .collect();
    for slot in chunks.iter().flatten() {
        split[((slot.key - min_key) >> shift) as usize].push(*slot);
    }
    split
}
