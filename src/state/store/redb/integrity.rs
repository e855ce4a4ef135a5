//! The checks of a scrub that do not depend on the store's format, and the resulting report.

use super::rows::StoreHeader;
use crate::model::limits::HISTORY_ROWS_MAX;
use crate::model::{Key, Row, Schedule};
use crate::state::record::CompletionMark;
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::schedule_hash::is_intact;
use crate::state::record::task::TaskRecord;
use crate::state::store::Tally;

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
    tally: Tally,
    archive_bytes: u64,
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
            tally: Tally::new(header.checkpoint.as_ref()),
            archive_bytes: 0,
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
        self.tally.add_task(record, record.content_hash());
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
        self.tally.add_mark(key, mark);
    }

    pub(super) fn check_catalog_row(&mut self, key: &[u8], value: &[u8]) {
        self.tally.add_catalog_row(key, value);
    }

    /// Checks a schedule that is stored under `id`.
    pub(super) fn check_schedule(&mut self, id: &str, schedule: &Schedule) {
        self.tally.add_schedule(schedule);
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
            Some(meta) => {
                for difference in self.tally.differences(meta) {
                    self.add_finding(difference);
                }
            }
            None if rows > 0 => self.add_finding("the store has rows but no checkpoint".into()),
            None => {}
        }
    }
}
