//! Keys of the label index.
//!
//! The index maps (label, task key) to a sequence number, so tasks with the same label are adjacent
//! and in list order. It is derived from the records, is not part of the state hash, and is never
//! read by event handlers.

use std::ops::Bound;

use crate::model::{Key, Spec};

/// A hash of a label's name and value. Readers also check the record, so a collision costs an extra
/// read but cannot produce a wrong result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelHash(pub(crate) u128);

impl LabelHash {
    pub(crate) fn new(name: &str, value: &str) -> LabelHash {
        let seed = xxhash_rust::xxh3::xxh3_64(name.as_bytes());
        LabelHash(xxhash_rust::xxh3::xxh3_128_with_seed(
            value.as_bytes(),
            seed,
        ))
    }

    /// Returns the start bound for a range scan of the label index that yields the tasks with this
    /// label whose key sorts after `key`.
    pub(crate) fn after(self, key: Option<&Key>) -> Bound<(LabelHash, Key)> {
        match key {
            Some(key) => Bound::Excluded((self, key.clone())),
            None => Bound::Included((
                self,
                Key {
                    app: "".into(),
                    id: "".into(),
                },
            )),
        }
    }
}

/// Returns the distinct label hashes of an encoded spec.
pub(crate) fn labels(spec: &[u8]) -> Vec<LabelHash> {
    let pairs = Spec::labels_of(spec).into_iter();
    let mut labels: Vec<LabelHash> = pairs
        .map(|(name, value)| LabelHash::new(name, value))
        .collect();
    labels.sort_unstable();
    labels.dedup();
    labels
}
