//! The incremental state hash: the sum of the hashes of all live records, modulo 2^128.
//!
//! Changing a record costs one subtraction and one addition. The sum does not depend on the order
//! of the records or on where they are stored. Equal hashes at the same log index imply equal
//! states, unless an adversary chose the records.

use bincode::{Decode, Encode};
use std::fmt;

/// The hash of one record, or a sum of such hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct StateHash(u128);

impl StateHash {
    /// The hash of an empty set of records.
    pub const ZERO: StateHash = StateHash(0);

    /// Hashes one encoded record.
    pub fn of(bytes: &[u8]) -> StateHash {
        let mut half = [0; 16];
        half.copy_from_slice(&blake3::hash(bytes).as_bytes()[..16]);
        StateHash(u128::from_le_bytes(half))
    }

    /// Returns a short form that suffices to detect accidental damage.
    pub(crate) fn fingerprint(self) -> [u8; 4] {
        (self.0 as u32).to_le_bytes()
    }

    pub fn add(&mut self, other: StateHash) {
        self.0 = self.0.wrapping_add(other.0);
    }

    pub(crate) fn remove(&mut self, other: StateHash) {
        self.0 = self.0.wrapping_sub(other.0);
    }
}

impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
