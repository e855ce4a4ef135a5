//! Reads schedules and their index across the change buffers and the store.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use super::{Table, TableLookup};
use crate::model::Schedule;
use crate::state::record::schedule_index::{IndexChanges, IndexRow};
use crate::state::store::StoreFault;

/// A batch of a scan. It may be empty although the scan continues.
#[derive(Debug)]
pub struct ScheduleScanPage<T, Cursor> {
    pub items: Vec<T>,
    /// The position after which the scan continues, or `None` at its end.
    pub next: Option<Cursor>,
}

impl<T, Cursor> Default for ScheduleScanPage<T, Cursor> {
    fn default() -> Self {
        ScheduleScanPage {
            items: Vec::new(),
            next: None,
        }
    }
}

impl<T, Cursor> ScheduleScanPage<T, Cursor> {
    pub(crate) fn map<U>(self, f: impl FnMut(T) -> U) -> ScheduleScanPage<U, Cursor> {
        ScheduleScanPage {
            items: self.items.into_iter().map(f).collect(),
            next: self.next,
        }
    }
}

/// Applies batches of changes, newest first, to a batch of stored rows. Each batch is sorted and has
/// up to `max` items. A full one may have been cut short, so the result ends where the first does.
fn overlay<K: Ord + Clone, V>(
    stored: Vec<(K, V)>,
    changes: Vec<Vec<(K, Option<V>)>>,
    max: usize,
) -> ScheduleScanPage<(K, V), K> {
    let ends = changes.iter().filter_map(|batch| batch.get(max - 1));
    let stored_end = stored.get(max - 1).map(|(key, _)| key);
    let next = ends.map(|(key, _)| key).chain(stored_end).min().cloned();
    let is_covered = |key: &K| next.as_ref().is_none_or(|end| key <= end);
    let changes = changes.into_iter().rev().flatten();
    let changes: BTreeMap<K, Option<V>> = changes.filter(|(key, _)| is_covered(key)).collect();
    let mut items = stored;
    items.retain(|(key, _)| is_covered(key) && !changes.contains_key(key));
    if !changes.is_empty() {
        items.extend(
            changes
                .into_iter()
                .filter_map(|(key, value)| Some((key, value?))),
        );
        items.sort_by(|a, b| a.0.cmp(&b.0));
    }
    ScheduleScanPage { items, next }
}

impl Table {
    /// Reads a schedule without caching it.
    pub(crate) fn read_schedule(&self, id: &str) -> Result<Option<Arc<Schedule>>, StoreFault> {
        Ok(match self.lookup_schedule(id) {
            TableLookup::Found(schedule) => Some(schedule.clone()),
            TableLookup::Absent => None,
            TableLookup::NotCached => self.store.schedule(id)?.map(Arc::new),
        })
    }

    /// Reads about `max` schedules after the id `after`, in order.
    pub(crate) fn schedules_after(
        &self,
        after: Option<&str>,
        max: usize,
    ) -> Result<ScheduleScanPage<Arc<Schedule>, Arc<str>>, StoreFault> {
        let stored = self.store.schedules_after(after, max)?.into_iter();
        let stored = stored.map(|s| (s.id.clone(), Arc::new(s))).collect();
        let range = (after.map_or(Unbounded, Excluded), Unbounded);
        let changes = self.unwritten_layers().map(|layer| {
            let changes = layer.schedules.range::<str, _>(range).take(max);
            changes.map(|(id, s)| (id.clone(), s.clone())).collect()
        });
        Ok(overlay(stored, changes.collect(), max).map(|(_, schedule)| schedule))
    }

    /// Reads about `max` index entries, in order. They start at the key `from`, or after the key
    /// `after`, and end with the keys that have the prefix `to`.
    pub(crate) fn schedule_index(
        &self,
        (from, to): (&[u8], &[u8]),
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<ScheduleScanPage<IndexRow, Vec<u8>>, StoreFault> {
        let after = after.map(|key| [key, &[0]].concat());
        let from = after.as_deref().unwrap_or_default().max(from);
        // Sorts after any sort key, and the ASCII id that follows it.
        let to = &*[to, &[0xff; 17]].concat();
        if from > to {
            return Ok(ScheduleScanPage::default());
        }
        let batch = |changes: &IndexChanges| {
            let changes = changes
                .range::<[u8], _>((Included(from), Included(to)))
                .take(max);
            changes.map(|(k, v)| (k.clone(), v.clone())).collect()
        };
        if let Some(index) = &self.schedules.memory_index {
            return Ok(overlay(Vec::new(), vec![batch(index)], max));
        }
        let changes = self
            .unwritten_layers()
            .map(|layer| batch(&layer.schedule_index));
        Ok(overlay(
            self.store.schedule_index(from, to, max)?,
            changes.collect(),
            max,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlay_prefers_newer_changes_and_stops_at_first_full_batch() {
        let stored = vec![(1, 'a'), (4, 'b'), (9, 'c')];
        let older = vec![(1, Some('x')), (2, Some('y'))];
        let newer = vec![(2, None), (3, Some('z')), (5, None)];
        let page = overlay(stored, vec![newer, older], 3);
        assert_eq!(page.items, [(1, 'x'), (3, 'z'), (4, 'b')]);
        assert_eq!(page.next, Some(5));
        assert_eq!(overlay(vec![(1, 'a')], Vec::new(), 3).next, None);
    }
}
