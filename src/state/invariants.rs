//! Test-only check of the invariants that must hold after every log entry. Reads the whole state.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use super::record::label_index::{LabelHash, labels};
use super::record::schedule_hash::is_intact;
use super::record::schedule_index::failing_row;
use super::record::schedule_stats::ScheduleStats;
use super::table::worker_queues::WorkerQueues;
use crate::model::{Cause, Key, Seq, Ticket, Time};

/// Number of task keys that the invariant check reads at a time. It is tiny so that the scan
/// crosses batch boundaries, both in memory and in the store.
const SCAN_BATCH: usize = 2;

impl State {
    /// Panics if an invariant is violated.
    pub(super) fn audit(&self) {
        assert_eq!(
            self.table.hash(),
            self.table.recompute_hash(),
            "I-27: the incremental hash must equal the hash of all records"
        );
        let mut counts: BTreeMap<Arc<str>, [u64; 8]> = BTreeMap::new();
        let mut open: Vec<(Time, Seq)> = Vec::new();
        let mut queues = WorkerQueues::default();
        let mut unfinished = vec![Vec::new(); self.core.shards.len()];
        let mut last = None;
        let mut keys = Vec::new();
        // Include labels that were recently removed from tasks, to check that the index no longer
        // lists those tasks.
        let mut labelled: BTreeMap<LabelHash, Vec<(Key, Seq)>> = BTreeMap::new();
        for (label, _) in self.table.layers().flat_map(|layer| layer.labels.keys()) {
            labelled.entry(*label).or_default();
        }
        for (record, rows) in self.table.all() {
            assert!(record.is_intact(&rows), "I-28: {}", record.task.key);
            let stage = record.reported_stage(self.table.flows.watermark);
            let task = record.task;
            counts.entry(task.key.app.clone()).or_default()[stage as usize] += 1;
            keys.push((task.key.clone(), task.seq));
            for label in labels(&task.spec) {
                let tasks = labelled.entry(label).or_default();
                tasks.push((task.key.clone(), task.seq));
            }
            if !task.stage.is_final() {
                let shard = task.shard(self.shard_total());
                unfinished[usize::from(shard.0)].push(task.submitted);
            }
            if task.stage.is_open() {
                match Ticket::of(&task.spec) {
                    Some(ticket) => queues.insert(&task, &ticket),
                    None => open.push((task.at, task.seq)),
                }
            }
            assert!(
                !self.missed_trigger(&task),
                "I-9: {} is due at {:?}, but tasks are triggered until {:?}",
                task.key,
                task.at,
                self.core.triggered_until
            );
            assert_eq!(
                task.finished.is_some(),
                task.stage.is_final(),
                "{}: {task:?}",
                task.key
            );
            assert!(
                Some(task.seq) > last,
                "records must be unique and in creation order"
            );
            assert!(
                task.seq.0 < self.core.next_seq,
                "sequence numbers must not be reused"
            );
            last = Some(task.seq);
        }
        assert_eq!(self.core.progress.len(), unfinished.len());
        for (progress, submitted) in self.core.progress.iter().zip(&unfinished) {
            progress.audit(submitted);
        }
        open.sort_unstable();
        assert!(
            self.table.open().keys().eq(&open),
            "the index of open attempts"
        );
        queues.load_revoked(&self.memos);
        let positions = (self.table.queues.positions(), queues.positions());
        assert_eq!(self.table.queues.all(), queues.all(), "the queues");
        assert_eq!(positions.0, positions.1, "the index across all queues");
        self.audit_counts(&counts);
        self.table.audit_flows();
        self.audit_schedules();
        assert_eq!(self.inconsistencies(), [], "the consistency check");
        self.audit_keys(None, keys);
        for (label, keys) in labelled {
            self.audit_keys(Some(label), keys);
        }
    }

    fn audit_counts(&self, expected: &BTreeMap<Arc<str>, [u64; 8]>) {
        let mut listed = BTreeMap::new();
        let mut after = None;
        loop {
            let page = self.stats_by_app(after.as_deref(), SCAN_BATCH).unwrap();
            listed.extend(page.items);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(&listed, expected, "the counts by stage");
        for (stage, total) in self.total_stats().into_iter().enumerate() {
            assert_eq!(
                total,
                expected.values().map(|counts| counts[stage]).sum::<u64>()
            );
        }
    }

    fn audit_schedules(&self) {
        let mut stats = ScheduleStats::default();
        let mut index = BTreeMap::new();
        let mut failing = Vec::new();
        for s in self.all_schedules().unwrap() {
            let id = &s.id;
            assert!(is_intact(&s));
            stats.add(&s);
            index.extend(self.table.schedules.indexed(&s).rows(id));
            failing.extend(s.is_failing().then(|| failing_row(id)));
            let taken: u64 = s.totals.iter().sum::<u64>() + s.held.len() as u64;
            let by_version: u64 = s.versions.iter().map(|v| v.taken).sum();
            let has_all_versions = s.versions[0].number == 1;
            assert!(
                taken == by_version || !has_all_versions && taken > by_version,
                "I-25: {id}: {taken} outcomes of {by_version} occurrences"
            );
            assert_eq!(
                s.totals[0],
                s.queue.iter().filter(|q| q.cause == Cause::Planned).count() as u64
            );
            for run in &s.running {
                let stage = self.task_by_seq(run.seq).unwrap().map(|task| task.stage);
                assert!(
                    stage.is_none_or(|stage| !stage.is_final()),
                    "{id}: {stage:?}"
                );
            }
        }
        assert_eq!(self.schedule_stats(), &stats);
        let mut scanned = Vec::new();
        let mut after = None;
        loop {
            let page = (self.table).schedule_index((&[], &[]), after.as_deref(), SCAN_BATCH);
            let page = page.unwrap();
            scanned.extend(page.items);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        scanned.retain(|row| !(self.table.has_work_items && failing.contains(row)));
        assert_eq!(scanned, Vec::from_iter(index), "the schedule index");
    }

    /// Asserts that listing the keys of the tasks with `label`, or of all tasks if it is `None`,
    /// returns `expected`.
    fn audit_keys(&self, label: Option<LabelHash>, mut expected: Vec<(Key, Seq)>) {
        expected.sort_unstable();
        let mut scanned: Vec<(Key, Seq)> = Vec::new();
        let mut after = None;
        loop {
            let batch = self
                .table
                .keys_after(label, after.as_ref(), SCAN_BATCH)
                .unwrap();
            scanned.extend(batch.keys);
            after = batch.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(scanned, expected, "the index of keys with {label:?}");
    }
}
