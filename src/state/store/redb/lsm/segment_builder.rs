//! Packs sorted entries into segments, and each segment into blocks that fill a redb page.

use std::sync::Arc;

use super::block::{self, push_entry, read_entry};
use super::filter::{self, Filter};
use super::tree::{FilterKey, TreeOptions};
use crate::capacity::Capacity;

/// A segment ends at this size before compression. It is the unit in which merges proceed and free
/// space. Small in tests, like the page size, so that little data crosses many boundaries.
const SEGMENT_BYTES: Capacity = Capacity::new(
    "segment bytes",
    if cfg!(test) { 2 << 10 } else { 4 << 20 },
    2_048..=8_192,
);
/// redb's page size. It allocates a power of two of pages for a larger row.
const PAGE_BYTES: Capacity = Capacity::new(
    "page bytes",
    if cfg!(test) { 256 } else { 4_096 },
    256..=1_024,
);
/// A block grows to up to this many pages if its entries are large.
const BLOCK_PAGES_MAX: usize = 8;
/// A block is sized for at least this many average entries, which limits the space left unused.
const BLOCK_ENTRIES_MIN: usize = 8;
/// A block holds at most this multiple of its size before compression, which bounds a point read.
const COMPRESSION_RATIO_MAX: usize = 6;
/// Bytes of a page that hold neither entries nor keys: redb's leaf header, the segment id, the
/// block's lengths and its checksum.
const BLOCK_OVERHEAD: usize = 32;

/// A smaller segment is rewritten together with its neighbours in the next merge, so that the
/// number of segments stays proportional to the data.
pub(super) fn segment_bytes_min() -> u64 {
    SEGMENT_BYTES.get() as u64 / 4
}

/// A segment that is ready to be inserted.
pub(super) struct NewSegment {
    pub(super) first: Arc<[u8]>,
    pub(super) last: Arc<[u8]>,
    pub(super) values: u32,
    pub(super) tombstones: u32,
    pub(super) raw_bytes: u64,
    /// The filter under an empty key, if there is one, then each block under its last key.
    pub(super) rows: Vec<(Vec<u8>, Vec<u8>)>,
}

pub(super) struct SegmentBuilder {
    options: TreeOptions,
    /// The size at which a segment ends.
    segment_bytes: usize,
    /// The base of the next segment's first block.
    base: Vec<u8>,
    /// The entries of the current segment, and the offset at which each ends.
    raw: Vec<u8>,
    ends: Vec<usize>,
    hashes: Vec<u64>,
    first: Vec<u8>,
    last: Vec<u8>,
    longest_key: usize,
    tombstones: u32,
    /// The size of the latest block before and after compression, from which the next is predicted.
    ratio: (usize, usize),
    /// Complete segments that the caller has not taken yet.
    pub(super) finished: Vec<NewSegment>,
}

impl SegmentBuilder {
    pub(super) fn new(options: TreeOptions) -> SegmentBuilder {
        SegmentBuilder {
            options,
            segment_bytes: SEGMENT_BYTES.get(),
            base: Vec::new(),
            raw: Vec::new(),
            ends: Vec::new(),
            hashes: Vec::new(),
            first: Vec::new(),
            last: Vec::new(),
            longest_key: 0,
            tombstones: 0,
            ratio: (1, 1),
            finished: Vec::new(),
        }
    }

    /// Returns a builder for blocks that follow the key `base` in an existing segment. They form one
    /// [`NewSegment`], without a filter.
    pub(super) fn for_blocks_after(options: TreeOptions, base: &[u8]) -> SegmentBuilder {
        let filter = FilterKey::None;
        SegmentBuilder {
            segment_bytes: usize::MAX,
            base: base.to_vec(),
            last: base.to_vec(),
            longest_key: base.len(),
            ..SegmentBuilder::new(TreeOptions { filter, ..options })
        }
    }

