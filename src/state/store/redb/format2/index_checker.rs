//! Checks the rows of format 2 against its indexes.
//!
//! Each record is looked up in the indexes, and comparing table sizes reveals extra entries. Only
//! then are the indexes scanned, to identify those entries.

use redb::{ReadableTable, ReadableTableMetadata};

use super::super::errors::read_error;
use super::super::tables::Tables;
use super::view::{Format2View, decode_archived, decode_task};
use crate::model::{Schedule, Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::label_index::{LabelHash, labels};
use crate::state::record::layer::IndexEntry;
use crate::state::record::task::TaskRecord;
use crate::state::store::StoreResult;
use crate::state::store::redb::integrity::{IntegrityChecker, archived_subject, task_subject};
use crate::state::store::redb::rows::*;

/// Checking one history row counts as reading this many bytes, to pace the scrub.
const ROW_BYTES: usize = 128;

/// The index sizes that the records checked so far imply.
#[derive(Default)]
pub(super) struct ExpectedSizes {
    /// The waiting, open and finished indexes.
    stages: [u64; 3],
    labels: u64,
    flows: u64,
}

pub(super) struct IndexChecker<'a> {
    pub(super) checker: &'a mut IntegrityChecker,
    pub(super) expected: &'a mut ExpectedSizes,
}

impl IndexChecker<'_> {
    fn add_finding(&mut self, finding: String) {
        self.checker.add_finding(finding);
    }

    pub(super) fn check_task(
        &mut self,
        view: &Format2View,
        seq: Seq,
        value: &[u8],
    ) -> StoreResult<usize> {
        self.checker.report.tasks += 1;
        match decode_task(seq, value) {
            Ok(record) => self.check_record(view, seq, &record),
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
        view: &Format2View,
        seq: Seq,
        record: &TaskRecord,
    ) -> StoreResult<usize> {
        let task = &record.task;
        let subject = task_subject(record);
        let mut read = 0;
        match view.rows(seq) {
            Ok(rows) => {
                read = rows.len() * ROW_BYTES;
                self.checker.check_record(view.header(), record, &rows);
            }
            Err(e) => self.add_finding(format!("{subject}: {}", e.0)),
        }
        let key = encode_key(&task.key);
        let id = view.ids.get(&*key).map_err(read_error)?;
        if id.map(|id| id.value()) != Some(seq.0) {
            self.add_finding(format!("{subject}: missing or wrong entry in `ids`"));
        }
        for label in labels(&task.spec) {
            self.expected.labels += 1;
            let row = view.labels.get((label.0, &*key)).map_err(read_error)?;
            if row.map(|row| row.value()) != Some(seq.0) {
                self.add_finding(format!("{subject}: missing or wrong entry in `labels`"));
            }
        }
        for ((flow, position), value) in record.flow_entries() {
            self.expected.flows += 1;
            if view.flow_entries(flow, position, position.0, 1)? != [(position, value)] {
                self.add_finding(format!("{subject}: missing or wrong entry in `flows`"));
            }
        }
        let (n, name, indexed) = match IndexEntry::of(record) {
            IndexEntry::InFlow(_) => return Ok(read),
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
        self.expected.stages[n] += 1;
        if !indexed {
            self.add_finding(format!("{subject}: missing or wrong entry in `{name}`"));
        }
        Ok(read)
    }

    pub(super) fn check_mark(
        &mut self,
        view: &Format2View,
        key: &[u8],
        value: &[u8],
    ) -> StoreResult<()> {
        self.checker.report.marks += 1;
        let read = decode_key(key)
            .and_then(|named| Ok((named, decode_checked::<CompletionMark>("a mark", value)?)));
        let (named, mark) = match read {
            Ok(read) => read,
            Err(e) => {
                self.add_finding(e.0);
                return Ok(());
            }
        };
        self.checker.check_mark(&named, &mark);
        let by_time = view.marks_by_time.get((mark.at.0, key));
        if by_time.map_err(read_error)?.is_none() {
            self.add_finding(format!("mark {named}: missing entry in `marks-by-time`"));
        }
        Ok(())
    }

    pub(super) fn check_schedule(&mut self, id: &str, value: &[u8]) {
        self.checker.report.schedules += 1;
        match decode_checked::<Schedule>(&format!("schedule {id}"), value) {
            Ok(schedule) => self.checker.check_schedule(id, &schedule),
            Err(e) => self.add_finding(e.0),
        }
    }

    /// Checks an archived task and its index entry.
    pub(super) fn check_archived(
        &mut self,
        view: &Format2View,
        position: (u64, u64),
        value: &[u8],
    ) -> StoreResult<()> {
        let (at, seq) = position;
        self.checker.report.archived += 1;
        let entry = match decode_archived(Time(at), Seq(seq), value) {
            Ok(read) => read,
            Err(e) => {
                self.add_finding(e.0);
                return Ok(());
            }
        };
        self.checker.check_archived(&entry, value.len());
        let subject = archived_subject(&entry);
        let key = encode_key(&entry.0.task.key);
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
    pub(super) fn finish(&mut self, view: &Format2View) -> StoreResult<()> {
        if self.check_table_sizes(view)? {
            self.find_orphans(view)?;
        }
        self.checker.check_totals(view.header());
        Ok(())
    }

    /// Compares each table's row count with the count expected from the records scanned. Returns
    /// whether any table has extra rows.
    fn check_table_sizes(&mut self, view: &Format2View) -> StoreResult<bool> {
        let v = &self.checker.report;
        let [waiting, open, finished] = self.expected.stages;
        let tables = [
            ("ids", view.ids.len(), v.tasks),
            ("labels", view.labels.len(), self.expected.labels),
            ("far", view.waiting.len(), waiting),
            (
                "flows",
                view.flows.as_ref().map_or(Ok(0), |flows| flows.len()),
                self.expected.flows,
            ),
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
    fn find_orphans(&mut self, view: &Format2View) -> StoreResult<()> {
        let record = |seq: u64| -> StoreResult<Option<TaskRecord>> {
            let row = view.tasks.get(seq).map_err(read_error)?;
            // Treat an undecodable task record as missing. An earlier check has already reported
            // it.
            Ok(row.and_then(|row| decode_checked::<TaskRecord>("", row.value()).ok()))
        };
        let index_entry = |seq: u64| Ok(record(seq)?.map(|record| IndexEntry::of(&record)));
        for row in view.ids.iter().map_err(read_error)? {
            let (key, seq) = row.map_err(read_error)?;
            let found = record(seq.value())?.map(|record| encode_key(&record.task.key));
            if found.as_deref() != Some(key.value()) {
                let key = String::from_utf8_lossy(key.value());
                let seq = seq.value();
                let key = key.replace('\0', "/");
                self.add_finding(format!(
                    "`ids` maps {key} to task {seq}, which does not exist"
                ));
            }
        }
        for row in view.labels.iter().map_err(read_error)? {
            let (index_key, seq) = row.map_err(read_error)?;
            let (label, key) = index_key.value();
            let seq = seq.value();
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
            let (key, seq) = index_key.value();
            let at = at.value();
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
}
