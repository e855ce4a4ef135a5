//! Test-only full scans of the table, used to verify its indexes and hash.

use std::collections::BTreeMap;

use super::{Table, TableLookup};
use crate::model::{Key, Row, Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::layer::Layer;
use crate::state::record::schedule_hash::schedule_hash;
use crate::state::record::state_hash::StateHash;
use crate::state::record::task::TaskRecord;

impl Table {
    pub(crate) fn all_archived(&self, floor: Time) -> Vec<ArchiveEntry> {
        let stored = self.store.image().unwrap().archived_after(None, usize::MAX);
        let mut all: BTreeMap<(Time, Seq), ArchiveEntry> = BTreeMap::new();
        for entry in stored.unwrap() {
            all.insert(entry.0.position(), entry);
        }
        for layer in Vec::from_iter(self.unwritten_layers()).into_iter().rev() {
            all.retain(|_, (archived, _)| !layer.erased_keys.contains(&archived.task.key));
            for (position, archived) in &layer.archived {
                let rows = self.history(position.1).unwrap();
                all.insert(*position, (archived.clone(), rows));
            }
        }
        all.retain(|(at, _), _| *at > floor);
        all.into_values().collect()
    }

    /// Returns every record with its history, by sequence number, as a snapshot would contain them.
    pub(crate) fn all(&self) -> Vec<(TaskRecord, Vec<Row>)> {
        let mut seqs = std::collections::BTreeSet::new();
        let image = self.store.image().unwrap();
        let stored = image.records_after(None, usize::MAX).unwrap();
        let stored: BTreeMap<Seq, TaskRecord> = stored
            .into_iter()
            .map(|(record, _)| (record.task.seq, record))
            .collect();
        seqs.extend(stored.keys().copied());
        self.layers()
            .for_each(|layer| seqs.extend(layer.deltas.keys().copied()));
        let record = |seq: &Seq| match self.lookup_record(*seq) {
            TableLookup::Found(record) => Some(record.clone()),
            TableLookup::Absent => None,
            TableLookup::NotCached => stored.get(seq).cloned(),
        };
        let records = seqs.iter().filter_map(record);
        records
            .map(|r| (r.clone(), self.history(r.task.seq).unwrap()))
            .collect()
    }

    /// Recomputes the hash from the records. It must equal [`Table::state_hash`].
    pub(crate) fn recompute_hash(&self) -> StateHash {
        let mut sum = StateHash::ZERO;
        self.all()
            .iter()
            .for_each(|(record, _)| sum.add(record.content_hash()));
        for (key, mark) in &self.all_marks() {
            mark.iter().for_each(|mark| sum.add(mark.content_hash(key)));
        }
        for schedule in &self.schedules_after(None, usize::MAX).unwrap().items {
            sum.add(schedule_hash(schedule));
        }
        sum
    }

    /// Returns all completions that arrived before their task was submitted, from memory and the
    /// store.
    pub(crate) fn all_marks(&self) -> BTreeMap<Key, Option<CompletionMark>> {
        let stored = self.store.image().unwrap().marks().unwrap();
        let mut marks: BTreeMap<_, _> = stored
            .into_iter()
            .map(|(key, mark)| (key, Some(mark)))
            .collect();
        let layers: Vec<&Layer> = self.layers().collect();
        for layer in layers.iter().rev() {
            marks.extend(layer.marks.clone());
        }
        marks.retain(|_, mark| mark.is_some());
        marks
    }
}
