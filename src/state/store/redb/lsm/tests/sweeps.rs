//! Checks that scans do not pay for deleted keys, and that sweeps stay within their budget.

use std::ops::Range;

use super::super::sweep::{BUDGET_BYTES_MAX, BUDGET_KEYS_MIN};
use super::super::sweep_hints::DENSE_EXCESS;
use super::*;

/// Enough keys that the deletions below never cause a merge of all runs.
const KEYS: u64 = 8_000;
/// The keys that the tests delete.
const HOLE: Range<u64> = 1_000..2_500;

fn filled(options: TreeOptions) -> Fixture {
    let mut fx = Fixture::new(options);
    fx.write((0..KEYS).map(|n| (key(n), Some(vec![7]))).collect());
    fx
}

fn deletions(numbers: impl Iterator<Item = u64>) -> Changes {
    numbers.map(|n| (key(n), None)).collect()
}

impl Fixture {
    /// Returns the stored keys in `range`, whether live or deleted.
    fn stored_keys(&self, range: Range<u64>) -> u64 {
        // A separate copy, so that this scan leaves no hints.
        let tree: Tree = decode(&encode(&self.tree)).unwrap();
        let table = self.db.begin_read().unwrap().open_table(BLOCKS).unwrap();
        let blocks = BlockReader::new(table);
        let reader = TreeReader::new(Some(&tree), self.options, &blocks);
        let mut count = 0;
        let visit = |_: &[u8], _: Option<&[u8]>| {
            count += 1;
            Ok(true)
        };
        let to = key(range.end - 1);
        reader
            .scan_entries(&key(range.start), Some(&to), visit)
            .unwrap();
        count
    }

    /// Returns the bytes that it takes to find the first key after `HOLE` and the last before it.
    fn bytes_to_cross_the_hole(&self) -> usize {
        let table = self.db.begin_read().unwrap().open_table(BLOCKS).unwrap();
        let blocks = BlockReader::new(table);
        let reader = TreeReader::new(Some(&self.tree), self.options, &blocks);
        let stop = |_: &[u8], _: &[u8]| Ok(false);
        reader.scan(&key(HOLE.start), None, stop).unwrap();
        reader.scan_backward(&key(HOLE.end), stop).unwrap();
        blocks.loaded_bytes()
    }

    /// Deletes `numbers` as a version without sweeps does, by adding a run of tombstones.
    fn delete_without_sweep(&mut self, numbers: Range<u64>) {
        let txn = self.db.begin_write().unwrap();
        let mut writer = BlockWriter::new(txn.open_table(BLOCKS).unwrap(), self.next_segment);
        let mut builder = segment_builder::SegmentBuilder::new(self.options);
        for n in numbers {
            builder.push(&key(n), None);
            self.model.remove(&key(n));
        }
        builder.end_segment();
        let mut run = tree::Run::default();
        writer
            .insert(&mut builder.finished, &mut run.segments)
            .unwrap();
        self.tree.runs.insert(0, run);
        self.next_segment = writer.next_segment;
        drop(writer);
        txn.commit().unwrap();
    }
}

#[test]
fn scans_across_a_deleted_range_read_no_more_than_before() {
    for options in [PLAIN, PREFIXED] {
        let mut fx = filled(options);
        let before = fx.bytes_to_cross_the_hole();
        fx.write(deletions(HOLE));
        let after = fx.bytes_to_cross_the_hole();
        assert!(after <= 2 * before, "{before} bytes, then {after}");
        assert_eq!(fx.stored_keys(HOLE), 0);
        fx.check(&key(HOLE.start), &key(HOLE.end));
    }
}

#[test]
fn range_that_is_deleted_in_random_order_never_gets_dense() {
    let mut fx = filled(PLAIN);
    let mut rng = SplitMix64::new(1);
    let mut live: Vec<u64> = HOLE.collect();
    while !live.is_empty() {
        let chosen = (0..100).map(|_| live.swap_remove(rng.below(live.len() as u64) as usize));
        fx.write(deletions(chosen));
        let stored = fx.stored_keys(HOLE);
        let live = live.len() as u64;
        assert!(stored <= 4 * live + 200, "{stored} keys for {live}");
    }
    fx.check(&key(HOLE.start), &key(HOLE.end));
}

