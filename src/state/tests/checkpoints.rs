//! Test helpers that take snapshots and checkpoints synchronously.

use std::collections::BTreeMap;

use crate::model::Task;
use crate::state::{Layer, MemoryStore, SnapshotEncoder, State, Store};

impl State {
    /// Returns a snapshot of the current state, including changes since the last checkpoint,
    /// without modifying the state.
    pub(crate) fn snapshot_now(&self, attachment: &[u8]) -> Vec<u8> {
        let store = MemoryStore::default();
        let mut layer = Layer {
            marks: self.table.all_marks(),
            ..Layer::default()
        };
        for (record, rows) in self.table.all() {
            layer.import_task(record.clone(), rows);
        }
        for schedule in self.all_schedules().unwrap() {
            layer.import_schedule(schedule);
        }
        for entry in self.all_archived() {
            layer.import_archived(entry);
        }
        store
            .writer()
            .write(&layer, &self.checkpoint_meta(attachment.to_vec()))
            .unwrap();
        let mut encoder = SnapshotEncoder::new(store.image().unwrap());
        encoder.next_chunk(usize::MAX).unwrap()
    }

    /// Writes a checkpoint and evicts the selected tasks from memory. Returns the number evicted.
    pub(crate) fn checkpoint_and_evict(&mut self, drop: impl Fn(&Task) -> bool) -> usize {
        let checkpoint = self.begin_checkpoint(b"cooled".to_vec()).unwrap();
        checkpoint.write().unwrap();
        self.end_checkpoint().unwrap();
        let mut evicted = 0;
        let mut kept = BTreeMap::new();
        for (seq, delta) in &self.table.settled.take().unwrap().deltas {
            match &delta.record {
                Some(record) if drop(&record.task) => evicted += 1,
                Some(record) => std::mem::drop(kept.insert(*seq, record.clone())),
                None => {}
            }
        }
        for cache in &mut self.table.read_cache {
            let before = cache.len();
            cache.retain(|_, record| !drop(&record.task));
            evicted += before - cache.len();
        }
        self.table.read_cache[0].extend(kept);
        evicted
    }
}
