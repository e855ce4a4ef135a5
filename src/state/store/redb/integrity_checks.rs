//! The checks that a scrub (a full integrity check of the store) runs on each row and on the
//! totals, and the resulting report.

use redb::{ReadableTable, ReadableTableMetadata};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::database_file::read_error;
use super::read_transaction::{ReadView, decode_archived};
use super::table_schema::*;
use crate::model::limits::HISTORY_ROWS_MAX;
use crate::model::{Row, Schedule, Seq, Time};
use crate::state::records::CompletionMark;
use crate::state::records::changes_between_checkpoints::IndexEntry;
use crate::state::records::label_index::{LabelHash, labels};
use crate::state::records::purged_task_history::ArchiveSize;
use crate::state::records::schedule_hash::{is_intact, schedule_hash};
use crate::state::records::state_hash::StateHash;
use crate::state::records::task_record::Record;
use crate::state::store::{CheckpointMeta, StoreResult};

/// Maximum number of problems listed individually.
const FINDINGS_MAX: usize = 1_000;
/// Checking one task history event is counted as reading about this many bytes, to pace the
/// integrity check.
const ROW_BYTES: usize = 128;

/// The result of verifying a store.
#[derive(Debug, Default)]
pub struct VerifyReport {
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

impl VerifyReport {
    fn rows(&self) -> u64 {
        self.tasks + self.marks + self.archived + self.schedules
    }
}

/// Checks each stored row for corruption, and keeps running totals. At the end, these must match
/// the index sizes and the counts and hash saved with the checkpoint.
#[derive(Default)]
pub(super) struct IntegrityChecker {
    pub(super) report: VerifyReport,
    sum: HashSum,
    counts: BTreeMap<Arc<str>, [u64; 8]>,
    /// Expected sizes of the waiting, open and finished indexes.
    index_sizes: [u64; 3],
    /// Expected size of the label index.
    labels: u64,
    archive_size: ArchiveSize,
}

struct HashSum(StateHash);

impl Default for HashSum {
    fn default() -> HashSum {
        HashSum(StateHash::ZERO)
    }
}

impl IntegrityChecker {
    pub(super) fn add_finding(&mut self, finding: String) {
        match self.report.findings.len() {
            FINDINGS_MAX => self.report.findings.push("… and more".into()),
            n if n > FINDINGS_MAX => {}
            _ => self.report.findings.push(finding),
        }
    }

    pub(super) fn check_task(
        &mut self,
        view: &ReadView,
        seq: Seq,
        value: &[u8],
    ) -> StoreResult<usize> {
        self.report.tasks += 1;
        let meta = view.checkpoint_meta.get().and_then(Option::as_ref);
        match decode_checked::<Record>(&format!("task {}", seq.0), value) {
            Ok(record) => self.check_record(view, seq, &record, meta),
            Err(e) => {
                self.add_finding(e.0);
                Ok(0)
            }
        }
    }

    /// Checks one record, its history and its entry in every index. Returns the approximate bytes
    /// read.
    fn check_record(
        &mut self,
        view: &ReadView,
        seq: Seq,
        record: &Record,
        meta: Option<&CheckpointMeta>,
    ) -> StoreResult<usize> {
        let task = &record.task;
        let subject = format!("task {} ({})", seq.0, task.key);
        self.sum.0.add(record.content_hash());
        self.counts.entry(task.key.app.clone()).or_default()[task.stage as usize] += 1;
        if task.seq != seq {
            self.add_finding(format!(
                "{subject}: the record belongs to task {}",
                task.seq.0
            ));
        }
        if meta.is_some_and(|meta| seq.0 >= meta.core.next_seq) {
            self.add_finding(format!("{subject}: the sequence number was never assigned"));
        }
        let mut read = 0;
        match view.rows(seq) {
            Ok(rows) => {
                read = rows.len() * ROW_BYTES;
                self.check_history(&subject, record, &rows);
            }
            Err(e) => self.add_finding(format!("{subject}: {}", e.0)),
        }
        let key = encode_key(&task.key);
        let id = view.ids.get(&*key).map_err(read_error)?;
        if id.map(|id| id.value()) != Some(seq.0) {
            self.add_finding(format!("{subject}: missing or wrong entry in `ids`"));
        }
        for label in labels(&task.spec) {
            self.labels += 1;
            let row = view.labels.get((label.0, &*key)).map_err(read_error)?;
            if row.map(|row| row.value()) != Some(seq.0) {
                self.add_finding(format!("{subject}: missing or wrong entry in `labels`"));
            }
        }
        let (n, name, indexed) = match IndexEntry::of(task) {
            IndexEntry::Waiting(at) => {
                let row = view.waiting.get((at.0, seq.0)).map_err(read_error)?;
                (0, "far", row.is_some())
            }
            IndexEntry::Open => {
                let row = view.open.get(seq.0).map_err(read_error)?;
                (1, "open", row.is_some())
            }
            IndexEntry::Finished(class, at) => {
                let row = view.finished.get((class as u8, at.0, seq.0));
                (2, "finished", row.map_err(read_error)?.is_some())
            }
        };
        self.index_sizes[n] += 1;
        if !indexed {
            self.add_finding(format!("{subject}: missing or wrong entry in `{name}`"));
        }
        Ok(read)
    }

