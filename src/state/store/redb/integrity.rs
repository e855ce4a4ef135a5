//! The checks of a scrub that do not depend on the store's format, and the resulting report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::rows::StoreHeader;
use crate::model::limits::HISTORY_ROWS_MAX;
use crate::model::{Key, Row, Schedule};
use crate::state::record::CompletionMark;
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::schedule_hash::{is_intact, schedule_hash};
use crate::state::record::schedule_stats::ScheduleStats;
use crate::state::record::state_hash::StateHash;
use crate::state::record::task::TaskRecord;
use crate::state::store::CheckpointMeta;

/// Maximum number of problems listed individually.
const FINDINGS_MAX: usize = 1_000;

/// The result of verifying a store.
#[derive(Debug, Default)]
pub struct IntegrityReport {
    /// The log index of the checkpoint, or `None` if there is no checkpoint yet.
    pub index: Option<u64>,
    pub tasks: u64,
    pub history: u64,
    pub marks: u64,
    pub schedules: u64,
    /// Number of archived tasks.
    pub archived: u64,
    /// A description of each problem found. Empty if the store is intact.
    pub findings: Vec<String>,
}

/// Checks decoded rows, and keeps running totals. If all rows come from one checkpoint, the totals
/// must match the counts and the hash saved with it. The caller counts the rows in `report`.
pub(super) struct IntegrityChecker {
    pub(super) report: IntegrityReport,
    sum: StateHash,
    counts: BTreeMap<Arc<str>, [u64; 8]>,
    archive_bytes: u64,
    schedules: ScheduleStats,
}

/// Names a task in a finding.
pub(super) fn task_subject(record: &TaskRecord) -> String {
    format!("task {} ({})", record.task.seq.0, record.task.key)
}

/// Names an archived task in a finding.
pub(super) fn archived_subject((archived, _): &ArchiveEntry) -> String {
    let task = &archived.task;
    format!("archived task {} ({})", task.seq.0, task.key)
}

impl IntegrityChecker {
    pub(super) fn new(header: &StoreHeader) -> IntegrityChecker {
        IntegrityChecker {
            report: IntegrityReport {
                index: header.checkpoint.as_ref().map(|meta| meta.core.applied),
                ..IntegrityReport::default()
            },
            sum: StateHash::ZERO,
            counts: BTreeMap::new(),
            archive_bytes: 0,
            schedules: ScheduleStats::default(),
        }
    }

    pub(super) fn add_finding(&mut self, finding: String) {
        match self.report.findings.len() {
            FINDINGS_MAX => self.report.findings.push("… and more".into()),
            n if n > FINDINGS_MAX => {}
            _ => self.report.findings.push(finding),
        }
    }

    pub(super) fn check_record(&mut self, header: &StoreHeader, record: &TaskRecord, rows: &[Row]) {
        let task = &record.task;
        self.report.history += rows.len() as u64;
        self.sum.add(record.content_hash());
        let watermark = header.checkpoint.as_ref().map(|meta| meta.flows.watermark);
        let stage = watermark.map_or(task.stage, |watermark| record.reported_stage(watermark));
        self.counts.entry(task.key.app.clone()).or_default()[stage as usize] += 1;
        let mut fail =
            |reason: &str| self.add_finding(format!("{}: {reason}", task_subject(record)));
        let meta = header.checkpoint.as_ref();
        if meta.is_some_and(|meta| task.seq.0 >= meta.core.next_seq) {
            fail("the sequence number was never assigned");
        }
        if !record.is_intact(rows) {
            fail("the record does not match its hashes");
        }
        if rows.len() > HISTORY_ROWS_MAX {
            let count = rows.len();
            fail(&format!(
                "the history has {count} rows, more than the limit"
            ));
        }
    }

    pub(super) fn check_mark(&mut self, key: &Key, mark: &CompletionMark) {
        self.sum.add(mark.content_hash(key));
    }

    /// Checks a schedule that is stored under `id`.
    pub(super) fn check_schedule(&mut self, id: &str, schedule: &Schedule) {
        self.sum.add(schedule_hash(schedule));
        self.schedules.add(schedule);
        if *schedule.id != *id || !is_intact(schedule) {
            self.add_finding(format!(
                "schedule {id}: the record does not match its hashes"
            ));
        }
    }

    /// Checks an archived task whose encoding has `bytes` bytes.
    pub(super) fn check_archived(&mut self, entry: &ArchiveEntry, bytes: usize) {
        self.archive_bytes += bytes as u64;
        if !entry.0.is_intact(&entry.1) {
            let subject = archived_subject(entry);
            self.add_finding(format!("{subject}: the history does not match its hash"));
        }
    }

    /// Compares the totals with `header`, after all rows of its checkpoint were seen.
    pub(super) fn check_totals(&mut self, header: &StoreHeader) {
        let report = &self.report;
        let rows = report.tasks + report.marks + report.archived + report.schedules;
        let size = ArchiveSize {
            tasks: report.archived,
            bytes: self.archive_bytes,
        };
        if size != header.archive_size {
            let recorded = header.archive_size;
            self.add_finding(format!(
                "the archive's size is {size:?}, expected {recorded:?}: an archived task was \
                 lost or changed"
            ));
        }
        match &header.checkpoint {
            Some(meta) => self.check_hash_and_counts(meta),
            None if rows > 0 => self.add_finding("the store has rows but no checkpoint".into()),
            None => {}
        }
    }

    fn check_hash_and_counts(&mut self, meta: &CheckpointMeta) {
        if self.sum != meta.hash {
            let sum = self.sum;
            let hash = meta.hash;
            self.add_finding(format!(
                "the record hashes sum to {sum}, but the checkpoint has {hash}: a record was \
                 lost or changed"
            ));
        }
        if meta.indexes_schedules() && self.schedules != meta.schedules {
            self.add_finding("the schedules do not match the checkpoint's totals".into());
        }
        let apps = self.counts.keys().chain(meta.counts.keys());
        for app in apps.cloned().collect::<BTreeSet<_>>() {
            let found = self.counts.get(&app).copied().unwrap_or_default();
            let recorded = meta.counts.get(&app).copied().unwrap_or_default();
            if found != recorded {
                self.add_finding(format!(
                    "application {app}: tasks by stage are {found:?}, but the checkpoint has \
                     {recorded:?}"
                ));
            }
        }
    }
}
