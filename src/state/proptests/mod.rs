//! Property tests over random logs: replicas agree, snapshots lose nothing, and no task is early,
//! lost, duplicated or revived.
//!
//! [`script_to_log::LogBuilder`] turns a random script into a log. Like the executor, it reads
//! sequence numbers and fencing tokens from its own state. [`black_box_checker::InvariantChecker`]
//! checks every entry as it is applied. The log is then replayed in other ways, which must give the
//! same result.

mod checker;
mod coverage;
mod disk_faults;
mod generators;
mod list_queries;
mod preload;
mod schedules;
mod script;
mod store_rewrite;

use proptest::prelude::*;
use proptest::strategy::ValueTree;

use super::{Checkpoint, MemoryStore, RedbStore, State, StateHash, StoreFormat, TriggerLimits};
use crate::capacity::Sizing;
use crate::model::{Change, LogBatch, Outcome, Time};
use generators::ScriptStep;
use script::LogBuilder;

/// The observable output of the state machine, one element per log entry.
#[derive(Default, PartialEq, Debug)]
struct Trace {
    outcomes: Vec<Vec<Outcome>>,
    changes: Vec<Vec<Change>>,
    hashes: Vec<StateHash>,
}

impl Trace {
    /// Describes the first entry at which two traces differ.
    fn first_difference(&self, other: &Trace, log: &[Vec<u8>]) -> Option<String> {
        let first = log.len() - self.hashes.len();
        (0..self.hashes.len()).find_map(|n| {
            let one = (&self.outcomes[n], &self.changes[n], self.hashes[n]);
            let two = (&other.outcomes[n], &other.changes[n], other.hashes[n]);
            let batch = LogBatch::decode(&log[first + n]).unwrap();
            (one != two).then(|| format!("entry {}: {batch:?}\n{one:?}\n{two:?}", first + n + 1))
        })
    }
}

/// Decodes and applies the rest of `log`, calling `between` before every entry.
fn replay(state: &mut State, log: &[Vec<u8>], mut between: impl FnMut(&mut State, u64)) -> Trace {
    let mut trace = Trace::default();
    let first = state.applied() as usize;
    for (n, bytes) in log.iter().enumerate().skip(first) {
        let index = n as u64 + 1;
        between(state, index);
        let batch = LogBatch::decode(bytes).unwrap();
        state.prepare(&batch).unwrap();
        let mut changes = Vec::new();
        trace.outcomes.push(state.apply(index, batch, &mut changes));
        trace.changes.push(changes);
        trace.hashes.push(state.hash());
        state.audit();
    }
    trace
}

fn empty() -> State {
    State::new(Box::new(MemoryStore::default()))
}

fn snapshot(state: &State) -> Vec<u8> {
    state.snapshot_now(b"here")
}

fn restored(bytes: &[u8]) -> State {
    let (state, attachment) =
        State::restore(&mut &bytes[..], Box::new(MemoryStore::default())).unwrap();
    assert_eq!(attachment, b"here");
    state
}

/// Returns a pseudo-random number that depends only on the arguments.
fn pseudo_random(seed: u64, a: u64, b: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&(a ^ b.rotate_left(32)).to_le_bytes(), seed)
}

/// Loads a random number of upcoming tasks into the in-memory timer queue, which must not affect
/// the results. Does so either by explicit prefetching or by checking for due tasks, as a leader
/// does.
fn advance_horizon(state: &mut State, seed: u64, index: u64) {
    const REACH_MS: u64 = 300_000;
    let until = Time(
        state.triggered_until().max(state.stamp()).0 + pseudo_random(seed, index, 1) % REACH_MS,
    );
    match pseudo_random(seed, index, 2) % 4 {
        0 => drop(state.load_ahead(until, usize::MAX).unwrap()),
        1 if state.has_flows() => {
            let now = until;
            let max = 3;
            drop(
                state
                    .plan_trigger(TriggerLimits {
                        now,
                        max,
                        throttled: false,
                    })
                    .unwrap(),
            );
        }
        1 => drop(state.has_due(until, state.stamp()).unwrap()),
        _ => {}
    }
}