    fn check_history(&mut self, subject: &str, record: &Record, rows: &[Row]) {
        self.report.history += rows.len() as u64;
        if !record.is_intact(rows) {
            self.add_finding(format!("{subject}: the record does not match its hashes"));
        }
        if rows.len() > HISTORY_ROWS_MAX {
            self.add_finding(format!(
                "{subject}: the history has {} rows, more than the limit",
                rows.len()
            ));
        }
    }

    pub(super) fn check_mark(
        &mut self,
        view: &ReadView,
        key: &[u8],
        value: &[u8],
    ) -> StoreResult<()> {
        self.report.marks += 1;
        let read = decode_key(key)
            .and_then(|named| Ok((named, decode_checked::<CompletionMark>("a mark", value)?)));
        let (named, mark) = match read {
            Ok(read) => read,
            Err(e) => {
                self.add_finding(e.0);
                return Ok(());
            }
        };
        self.sum.0.add(mark.content_hash(&named));
        let by_time = view.marks_by_time.get((mark.at.0, key));
        if by_time.map_err(read_error)?.is_none() {
            self.add_finding(format!("mark {named}: missing entry in `marks-by-time`"));
        }
        Ok(())
    }

    pub(super) fn check_schedule(&mut self, id: &str, value: &[u8]) {
        self.report.schedules += 1;
        match decode_checked::<Schedule>(&format!("schedule {id}"), value) {
            Ok(schedule) => {
                self.sum.0.add(schedule_hash(&schedule));
                if *schedule.id != *id || !is_intact(&schedule) {
                    self.add_finding(format!(
                        "schedule {id}: the record does not match its hashes"
                    ));
                }
            }
            Err(e) => self.add_finding(e.0),
        }
    }

    /// Checks an archived task and its index entry.
    pub(super) fn check_archived(
        &mut self,
        view: &ReadView,
        position: (u64, u64),
        value: &[u8],
    ) -> StoreResult<()> {
        let (at, seq) = position;
        self.report.archived += 1;
        self.archive_size.tasks += 1;
        self.archive_size.bytes += value.len() as u64;
        let (archived, rows) = match decode_archived(Time(at), Seq(seq), value) {
            Ok(read) => read,
            Err(e) => {
                self.add_finding(e.0);
                return Ok(());
            }
        };
        let subject = format!("archived task {seq} ({})", archived.task.key);
        if !archived.is_intact(&rows) {
            self.add_finding(format!("{subject}: the history does not match its hash"));
        }
        let key = encode_key(&archived.task.key);
        let id = view.archive_ids.get((&*key, seq)).map_err(read_error)?;
        if id.map(|id| id.value()) != Some(at) {
            self.add_finding(format!("{subject}: missing or wrong entry in `past-ids`"));
        }
        if view.tasks.get(seq).map_err(read_error)?.is_some() {
            self.add_finding(format!("{subject}: also stored as a live task"));
        }
        Ok(())
    }

    /// Checks table sizes, counts and the state hash after all rows were seen.
    pub(super) fn finish(&mut self, view: &ReadView) -> StoreResult<()> {
        if self.check_table_sizes(view)? {
            self.find_orphans(view)?;
        }
        if self.archive_size != view.archive_size {
            let (size, recorded) = (self.archive_size, view.archive_size);
            self.add_finding(format!(
                "the archive's size is {size:?}, expected {recorded:?}: an archived task was \
                 lost or changed"
            ));
        }
        match view.checkpoint_meta.get().and_then(Option::as_ref) {
            Some(meta) => self.check_totals(meta),
            None if self.report.rows() > 0 => {
                self.add_finding("the store has rows but no checkpoint".into());
            }
            None => {}
        }
        Ok(())
    }

    /// Compares each table's row count with the count expected from the records scanned. Returns
    /// whether any table has extra rows.
    fn check_table_sizes(&mut self, view: &ReadView) -> StoreResult<bool> {
        let v = &self.report;
        let [waiting, open, finished] = self.index_sizes;
        let tables = [
            ("ids", view.ids.len(), v.tasks),
            ("labels", view.labels.len(), self.labels),
            ("far", view.waiting.len(), waiting),
            ("open", view.open.len(), open),
            ("finished", view.finished.len(), finished),
            ("history", view.history.len(), v.history),
            ("marks-by-time", view.marks_by_time.len(), v.marks),
            ("past-ids", view.archive_ids.len(), v.archived),
        ];
        let mut has_extra = false;
        for (name, length, expected) in tables {
            let length = length.map_err(read_error)?;
            has_extra |= length > expected;
            if length != expected {
                self.add_finding(format!("`{name}` has {length} rows, expected {expected}"));
            }
        }
        Ok(has_extra)
    }

