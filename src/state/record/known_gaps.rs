//! Ranges of an index in which a scan has found only deleted entries.

use std::collections::BTreeMap;
use std::ops::Range;

/// Disjoint ranges that hold no live entry, so that later scans can jump over their tombstones.
/// The owner must report every new entry with [`KnownGaps::fill`]. Not replicated: a gap changes
/// the cost of a scan, never its result.
#[derive(Debug)]
pub(crate) struct KnownGaps<K> {
    /// The exclusive end of each gap, by its start.
    ends: BTreeMap<K, K>,
}

impl<K> Default for KnownGaps<K> {
    fn default() -> Self {
        KnownGaps {
            ends: BTreeMap::new(),
        }
    }
}

impl<K: Ord + Copy> KnownGaps<K> {
    /// Returns the end of the gap that contains `key`, or else `key`.
    pub fn skip(&self, key: K) -> K {
        self.last_starting_by(key)
            .map_or(key, |gap| gap.end.max(key))
    }

    /// Adds a gap, and joins it with those that it touches.
    pub fn add(&mut self, mut gap: Range<K>) {
        while let Some(other) = self.last_starting_by(gap.end)
            && other.end >= gap.start
        {
            self.ends.remove(&other.start);
            gap = gap.start.min(other.start)..gap.end.max(other.end);
        }
        self.ends.insert(gap.start, gap.end);
    }

    /// Takes a new entry out of its gap. `entry` is the range that contains only its key.
    pub fn fill(&mut self, entry: Range<K>) {
        let gap = self.last_starting_by(entry.start);
        let Some(gap) = gap.filter(|gap| gap.contains(&entry.start)) else {
            return;
        };
        self.ends.remove(&gap.start);
        for part in [gap.start..entry.start, entry.end..gap.end] {
            if !part.is_empty() {
                self.ends.insert(part.start, part.end);
            }
        }
    }

    fn last_starting_by(&self, key: K) -> Option<Range<K>> {
        let (start, end) = self.ends.range(..=key).next_back()?;
        Some(*start..*end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::SplitMix64;

    #[test]
    fn skips_exactly_the_keys_of_its_gaps() {
        let mut rng = SplitMix64::new(1);
        let mut gaps = KnownGaps::default();
        let mut in_gap = [false; 50];
        for _ in 0..500 {
            let key = rng.below(40) as usize;
            if rng.below(4) == 0 {
                let gap = key..key + 1 + rng.below(9) as usize;
                in_gap[gap.clone()].fill(true);
                gaps.add(gap);
            } else {
                in_gap[key] = false;
                gaps.fill(key..key + 1);
            }
            for key in 0..in_gap.len() {
                assert_eq!(Some(gaps.skip(key)), (key..).find(|key| !in_gap[*key]));
            }
        }
    }
}
