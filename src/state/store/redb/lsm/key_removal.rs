//! Removes keys from a run in place, by replacing only the blocks that hold them.
//!
//! A segment keeps its id and its filter, which then merely contains more keys than it must.
//! Readers of earlier checkpoints still see the old blocks, through their redb transaction.

use super::block_table::{BlockWriter, Blocks};
use super::segment_builder::SegmentBuilder;
use super::tree::{Run, Segment, TreeOptions};
use crate::state::store::StoreResult;

/// Removes the entries of `keys`, which must be ascending. Reads all blocks between them.
pub(super) fn remove_keys(
    writer: &mut BlockWriter,
    run: &mut Run,
    options: TreeOptions,
    mut keys: &[Vec<u8>],
) -> StoreResult<()> {
    while let Some(next) = keys.first() {
        let index = run.position(next);
        let Some(segment) = run.segments.get_mut(index) else {
            break;
        };
        let start = keys.partition_point(|key| **key < *segment.first);
        let end = keys.partition_point(|key| **key <= *segment.last);
        remove_from_segment(writer, segment, options, &keys[start..end])?;
        if segment.last < segment.first {
            writer.delete(vec![run.segments.remove(index).id])?;
        }
        keys = &keys[end..];
    }
    Ok(())
}

/// `keys` must be within the segment's bounds. If no entry remains there, `last` ends up below
/// `first`.
fn remove_from_segment(
    writer: &mut BlockWriter,
    segment: &mut Segment,
    options: TreeOptions,
    keys: &[Vec<u8>],
) -> StoreResult<()> {
    let (Some(lowest), Some(highest)) = (keys.first(), keys.last()) else {
        return Ok(());
    };
    let first_block = writer.blocks.block(segment, lowest)?;
    let base = first_block.base();
    let mut kept = SegmentBuilder::for_blocks_after(options, base);
    let mut keys = keys.iter().map(Vec::as_slice).peekable();
    let mut block = first_block.clone();
    let mut removed_values = 0;
    let mut removed_tombstones = 0;
    let mut raw_bytes = 0;
    loop {
        raw_bytes += block.raw_bytes() as u64;
        for index in 0..block.len() {
            let key = block.key(index);
            let value = block.value(index);
            while keys.next_if(|next| *next < key).is_some() {}
            if keys.peek() != Some(&key) {
                kept.push(key, value);
            } else if value.is_some() {
                removed_values += 1;
            } else {
                removed_tombstones += 1;
            }
        }
        // The replaced blocks must end with a key that stays, because it is the next block's base.
        let last = block.last_key();
        if *last > **highest || *last == *segment.last {
            break;
        }
        block = writer.blocks.block(segment, &[last, &[0]].concat())?;
    }
    if removed_values + removed_tombstones == 0 {
        return Ok(());
    }

    kept.end_segment();
    let new = kept.finished.pop();
    if *block.last_key() == *segment.last {
        segment.last = new
            .as_ref()
            .map_or_else(|| base.into(), |new| new.last.clone());
    }
    segment.values -= removed_values;
    segment.tombstones -= removed_tombstones;
    segment.raw_bytes -= raw_bytes;
    let freed = writer.delete_blocks(segment.id, first_block.last_key(), block.last_key())?;
    segment.disk_bytes = segment.disk_bytes.saturating_sub(freed);
    if let Some(new) = new {
        if base.is_empty() && new.first > segment.first {
            segment.first = new.first;
        }
        segment.raw_bytes += new.raw_bytes;
        segment.disk_bytes += writer.insert_rows(segment.id, new.rows)?;
    }
    Ok(())
}