    /// Scans the indexes and reports every entry that has no matching record.
    fn find_orphans(&mut self, view: &ReadView) -> StoreResult<()> {
        let record = |seq: u64| -> StoreResult<Option<Record>> {
            let row = view.tasks.get(seq).map_err(read_error)?;
            // Treat an undecodable task record as missing. An earlier check has already reported
            // it.
            Ok(row.and_then(|row| decode_checked::<Record>("", row.value()).ok()))
        };
        let index_entry = |seq: u64| Ok(record(seq)?.map(|record| IndexEntry::of(&record.task)));
        for row in view.ids.iter().map_err(read_error)? {
            let (key, seq) = row.map_err(read_error)?;
            let found = record(seq.value())?.map(|record| encode_key(&record.task.key));
            if found.as_deref() != Some(key.value()) {
                let (key, seq) = (String::from_utf8_lossy(key.value()), seq.value());
                let key = key.replace('\0', "/");
                self.add_finding(format!(
                    "`ids` maps {key} to task {seq}, which does not exist"
                ));
            }
        }
        for row in view.labels.iter().map_err(read_error)? {
            let (index_key, seq) = row.map_err(read_error)?;
            let ((label, key), seq) = (index_key.value(), seq.value());
            let reason = match record(seq)? {
                Some(record) if encode_key(&record.task.key) != key => "which has a different id",
                Some(record) if !labels(&record.task.spec).contains(&LabelHash(label)) => {
                    "which does not have that label"
                }
                Some(_) => continue,
                None => "which does not exist",
            };
            let key = String::from_utf8_lossy(key).replace('\0', "/");
            self.add_finding(format!("`labels` maps {key} to task {seq}, {reason}"));
        }
        for row in view.waiting.iter().map_err(read_error)? {
            let (at, seq) = row.map_err(read_error)?.0.value();
            if !matches!(index_entry(seq)?, Some(IndexEntry::Waiting(due)) if due.0 == at) {
                self.add_finding(format!(
                    "`far` lists task {seq} at {at}, but the task is not waiting for that time"
                ));
            }
        }
        for row in view.open.iter().map_err(read_error)? {
            let seq = row.map_err(read_error)?.0.value();
            if index_entry(seq)? != Some(IndexEntry::Open) {
                self.add_finding(format!("`open` lists task {seq}, which is not open"));
            }
        }
        for row in view.finished.iter().map_err(read_error)? {
            let (class, at, seq) = row.map_err(read_error)?.0.value();
            let finished =
                |p| matches!(p, IndexEntry::Finished(c, t) if (c as u8, t.0) == (class, at));
            if !index_entry(seq)?.is_some_and(finished) {
                self.add_finding(format!(
                    "`finished` lists task {seq} at {at}, but the task did not finish at that time"
                ));
            }
        }
        for row in view.archive_ids.iter().map_err(read_error)? {
            let (index_key, at) = row.map_err(read_error)?;
            let ((key, seq), at) = (index_key.value(), at.value());
            let row = view.archive.get((at, seq)).map_err(read_error)?;
            let entry = row.and_then(|row| decode_archived(Time(at), Seq(seq), row.value()).ok());
            if entry.is_none_or(|(archived, _)| encode_key(&archived.task.key) != key) {
                let key = String::from_utf8_lossy(key).replace('\0', "/");
                self.add_finding(format!(
                    "`past-ids` maps {key} to archived task {seq}, which does not exist"
                ));
            }
        }
        for row in view.history.iter().map_err(read_error)? {
            let (seq, n) = row.map_err(read_error)?.0.value();
            if view.tasks.get(seq).map_err(read_error)?.is_none() {
                self.add_finding(format!(
                    "`history` has row {n} of task {seq}, which does not exist"
                ));
            }
        }
        Ok(())
    }

    /// Checks the hash and the counts in the checkpoint's metadata against the rows.
    fn check_totals(&mut self, meta: &CheckpointMeta) {
        if self.sum.0 != meta.hash {
            let (sum, hash) = (&self.sum.0, meta.hash);
            self.add_finding(format!(
                "the record hashes sum to {sum}, but the checkpoint has {hash}: a record was \
                 lost or changed"
            ));
        }
        let apps: BTreeSet<_> = self
            .counts
            .keys()
            .chain(meta.counts.keys())
            .cloned()
            .collect();
        for app in apps {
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
