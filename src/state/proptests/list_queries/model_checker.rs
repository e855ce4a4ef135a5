//! Applies each step to both the real state and the model, and compares the results.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::pagination::PagedScan;
use super::{Step, key, spec};
use crate::model::*;
use crate::state::proptests::pseudo_random;
use crate::state::{
    Checkpoint, MemoryStore, RedbStore, State, Store, StoreFormat, TaskFilter, tests, verify_store,
};

/// The model's view of a task.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ModelTask {
    pub(super) seq: u64,
    /// The hash of the content with which the task was first submitted.
    digest: Digest,
    stage: Stage,
    due: u64,
    labels: BTreeMap<String, String>,
    finished: u64,
}

impl ModelTask {
    pub(super) fn matches_filter(&self, key: &Key, filter: &TaskFilter) -> bool {
        filter.app.as_deref().is_none_or(|app| app == &*key.app)
            && (filter.among_apps.as_ref()).is_none_or(|apps| apps.contains(&*key.app))
            && filter.stage.is_none_or(|stage| stage == self.stage)
            && filter.due_from.is_none_or(|from| self.due >= from.0)
            && filter.due_to.is_none_or(|to| self.due < to.0)
            && (filter.labels.iter()).all(|(name, value)| self.labels.get(name) == Some(value))
    }

    pub(super) fn matches_task(&self, task: &Task) -> bool {
        (task.seq.0, task.digest, task.stage, task.due.0)
            == (self.seq, self.digest, self.stage, self.due)
            && Spec::decode(&task.spec).is_ok_and(|spec| spec.labels == self.labels)
    }
}

/// The store behind the state under test.
pub(super) enum StoreBackend {
    Memory(MemoryStore),
    Disk(tempfile::TempDir, StoreFormat),
}

impl StoreBackend {
    fn store(&self) -> Box<dyn Store> {
        match self {
            StoreBackend::Memory(store) => Box::new(store.clone()),
            StoreBackend::Disk(_, format) => Box::new(
                RedbStore::open(&self.path())
                    .unwrap()
                    .with_first_format(*format),
            ),
        }
    }

    fn path(&self) -> PathBuf {
        match self {
            StoreBackend::Memory(_) => PathBuf::new(),
            StoreBackend::Disk(dir, _) => dir.path().join("state.redb"),
        }
    }
}

/// The state under test and its reference model.
pub(super) struct ModelChecker {
    state: Option<State>,
    backend: StoreBackend,
    pub(super) model: BTreeMap<Key, ModelTask>,
    next_seq: u64,
    pub(super) now: u64,
    log: Vec<LogBatch>,
    in_flight: Option<Checkpoint>,
    pub(super) scan: Option<PagedScan>,
    /// How often each interesting case occurred.
    pub(super) coverage: BTreeMap<&'static str, u32>,
}

impl ModelChecker {
    pub(super) fn new(backend: StoreBackend, level: Level) -> ModelChecker {
        let mut checker = ModelChecker {
            state: Some(State::new(backend.store())),
            backend,
            model: BTreeMap::new(),
            next_seq: 1,
            now: 1_790_000_000_000,
            log: Vec::new(),
            in_flight: None,
            scan: None,
            coverage: BTreeMap::new(),
        };
        checker.apply(tests::assign_all(1, 1).into());
        checker.apply(Raise { level }.into());
        checker
    }

    pub(super) fn state(&mut self) -> &mut State {
        self.state.as_mut().unwrap()
    }

    pub(super) fn record_case(&mut self, case: &'static str) {
        *self.coverage.entry(case).or_default() += 1;
    }

    fn apply(&mut self, event: LogEvent) -> Outcome {
        let stamp = Time(self.now);
        let now = Time(self.now);
        let events = vec![event];
        let batch = LogBatch { stamp, now, events };
        self.log.push(batch.clone());
        let index = self.log.len() as u64;
        apply_batch(self.state(), index, batch).remove(0)
    }

