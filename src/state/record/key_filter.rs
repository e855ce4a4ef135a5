//! A Bloom filter over key hashes that answers with one memory access.

/// The filter is full when it has fewer bits per key than this. At that load, about one absent key
/// in 200 is reported as present.
const BITS_PER_KEY: usize = 16;
/// The number of bits that each key sets, all in the same word.
const BITS_SET: u32 = 4;

/// An approximate set of 64-bit hashes: it may contain more than was inserted, but never less.
#[derive(Default)]
pub(crate) struct KeyFilter {
    /// The length is zero or a power of two.
    words: Vec<u64>,
}

impl KeyFilter {
    /// Creates an empty filter with room for at least `keys` keys.
    pub(crate) fn with_capacity(keys: usize) -> KeyFilter {
        let words = (keys * BITS_PER_KEY).div_ceil(64).next_power_of_two();
        KeyFilter {
            words: vec![0; words],
        }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.words.len() * 64 / BITS_PER_KEY
    }

    /// Adds a hash. The capacity must not be zero.
    pub(crate) fn insert(&mut self, hash: u64) {
        let (word, bits) = self.locate(hash);
        self.words[word] |= bits;
    }

    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        let (word, bits) = self.locate(hash);
        self.words.get(word).is_some_and(|word| word & bits == bits)
    }

    /// Returns the word for a hash, chosen by its high half, and its bits, chosen by the low half.
    fn locate(&self, hash: u64) -> (usize, u64) {
        let word = (hash >> 32) as usize & self.words.len().wrapping_sub(1);
        let bits = (0..BITS_SET).fold(0, |bits, n| bits | 1 << (hash >> (6 * n) & 63));
        (word, bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_filter_has_no_false_negatives_and_few_false_positives() {
        let hash = |n: usize| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes());
        assert!(!KeyFilter::default().may_contain(hash(0)));
        let mut filter = KeyFilter::with_capacity(10_000);
        let keys = filter.capacity();
        (0..keys).for_each(|n| filter.insert(hash(n)));
        assert!((0..keys).all(|n| filter.may_contain(hash(n))));
        let wrong = (keys..2 * keys).filter(|n| filter.may_contain(hash(*n)));
        assert!(wrong.count() < keys / 100);
    }
}
