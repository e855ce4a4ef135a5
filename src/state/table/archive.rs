//! Looks up archived tasks in the in-memory change buffers and in the store.

use super::Table;
use crate::model::limits::PAST_SHOWN_MAX;
use crate::model::{Key, Seq, Time};
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::layer::Layer;
use crate::state::store::StoreResult;

impl Table {
    /// Returns the in-memory change buffers that no checkpoint has finished writing, newest first.
    pub(crate) fn unwritten_layers(&self) -> impl Iterator<Item = &Layer> {
        std::iter::once(&self.dirty).chain(self.frozen.as_deref())
    }

    /// Returns the archived tasks with `key` that finished after `floor`, newest first.
    pub(crate) fn archived(&self, key: &Key, floor: Time) -> StoreResult<Vec<ArchiveEntry>> {
        let mut found = Vec::new();
        for layer in self.unwritten_layers() {
            let of_key = (key.clone(), Seq(0))..=(key.clone(), Seq(u64::MAX));
            for ((_, seq), at) in layer.archived_ids.range(of_key).rev() {
                if *at > floor
                    && found.len() < PAST_SHOWN_MAX
                    && let Some(archived) = layer.archived.get(&(*at, *seq))
                {
                    found.push((archived.clone(), self.history(*seq)?));
                }
            }
            if layer.erased_keys.contains(key) {
                return Ok(found);
            }
        }
        let rest = PAST_SHOWN_MAX - found.len();
        found.extend(self.store.archived(key, floor, rest)?);
        Ok(found)
    }

    /// Returns the earliest finish time after `after` in the archive.
    pub(crate) fn first_archived_after(&self, after: Time) -> StoreResult<Option<Time>> {
        let from = (Time(after.0.saturating_add(1)), Seq(0));
        let first = |layer: &Layer| layer.archived.range(from..).next().map(|((at, _), _)| *at);
        let stored = self.store.first_archived_after(after)?;
        Ok(self
            .unwritten_layers()
            .filter_map(first)
            .chain(stored)
            .min())
    }
}
