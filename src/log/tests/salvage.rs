//! Tests of reading the intact entries from a corrupt log of the `append` storage engine.

use super::*;
use crate::log::sim_disk::SimDisk;

const SLOT_BYTES: usize = 2 * BLOCK_BYTES;
/// The index at which salvage starts: the first entry after the simulated checkpoint.
const FIRST: u64 = 40;
const END: u64 = 100;

/// Builds a log file with one atomic write for each list of operations.
fn file(frames: impl IntoIterator<Item = Vec<RowOp>>) -> Vec<u8> {
    let disk = SimDisk::new();
    let engine = AppendEngine::with_small_slots(disk.clone()).unwrap();
    for ops in frames {
        let head = LogHead::default().encode();
        engine.write(&EngineFrame { ops, head }).unwrap();
    }
    disk.bytes()
}

fn puts(term: u64, range: std::ops::Range<u64>) -> impl Iterator<Item = Vec<RowOp>> {
    range.map(move |index| vec![RowOp::Put(entry(term, index))])
}

/// Opens `bytes` as a corrupt log. Returns the entries that are readable from index `FIRST` on, and
/// the highest index found.
fn salvage(bytes: Vec<u8>) -> (Vec<Entry>, Option<u64>) {
    let disk = SimDisk::from_bytes(bytes);
    let (engine, last) = AppendEngine::salvage_from(disk, SLOT_BYTES as u64, FIRST).unwrap();
    let rows = engine.read(FIRST..u64::MAX, usize::MAX).unwrap();
    let entries = rows.iter().map(|(_, row)| Entry::decode(row).unwrap());
    (entries.collect(), last)
}

/// Returns a copy of `file` with a bit flipped in the header of `entry`, or `None` if that header
/// is split across two slots of the ring file.
fn corrupt(file: &[u8], entry: &Entry) -> Option<Vec<u8>> {
    let at = memchr::memmem::find(file, &entry.encode()[..HEADER_BYTES])?;
    let mut bytes = file.to_vec();
    bytes[at] ^= 1;
    Some(bytes)
}

#[test]
fn stops_only_at_corruption_after_the_checkpoint() {
    let file = file(puts(1, 0..END));
    let cases = (0..END - 1).filter_map(|index| Some((index, corrupt(&file, &entry(1, index))?)));
    let cases: Vec<_> = cases.collect();
    assert!(cases.len() > 90);
    for (index, bytes) in cases {
        let end = if index < FIRST { END } else { index };
        let expected = (entries(1, FIRST..end), Some(END - 1));
        assert_eq!(salvage(bytes), expected, "entry {index}");
    }
}

#[test]
fn lost_headers_and_unused_bytes_cost_no_entry() {
    let mut bytes = file(puts(1, 0..END));
    bytes[..BLOCK_BYTES].fill(0);
    for slot in bytes[BLOCK_BYTES..].chunks_mut(SLOT_BYTES) {
        slot[..BLOCK_BYTES].fill(0);
    }
    assert_eq!(bytes.pop(), Some(0));
    assert_eq!(salvage(bytes).0, entries(1, FIRST..END));
}

#[test]
fn truncated_file_yields_a_prefix() {
    let file = file(puts(1, 0..END));
    let mut longest = 0;
    for length in (0..file.len()).step_by(211).chain([file.len()]) {
        let found = salvage(file[..length].to_vec()).0;
        assert_eq!(found, entries(1, FIRST..FIRST + found.len() as u64));
        assert!(found.len() >= longest, "{length} bytes");
        longest = found.len();
    }
    assert_eq!(longest as u64, END - FIRST);
}

#[test]
fn entries_are_not_combined_across_a_lost_truncation() {
    let replace = vec![RowOp::Remove(50..60), RowOp::Put(entry(2, 50))];
    let file = file(puts(1, 0..60).chain([replace]).chain(puts(2, 51..END)));
    let intact = [entries(1, FIRST..50), entries(2, 50..END)].concat();
    assert_eq!(salvage(file.clone()).0, intact);
    let found = salvage(corrupt(&file, &entry(2, 50)).unwrap()).0;
    assert_eq!(found, entries(1, FIRST..60));
}