/// Returns a hook that randomly evicts records from memory, starts checkpoints, finishes them some
/// entries later, and prefetches upcoming tasks.
fn random_evictions(seed: u64) -> impl FnMut(&mut State, u64) {
    let mut in_flight: Option<Checkpoint> = None;
    move |state, index| {
        advance_horizon(state, seed, index);
        evict_or_checkpoint(state, seed, index, &mut in_flight);
    }
}

fn evict_or_checkpoint(
    state: &mut State,
    seed: u64,
    index: u64,
    in_flight: &mut Option<Checkpoint>,
) {
    match (pseudo_random(seed, index, 0) % 6, in_flight.take()) {
        (0 | 1, None) => {
            state.checkpoint_and_evict(|task| {
                !pseudo_random(seed, index, task.seq.0).is_multiple_of(3)
            });
        }
        (2 | 3, None) => *in_flight = state.begin_checkpoint(b"cooled".to_vec()),
        (0..=2, Some(checkpoint)) => {
            checkpoint.write().unwrap();
            state.end_checkpoint().unwrap();
        }
        (_, left) => *in_flight = left,
    }
}

fn steps() -> impl Strategy<Value = Vec<ScriptStep>> {
    prop::collection::vec(generators::step(), 1..160)
}

/// Returns scripts that start below feature level 10 and reach it on the way.
fn flow_steps() -> impl Strategy<Value = Vec<ScriptStep>> {
    prop::collection::vec(generators::flow_step(), 1..160)
}

/// Returns scripts that start at the newest feature level.
fn catalog_steps() -> impl Strategy<Value = Vec<ScriptStep>> {
    let raise = ScriptStep {
        action: generators::ScriptAction::Policy { kind: 12 },
        clock_delta: 0,
        batch_with_next: false,
    };
    flow_steps().prop_map(move |steps| [vec![raise.clone(); 2], steps].concat())
}

fn any_steps() -> impl Strategy<Value = Vec<ScriptStep>> {
    prop_oneof![steps(), flow_steps(), catalog_steps()]
}

proptest! {
    #![proptest_config(crate::test_config::cases(72))]

    /// Whatever happened before, the leader's plans let every task finish: no flow misses a wakeup.
    #[test]
    fn flows_drain_after_any_history(steps in prop_oneof![flow_steps(), catalog_steps()], seed: u64) {
        let _sizing = Sizing::Random(seed).enter();
        let mut writer = LogBuilder::new();
        let mut in_flight = None;
        for (index, step) in (0..).zip(&steps) {
            writer.run_step(step);
            evict_or_checkpoint(&mut writer.state, seed, index, &mut in_flight);
        }
        writer.commit_entry();
        if writer.state.has_flows() {
            writer.drain();
        }
    }

    /// Checks the state machine's invariants and task counts after every entry of a random log
    /// (I-7, I-10, I-13, I-14, I-15, I-18 and I-19 in docs/internals/testing.md).
    #[test]
    fn invariants_hold_after_every_entry(steps in steps()) {
        let mut writer = LogBuilder::new();
        steps.iter().for_each(|step| writer.run_step(step));
        writer.commit_entry();
    }

    /// The state depends only on the log, not on which records happen to be in memory (invariant
    /// I-27 in docs/internals/testing.md).
    #[test]
    fn replicas_agree_despite_different_evictions(steps in any_steps(), seeds in any::<[u64; 2]>()) {
        let _sizing = Sizing::Random(seeds[0]).enter();
        let log = script::log(&steps);
        let mut reference = empty();
        let expected = replay(&mut reference, &log, |_, _| {});
        for seed in seeds {
            let mut other = empty();
            let trace = replay(&mut other, &log, random_evictions(seed));
            prop_assert_eq!(trace.first_difference(&expected, &log), None);
            prop_assert!(snapshot(&other) == snapshot(&reference), "byte for byte");
        }
    }

    /// Restoring a snapshot and applying the rest of the log gives the same state hashes as
    /// replaying the whole log (invariants I-5 and I-27 in docs/internals/testing.md).
    #[test]
    fn snapshot_plus_log_tail_equals_replay(steps in any_steps(), cut in any::<prop::sample::Index>(), seed: u64) {
        let _sizing = Sizing::Random(seed).enter();
        let log = script::log(&steps);
        let cut = cut.index(log.len() + 1);
        let mut reference = empty();
        replay(&mut reference, &log[..cut], |_, _| {});
        let mut other = empty();
        replay(&mut other, &log[..cut], random_evictions(seed));
        let bytes = snapshot(&other);
        prop_assert!(bytes == snapshot(&reference), "byte for byte");

        let mut late = restored(&bytes);
        prop_assert_eq!(late.hash(), reference.hash());
        // Compare the archived histories of purged tasks key by key. The state hash does not cover
        // them, and comparing two snapshots would miss a history that both omit.
        for key in generators::keys() {
            let actual = late.histories(&key);
            let expected = reference.histories(&key);
            prop_assert_eq!(actual.unwrap(), expected.unwrap(), "I-5: the history of {}", key);
        }
        prop_assert!(snapshot(&late) == bytes, "byte for byte");
        let expected = replay(&mut reference, &log, |_, _| {});
        prop_assert_eq!(replay(&mut late, &log, random_evictions(seed)).first_difference(&expected, &log), None);
        prop_assert!(snapshot(&late) == snapshot(&reference), "byte for byte");
    }
}