    pub(super) fn run_step(&mut self, step: &Step) {
        match *step {
            Step::Submit {
                key: n,
                due,
                labels,
            } => self.submit(key(n), due, labels),
            Step::Change {
                key: n,
                due,
                labels,
            } => self.change(key(n), due, labels),
            Step::Cancel { key: n } => self.cancel(key(n)),
            Step::Done { key: n } => self.done(key(n)),
            Step::AdvanceClock { ms } => self.advance_clock(ms),
            Step::Purge { age, max } => self.purge(age, max),
            Step::Checkpoint => self.checkpoint(),
            Step::Evict { seed } => {
                if self.in_flight.is_none() {
                    let dropped = self.state().checkpoint_and_evict(|task| {
                        !pseudo_random(seed, 0, task.seq.0).is_multiple_of(3)
                    });
                    if dropped > 0 {
                        self.record_case("evicted");
                    }
                }
            }
            Step::Restart => self.restart(),
            Step::Page { ref filter, limit } => {
                self.page(filter, limit);
                self.check_full_scan(filter, limit);
            }
        }
        self.update_required();
    }

    fn submit(&mut self, key: Key, due: u64, labels: u8) {
        // Sometimes resubmit an existing task with its original content, to test idempotent
        // submits.
        let known = self.model.get(&key).cloned();
        let (when, spec) = match &known {
            Some(known) if labels.is_multiple_of(2) => {
                let labels = known.labels.clone();
                (When::At(Time(known.due)), Spec { labels, ..spec(0) })
            }
            _ => (When::At(Time(self.now + due)), spec(labels)),
        };
        if known.is_some() && self.only_on_disk(&key) {
            self.record_case("submit of a disk-only id");
        }
        let encoded = spec.encode();
        let digest = Spec::digest(&encoded, when);
        let outcome = self.apply(LogEvent::from(Submit {
            key: key.clone(),
            when,
            digest,
            spec: encoded,
            by: tests::by(),
        }));
        match known {
            None => {
                let known = ModelTask {
                    seq: self.next_seq,
                    digest,
                    stage: Stage::Scheduled,
                    due: when.resolve(Time(self.now)).0,
                    labels: spec.labels,
                    finished: 0,
                };
                self.next_seq += 1;
                self.model.insert(key.clone(), known);
                self.trigger();
                assert!(matches!(outcome, Outcome::Task { new: true, .. }));
                self.assert_outcome(&key, outcome);
            }
            Some(known) if known.digest == digest => {
                self.record_case("duplicate submit");
                assert!(matches!(outcome, Outcome::Task { new: false, .. }));
                self.assert_outcome(&key, outcome);
            }
            Some(known) => {
                let stage = known.stage;
                let refusal = if stage.is_final() && self.state().level() >= Level::DEFAULTS {
                    Refusal::Ended { stage }
                } else {
                    Refusal::Content
                };
                assert_eq!(outcome, Outcome::Refused(refusal));
            }
        }
    }

    fn change(&mut self, key: Key, due: Option<u64>, labels: Option<u8>) {
        let due = due.map(|due| self.now + due);
        if self.only_on_disk(&key) {
            self.record_case("change of a disk-only task");
        }
        let outcome = self.apply(LogEvent::from(ChangeTask {
            when: due.map(|due| When::At(Time(due))),
            spec: labels.map(|labels| spec(labels).encode()),
            key: key.clone(),
            ..tests::change("any")
        }));
        if !self.check_rejection(&key, &outcome, |stage| stage == Stage::Scheduled) {
            let known = self.model.get_mut(&key).unwrap();
            known.due = due.unwrap_or(known.due);
            if let Some(labels) = labels {
                known.labels = spec(labels).labels;
            }
            self.trigger();
            self.assert_outcome(&key, outcome);
        }
    }

    fn cancel(&mut self, key: Key) {
        if self.only_on_disk(&key) {
            self.record_case("cancel of a disk-only task");
        }
        let outcome = self.apply(LogEvent::from(Cancel {
            key: key.clone(),
            ..tests::cancel("any")
        }));
        let is_allowed = |stage| matches!(stage, Stage::Scheduled | Stage::Cancelled);
        if !self.check_rejection(&key, &outcome, is_allowed) {
            self.end(&key, Stage::Cancelled);
            self.assert_outcome(&key, outcome);
        }
    }

    fn done(&mut self, key: Key) {
        let outcome = self.apply(LogEvent::from(Complete {
            key: key.clone(),
            ..tests::complete("any")
        }));
        let is_allowed = |stage| !matches!(stage, Stage::Cancelled | Stage::Triggered);
        if !self.check_rejection(&key, &outcome, is_allowed) {
            self.end(&key, Stage::Done);
            self.assert_outcome(&key, outcome);
        }
    }

    fn end(&mut self, key: &Key, stage: Stage) {
        let now = self.now;
        let known = self.model.get_mut(key).unwrap();
        if known.stage != stage {
            known.stage = stage;
            known.finished = now;
        }
    }

