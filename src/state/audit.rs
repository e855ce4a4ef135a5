//! What must hold after every entry, whatever was folded. Tests call it; it reads everything.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use super::records::label::{Label, labels};
use super::records::schedule::{is_intact, own_hash};
use super::table::queues::Queues;
use crate::model::{Cause, Key, Seq, Ticket, Time};

/// Lists are walked in such pieces, so that every layer and the store are cut short.
const PIECE: usize = 2;

impl State {
    /// Panics with the invariant that does not hold.
    pub(super) fn audit(&self) {
        assert_eq!(
            self.table.hash(),
            self.table.recomputed(),
            "I-27: the running hash is the hash of the records"
        );
        let mut counts: BTreeMap<Arc<str>, [u64; 8]> = BTreeMap::new();
        let mut open: Vec<(Time, Seq)> = Vec::new();
        let mut queues = Queues::default();
        let mut unfinished = vec![Vec::new(); self.core.shards.len()];
        let mut last = None;
        let mut keys = Vec::new();
        // Labels that were lost since the last checkpoints too: nobody may have them now.
        let mut labelled: BTreeMap<Label, Vec<(Key, Seq)>> = BTreeMap::new();
        for (label, _) in self.table.layers().flat_map(|layer| layer.labels.keys()) {
            labelled.entry(*label).or_default();
        }
        for (record, rows) in self.table.all() {
            assert!(record.is_intact(&rows), "I-28: {}", record.task.key);
            let task = record.task;
            counts.entry(task.key.app.clone()).or_default()[task.stage as usize] += 1;
            keys.push((task.key.clone(), task.seq));
            for label in labels(&task.spec) {
                let of = labelled.entry(label).or_default();
                of.push((task.key.clone(), task.seq));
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
                !task.stage.is_waiting() || task.at > self.core.hand,
                "I-9: {} waits for {:?}, but the hand is at {:?}",
                task.key,
                task.at,
                self.core.hand
            );
            assert_eq!(
                task.finished.is_some(),
                task.stage.is_final(),
                "{}: {task:?}",
                task.key
            );
            assert!(
                Some(task.seq) > last,
                "records come once, in order of creation"
            );
            assert!(
                task.seq.0 < self.core.next_seq,
                "numbers are never given twice"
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
        let places = (self.table.queues.places(), queues.places());
        assert_eq!(self.table.queues.all(), queues.all(), "the queues");
        assert_eq!(places.0, places.1, "what is in any queue");
        assert_eq!(self.table.counts(), &counts, "the counts by stage");
        self.audit_schedules();
        assert_eq!(self.misfits(), [], "the consistency check");
        self.audit_keys(None, keys);
        for (label, keys) in labelled {
            self.audit_keys(Some(label), keys);
        }
    }

    fn audit_schedules(&self) {
        let all = &self.table.schedules;
        let mut runs = BTreeMap::new();
        for (id, (hash, s)) in &all.all {
            assert_eq!((id, *hash), (&s.id, own_hash(s)), "the hash of {id}");
            assert!(is_intact(s));
            runs.extend(s.running.iter().map(|run| (run.seq, id.clone())));
            let taken: u64 = s.totals.iter().sum::<u64>() + s.held.len() as u64;
            let by_version: u64 = s.versions.iter().map(|v| v.taken).sum();
            let whole = s.versions[0].number == 1;
            assert!(
                taken == by_version || !whole && taken > by_version,
                "I-25: {id}: {taken} outcomes of {by_version} occurrences"
            );
            assert_eq!(
                s.totals[0],
                s.queue.iter().filter(|q| q.cause == Cause::Planned).count() as u64
            );
            for run in &s.running {
                let stage = self.table.task(run.seq).map(|task| task.stage);
                assert!(
                    stage.is_none_or(|stage| !stage.is_final()),
                    "{id}: {stage:?}"
                );
            }
        }
        assert_eq!(all.runs, runs, "the index of runs");
        assert_eq!(
            all.bytes,
            self.table.all_schedules().map(|s| s.bytes()).sum::<usize>()
        );
    }

    /// A walk over the keys with a label, or over all, gives these.
    fn audit_keys(&self, label: Option<Label>, mut expected: Vec<(Key, Seq)>) {
        expected.sort_unstable();
        let mut walked: Vec<(Key, Seq)> = Vec::new();
        let mut after = None;
        loop {
            let piece = self.table.keys_after(label, after.as_ref(), PIECE).unwrap();
            walked.extend(piece.keys);
            after = piece.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(walked, expected, "the index of keys with {label:?}");
    }
}
