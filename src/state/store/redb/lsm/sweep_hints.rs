//! The keys around which a tree may be dense in tombstones.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A range is dense once it has this many more deleted keys than live ones. Passing them costs a
/// scan less than decoding one block. Small in tests.
pub(super) const DENSE_EXCESS: u32 = if cfg!(test) { 8 } else { 64 };
/// Further hints are dropped, which bounds their memory and the block rewrites that they cause in
/// one checkpoint. The next scan of a dense range reports it again.
pub(super) const HINTS_MAX: usize = 1_024;

/// Where the next sweep should look. Shared by all versions of a tree, and not encoded: a hint that
/// is lost or wrong affects only the cost of scans.
#[derive(Clone, Debug, Default)]
pub(super) struct SweepHints(Arc<Mutex<BTreeSet<Vec<u8>>>>);

impl SweepHints {
    pub(super) fn add(&self, key: &[u8]) {
        let mut keys = self.lock();
        if keys.len() < HINTS_MAX {
            keys.insert(key.to_vec());
        }
    }

    pub(super) fn take(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Encode for SweepHints {
    fn encode<E: Encoder>(&self, _: &mut E) -> Result<(), EncodeError> {
        Ok(())
    }
}

impl<Context> Decode<Context> for SweepHints {
    fn decode<D: Decoder<Context = Context>>(_: &mut D) -> Result<SweepHints, DecodeError> {
        Ok(SweepHints::default())
    }
}

bincode::impl_borrow_decode!(SweepHints);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_limited_and_take_no_space_in_the_file() {
        let hints = SweepHints::default();
        (0..=HINTS_MAX).for_each(|n| hints.add(&n.to_be_bytes()));
        assert!(crate::model::encode(&hints).is_empty());
        assert_eq!(hints.take().len(), HINTS_MAX);
        assert!(hints.take().is_empty());
    }
}
