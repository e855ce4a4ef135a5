//! A simple in-memory reference model of the log, and property tests that compare the engines with
//! it.

use std::sync::mpsc;

use bytes::Bytes;
use proptest::prelude::*;

use super::super::*;
use super::{entry, position, read_all};
use crate::rng::SplitMix64;

/// The expected contents of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogModel {
    pub bounds: LogBounds,
    pub entries: Vec<Entry>,
    pub vote: Option<Bytes>,
}

/// An operation that is valid for the model state that generated it.
#[derive(Clone, Debug)]
pub enum ModelOp {
    Append(Vec<Entry>),
    Truncate(Option<u64>),
    Purge(LogPosition),
    Vote(Bytes),
}

impl LogModel {
    /// Reads the current contents of a store.
    pub fn from_store(store: &LogStore) -> LogModel {
        LogModel {
            bounds: store.bounds(),
            entries: read_all(store),
            vote: store.vote(),
        }
    }

    /// Derives a valid operation from the random values `kind` and `size`. `term` makes its entries
    /// unique.
    pub fn generate_op(&self, kind: u64, size: u64, term: u64) -> ModelOp {
        let next = self.bounds.last.map_or(size, |last| last.index + 1);
        match kind % 10 {
            0 => ModelOp::Vote(Bytes::from(format!("vote {term}"))),
            1 => {
                let kept = self.entries.iter().rev().nth(size as usize % 5);
                ModelOp::Truncate(kept.map(|entry| entry.at.index).or(self.purged_index()))
            }
            2 if size.is_multiple_of(8) => ModelOp::Purge(position(term, next + size)),
            2 => match self.entries.get(size as usize % 7) {
                Some(entry) => ModelOp::Purge(entry.at),
                None => ModelOp::Vote(Bytes::new()),
            },
            _ => ModelOp::Append(
                (next..next + 1 + size % 6)
                    .map(|at| entry(term, at))
                    .collect(),
            ),
        }
    }

    fn purged_index(&self) -> Option<u64> {
        self.bounds.purged.map(|at| at.index)
    }

    pub fn apply(&mut self, change: &ModelOp) {
        match change {
            ModelOp::Append(entries) => self.entries.extend(entries.iter().cloned()),
            ModelOp::Truncate(kept) => {
                self.entries.retain(|entry| Some(entry.at.index) <= *kept);
            }
            ModelOp::Purge(upto) => {
                self.entries.retain(|entry| entry.at.index > upto.index);
                self.bounds.purged = Some(*upto);
            }
            ModelOp::Vote(vote) => self.vote = Some(vote.clone()),
        }
        self.bounds.last = self
            .entries
            .last()
            .map(|entry| entry.at)
            .or(self.bounds.purged);
    }
}

impl ModelOp {
    pub fn submit(self, store: &LogStore, done: WriteCallback) {
        match self {
            ModelOp::Append(entries) => store.append(entries, done),
            ModelOp::Truncate(kept) => store.truncate_after(kept, done),
            ModelOp::Purge(upto) => store.purge(upto, done),
            ModelOp::Vote(vote) => store.save_vote(vote, done),
        }
    }
}

/// Applies random operations to a store and the model, and compares them after each one.
/// Occasionally reopens the store.
fn assert_matches_model(engine: EngineKind, steps: &[(u64, u64)]) {
    let dir = tempfile::tempdir().unwrap();
    let mut store = LogStore::open(dir.path(), engine).unwrap();
    let mut model = LogModel::default();
    for (step, (kind, size)) in steps.iter().enumerate() {
        let change = model.generate_op(*kind, *size, step as u64 + 1);
        model.apply(&change);
        let (send, receive) = mpsc::channel();
        change.submit(&store, Box::new(move |result| send.send(result).unwrap()));
        assert_eq!(LogModel::from_store(&store), model, "as soon as accepted");
        receive.recv().unwrap().unwrap();
        if kind.is_multiple_of(13) {
            store.close();
            store = LogStore::open(dir.path(), engine).unwrap();
        }
        assert_eq!(LogModel::from_store(&store), model, "once durable");
        assert_range_reads_match(&store, &model, *size);
    }
}

/// Checks that reads with random ranges and size limits return a prefix of the expected entries.
fn assert_range_reads_match(store: &LogStore, model: &LogModel, size: u64) {
    let first = model.entries.first().map_or(0, |entry| entry.at.index);
    let mut rng = SplitMix64::new(size);
    for _ in 0..4 {
        let start = (first + rng.below(20)).saturating_sub(5);
        let range = start..start + rng.below(20);
        let max_bytes = rng.below(2_000) as usize;
        let expected: Vec<_> = model
            .entries
            .iter()
            .filter(|entry| range.contains(&entry.at.index))
            .collect();
        let read = store.read(range, max_bytes).unwrap();
        assert!(read.iter().eq(expected.iter().copied().take(read.len())));
        assert_eq!(
            read.is_empty(),
            expected.is_empty(),
            "a non-empty range must return at least one entry"
        );
        let bytes: usize = read.iter().map(Entry::encoded_len).sum();
        assert!(read.len() <= 1 || bytes <= max_bytes);
    }
}

fn steps() -> impl Strategy<Value = Vec<(u64, u64)>> {
    prop::collection::vec((0..1_000u64, 0..1_000u64), 1..40)
}

proptest! {
    #![proptest_config(crate::test_config::cases(60))]

    #[test]
    fn redb_matches_model(steps in steps()) {
        assert_matches_model(EngineKind::Redb, &steps);
    }
}

#[cfg(feature = "sled")]
proptest! {
    #![proptest_config(crate::test_config::cases(20))]

    #[test]
    fn sled_matches_model(steps in steps()) {
        assert_matches_model(EngineKind::Sled, &steps);
    }
}
