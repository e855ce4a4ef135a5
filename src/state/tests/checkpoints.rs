//! Test helpers that take snapshots and checkpoints synchronously.

use std::collections::BTreeMap;

use crate::model::Task;
use crate::state::record::catalog_changes::{CatalogChanges, ChangedFlow};
use crate::state::record::catalog_key::CatalogWrites;
use crate::state::record::flow_index::{FIRST_POSITION, FlowId};
use crate::state::store::catalog_writes;
use crate::state::{Layer, MemoryStore, SnapshotEncoder, State, Store};

impl State {
    /// Computes the catalog from scratch. `layer` must have all tasks.
    fn rebuild_catalog(&self, layer: &mut Layer) -> CatalogWrites {
        if !self.table.flows.has_rows() {
            return CatalogWrites::new();
        }
        let changed = |(id, row)| {
            let first = FIRST_POSITION;
            (id, Some(ChangedFlow { row, first }))
        };
        let apps = self
            .stats_by_app(None, usize::MAX)
            .unwrap()
            .items
            .into_iter();
        let memos = self.memos();
        layer.catalog = CatalogChanges {
            flows: self.table.all_flows().into_iter().map(changed).collect(),
            first_new_flow: Some(FlowId::FIRST),
            totals: self.table.all_totals(),
            task_counts: (apps.map(|(app, counts)| (app, counts.map(|n| n as i64)))).collect(),
            schedule_counts: self.schedule_stats().by_app.clone(),
            memos: (memos.map(|(name, memo)| (name.clone(), Some(memo.clone())))).collect(),
        };
        catalog_writes(layer, &*MemoryStore::default().image().unwrap()).unwrap()
    }

    /// Panics unless the checkpoint that has just ended has the catalog that the state implies.
    fn audit_catalog(&self) {
        let mut layer = Layer::default();
        for (record, rows) in self.table.all() {
            layer.import_task(record, rows);
        }
        let stored = self.table.catalog().rows_after(None, usize::MAX).unwrap();
        let stored = CatalogWrites::from_iter(stored.into_iter().map(|(k, v)| (k, Some(v))));
        assert_eq!(stored, self.rebuild_catalog(&mut layer), "the catalog");
    }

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
            layer.import_schedule(schedule, self.level());
        }
        for entry in self.all_archived() {
            layer.import_archived(entry);
        }
        layer.catalog_writes = self.rebuild_catalog(&mut layer).into();
        store
            .writer()
            .write(&layer, &self.checkpoint_meta(attachment.to_vec()))
            .unwrap();
        let mut encoder = SnapshotEncoder::new(store.image().unwrap());
        encoder.next_chunk(usize::MAX).unwrap()
    }

    /// Writes a checkpoint and evicts the flows and the selected tasks from memory. Returns the
    /// number of tasks evicted.
    pub(crate) fn checkpoint_and_evict(&mut self, drop: impl Fn(&Task) -> bool) -> usize {
        let evicted = self.checkpoint_and_evict_tasks(drop);
        if self.table.flows.has_rows() {
            self.audit_catalog();
            self.table.evict_all_flows();
        }
        evicted
    }

    /// Like [`State::checkpoint_and_evict`], but keeps the flows, as a node does while they fit
    /// its cache.
    pub(crate) fn checkpoint_and_evict_tasks(&mut self, drop: impl Fn(&Task) -> bool) -> usize {
        let checkpoint = self.begin_checkpoint(b"cooled".to_vec()).unwrap();
        checkpoint.write().unwrap();
        self.end_checkpoint().unwrap();

        let mut evicted = 0;
        let mut kept = BTreeMap::new();
        for (seq, delta) in &self.table.settled.take().unwrap_or_default().deltas {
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