#[test]
fn queues_in_the_middle_of_the_tree_are_swept_where_they_are_read() {
    let mut fx = filled(PLAIN);
    let starts = [1_000, 3_000, 5_000];
    // Too few deletions per checkpoint for any to be sampled.
    for drained in 0..100 {
        fx.write(deletions(starts.iter().map(|start| start + drained)));
        for start in starts {
            let passed = fx.stored_keys(start..start + drained + 1);
            assert!(passed <= u64::from(DENSE_EXCESS), "{passed} tombstones");
            fx.read(|tree| tree.scan(&key(start), None, |_, _| Ok(false)))
                .unwrap();
        }
    }
}

#[test]
fn old_tombstones_are_swept_within_the_budget_after_one_scan() {
    let mut fx = filled(PLAIN);
    fx.delete_without_sweep(HOLE);
    fx.write(Changes::new());
    let mut stored = fx.stored_keys(HOLE);
    assert_eq!(stored, HOLE.end - HOLE.start);
    fx.bytes_to_cross_the_hole();
    for _ in 0..2 * stored / BUDGET_KEYS_MIN {
        fx.write(Changes::new());
        let left = fx.stored_keys(HOLE);
        let swept_max = BUDGET_KEYS_MIN + 2 * u64::from(DENSE_EXCESS);
        assert!(stored - left <= swept_max, "{stored}, then {left}");
        stored = left;
    }
    assert!(stored < 2 * u64::from(DENSE_EXCESS), "{stored} tombstones");
    fx.check(&key(HOLE.start), &key(HOLE.end));
}

#[test]
fn sweep_of_large_values_spans_checkpoints() {
    let mut fx = filled(PLAIN);
    let large = 4_000..4_100;
    let value = vec![7; BUDGET_BYTES_MAX / 32];
    fx.write(
        large
            .clone()
            .map(|n| (key(n), Some(value.clone())))
            .collect(),
    );
    fx.write(deletions(large.clone()));
    assert!((50..100).contains(&fx.stored_keys(large.clone())));
    (0..4).for_each(|_| fx.write(Changes::new()));
    assert!(fx.stored_keys(large) < u64::from(DENSE_EXCESS));
}

#[test]
fn scattered_deletions_rewrite_no_blocks() {
    let mut fx = filled(PLAIN);
    let before = fx.row_keys();
    fx.write(deletions((1..KEYS).step_by(5)));
    assert!(fx.row_keys().starts_with(&before));
    assert_eq!(fx.stored_keys(0..KEYS), KEYS);
}

#[test]
fn segments_that_sweeps_have_nearly_emptied_are_merged() {
    let mut fx = filled(PLAIN);
    let segments = fx.tree.segments().count();
    let survivors: BTreeSet<Bytes> = fx.tree.segments().map(|s| s.first.to_vec()).collect();
    let mut changes = deletions(0..KEYS);
    changes.retain(|key, _| !survivors.contains(key));
    fx.write(changes);
    let left = fx.tree.segments().count();
    assert!(
        segments > 16 && left <= 2,
        "{segments} segments, then {left}"
    );
    fx.check(&key(0), &key(KEYS));
}

#[test]
fn reader_of_an_earlier_checkpoint_still_sees_the_swept_keys() {
    let mut fx = filled(PREFIXED);
    let tree = fx.tree.clone();
    let table = fx.db.begin_read().unwrap().open_table(BLOCKS).unwrap();
    let blocks = BlockReader::new(table);
    fx.write(deletions(HOLE));
    let mut count = 0;
    let visit = |_: &[u8], _: &[u8]| {
        count += 1;
        Ok(true)
    };
    let reader = TreeReader::new(Some(&tree), PREFIXED, &blocks);
    reader.scan(&[], None, visit).unwrap();
    assert_eq!(count, KEYS);
}
