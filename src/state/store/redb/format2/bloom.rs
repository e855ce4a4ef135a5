//! A Bloom filter over the store's keys, so that most look-ups of new ids skip the disk.
//!
//! With about ten bits per id, the false-positive rate is about 1% (Bloom, 1970). The filter grows
//! by being rebuilt; during a rebuild every id is looked up on disk.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::model::Key;

const BITS_PER_ID: u64 = 10;
/// Bits probed per id. Seven is optimal for ten bits, but five is cheaper and almost as accurate.
const PROBES: u64 = 5;
/// Minimum number of task ids that the filter is sized for; such a filter takes 1.25 MiB. Small in
/// tests, which create thousands of stores and must make the filter grow.
const IDS_MIN: u64 = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// A Bloom filter that supports concurrent inserts and look-ups.
pub(super) struct BloomFilter {
    words: Vec<AtomicU64>,
    added: AtomicU64,
    capacity: u64,
}

impl BloomFilter {
    /// Creates a filter with capacity for 1.5 times `ids` task ids. A full filter is rebuilt by
    /// reading every id, and this headroom limits the rebuilds to three reads per id on average.
    pub(super) fn for_ids(ids: u64) -> BloomFilter {
        let capacity = (ids + ids / 2).max(IDS_MIN);
        let words = (capacity * BITS_PER_ID).div_ceil(64);
        BloomFilter {
            words: (0..words).map(|_| AtomicU64::new(0)).collect(),
            added: AtomicU64::new(0),
            capacity,
        }
    }

    /// Returns whether the filter is over capacity, which raises its false-positive rate.
    pub(super) fn is_full(&self) -> bool {
        self.added.load(Ordering::Relaxed) > self.capacity
    }

    pub(super) fn add(&self, key: &Key) {
        self.added.fetch_add(1, Ordering::Relaxed);
        for (word, bit) in self.probes(key) {
            self.words[word].fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// Returns `false` only if `key` is definitely absent.
    pub(super) fn may_contain(&self, key: &Key) -> bool {
        self.probes(key)
            .all(|(word, bit)| self.words[word].load(Ordering::Relaxed) & bit != 0)
    }

    /// Derives all probes from the two halves of one hash (double hashing; Kirsch and Mitzenmacher,
    /// 2006).
    fn probes(&self, key: &Key) -> impl Iterator<Item = (usize, u64)> + use<> {
        let seed = xxhash_rust::xxh3::xxh3_64(key.app.as_bytes());
        let hash = xxhash_rust::xxh3::xxh3_128_with_seed(key.id.as_bytes(), seed);
        let first = hash as u64;
        let step = (hash >> 64) as u64 | 1;
        let bits = self.words.len() as u64 * 64;
        (0..PROBES).map(move |n| {
            let bit = first.wrapping_add(n.wrapping_mul(step)) % bits;
            ((bit / 64) as usize, 1 << (bit % 64))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_false_negatives_and_few_false_positives() {
        let key = |n: u32| Key::new("shop", &format!("order-{n}")).unwrap();
        let bloom = BloomFilter::for_ids(200_000);
        (0..200_000).for_each(|n| bloom.add(&key(n)));
        assert!((0..200_000).all(|n| bloom.may_contain(&key(n))));
        let false_positives = (200_000..300_000)
            .filter(|n| bloom.may_contain(&key(*n)))
            .count();
        assert!(
            false_positives < 1_000,
            "{false_positives} false positives in 100,000"
        );
        assert!(!bloom.is_full());
    }
}
