//! Adds up the rows of one checkpoint, and compares the result with what the checkpoint has recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::checkpoint_meta::CheckpointMeta;
use crate::model::{Key, Schedule};
use crate::state::record::CompletionMark;
use crate::state::record::catalog_balance::CatalogBalance;
use crate::state::record::flow_index::Position;
use crate::state::record::schedule_hash::schedule_hash;
use crate::state::record::schedule_stats::ScheduleStats;
use crate::state::record::state_hash::StateHash;
use crate::state::record::task::TaskRecord;

/// From feature level 15, takes constant memory.
pub(crate) struct Tally {
    watermark: Position,
    has_catalog: bool,
    hash: StateHash,
    tasks: [u64; 8],
    by_app: BTreeMap<Arc<str>, [u64; 8]>,
    schedules: ScheduleStats,
    balance: CatalogBalance,
}

impl Tally {
    pub fn new(meta: Option<&CheckpointMeta>) -> Tally {
        Tally {
            watermark: meta.map(|meta| meta.flows.watermark).unwrap_or_default(),
            has_catalog: meta.is_some_and(|meta| meta.catalog.is_some()),
            hash: StateHash::ZERO,
            tasks: [0; 8],
            by_app: BTreeMap::new(),
            schedules: ScheduleStats::default(),
            balance: CatalogBalance::default(),
        }
    }

    /// `hash` is the record's content hash.
    pub fn add_task(&mut self, record: &TaskRecord, hash: StateHash) {
        self.hash.add(hash);
        let stage = record.reported_stage(self.watermark) as usize;
        self.tasks[stage] += 1;
        if self.has_catalog {
            self.balance.add_task(record, self.watermark);
        } else {
            self.by_app.entry(record.task.key.app.clone()).or_default()[stage] += 1;
        }
    }

    pub fn add_mark(&mut self, key: &Key, mark: &CompletionMark) {
        self.hash.add(mark.content_hash(key));
    }

    pub fn add_schedule(&mut self, schedule: &Schedule) {
        self.hash.add(schedule_hash(schedule));
        self.schedules.add(schedule);
        if self.has_catalog {
            self.schedules.by_app.clear();
            self.balance.add_schedule(schedule);
        }
    }

    pub fn add_catalog_row(&mut self, key: &[u8], value: &[u8]) {
        self.balance.subtract_row(key, value);
    }

    /// Describes each difference from `meta`, after all rows of its checkpoint were added.
    pub fn differences(&self, meta: &CheckpointMeta) -> Vec<String> {
        let mut found = Vec::new();
        if self.hash != meta.hash {
            found.push(format!(
                "the record hashes sum to {}, but the checkpoint has {}: a record was lost or changed",
                self.hash, meta.hash
            ));
        }
        if meta.indexes_schedules() && self.schedules != meta.schedules {
            found.push("the schedules do not match the checkpoint's totals".into());
        }
        if self.has_catalog && !(self.balance.is_even() && self.tasks == meta.tasks()) {
            found.push("the catalog's counts do not match the tasks and schedules".into());
        }
        for app in BTreeSet::from_iter(self.by_app.keys().chain(meta.counts.keys())) {
            let counted = self.by_app.get(app).copied().unwrap_or_default();
            let recorded = meta.counts.get(app).copied().unwrap_or_default();
            if counted != recorded {
                found.push(format!(
                    "application {app}: tasks by stage are {counted:?}, but the checkpoint has \
                     {recorded:?}"
                ));
            }
        }
        found
    }
}
