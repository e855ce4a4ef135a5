//! The in-memory description of a tree: its runs and their segments.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use std::sync::{Arc, OnceLock};

use super::filter::Filter;
use super::sweep_hints::SweepHints;

/// How a tree's blocks and filters are built. `filter` is part of the file format.
#[derive(Clone, Copy, Debug)]
pub struct TreeOptions {
    pub compress: bool,
    pub filter: FilterKey,
    /// Whether most look-ups are for absent keys. Otherwise the last segment that could hold a key
    /// is read without consulting its filter, so the largest run's filters are never loaded.
    pub expects_misses: bool,
}

/// The part of a key that a segment's Bloom filter contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterKey {
    /// No filter, for trees that are read by range.
    None,
    /// The first bytes of the key.
    Prefix(usize),
    Whole,
}

impl FilterKey {
    pub(super) fn of(self, key: &[u8]) -> Option<&[u8]> {
        match self {
            FilterKey::None => None,
            FilterKey::Prefix(length) => key.get(..length),
            FilterKey::Whole => Some(key),
        }
    }
}

/// A sorted map from non-empty byte strings to byte strings.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Tree {
    /// Newest first.
    pub(super) runs: Vec<Run>,
    pub(super) hints: SweepHints,
}

#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct Run {
    pub(super) segments: Vec<Segment>,
    /// While this run is the output of an unfinished merge, the number of runs directly before it
    /// that are the inputs. All keys left in the inputs are greater than this run's.
    pub(super) inputs: u32,
}

#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Segment {
    /// Never reused within a file.
    pub(super) id: u64,
    /// The inclusive lower bound. Entries below it are ignored.
    pub(super) first: Arc<[u8]>,
    /// The greatest key.
    pub(super) last: Arc<[u8]>,
    /// Whether `first` was raised. The counts below still include the ignored entries.
    pub(super) trimmed: bool,
    pub(super) values: u32,
    pub(super) tombstones: u32,
    /// The size of the entries before compression.
    pub(super) raw_bytes: u64,
    pub(super) disk_bytes: u64,
    pub(super) filter: LazyFilter,
}

/// A segment's filter, loaded on first use and shared by all versions of the tree. Not encoded.
#[derive(Clone, Debug, Default)]
pub(super) struct LazyFilter(pub(super) Arc<OnceLock<Filter>>);

impl Encode for LazyFilter {
    fn encode<E: Encoder>(&self, _: &mut E) -> Result<(), EncodeError> {
        Ok(())
    }
}

impl<Context> Decode<Context> for LazyFilter {
    fn decode<D: Decoder<Context = Context>>(_: &mut D) -> Result<LazyFilter, DecodeError> {
        Ok(LazyFilter::default())
    }
}

bincode::impl_borrow_decode!(LazyFilter);

impl Tree {
    pub(super) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.runs.iter().flat_map(|run| &run.segments)
    }

    /// Returns the size of all blocks and filters.
    pub fn disk_bytes(&self) -> u64 {
        self.runs.iter().map(Run::disk_bytes).sum()
    }

    /// Estimates the size that the tree would have after merging all its runs.
    pub fn live_bytes(&self) -> u64 {
        let (values, deleted) = self.values_and_deleted();
        let live = u128::from(values.saturating_sub(deleted));
        (u128::from(self.disk_bytes()) * live / u128::from(values.max(1))) as u64
    }

    /// Returns the number of stored values, and an estimate of how many of them are deleted: one
    /// for each tombstone, and half of each trimmed segment.
    pub(super) fn values_and_deleted(&self) -> (u64, u64) {
        self.segments().fold((0, 0), |(values, deleted), segment| {
            let ignored = u32::from(segment.trimmed) * segment.values.div_ceil(2);
            (
                values + u64::from(segment.values),
                deleted + u64::from(segment.tombstones) + u64::from(ignored),
            )
        })
    }

    /// Returns the greatest stored key, which may be a tombstone's.
    pub(super) fn last_key(&self) -> Option<Arc<[u8]>> {
        let last = self.runs.iter().filter_map(|run| run.segments.last());
        last.map(|segment| &segment.last).max().cloned()
    }
}

impl Run {
    pub(super) fn disk_bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.disk_bytes).sum()
    }

    /// Returns the index of the first segment that has a key at or after `key`.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        self.segments.partition_point(|s| *s.last < *key)
    }

    /// Discards the entries below `key`, or all entries for `None`. Returns the ids of the segments
    /// that are no longer needed.
    pub(super) fn discard_before(&mut self, key: Option<&[u8]>) -> Vec<u64> {
        let end = key.map_or(self.segments.len(), |key| self.position(key));
        let unused = self.segments.drain(..end).map(|s| s.id).collect();
        if let (Some(front), Some(key)) = (self.segments.first_mut(), key)
            && *front.first < *key
        {
            front.first = key.into();
            front.trimmed = true;
        }
        unused
    }
}
