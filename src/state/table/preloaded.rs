//! Records that were read without the state lock, and wait here until an entry needs them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::Seq;
use crate::state::record::task::TaskRecord;

/// Nothing is preloaded in advance while the records take this much memory. It is enough for 30,000
/// small tasks, several times what the next triggers and purges name.
pub(crate) const PRELOADED_BYTES_MAX: usize = 32 << 20;
/// Estimated memory of a record's small allocations and of its entry in the map.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// Identifies one view of one store. It is compared by address, so that no later checkpoint, and no
/// state that a snapshot installs, can have the same generation.
#[derive(Clone, Default)]
pub(crate) struct StoreGeneration(Arc<()>);

impl PartialEq for StoreGeneration {
    fn eq(&self, other: &StoreGeneration) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Invariant: each record equals the store's, and is neither in a layer nor in the read cache.
///
/// A task changes only after `Table::prefetch_seq` has taken it from here, so checkpoints need not
/// invalidate anything. Event handlers never see these records.
#[derive(Default)]
pub(crate) struct PreloadedRecords {
    young: RecordGroup,
    old: RecordGroup,
    /// How many records `prepare` had to read from the store.
    #[cfg(test)]
    pub misses: usize,
}

/// The records that were added between two calls of [`PreloadedRecords::expire`].
#[derive(Default)]
pub(crate) struct RecordGroup {
    records: BTreeMap<Seq, Box<TaskRecord>>,
    bytes: usize,
}

impl RecordGroup {
    fn take(&mut self, seq: Seq) -> Option<Box<TaskRecord>> {
        let record = self.records.remove(&seq)?;
        self.bytes -= record_bytes(&record);
        Some(record)
    }
}

impl PreloadedRecords {
    pub fn get(&self, seq: Seq) -> Option<&TaskRecord> {
        let young = self.young.records.get(&seq);
        young.or_else(|| self.old.records.get(&seq)).map(|r| &**r)
    }

    pub fn take(&mut self, seq: Seq) -> Option<Box<TaskRecord>> {
        self.young.take(seq).or_else(|| self.old.take(seq))
    }

    pub fn insert(&mut self, record: Box<TaskRecord>) {
        let seq = record.task.seq;
        self.take(seq);
        self.young.bytes += record_bytes(&record);
        self.young.records.insert(seq, record);
    }

    /// Returns the bytes that remain of [`PRELOADED_BYTES_MAX`].
    pub fn room(&self) -> usize {
        PRELOADED_BYTES_MAX.saturating_sub(self.young.bytes + self.old.bytes)
    }

    /// Removes and returns the records that were added before the previous call.
    pub fn expire(&mut self) -> RecordGroup {
        std::mem::replace(&mut self.old, std::mem::take(&mut self.young))
    }

    #[cfg(test)]
    pub fn iter(&self) -> impl Iterator<Item = &TaskRecord> {
        let records = self.young.records.values().chain(self.old.records.values());
        records.map(|record| &**record)
    }
}

/// Estimates the memory of a record.
pub(crate) fn record_bytes(record: &TaskRecord) -> usize {
    let upsert = record.extras.upsert.as_ref();
    let successor = upsert.and_then(|upsert| upsert.successor.as_ref());
    size_of::<TaskRecord>()
        + RECORD_OVERHEAD_BYTES
        + record.task.spec.len()
        + successor.map_or(0, |successor| successor.submit.spec.len())
}
