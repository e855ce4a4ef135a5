//! Key scans and history reads that merge the in-memory changes with the store.

use std::collections::BTreeMap;

use super::Table;
use super::merge::complete_until;
use crate::model::{Key, Row, Seq};
use crate::state::record::label_index::LabelHash;
use crate::state::record::task::truncate_history;
use crate::state::store::StoreResult;

/// One batch of a key scan.
#[derive(Debug, Default)]
pub(crate) struct KeyBatch {
    pub(crate) keys: Vec<(Key, Seq)>,
    /// The scan continues after this key. `None` at the end.
    pub(crate) next: Option<Key>,
}

impl Table {
    /// Returns the next batch of keys after `after`, in order, optionally for one label only. A
    /// batch may be empty although more follow, if its tasks were purged.
    pub(crate) fn keys_after(
        &self,
        label: Option<LabelHash>,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<KeyBatch> {
        let stored = match label {
            Some(label) => self.store.labelled_after(label, after, max)?,
            None => self.store.keys_after(after, max)?,
        };
        let stored = stored.into_iter().map(|(key, seq)| (key, Some(seq)));
        let layered = self.layers();
        let layered = layered.map(|layer| layer.keys_after(label, after, max));
        // Merge the sources oldest first, so that newer changes overwrite older ones.
        let mut sources: Vec<Vec<(Key, Option<Seq>)>> = layered.collect();
        sources.push(stored.collect());
        sources.reverse();
        let end = complete_until(&sources, max).map(|(key, _)| key.clone());
        let merged: BTreeMap<Key, Option<Seq>> = sources.into_iter().flatten().collect();
        let mut keys: Vec<(Key, Seq)> = merged
            .into_iter()
            .take_while(|(key, _)| end.as_ref().is_none_or(|end| key <= end))
            .filter_map(|(key, seq)| Some((key, seq?)))
            .collect();
        let surplus = keys.len() > max;
        keys.truncate(max);
        let next = match keys.last() {
            Some((last, _)) if surplus => Some(last.clone()),
            _ => end,
        };
        Ok(KeyBatch { keys, next })
    }

    /// Returns a task's history: the stored events, followed by those that are only in memory.
    pub(crate) fn history(&self, seq: Seq) -> StoreResult<Vec<Row>> {
        let mut rows = self.store.rows(seq)?;
        for layer in self.frozen.as_deref().into_iter().chain([&self.dirty]) {
            if let Some(delta) = layer.deltas.get(&seq) {
                rows.extend(delta.rows.iter().cloned());
            }
        }
        truncate_history(&mut rows);
        Ok(rows)
    }

    /// Returns the newest history event that `is_wanted` accepts. Reads the store only if it must.
    pub(crate) fn last_row(
        &self,
        seq: Seq,
        is_wanted: impl Fn(&Row) -> bool,
    ) -> StoreResult<Option<Row>> {
        let deltas = (self.unwritten_layers()).filter_map(|layer| layer.deltas.get(&seq));
        let mut recent = deltas.flat_map(|delta| delta.rows.iter().rev());
        match recent.find(|row| is_wanted(row)) {
            Some(row) => Ok(Some(row.clone())),
            None => Ok(self.store.rows(seq)?.into_iter().rfind(is_wanted)),
        }
    }
}
