//! Checks every tree against the others, without holding a read transaction between steps.
//!
//! Each record must have its index entries, and each index entry its record. Both rules hold in
//! every checkpoint, so each step may read the newest one. The counts and the state hash describe a
//! single checkpoint, and are compared only if none was written during the scrub.

use super::super::tables::Tables;
use super::schema::*;
use super::view::Format3View;
use crate::log::LogScrubStep;
use crate::model::{Seq, Time};
use crate::state::record::CompletionMark;
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::label_index::labels;
use crate::state::record::layer::IndexEntry;
use crate::state::record::schedule_index::{IndexedSchedule, failing_row, indexed_id};
use crate::state::store::StoreResult;
use crate::state::store::redb::integrity::{IntegrityChecker, archived_subject, task_subject};
use crate::state::store::redb::rows::{decode_key, encode_key};

/// A look-up in another tree counts as this many bytes, beside the blocks that it loads. That bounds
/// the scrub's CPU use when the blocks are cached.
const LOOKUP_BYTES: usize = 256;
/// The look-ups for a task with one label: spec, history, id, label and stage.
const LOOKUPS_PER_TASK: usize = 5;

pub struct Format3Scrub {
    /// The manifest's version when the scrub started.
    version: u64,
    /// The index in [`TreeId::ALL`] of the tree being checked, and the key to continue from.
    tree: usize,
    from: Vec<u8>,
}

impl Format3Scrub {
    pub fn new(view: &Format3View) -> Format3Scrub {
        Format3Scrub {
            version: view.manifest.version,
            tree: 0,
            from: Vec::new(),
        }
    }

    pub fn position(&self) -> String {
        match TreeId::ALL.get(self.tree) {
            Some(TreeId::Headers) => {
                format!("task {}", decode_seq(&self.from).map_or(0, |seq| seq.0))
            }
            Some(tree) => format!("table `{}`", tree.name()),
            None => "counts and hash".to_owned(),
        }
    }

    /// Checks about `bytes` more bytes in `view`.
    pub(in super::super) fn step(
        &mut self,
        view: &Format3View,
        checker: &mut IntegrityChecker,
        bytes: usize,
    ) -> StoreResult<LogScrubStep> {
        let Some(tree) = TreeId::ALL.get(self.tree).copied() else {
            if view.manifest.version == self.version {
                checker.check_totals(view.header());
            }
            return Ok(LogScrubStep {
                bytes: 0,
                done: true,
            });
        };
        let lookups = match tree {
            TreeId::Catalog => 0,
            TreeId::Headers | TreeId::Schedules => LOOKUPS_PER_TASK,
            _ => 1,
        };
        let mut checked = 0;
        let mut resume = None;
        let loaded_before = view.blocks.loaded_bytes();
        let loaded = || view.blocks.loaded_bytes() - loaded_before;
        view.tree(tree).scan(&self.from, None, |key, value| {
            if let Err(e) = (EntryCheck { view, checker }).check(tree, key, value) {
                checker.add_finding(e.0);
            }
            checked += key.len() + value.len() + lookups * LOOKUP_BYTES;
            resume = (checked + loaded() >= bytes).then(|| after(Some(key)));
            Ok(resume.is_none())
        })?;
        self.tree += usize::from(resume.is_none());
        self.from = resume.unwrap_or_default();
        Ok(LogScrubStep {
            bytes: (checked + loaded()) as u64,
            done: false,
        })
    }
}

struct EntryCheck<'a> {
    view: &'a Format3View,
    checker: &'a mut IntegrityChecker,
}

