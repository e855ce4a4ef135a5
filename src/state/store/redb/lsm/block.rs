//! The block format. Lengths are LEB128 varints.
//!
//! ```text
//! block: base length | base | raw length, or 0 if not compressed | entries, as is or in LZ4
//! entry: shared | suffix length | value length + 1, or 0 for a tombstone | suffix | value
//! ```
//!
//! A key is the first `shared` bytes of the previous key, followed by the suffix. `base` is the
//! last key of the segment's previous block, or empty. A block therefore states the exact range
//! that it covers, and a reader notices a missing block.

use std::ops::Range;

/// Bounds the allocation for a block whose length is corrupt. Above the largest value.
const RAW_BYTES_MAX: usize = 256 << 20;

/// A decoded block. It has at least one entry.
pub(super) struct Block {
    pub(super) segment: u64,
    /// `false` for the result of [`Block::decode_entry`].
    pub(super) is_whole: bool,
    /// The base, then every key in full.
    keys: Vec<u8>,
    base_length: usize,
    raw: Vec<u8>,
    entries: Vec<Slot>,
}

/// An entry's position in [`Block::keys`] and [`Block::raw`].
struct Slot {
    key: Range<u32>,
    value: Option<Range<u32>>,
}

/// An entry's position in a sequence of encoded entries.
pub(super) struct RawEntry {
    pub(super) shared: usize,
    pub(super) suffix: Range<usize>,
    value: Option<Range<usize>>,
}

/// Appends the entry for `key`, which follows `previous`.
pub(super) fn push_entry(raw: &mut Vec<u8>, previous: &[u8], key: &[u8], value: Option<&[u8]>) {
    let shared = shared_length(previous, key);
    push_varint(raw, shared);
    push_varint(raw, key.len() - shared);
    push_varint(raw, value.map_or(0, |value| value.len() + 1));
    raw.extend_from_slice(&key[shared..]);
    raw.extend_from_slice(value.unwrap_or_default());
}

/// Parses the entry at `*at` and advances past it. Returns `None` if it is malformed.
#[inline(always)]
pub(super) fn read_entry(raw: &[u8], at: &mut usize) -> Option<RawEntry> {
    let shared = read_varint(raw, at)?;
    let suffix_length = read_varint(raw, at)?;
    let value_length = read_varint(raw, at)?.checked_sub(1);
    let suffix = *at..*at + suffix_length;
    let value = value_length.map(|length| suffix.end..suffix.end + length);
    *at = value.as_ref().unwrap_or(&suffix).end;
    (*at <= raw.len()).then_some(RawEntry {
        shared,
        suffix,
        value,
    })
}

/// Encodes a block. `compressed` is the LZ4 form of `raw`, and is used only if it is shorter.
pub(super) fn encode(base: &[u8], raw: &[u8], compressed: Option<&[u8]>) -> Vec<u8> {
    let compressed = compressed.filter(|compressed| compressed.len() < raw.len());
    let body = compressed.unwrap_or(raw);
    let mut block = Vec::with_capacity(base.len() + body.len() + 16);
    push_varint(&mut block, base.len());
    block.extend_from_slice(base);
    push_varint(&mut block, compressed.map_or(0, |_| raw.len()));
    block.extend_from_slice(body);
    block
}

impl Block {
    /// Returns `None` if `bytes` is malformed.
    pub(super) fn decode(segment: u64, bytes: &[u8]) -> Option<Block> {
        let (base, raw) = unpack(bytes)?;
        let base_length = base.len();

        let mut keys = Vec::with_capacity(bytes.len().min(8 << 10) * 2);
        keys.extend_from_slice(base);
        let mut entries = Vec::with_capacity(128);
        let mut at = 0;
        let mut previous = 0..base_length;
        while at < raw.len() {
            let entry = read_entry(&raw, &mut at).filter(|e| e.shared <= previous.len())?;
            let start = keys.len();
            keys.extend_from_within(previous.start..previous.start + entry.shared);
            keys.extend_from_slice(&raw[entry.suffix]);
            previous = start..keys.len();
            entries.push(Slot {
                key: narrow(previous.clone()),
                value: entry.value.map(narrow),
            });
        }

        (!entries.is_empty()).then_some(Block {
            segment,
            is_whole: true,
            keys,
            base_length,
            raw,
            entries,
        })
    }

