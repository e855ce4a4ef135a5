//! A store rewrite preserves the state, however its steps interleave with entries and checkpoints,
//! and a failure of the copy does not affect the store.

use proptest::prelude::*;

use super::{any_steps, pseudo_random, replay, script, snapshot};
use crate::log::sim_disk::SimDisk;
use crate::state::tests::Fixture;
use crate::state::{Checkpoint, RedbStore, RewriteProgress, State, StoreFormat, StoreRewrite};

fn open(disk: &SimDisk, format: StoreFormat) -> RedbStore {
    let store = RedbStore::with_backend(disk.clone()).unwrap();
    store.with_first_format(format)
}

/// Checks the store that a power cut leaves on `disk` against a replay of `log`.
fn assert_recovers(disk: &SimDisk, format: StoreFormat, log: &[Vec<u8>], applied: u64) {
    let store = open(&disk.after_power_loss(applied), format);
    assert_eq!(store.verify().findings, [""; 0]);
    let state = State::open(Box::new(store)).unwrap().0;
    assert_eq!(state.store_format(), Some(format));
    assert_eq!(state.applied(), applied);
    let mut reference = super::empty();
    replay(&mut reference, &log[..applied as usize], |_, _| {});
    assert!(snapshot(&state) == snapshot(&reference), "byte for byte");
}

/// A node that applies a log, and rewrites its store into `copy`.
struct Node {
    state: State,
    rewrite: StoreRewrite,
    checkpoint: Option<(Checkpoint, bool)>,
    /// The index of the last checkpoint written.
    durable: u64,
    disk: SimDisk,
    copy: SimDisk,
}

impl Node {
    /// Applies `log`, writes a checkpoint in format `from`, and begins a rewrite.
    fn begin(from: StoreFormat, log: &[Vec<u8>]) -> Node {
        let disk = SimDisk::new();
        let copy = SimDisk::new();
        let mut state = State::new(Box::new(open(&disk, from)));
        replay(&mut state, log, |_, _| {});
        state.checkpoint_now(Vec::new()).unwrap();
        let rewrite = state.store_rewrite();
        rewrite.begin(Box::new(open(&copy, StoreFormat::SortedRuns)));
        Node {
            durable: state.applied(),
            state,
            rewrite,
            checkpoint: None,
            disk,
            copy,
        }
    }

    /// Begins, writes or ends a checkpoint, whichever is next.
    fn advance_checkpoint(&mut self) {
        self.checkpoint = match self.checkpoint.take() {
            None => Some((self.state.begin_checkpoint(Vec::new()).unwrap(), false)),
            Some((checkpoint, false)) => {
                checkpoint.write().unwrap();
                self.durable = checkpoint.index();
                Some((checkpoint, true))
            }
            Some((_, true)) => {
                self.state.end_checkpoint().unwrap();
                None
            }
        }
    }

    fn step(&self) -> Result<RewriteProgress, String> {
        let progress = self.rewrite.step(|| self.state.latest_image());
        progress.map_err(|e| e.to_string())
    }

    fn step_until_ready(&self) -> Result<(), String> {
        while self.step()? == RewriteProgress::Running {}
        Ok(())
    }

    fn install(&self) -> bool {
        self.rewrite.install(|| Ok::<(), ()>(())).unwrap()
    }
}

proptest! {
    #![proptest_config(crate::test_config::cases(64))]

    #[test]
    fn rewrite_during_checkpoints_preserves_state(
        steps in any_steps(),
        start: prop::sample::Index,
        from in prop::sample::select(&StoreFormat::ALL[..]),
        seed: u64,
    ) {
        let log = script::log(&steps);
        let start = start.index(log.len() + 1);
        let mut node = Node::begin(from, &log[..start]);
        let mut installed = false;
        for end in start + 1..=log.len() {
            replay(&mut node.state, &log[..end], |_, _| {});
            for action in 0..3 {
                match pseudo_random(seed, end as u64, action) % (3 + seed % 8) {
                    0 if installed => node.state.switch_store(),
                    0 => installed = node.step().unwrap() == RewriteProgress::Ready && node.install(),
                    _ => node.advance_checkpoint(),
                }
            }
        }
        if !installed {
            node.step_until_ready().unwrap();
            assert_recovers(&node.disk, from, &log, node.durable);
            prop_assert!(node.install());
        }
        assert_recovers(&node.copy, StoreFormat::SortedRuns, &log, node.durable);
        (0..3).for_each(|_| node.advance_checkpoint());
        prop_assert!(!node.rewrite.awaits_switch());
        prop_assert_eq!(node.state.store_format(), Some(StoreFormat::SortedRuns));
        let mut reference = super::empty();
        replay(&mut reference, &log, |_, _| {});
        prop_assert!(snapshot(&node.state) == snapshot(&reference), "byte for byte");
    }
}

#[test]
fn failure_of_the_copy_at_any_write_spares_the_store() {
    let log = super::sample_log();
    let half = log.len() / 2;
    let mut failures = 0;
    for operations in (0..).step_by(7) {
        let mut node = Node::begin(StoreFormat::BTrees, &log[..half]);
        node.copy.power_off_after(operations);
        let first_step = node.step();
        replay(&mut node.state, &log, |_, _| {});
        (0..3).for_each(|_| node.advance_checkpoint());
        let result = first_step.and_then(|_| node.step_until_ready());
        assert_recovers(&node.disk, StoreFormat::BTrees, &log, log.len() as u64);
        if result.is_ok() {
            break;
        }
        assert!(!node.install());
        node.rewrite.end();
        failures += 1;
    }
    assert!(failures > 5, "{failures}");
}

#[test]
fn one_step_per_checkpoint_catches_up_with_submits() {
    let mut node = Node::begin(StoreFormat::BTrees, &[]);
    let mut fx = Fixture::new();
    for round in 0..20 {
        std::mem::swap(&mut fx.state, &mut node.state);
        for n in 0..50 {
            fx.submit_at(&format!("t{round}-{n}"), 9_000);
        }
        std::mem::swap(&mut fx.state, &mut node.state);
        node.state.checkpoint_now(Vec::new()).unwrap();
        if node.step().unwrap() == RewriteProgress::Ready {
            return;
        }
    }
    panic!("the rewrite fell behind, at {} %", node.rewrite.percent());
}

#[test]
fn closed_rewrite_is_never_installed() {
    let node = Node::begin(StoreFormat::BTrees, &super::sample_log());
    node.step_until_ready().unwrap();
    node.rewrite.close();
    assert!(!node.install());
    assert!(node.step().is_err());
}

#[test]
fn failed_rename_fails_later_checkpoints() {
    let mut node = Node::begin(StoreFormat::BTrees, &super::sample_log());
    node.step_until_ready().unwrap();
    assert_eq!(node.rewrite.install(|| Err("EIO")), Err("EIO"));
    node.rewrite.end();
    assert!(node.state.checkpoint_now(Vec::new()).is_err());
}

#[test]
fn copy_that_differs_from_the_state_hash_is_rejected() {
    let log = super::sample_log();
    let node = Node::begin(StoreFormat::BTrees, &log);
    // Start the copy from an older checkpoint, as if later changes had been lost.
    let older = Node::begin(StoreFormat::BTrees, &log[..log.len() / 4]);
    node.rewrite.step(|| older.state.latest_image()).unwrap();
    let error = node.step_until_ready().unwrap_err();
    assert!(error.contains("does not match the state hash"), "{error}");
    assert!(!node.install());
}