    /// Returns whether the model rejects a command because the task is unknown or in the wrong
    /// stage. Asserts that the state rejected it for the same reason.
    fn check_rejection(
        &self,
        key: &Key,
        outcome: &Outcome,
        is_allowed: impl Fn(Stage) -> bool,
    ) -> bool {
        let stage = self.model.get(key).map(|known| known.stage);
        let reason = match (stage, outcome) {
            (None, _) => Outcome::Refused(Refusal::Unknown),
            (Some(stage), _) if is_allowed(stage) => return false,
            // This rejection is expected: the task has a pending attempt, which its owner node
            // would have to withdraw first.
            (Some(Stage::Triggered), Outcome::Refused(Refusal::Withdraw { .. })) => return true,
            (Some(stage), _) => Outcome::Refused(Refusal::Stage { stage }),
        };
        assert_eq!(*outcome, reason);
        true
    }

    fn assert_outcome(&self, key: &Key, outcome: Outcome) {
        let task = tests::expect_task(outcome);
        let known = &self.model[key];
        assert!(known.matches_task(&task), "{known:?} is shown as {task:?}");
    }

    fn advance_clock(&mut self, ms: u64) {
        self.now += ms;
        let now = self.now;
        loop {
            let trigger = tests::planned_trigger(self.state(), now, 4);
            if self.apply(trigger) == tests::counted(0, false) {
                break;
            }
        }
        self.trigger();
    }

    fn trigger(&mut self) {
        for known in self.model.values_mut() {
            if known.stage == Stage::Scheduled && known.due <= self.now {
                known.stage = Stage::Triggered;
            }
        }
    }

    /// Purges up to `max` finished tasks, oldest first.
    fn purge(&mut self, age: u64, max: u32) {
        let until = self.now.saturating_sub(age);
        let ended = self.model.iter().filter(|(_, known)| {
            matches!(known.stage, Stage::Done | Stage::Cancelled) && known.finished <= until
        });
        let mut ended: Vec<_> = ended
            .map(|(key, known)| (known.finished, known.seq, key.clone()))
            .collect();
        ended.sort_unstable();
        let more = ended.len() > max as usize;
        ended.truncate(max as usize);
        let outcome = self.apply(tests::retire(until, 0, max).into());
        assert_eq!(outcome, tests::counted(ended.len() as u32, more));
        if !ended.is_empty() {
            self.record_case("purged");
        }
        for (_, _, key) in ended {
            self.model.remove(&key);
        }
    }

    fn checkpoint(&mut self) {
        match self.in_flight.take() {
            Some(checkpoint) => {
                checkpoint.write().unwrap();
                drop(self.state().end_checkpoint().unwrap());
                self.record_case("checkpoint");
            }
            None => self.in_flight = self.state().begin_checkpoint(Vec::new()),
        }
    }

    pub(super) fn restart(&mut self) {
        self.in_flight = None;
        self.state = None;
        if let StoreBackend::Disk(..) = self.backend {
            let checked = verify_store(&self.backend.path()).unwrap();
            assert_eq!(checked.findings, [""; 0]);
        }
        let (mut state, _) = State::open(self.backend.store()).unwrap();
        let applied = state.applied() as usize;
        for (n, batch) in self.log.iter().enumerate().skip(applied) {
            apply_batch(&mut state, n as u64 + 1, batch.clone());
        }
        if applied > 0 {
            self.record_case("restart");
        }
        self.state = Some(state);
    }

    /// Returns whether a task exists but is not in memory, so that a look-up must read the store.
    fn only_on_disk(&mut self, key: &Key) -> bool {
        use crate::state::table::TableLookup;
        let known = self.model.contains_key(key);
        known && matches!(self.state().table.lookup_key(key), TableLookup::NotCached)
    }

    /// Asserts that a look-up of every key matches the model.
    pub(super) fn assert_matches_model(&mut self) {
        for n in 0..30 {
            let key = key(n);
            let task = self.state().task(&key).unwrap();
            match (self.model.get(&key), task) {
                (Some(known), Some(task)) => {
                    assert!(known.matches_task(&task), "{known:?}: {task:?}")
                }
                (None, None) => {}
                (known, task) => panic!("{known:?}: {task:?}"),
            }
        }
        self.state().audit();
    }
}

fn apply_batch(state: &mut State, index: u64, batch: LogBatch) -> Vec<Outcome> {
    state.prepare(&batch).unwrap();
    state.apply(index, batch, &mut Vec::new())
}
