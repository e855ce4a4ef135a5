//! Compares a tree with a `BTreeMap`, and checks the bounds on its size and write amplification.

mod sweeps;

use redb::backends::InMemoryBackend;
use redb::{Database, ReadableDatabase, ReadableTable};
use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::model::{decode, encode};
use crate::rng::SplitMix64;
use crate::state::store::StoreResult;

type Bytes = Vec<u8>;
type Changes = BTreeMap<Bytes, Option<Bytes>>;

const PLAIN: TreeOptions = TreeOptions {
    compress: false,
    filter: FilterKey::Whole,
    expects_misses: true,
};
const PREFIXED: TreeOptions = TreeOptions {
    compress: true,
    filter: FilterKey::Prefix(7),
    expects_misses: false,
};

struct Fixture {
    db: Database,
    options: TreeOptions,
    tree: Tree,
    next_segment: u64,
    model: BTreeMap<Bytes, Bytes>,
}

impl Fixture {
    fn new(options: TreeOptions) -> Fixture {
        let db = Database::builder().create_with_backend(InMemoryBackend::new());
        Fixture {
            db: db.unwrap(),
            options,
            tree: Tree::default(),
            next_segment: 0,
            model: BTreeMap::new(),
        }
    }

    fn write(&mut self, changes: Changes) {
        let txn = self.db.begin_write().unwrap();
        let mut writer = BlockWriter::new(txn.open_table(BLOCKS).unwrap(), self.next_segment);
        let mut flush = Flush::new(&mut writer, &mut self.tree, self.options);
        for (key, value) in changes {
            flush.set(&key, value.as_deref()).unwrap();
            match value {
                Some(value) => self.model.insert(key, value),
                None => self.model.remove(&key),
            };
        }
        flush.finish().unwrap();
        self.next_segment = writer.next_segment;
        drop(writer);
        txn.commit().unwrap();
        // Continue from the stored form, as after a restart, but keep the hints.
        let stored: Tree = decode(&encode(&self.tree)).unwrap();
        self.tree.runs = stored.runs;
    }

    fn read<T>(&self, read: impl FnOnce(TreeReader) -> T) -> T {
        let txn = self.db.begin_read().unwrap();
        let blocks = BlockReader::new(txn.open_table(BLOCKS).unwrap());
        read(TreeReader::new(Some(&self.tree), self.options, &blocks))
    }

    fn row_keys(&self) -> Vec<Bytes> {
        let table = self.db.begin_read().unwrap().open_table(BLOCKS).unwrap();
        let rows = table.iter().unwrap();
        rows.map(|row| row.unwrap().0.value().to_vec()).collect()
    }

    /// Checks every kind of read around `probe`, and that no segment has leaked.
    fn check(&self, probe: &[u8], to: &[u8]) {
        type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> StoreResult<bool>;
        let scanned = |scan: &dyn Fn(TreeReader, Visit) -> StoreResult<()>| {
            let mut found = Vec::new();
            let mut visit = |key: &[u8], value: &[u8]| {
                found.push((key.to_vec(), value.to_vec()));
                Ok(true)
            };
            self.read(|tree| scan(tree, &mut visit)).unwrap();
            found
        };
        let expected = |keep: &dyn Fn(&[u8]) -> bool| {
            let entries = self.model.clone().into_iter();
            entries.filter(|(key, _)| keep(key)).collect::<Vec<_>>()
        };
        assert!(scanned(&|t, visit| t.scan(&[], None, visit)) == expected(&|_| true));
        let range = expected(&|key| probe <= key && key <= to);
        assert!(scanned(&|t, visit| t.scan(probe, Some(to), visit)) == range);
        let mut before = expected(&|key| key < probe);
        before.reverse();
        assert!(scanned(&|t, visit| t.scan_backward(probe, visit)) == before);
        if let FilterKey::Prefix(length) = self.options.filter {
            let prefixed = expected(&|key| probe <= key && key[..length] == probe[..length]);
            assert!(scanned(&|t, visit| t.scan_prefix(probe, visit)) == prefixed);
        }
        let id = |key: Bytes| u64::from_be_bytes(key[..8].try_into().unwrap());
        let stored: BTreeSet<u64> = self.row_keys().into_iter().map(id).collect();
        assert_eq!(stored, self.tree.segments().map(|s| s.id).collect());
        self.check_descriptions();
    }

