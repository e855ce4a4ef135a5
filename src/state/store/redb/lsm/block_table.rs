//! The redb table that holds the blocks and filters of all trees.
//!
//! A block's row key is the segment id (big-endian) followed by the block's last key, so redb's
//! B-tree is the block index. A filter's row key is the segment id alone. Each value ends with a
//! CRC-32C of the row key and the rest of the value, because redb does not verify pages on read.

use redb::{ReadOnlyTable, ReadableTable, Table, TableDefinition};
use std::cell::{Cell, RefCell};
use std::ops::Bound;
use std::sync::Arc;

use super::super::errors::{corrupt, read_error, write_error};
use super::block::Block;
use super::filter::Filter;
use super::segment_builder::{NewSegment, allocated_size};
use super::tree::{LazyFilter, Segment};
use crate::state::store::StoreResult;

type Bytes = &'static [u8];

pub const BLOCKS: TableDefinition<Bytes, Bytes> = TableDefinition::new("blocks");

/// The cache keeps the latest block of a segment, which makes reads in key order cheap. Segments
/// share this many slots.
const CACHE_SLOTS: usize = 64;
/// Larger blocks are not cached, which bounds the cache's memory.
const CACHED_BYTES_MAX: usize = 256 << 10;

/// Read access to blocks and filters.
pub(super) trait Blocks {
    /// Returns the block that covers `key`, which must be non-empty and at most the segment's last.
    fn block(&self, segment: &Segment, key: &[u8]) -> StoreResult<Arc<Block>>;
    /// Like [`Blocks::block`], but the result may have only the first entry at or after `key`.
    fn entry(&self, segment: &Segment, key: &[u8]) -> StoreResult<Arc<Block>>;
    fn filter<'a>(&self, segment: &'a Segment) -> StoreResult<&'a Filter>;
}

/// The table in a read or write transaction.
pub struct BlockTable<T> {
    table: T,
    cache: RefCell<[Option<Arc<Block>>; CACHE_SLOTS]>,
    loaded_bytes: Cell<usize>,
}

pub type BlockReader = BlockTable<ReadOnlyTable<Bytes, Bytes>>;

impl<T> BlockTable<T> {
    pub fn new(table: T) -> BlockTable<T> {
        BlockTable {
            table,
            cache: RefCell::new([const { None }; CACHE_SLOTS]),
            loaded_bytes: Cell::new(0),
        }
    }

    /// Returns the stored size of all blocks that have been read from the table.
    pub fn loaded_bytes(&self) -> usize {
        self.loaded_bytes.get()
    }

    pub fn table(&self) -> &T {
        &self.table
    }
}

pub(super) fn row_key(segment: u64, key: &[u8]) -> Vec<u8> {
    [&segment.to_be_bytes(), key].concat()
}

fn checksum(row_key: &[u8], body: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(row_key), body).to_le_bytes()
}

/// Returns the row's value without its checksum, or `None` if the checksum is wrong.
pub(super) fn verified<'a>(row_key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let (body, sum) = value.split_last_chunk::<4>()?;
    (checksum(row_key, body) == *sum).then_some(body)
}

/// How much of a block its reader needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Entry,
    Whole,
}

impl<T: ReadableTable<Bytes, Bytes>> BlockTable<T> {
    fn load(&self, segment: &Segment, key: &[u8], extent: Extent) -> StoreResult<Arc<Block>> {
        let id = segment.id;
        let slot = &mut self.cache.borrow_mut()[id as usize % CACHE_SLOTS];
        let latest = slot.as_ref().filter(|block| block.segment == id);
        if let Some(block) = latest.filter(|block| block.is_whole && block.covers(key)) {
            return Ok(block.clone());
        }

        let fault = |reason: &str| corrupt(&format!("a block of segment {id}"), reason);
        let from = row_key(id, key);
        let row = self.table.range(&*from..).map_err(read_error)?.next();
        let (found, value) = row.ok_or_else(|| fault("missing"))?.map_err(read_error)?;
        self.loaded_bytes
            .set(self.loaded_bytes() + value.value().len());
        let body = verified(found.value(), value.value());
        let body = body.ok_or_else(|| fault("checksum mismatch"))?;
        if !found.value().starts_with(&id.to_be_bytes()) {
            return Err(fault("missing"));
        }

        // Expanding all keys pays only if more look-ups in this block are likely to follow.
        let block =
            if extent == Extent::Whole || latest.is_some_and(|block| block.is_continued_by(body)) {
                Block::decode(id, body)
            } else {
                Block::decode_entry(id, body, key)
            };
        let block = Arc::new(block.ok_or_else(|| fault("malformed"))?);
        if !block.covers(key) {
            return Err(fault("missing"));
        }
        if block.raw_bytes() <= CACHED_BYTES_MAX {
            *slot = Some(block.clone());
        }
        Ok(block)
    }
}