    /// Decodes only the first entry at or after `key`, without expanding the keys before it. Returns `None`
    /// if there is no such entry, or if `bytes` is malformed up to there.
    pub(super) fn decode_entry(segment: u64, bytes: &[u8], key: &[u8]) -> Option<Block> {
        let (base, raw) = unpack(bytes)?;
        if key <= base {
            // The block before this one is missing, which the caller finds out from the result.
            return Block::decode(segment, bytes);
        }

        // The previous key is below `key`, and shares exactly `matched` bytes with it. So does an entry
        // that repeats more than those.
        let mut matched = shared_length(base, key);
        let mut at = 0;
        let entry = loop {
            let entry = read_entry(&raw, &mut at)?;
            if entry.shared > matched {
                continue;
            }

            let suffix = &raw[entry.suffix.clone()];
            let rest = &key[entry.shared..];
            let common = shared_length(suffix, rest);
            if suffix.get(common) >= rest.get(common) {
                break entry;
            }
            matched = entry.shared + common;
        };

        let keys = [base, &key[..entry.shared], &raw[entry.suffix]].concat();
        let slot = Slot {
            key: narrow(base.len()..keys.len()),
            value: entry.value.map(narrow),
        };
        Some(Block {
            segment,
            is_whole: false,
            keys,
            base_length: base.len(),
            raw,
            entries: vec![slot],
        })
    }

    /// Returns whether `bytes`, a block of the same segment, is this one again or follows its last decoded key.
    pub(super) fn is_continued_by(&self, bytes: &[u8]) -> bool {
        split_base(bytes).is_some_and(|(base, _)| base == self.base() || base == self.last_key())
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn raw_bytes(&self) -> usize {
        self.raw.len()
    }

    /// Returns the last key of the previous block; empty for a segment's first block.
    pub(super) fn base(&self) -> &[u8] {
        &self.keys[..self.base_length]
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.key(self.len() - 1)
    }

    /// Returns whether `key` lies after the base, and not after the last decoded key.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.base() < key && key <= self.last_key()
    }

    pub(super) fn key(&self, index: usize) -> &[u8] {
        slice(&self.keys, &self.entries[index].key)
    }

    /// Returns `None` for a tombstone.
    pub(super) fn value(&self, index: usize) -> Option<&[u8]> {
        let value = self.entries[index].value.as_ref();
        value.map(|range| slice(&self.raw, range))
    }

    /// Returns the index of the first entry at or after `key`.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.entries
            .partition_point(|slot| slice(&self.keys, &slot.key) < key)
    }
}

/// Splits an encoded block into its base and the rest.
fn split_base(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    let length = read_varint(bytes, &mut at)?;
    bytes[at..].split_at_checked(length)
}

/// Returns the base of an encoded block, and its entries without compression.
fn unpack(bytes: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let (base, rest) = split_base(bytes)?;

    let mut at = 0;
    let raw = match read_varint(rest, &mut at)? {
        0 => rest[at..].to_vec(),
        length if length > RAW_BYTES_MAX => return None,
        length => lz4_flex::block::decompress(&rest[at..], length).ok()?,
    };
    Some((base, raw))
}

#[inline]
fn shared_length(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

fn narrow(range: Range<usize>) -> Range<u32> {
    range.start as u32..range.end as u32
}

fn slice<'a>(bytes: &'a [u8], range: &Range<u32>) -> &'a [u8] {
    &bytes[range.start as usize..range.end as usize]
}

fn push_varint(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads a varint of at most 28 bits, so that sums of lengths cannot overflow.
#[inline]
fn read_varint(bytes: &[u8], at: &mut usize) -> Option<usize> {
    let mut number = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.get(*at)?;
        *at += 1;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::test_config::cases(500))]

        /// Keys from three letters are often prefixes of each other.
        #[test]
        fn single_entry_matches_the_whole_block(
            mut entries in btree_map(vec(0..3u8, 0..7), any::<Option<[u8; 2]>>(), 2..60),
            keys in vec(vec(0..3u8, 1..7), 20),
        ) {
            let (base, _) = entries.pop_first().unwrap();
            let mut raw = Vec::new();
            let mut previous = &base;
            for (key, value) in &entries {
                push_entry(&mut raw, previous, key, value.as_ref().map(|value| &value[..]));
                previous = key;
            }

            let bytes = encode(&base, &raw, Some(&lz4_flex::block::compress(&raw)));
            let whole = Block::decode(1, &bytes).unwrap();

            for key in keys.iter().chain(entries.keys()) {
                let single = Block::decode_entry(1, &bytes, key);
                prop_assert_eq!(single.is_some(), &key[..] <= whole.last_key());

                let single = single.filter(|block| block.covers(key));
                let index = whole.covers(key).then(|| whole.position(key));
                prop_assert_eq!(
                    single.as_ref().map(|block| (block.key(0), block.value(0))),
                    index.map(|index| (whole.key(index), whole.value(index)))
                );
            }
        }
    }
}
