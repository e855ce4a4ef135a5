//! A segment's Bloom filter. All probes for a key fall into one cache line (Putze, Sanders and
//! Singler, 2007), because a new id is tested against one filter per run.

/// Gives about 0.4% false positives.
const BITS_PER_KEY: usize = 12;
const PROBES: u32 = 6;
const LINE_BYTES: usize = 64;
/// A probe selects one of the line's 2^9 bits.
const PROBE_BITS: u32 = 9;

#[derive(Debug)]
pub(super) struct Filter(Box<[u8]>);

pub(super) fn hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

impl Filter {
    pub(super) fn of(hashes: &[u64]) -> Filter {
        let lines = (hashes.len() * BITS_PER_KEY).div_ceil(LINE_BYTES * 8);
        let mut filter = Filter(vec![0; lines.max(1) * LINE_BYTES].into());
        for hash in hashes {
            for (byte, bit) in filter.probes(*hash) {
                filter.0[byte] |= bit;
            }
        }
        filter
    }

    /// Returns `None` unless `bytes` is a whole number of lines.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Filter> {
        (!bytes.is_empty() && bytes.len().is_multiple_of(LINE_BYTES)).then(|| Filter(bytes.into()))
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into()
    }

    /// Returns `false` only if no key with this hash was added.
    pub(super) fn may_contain(&self, hash: u64) -> bool {
        self.probes(hash).all(|(byte, bit)| self.0[byte] & bit != 0)
    }

    fn probes(&self, hash: u64) -> impl Iterator<Item = (usize, u8)> + use<> {
        let lines = (self.0.len() / LINE_BYTES) as u64;
        let line = (((hash >> 32) * lines) >> 32) as usize;
        let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (0..PROBES).map(move |n| {
            let bit = ((mixed << (n * PROBE_BITS)) >> (64 - PROBE_BITS)) as usize;
            (line * LINE_BYTES + bit / 8, 1 << (bit % 8))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_false_negatives_and_few_false_positives() {
        let key = |n: u32| hash(format!("order-{n}").as_bytes());
        let present: Vec<u64> = (0..50_000).map(key).collect();
        let filter = Filter::of(&present);
        assert!(present.iter().all(|hash| filter.may_contain(*hash)));
        let absent = (50_000..150_000).filter(|n| filter.may_contain(key(*n)));
        let false_positives = absent.count();
        assert!(false_positives < 700, "{false_positives} in 100,000");
    }
}