impl<T: ReadableTable<Bytes, Bytes>> Blocks for BlockTable<T> {
    fn block(&self, segment: &Segment, key: &[u8]) -> StoreResult<Arc<Block>> {
        self.load(segment, key, Extent::Whole)
    }

    fn entry(&self, segment: &Segment, key: &[u8]) -> StoreResult<Arc<Block>> {
        self.load(segment, key, Extent::Entry)
    }

    fn filter<'a>(&self, segment: &'a Segment) -> StoreResult<&'a Filter> {
        if let Some(filter) = segment.filter.0.get() {
            return Ok(filter);
        }
        let fault = |reason| corrupt(&format!("the filter of segment {}", segment.id), reason);
        let key = row_key(segment.id, &[]);
        let row = self.table.get(&*key).map_err(read_error)?;
        let row = row.ok_or_else(|| fault("missing"))?;
        let body = verified(&key, row.value()).ok_or_else(|| fault("checksum mismatch"))?;
        let filter = Filter::from_bytes(body).ok_or_else(|| fault("malformed"))?;
        Ok(segment.filter.0.get_or_init(|| filter))
    }
}

/// Inserts and deletes segments in a write transaction.
pub struct BlockWriter<'txn> {
    pub(super) blocks: BlockTable<Table<'txn, Bytes, Bytes>>,
    /// The id of the next segment. The caller stores it with the trees.
    pub next_segment: u64,
}

impl<'txn> BlockWriter<'txn> {
    pub fn new(table: Table<'txn, Bytes, Bytes>, next_segment: u64) -> BlockWriter<'txn> {
        BlockWriter {
            blocks: BlockTable::new(table),
            next_segment,
        }
    }

    /// Inserts all of `new`, in order, and appends them to `segments`.
    pub(super) fn insert(
        &mut self,
        new: &mut Vec<NewSegment>,
        segments: &mut Vec<Segment>,
    ) -> StoreResult<()> {
        for new in new.drain(..) {
            let id = self.next_segment;
            self.next_segment += 1;
            let disk_bytes = self.insert_rows(id, new.rows)?;
            segments.push(Segment {
                id,
                first: new.first,
                last: new.last,
                trimmed: false,
                values: new.values,
                tombstones: new.tombstones,
                raw_bytes: new.raw_bytes,
                disk_bytes,
                filter: LazyFilter::default(),
            });
        }
        Ok(())
    }

    /// Inserts ascending rows of a segment, between which it has no others. Returns their size.
    pub(super) fn insert_rows(
        &mut self,
        segment: u64,
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> StoreResult<u64> {
        let Some(start) = rows.first().map(|(key, _)| row_key(segment, key)) else {
            return Ok(0);
        };
        let cursor = self.blocks.table.lower_bound_mut(Bound::Included(&*start));
        let mut cursor = cursor.map_err(write_error)?;
        let mut disk_bytes = 0;
        for (key, mut value) in rows {
            let key = row_key(segment, &key);
            value.extend_from_slice(&checksum(&key, &value));
            disk_bytes += allocated_size(key.len() + value.len());
            cursor.insert_before(&*key, &*value).map_err(write_error)?;
        }
        cursor.close().map_err(write_error)?;
        Ok(disk_bytes)
    }

    /// Deletes the blocks of a segment whose last keys are from `from` to `to`, both inclusive.
    /// Returns their size.
    pub(super) fn delete_blocks(
        &mut self,
        segment: u64,
        from: &[u8],
        to: &[u8],
    ) -> StoreResult<u64> {
        self.blocks.cache.get_mut()[segment as usize % CACHE_SLOTS] = None;
        let from = row_key(segment, from);
        let to = row_key(segment, to);
        let mut disk_bytes = 0;
        let deleted = self.blocks.table.retain_in(&*from..=&*to, |key, value| {
            disk_bytes += allocated_size(key.len() + value.len());
            false
        });
        deleted.map_err(write_error)?;
        Ok(disk_bytes)
    }

    pub(super) fn delete(&mut self, segments: Vec<u64>) -> StoreResult<()> {
        segments.into_iter().try_for_each(|id| {
            let from = row_key(id, &[]);
            let to = row_key(id + 1, &[]);
            let deleted = self.blocks.table.retain_in(&*from..&*to, |_, _| false);
            deleted.map_err(write_error)
        })
    }
}