    /// Checks the bounds, counts and sizes of each segment against its rows.
    fn check_descriptions(&self) {
        let table = self.db.begin_read().unwrap().open_table(BLOCKS).unwrap();
        for segment in self.tree.segments() {
            let from = block_table::row_key(segment.id, &[]);
            let to = block_table::row_key(segment.id + 1, &[]);
            let mut blocks = Vec::new();
            let mut disk_bytes = 0;
            for row in ReadableTable::range(&table, &*from..&*to).unwrap() {
                let (key, value) = row.unwrap();
                let size = key.value().len() + value.value().len();
                disk_bytes += segment_builder::allocated_size(size);
                if *key.value() != *from {
                    let body = block_table::verified(key.value(), value.value()).unwrap();
                    blocks.push(block::Block::decode(segment.id, body).unwrap());
                }
            }
            let entries = || blocks.iter().flat_map(|b| (0..b.len()).map(|n| b.value(n)));
            assert_eq!(entries().flatten().count(), segment.values as usize);
            assert_eq!(
                entries().count() as u32,
                segment.values + segment.tombstones
            );
            let raw_bytes: usize = blocks.iter().map(block::Block::raw_bytes).sum();
            assert_eq!(raw_bytes as u64, segment.raw_bytes);
            assert_eq!(disk_bytes, segment.disk_bytes);
            assert_eq!(*blocks.last().unwrap().last_key(), *segment.last);
            assert!(segment.first <= segment.last);
        }
    }

    fn is_merging(&self) -> bool {
        self.tree.runs.iter().any(|run| run.inputs > 0)
    }
}

/// Keys share a filter prefix in groups of eight.
fn key(n: u64) -> Bytes {
    (n << 5).to_be_bytes().to_vec()
}

fn value(rng: &mut SplitMix64) -> Bytes {
    let length = match rng.below(50) {
        0 => rng.below(3_000),
        _ => rng.below(40),
    };
    let distinct = if rng.below(2) == 0 { 1 } else { 256 };
    (0..length).map(|_| rng.below(distinct) as u8).collect()
}

#[test]
fn reads_match_a_map() {
    let mut unfinished_merges = 0;
    for seed in 0..u64::from(crate::test_config::cases(16).cases) {
        let mut rng = SplitMix64::new(seed);
        let mut fx = Fixture::new([PLAIN, PREFIXED][seed as usize % 2]);
        let mut end = 100;
        for _ in 0..60 {
            let mut changes = Changes::new();
            for _ in 0..=rng.below(2) {
                let count = 1 << rng.below(9);
                let start = rng.below(end);
                match rng.below(6) {
                    0 | 1 => {
                        changes.extend((end..end + count).map(|n| (key(n), Some(value(&mut rng)))));
                        end += count;
                    }
                    2 => changes
                        .extend((0..count).map(|_| (key(rng.below(end)), Some(value(&mut rng))))),
                    3 => changes.extend((0..count).map(|_| (key(rng.below(end)), None))),
                    4 => changes.extend((start..start + count).map(|n| (key(n), None))),
                    _ => {
                        let front = fx.model.keys().take(count as usize);
                        changes.extend(front.map(|key| (key.clone(), None)));
                    }
                }
            }
            fx.write(changes);
            unfinished_merges += u32::from(fx.is_merging());
            fx.check(&key(rng.below(end + 9)), &key(rng.below(end + 9)));
            fx.read(|tree| {
                for key in (0..40).map(|_| key(rng.below(end + 9))) {
                    let found = tree.get(&key, |value| Ok(value.to_vec())).unwrap();
                    assert_eq!(found.as_ref(), fx.model.get(&key), "seed {seed}");
                }
            });
        }
    }
    assert!(unfinished_merges > 30, "{unfinished_merges}");
}

/// Returns the raw bytes of the segments that one write creates and keeps.
fn bytes_written(fx: &mut Fixture, changes: Changes) -> u64 {
    let first = fx.next_segment;
    fx.write(changes);
    let new = fx.tree.segments().filter(|segment| segment.id >= first);
    new.map(|segment| segment.raw_bytes).sum()
}