proptest! {
    #![proptest_config(crate::test_config::cases(24))]

    /// Closing and reopening the store at any point, then applying the rest of the log, gives the
    /// same result as replaying the whole log (invariants I-5, I-9 and I-27 in
    /// docs/internals/testing.md).
    #[test]
    fn reopened_store_plus_log_tail_equals_replay(
        steps in any_steps(),
        cuts in any::<[prop::sample::Index; 3]>(),
        format in prop::sample::select(&StoreFormat::ALL[..]),
        seed: u64,
    ) {
        let _sizing = Sizing::Random(seed).enter();
        let log = script::log(&steps);
        let mut reference = empty();
        let expected = replay(&mut reference, &log, |_, _| {});
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            let store = RedbStore::open(&dir.path().join("state.redb")).unwrap();
            State::open(Box::new(store.with_first_format(format))).unwrap().0
        };
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(log.len() + 1)).collect();
        cuts.sort_unstable();
        for cut in cuts {
            // Simulate a restart: reopen the store, which loses every log entry applied after the
            // last checkpoint.
            let mut state = open();
            state.audit();
            let end = cut.max(state.applied() as usize);
            replay(&mut state, &log[..end], random_evictions(seed));
        }
        let mut last = open();
        let first = last.applied() as usize;
        let trace = replay(&mut last, &log, random_evictions(seed));
        prop_assert_eq!(&trace.hashes[..], &expected.hashes[first..]);
        prop_assert_eq!(&trace.outcomes[..], &expected.outcomes[first..]);
        prop_assert!(snapshot(&last) == snapshot(&reference), "byte for byte");
    }
}

/// Checks that the randomly generated inputs reach every task stage, event kind and outcome.
/// Otherwise the property tests could pass without testing anything.
#[test]
fn scripts_cover_all_stages_events_and_outcomes() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::deterministic();
    let mut seen = coverage::Coverage::default();
    for n in 0..150 {
        let strategy = match n {
            ..120 => steps().boxed(),
            120..140 => flow_steps().boxed(),
            _ => catalog_steps().boxed(),
        };
        let steps = strategy.new_tree(&mut runner).unwrap().current();
        let mut writer = LogBuilder::new();
        steps.iter().for_each(|step| writer.run_step(step));
        writer.commit_entry();
        seen.add(&writer);
    }
    seen.assert_complete();
}

/// Returns a fixed log with many kinds of events.
pub(crate) fn sample_log() -> Vec<Vec<u8>> {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let trees = (0..8).map(|_| steps().new_tree(&mut runner).unwrap());
    let logs = trees.map(|tree| script::log(&tree.current()));
    logs.max_by_key(Vec::len).unwrap()
}