    /// Adds a value, or a tombstone for `None`. Keys must be strictly ascending.
    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        debug_assert!(*self.last < *key, "keys must be non-empty and ascending");
        if self.ends.is_empty() {
            self.first = key.to_vec();
        }
        push_entry(&mut self.raw, &self.last, key, value);
        self.ends.push(self.raw.len());
        if let Some(hash) = self.options.filter.of(key).map(filter::hash)
            && self.hashes.last() != Some(&hash)
        {
            self.hashes.push(hash);
        }
        key.clone_into(&mut self.last);
        self.longest_key = self.longest_key.max(key.len());
        self.tombstones += u32::from(value.is_none());
        if self.raw.len() >= self.segment_bytes {
            self.end_segment();
        }
    }

    /// Ends the current segment, unless it is empty.
    pub(super) fn end_segment(&mut self) {
        if self.ends.is_empty() {
            return;
        }
        let mut rows = Vec::new();
        if !self.hashes.is_empty() {
            rows.push((Vec::new(), Filter::of(&self.hashes).into_bytes()));
        }
        let mut next = 0;
        let mut at = 0;
        let mut key = std::mem::take(&mut self.base);
        while next < self.ends.len() {
            let (end, compressed) = self.fit_block(next, at);
            let raw = &self.raw[at..self.ends[end - 1]];
            let block = block::encode(&key, raw, compressed.as_deref());
            for _ in next..end {
                let entry = read_entry(&self.raw, &mut at).expect("the entry was just encoded");
                key.truncate(entry.shared);
                key.extend_from_slice(&self.raw[entry.suffix]);
            }
            rows.push((key.clone(), block));
            next = end;
        }
        self.finished.push(NewSegment {
            first: self.first.as_slice().into(),
            last: key.into(),
            values: self.ends.len() as u32 - self.tombstones,
            tombstones: self.tombstones,
            raw_bytes: self.raw.len() as u64,
            rows,
        });
        self.raw.clear();
        self.ends.clear();
        self.hashes.clear();
        self.last.clear();
        self.longest_key = 0;
        self.tombstones = 0;
    }

    /// Chooses the entries of the block that starts with entry `first`, at offset `start`. Returns
    /// the index after its last entry, and its compressed form.
    ///
    /// A block that exceeded its page by one byte would take two, so a wrong prediction of the
    /// compressed size is corrected by compressing again.
    fn fit_block(&mut self, first: usize, start: usize) -> (usize, Option<Vec<u8>>) {
        let mut limit = self.ends.len();
        let mut may_grow = true;
        loop {
            let (raw, packed) = self.ratio;
            let keys = BLOCK_OVERHEAD + 2 * self.longest_key;
            let average = self.raw.len() / self.ends.len() * packed / raw;
            let pages = (average * BLOCK_ENTRIES_MIN + keys).div_ceil(PAGE_BYTES.get());
            let capacity = pages.next_power_of_two().min(BLOCK_PAGES_MAX) * PAGE_BYTES.get();
            let room = capacity.saturating_sub(keys);
            let wanted = if self.options.compress {
                // Aim 3% low, so that few blocks need a second attempt.
                (room * raw / packed * 97 / 100).min(room * COMPRESSION_RATIO_MAX)
            } else {
                room
            };
            let fitting = self.ends[first..limit].partition_point(|end| end - start <= wanted);
            let end = first + fitting.max(1);
            if !self.options.compress {
                return (end, None);
            }
            let entries = &self.raw[start..self.ends[end - 1]];
            let compressed = lz4_flex::block::compress(entries);
            let size = compressed.len().min(entries.len());
            self.ratio = (entries.len(), size);
            if size > room && end > first + 1 {
                limit = end - 1;
            } else if !may_grow
                || end == limit
                || size * 4 >= room * 3
                || wanted == room * COMPRESSION_RATIO_MAX
            {
                return (end, Some(compressed));
            }
            may_grow = false;
        }
    }
}

/// Returns the space that a row of `bytes` takes, assuming that small rows share pages.
pub(super) fn allocated_size(bytes: usize) -> u64 {
    if bytes > PAGE_BYTES.get() / 2 {
        bytes.next_power_of_two() as u64
    } else {
        bytes as u64
    }
}