impl EntryCheck<'_> {
    fn check(&mut self, tree: TreeId, key: &[u8], value: &[u8]) -> StoreResult<()> {
        match tree {
            TreeId::Headers => self.check_task(decode_seq(key)?, value),
            TreeId::Marks => self.check_mark(key, value),
            TreeId::Schedules => self.check_schedule(key, value),
            TreeId::Archive => self.check_archived(key, value),
            TreeId::Catalog => {
                self.checker.check_catalog_row(key, value);
                Ok(())
            }
            index => {
                if let Some(subject) = self.orphan(index, key, value)? {
                    let name = index.name();
                    let finding = format!("`{name}` has an entry that does not match {subject}");
                    self.checker.add_finding(finding);
                }
                Ok(())
            }
        }
    }

    /// Reports a finding unless `tree` maps `key` to `expected`.
    fn require<T: bincode::Decode<()> + PartialEq>(
        &mut self,
        subject: impl Fn() -> String,
        (tree, key): (TreeId, &[u8]),
        expected: T,
    ) -> StoreResult<()> {
        if self.view.get(tree, key)? != Some(expected) {
            let subject = subject();
            let name = tree.name();
            let finding = format!("{subject}: missing or wrong entry in `{name}`");
            self.checker.add_finding(finding);
        }
        Ok(())
    }

    fn check_task(&mut self, seq: Seq, header: &[u8]) -> StoreResult<()> {
        self.checker.report.tasks += 1;
        let record = self.view.with_spec(seq, decode_value(header)?)?;
        let rows = self.view.rows(seq)?;
        self.checker
            .check_record(self.view.header(), &record, &rows);
        let subject = || task_subject(&record);
        let key = encode_key(&record.task.key);
        self.require(subject, (TreeId::Ids, &key), seq)?;
        for label in labels(&record.task.spec) {
            self.require(subject, (TreeId::Labels, &label_key(label, &key)), seq)?;
        }
        for (key, value) in record.flow_entries() {
            self.require(subject, (TreeId::Flows, &flow_key(key)), value)?;
        }
        let Some((tree, position)) = stage_position(IndexEntry::of(&record), seq) else {
            return Ok(());
        };
        let key = position_key(position);
        self.require(subject, (tree, stage_key(tree, &key)), ())
    }

    fn check_schedule(&mut self, key: &[u8], value: &[u8]) -> StoreResult<()> {
        self.checker.report.schedules += 1;
        let id = String::from_utf8_lossy(key);
        let schedule = decode_value(value)?;
        self.checker.check_schedule(&id, &schedule);
        let checkpoint = self.view.header().checkpoint.as_ref();
        if !checkpoint.is_some_and(|meta| meta.indexes_schedules()) {
            return Ok(());
        }
        let index = self.view.tree(TreeId::ScheduleIndex);
        for (key, expected) in IndexedSchedule::of(&schedule).rows(&id) {
            if index.get(&key, |value| Ok(value == expected))? != Some(true) {
                let finding = format!("schedule {id}: missing or wrong entry in `schedule-index`");
                self.checker.add_finding(finding);
            }
        }
        Ok(())
    }

    fn check_mark(&mut self, key: &[u8], value: &[u8]) -> StoreResult<()> {
        self.checker.report.marks += 1;
        let key = decode_key(key)?;
        let mark: CompletionMark = decode_value(value)?;
        self.checker.check_mark(&key, &mark);
        let by_time = mark_time_key(mark.at, &key);
        self.require(
            || format!("mark {key}"),
            (TreeId::MarksByTime, &by_time),
            (),
        )
    }

    fn check_archived(&mut self, key: &[u8], value: &[u8]) -> StoreResult<()> {
        self.checker.report.archived += 1;
        let entry: ArchiveEntry = decode_value(value)?;
        self.checker.check_archived(&entry, value.len());
        let subject = || archived_subject(&entry);
        let (at, seq) = decode_position(key)?;
        if self.header(seq)?.is_some() {
            let finding = format!("{}: also stored as a live task", subject());
            self.checker.add_finding(finding);
        }
        let id = archive_id_key(&entry.0.task.key, seq);
        self.require(subject, (TreeId::ArchiveIds, &id), at)
    }

    fn header(&self, seq: Seq) -> StoreResult<Option<RecordHeader>> {
        self.view.get(TreeId::Headers, &seq_key(seq))
    }

    /// Returns the name of what an entry of `index` refers to, if that is missing or different.
    fn orphan(&self, index: TreeId, key: &[u8], value: &[u8]) -> StoreResult<Option<String>> {
        let (seq, matches) = match index {
            TreeId::MarksByTime => {
                let (at, key) = split_number(key)?;
                let key = decode_key(key)?;
                let matches = self.view.mark(&key)?.is_some_and(|mark| mark.at.0 == at);
                return Ok((!matches).then(|| format!("mark {key}")));
            }
            TreeId::ScheduleIndex => {
                let id = indexed_id(key);
                let matches = self.view.schedule(id)?.is_some_and(|s| {
                    let mut rows = IndexedSchedule::of(&s).rows(id);
                    rows.extend(s.is_failing().then(|| failing_row(id)));
                    rows.iter().any(|(expected, _)| expected == key)
                });
                return Ok((!matches).then(|| format!("schedule {id}")));
            }
            TreeId::ArchiveIds => {
                let at: Time = decode_value(value)?;
                let seq: Seq = decode_last_seq(key)?;
                let position = position_key((at, seq));
                let entry: Option<ArchiveEntry> = self.view.get(TreeId::Archive, &position)?;
                let matches = entry.is_some_and(|e| archive_id_key(&e.0.task.key, seq) == key);
                return Ok((!matches).then(|| format!("archived task {}", seq.0)));
            }
            TreeId::Ids => {
                let seq = decode_value(value)?;
                let header = self.header(seq)?;
                (seq, header.is_some_and(|h| encode_key(&h.task.key) == key))
            }
            TreeId::Labels => {
                let seq = decode_value(value)?;
                let matches = self.view.record(seq)?.is_some_and(|record| {
                    let task_key = encode_key(&record.task.key);
                    let mut labels = labels(&record.task.spec).into_iter();
                    labels.any(|label| label_key(label, &task_key) == key)
                });
                (seq, matches)
            }
            TreeId::Waiting | TreeId::Open | TreeId::Finished | TreeId::Dead => {
                let seq = decode_last_seq(key)?;
                let record = self.view.record(seq)?;
                let listed = record.and_then(|record| stage_position(IndexEntry::of(&record), seq));
                let matches = listed.is_some_and(|(tree, position)| {
                    tree == index && stage_key(tree, &position_key(position)) == key
                });
                (seq, matches)
            }
            TreeId::Flows => {
                let seq = decode_last_seq(key)?;
                let matches = self.view.record(seq)?.is_some_and(|record| {
                    record
                        .flow_entries()
                        .any(|(entry, _)| flow_key(entry) == key)
                });
                (seq, matches)
            }
            // Specs and history rows, whose content is checked with their task.
            _ => {
                let seq = decode_seq(key)?;
                (seq, self.header(seq)?.is_some())
            }
        };
        Ok((!matches).then(|| format!("task {}", seq.0)))
    }
}
