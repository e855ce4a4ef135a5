//! Completion marks: completions that arrived before their task was submitted.

use super::{Table, TableLookup};
use crate::model::{Key, Time};
use crate::state::record::CompletionMark;

impl Table {
    pub(crate) fn lookup_mark(&self, key: &Key) -> TableLookup<&CompletionMark> {
        match self.layers().find_map(|layer| layer.marks.get(key)) {
            Some(Some(mark)) => TableLookup::Found(mark),
            Some(None) => TableLookup::Absent,
            None => self
                .cached_marks
                .get(key)
                .map_or(TableLookup::NotCached, TableLookup::Found),
        }
    }

    pub(crate) fn put_mark(&mut self, key: Key, mark: CompletionMark) {
        self.hash.add(mark.content_hash(&key));
        self.dirty.marks.insert(key, Some(mark));
    }

    pub(crate) fn take_mark(&mut self, key: &Key) -> Option<CompletionMark> {
        let TableLookup::Found(mark) = self.lookup_mark(key) else {
            return None;
        };
        let mark = mark.clone();
        self.hash.remove(mark.content_hash(key));
        self.mark_purge_candidates.remove(&(mark.at, key.clone()));
        self.dirty.marks.insert(key.clone(), None);
        Some(mark)
    }

    /// Finds completion reports that arrived before their task was submitted and were recorded at
    /// or before `until`. Returns the task keys of up to `max` of them, oldest first, and whether
    /// more remain. Looks only in memory.
    pub(crate) fn old_marks(&self, until: Time, max: usize) -> (Vec<Key>, bool) {
        let mut found: Vec<(Time, Key)> = Vec::new();
        for layer in self.layers() {
            let old = layer
                .marks
                .iter()
                .filter_map(|(key, mark)| Some((mark.as_ref()?.at, key)));
            found.extend(
                old.filter(|(at, _)| *at <= until)
                    .map(|(at, key)| (at, key.clone())),
            );
        }
        found.extend(
            self.mark_purge_candidates
                .iter()
                .filter(|(at, _)| *at <= until)
                .cloned(),
        );
        found.retain(
            |(at, key)| matches!(self.lookup_mark(key), TableLookup::Found(m) if m.at == *at),
        );
        found.sort_unstable();
        found.dedup();
        let more = found.len() > max;
        found.truncate(max);
        (found.into_iter().map(|(_, key)| key).collect(), more)
    }
}
