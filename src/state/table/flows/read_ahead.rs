//! The earliest waiting tasks of a flow, cached in memory. Not replicated.

use std::collections::BTreeSet;

use crate::model::Time;
use crate::state::record::flow_index::{FIRST_POSITION, Position};

/// A prefix of a flow's entries in the flow index.
///
/// Invariant: `loaded` holds exactly the entries before `rest`.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    loaded: BTreeSet<Position>,
    /// A lower bound on the entries that are not loaded, or `None` if there are none.
    rest: Option<Position>,
}

impl ReadAhead {
    /// For a flow whose entries have not been read yet.
    pub fn unloaded() -> ReadAhead {
        ReadAhead::starting_at(Some(FIRST_POSITION))
    }

    /// Like [`ReadAhead::unloaded`], with a lower bound on the entries, or `None` if there are none.
    pub fn starting_at(rest: Option<Position>) -> ReadAhead {
        let loaded = BTreeSet::new();
        ReadAhead { loaded, rest }
    }

    pub fn len(&self) -> usize {
        self.loaded.len()
    }

    /// Returns a lower bound on the flow's first position, or `None` if the flow is empty.
    pub fn lower_bound(&self) -> Option<Position> {
        self.loaded.first().copied().or(self.rest)
    }

    /// Returns where to continue loading, if entries up to `until` may be missing.
    pub fn missing_from(&self, until: Time) -> Option<Position> {
        self.rest.filter(|(at, _)| *at <= until)
    }

    /// Returns the loaded entries up to `until`.
    pub fn until(&self, until: Time) -> impl Iterator<Item = Position> {
        let loaded = self.loaded.iter().copied();
        loaded.take_while(move |(at, _)| *at <= until)
    }

    /// Takes note of a new entry. The cache grows only if it has fewer than `capacity` entries.
    pub fn insert(&mut self, position: Position, capacity: usize) {
        if self.rest.is_some_and(|rest| position >= rest) {
            return;
        }
        let is_full = self.loaded.len() >= capacity;
        if is_full && self.loaded.last().is_none_or(|last| *last < position) {
            self.rest = Some(position);
            return;
        }
        self.loaded.insert(position);
        if is_full {
            self.rest = self.loaded.pop_last();
        }
    }

    pub fn remove(&mut self, position: Position) {
        self.loaded.remove(&position);
    }

    /// Panics unless the invariant holds for a flow with these `entries`.
    #[cfg(test)]
    pub fn audit<'a>(&self, entries: impl Iterator<Item = &'a Position>) {
        let before = entries.take_while(|entry| self.rest.is_none_or(|rest| **entry < rest));
        assert!(before.eq(&self.loaded), "{self:?}");
    }

    /// Appends the entries that follow the loaded ones. `rest` bounds those that remain.
    pub fn extend(&mut self, entries: impl Iterator<Item = Position>, rest: Option<Position>) {
        self.loaded.extend(entries);
        self.rest = rest;
    }
}