#[test]
fn random_inserts_keep_runs_few_and_rewrites_logarithmic() {
    let mut fx = Fixture::new(PLAIN);
    let mut rng = SplitMix64::new(1);
    let mut written = 0;
    for _ in 0..256 {
        let changes = (0..100).map(|_| (key(rng.next_u64() >> 5), Some(vec![7; 8])));
        written += bytes_written(&mut fx, changes.collect());
        assert!(fx.tree.runs.len() <= 18, "{} runs", fx.tree.runs.len());
    }
    let stored: u64 = fx.tree.segments().map(|segment| segment.raw_bytes).sum();
    assert!(written <= stored * 6, "wrote {written} to store {stored}");
}

#[test]
fn ascending_keys_are_written_once_despite_scattered_deletes() {
    let mut fx = Fixture::new(PLAIN);
    let mut rng = SplitMix64::new(1);
    let mut written = 0;
    for round in 0..64 {
        let new = (round * 100..round * 100 + 100).map(|n| (key(n), Some(vec![7; 100])));
        let mut changes: Changes = new.collect();
        changes.extend((0..5).map(|_| (key(1 + rng.below(round * 100 + 1)), None)));
        written += bytes_written(&mut fx, changes);
    }
    assert!(written <= 6_400 * 110, "{written}");
}

#[test]
fn size_levels_off_under_churn_and_returns_to_zero() {
    let mut fx = Fixture::new(PLAIN);
    let mut rng = SplitMix64::new(1);
    let mut keys: Vec<Bytes> = Vec::new();
    for round in 0..200 {
        let mut changes = Changes::new();
        while keys.len() > 2_000 {
            changes.insert(keys.swap_remove(rng.below(2_000) as usize), None);
        }
        keys.extend((0..100).map(|_| key(rng.next_u64() >> 5)));
        let new = keys[keys.len() - 100..].iter();
        changes.extend(new.map(|key| (key.clone(), Some(vec![7; 20]))));
        fx.write(changes);
        let (values, _) = fx.tree.values_and_deleted();
        assert!(values <= 2_100 * 2, "{values} values in round {round}");
    }
    fx.write(keys.into_iter().map(|key| (key, None)).collect());
    assert_eq!((fx.tree.runs.len(), fx.row_keys().len()), (0, 0));
}

#[test]
fn missing_or_altered_row_is_an_error() {
    let mut fx = Fixture::new(PLAIN);
    let mut rng = SplitMix64::new(1);
    fx.write((0..120).map(|n| (key(n), Some(value(&mut rng)))).collect());
    let set = |row: &[u8], value: Option<&[u8]>| {
        let txn = fx.db.begin_write().unwrap();
        let mut table = txn.open_table(BLOCKS).unwrap();
        let old = match value {
            Some(value) => table.insert(row, value),
            None => table.remove(row),
        };
        let old = old.unwrap().map(|old| old.value().to_vec());
        drop(table);
        txn.commit().unwrap();
        old
    };
    // Decodes the tree again, so that no filter is cached.
    let fails = || {
        let tree: Tree = decode(&encode(&fx.tree)).unwrap();
        let table = fx.db.begin_read().unwrap().open_table(BLOCKS).unwrap();
        let blocks = BlockReader::new(table);
        let reader = TreeReader::new(Some(&tree), PLAIN, &blocks);
        let results = fx.model.iter().map(|(key, expected)| {
            let found = reader.get(key, |value| Ok(value.to_vec()));
            found.map(|found| assert_eq!(found.as_ref(), Some(expected)))
        });
        results.filter(Result::is_err).count() > 0
    };
    assert!(fx.row_keys().len() > 8 && !fails());
    for row in fx.row_keys() {
        let intact = set(&row, None).unwrap();
        assert!(fails(), "missing {row:?}");
        let mut altered = intact.clone();
        altered[rng.below(intact.len() as u64) as usize] ^= 1;
        set(&row, Some(&altered));
        assert!(fails(), "altered {row:?}");
        set(&row, Some(&intact));
    }
}
