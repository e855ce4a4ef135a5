//! Tests the redb store under power loss, a full disk and bit flips.
//!
//! Each round of a power-loss test opens what the previous round left, applies more of a random
//! log, writes checkpoints, and loses power at a random write or fsync. The recovered state must be
//! exactly the last acknowledged checkpoint or the one in progress.

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use super::super::{LabelHash, RedbStore, Store as _, StoreFormat};
use super::generators::ScriptStep;
use super::script;
use super::{State, StateHash, empty, steps};
use crate::log::sim_disk::SimDisk;
use crate::model::{LogBatch, Time};
use crate::rng::SplitMix64;
use crate::test_config;

/// Number of power cuts in a default test run.
const CUTS: u64 = 1_000;
const CUTS_PER_LOG: u64 = 16;

/// A log and the expected state hash after each of its entries.
struct ReferenceLog {
    log: Vec<Vec<u8>>,
    hashes: Vec<StateHash>,
}

impl ReferenceLog {
    fn new(runner: &mut TestRunner) -> ReferenceLog {
        ReferenceLog::of(steps().new_tree(runner).unwrap().current())
    }

    fn of(script: Vec<ScriptStep>) -> ReferenceLog {
        let log = script::log(&script);
        let mut state = empty();
        let mut hashes = vec![state.hash()];
        for index in 1..=log.len() {
            apply_entry(&mut state, &log, index).unwrap();
            hashes.push(state.hash());
        }
        ReferenceLog { log, hashes }
    }

    fn last(&self) -> u64 {
        self.log.len() as u64
    }

    /// Returns the snapshot that results from replaying the log up to `applied`.
    fn snapshot(&self, applied: u64) -> Vec<u8> {
        let mut state = empty();
        (1..=applied as usize).for_each(|index| apply_entry(&mut state, &self.log, index).unwrap());
        state.snapshot_now(b"disk")
    }

    /// Checks that a recovered state equals the result of replaying the log up to its applied
    /// index. If `replay` is set, also applies the rest of the log and checks the state hash after
    /// each entry.
    fn check(&self, mut state: State, replay: bool) -> Result<(), String> {
        let applied = state.applied();
        if self.hashes.get(applied as usize) != Some(&state.hash()) {
            return Err(format!("state hash differs at {applied}"));
        }
        if state.snapshot_now(b"disk") != self.snapshot(applied) {
            return Err(format!("snapshot differs at {applied}"));
        }
        if !replay {
            return Ok(());
        }
        for index in applied as usize + 1..=self.log.len() {
            apply_entry(&mut state, &self.log, index)?;
            if state.hash() != self.hashes[index] {
                return Err(format!("replayed from {applied}: hash differs at {index}"));
            }
        }
        state.audit();
        Ok(())
    }
}

fn apply_entry(state: &mut State, log: &[Vec<u8>], index: usize) -> Result<(), String> {
    let batch = LogBatch::decode(&log[index - 1]).unwrap();
    state.prepare(&batch).map_err(|e| e.to_string())?;
    state.apply(index as u64, batch, &mut Vec::new());
    Ok(())
}

fn open(disk: &SimDisk, format: StoreFormat) -> Result<State, String> {
    let store = RedbStore::with_backend(disk.clone()).map_err(|e| e.to_string())?;
    let opened =
        State::open(Box::new(store.with_first_format(format))).map_err(|e| e.to_string())?;
    Ok(opened.0)
}

/// Applies entries and writes checkpoints until the log ends or the power fails. Returns the
/// indexes that recovery may find: the last acknowledged checkpoint and the one in progress.
fn run_until_power_cut(
    state: &mut State,
    reference: &ReferenceLog,
    rng: &mut SplitMix64,
) -> Result<[u64; 2], String> {
    let mut acknowledged = state.applied();
    while state.applied() < reference.last() {
        // Apply some entries, then write a checkpoint while applying more.
        for _ in 0..=rng.below(6) {
            if state.applied() < reference.last() {
                apply_entry(state, &reference.log, state.applied() as usize + 1)?;
            }
        }
        let checkpoint = state.begin_checkpoint(b"disk".to_vec()).unwrap();
        let in_flight = checkpoint.index();
        for _ in 0..rng.below(3) {
            if state.applied() < reference.last() {
                apply_entry(state, &reference.log, state.applied() as usize + 1)?;
            }
        }
        if checkpoint.write().is_err() {
            return Ok([acknowledged, in_flight]);
        }
        acknowledged = in_flight;
        state.end_checkpoint().map_err(|e| e.to_string())?;
    }
    Ok([acknowledged, acknowledged])
}

/// Counts how often simulated power cuts hit each case of interest, such as during a checkpoint or
/// while opening the store.
#[derive(Default, Debug)]
struct CutStats {
    in_checkpoints: u64,
    recovered_in_flight: u64,
    while_opening: u64,
}

impl CutStats {
    fn add(&mut self, more: &CutStats) {
        self.in_checkpoints += more.in_checkpoints;
        self.recovered_in_flight += more.recovered_in_flight;
        self.while_opening += more.while_opening;
    }
}

/// Runs `cuts` rounds of power loss and recovery over one log. The error describes any lost or
/// corrupt data.
fn run_power_cuts(
    (reference, format): (&ReferenceLog, StoreFormat),
    seed: u64,
    cuts: u64,
    skip_fsync: bool,
    stats: &mut CutStats,
) -> Result<(), String> {
    let mut rng = SplitMix64::new(seed);
    let mut disk = SimDisk::new();
    // A real store file is complete before it is renamed into place, so never cut power during
    // creation.
    open(&disk, format)?;
    for cut in 0..cuts {
        let with_context = |message: String| format!("seed {seed}, cut {cut}: {message}");
        let mut state = open(&disk, format).map_err(with_context)?;
        if state.applied() == reference.last() {
            drop(state);
            disk = SimDisk::new();
            open(&disk, format)?;
            state = open(&disk, format)?;
        }
        if skip_fsync {
            disk.ignore_syncs();
        }
        disk.power_off_after(rng.below(160));
        let allowed = run_until_power_cut(&mut state, reference, &mut rng).map_err(with_context)?;
        let mut after = disk.after_power_loss(rng.next_u64());
        drop(state);
        if rng.below(4) == 0 {
            // Cut the power again during recovery.
            after.power_off_after(rng.below(12));
            let opening = open(&after, format);
            stats.while_opening += u64::from(opening.is_err());
            let again = after.after_power_loss(rng.next_u64());
            drop(opening);
            after = again;
        }
        let found = open(&after, format).map_err(with_context)?;
        let applied = found.applied();
        if !allowed.contains(&applied) {
            return Err(with_context(format!(
                "found {applied}, not one of {allowed:?}"
            )));
        }
        stats.in_checkpoints += u64::from(allowed[0] != allowed[1]);
        stats.recovered_in_flight += u64::from(allowed[0] != allowed[1] && applied == allowed[1]);
        reference.check(found, cut % 4 == 0).map_err(with_context)?;
        disk = after;
    }
    Ok(())
}

fn checkpoints_are_atomic_and_durable_under_power_cuts(format: StoreFormat) {
    let runner = Mutex::new(TestRunner::deterministic());
    let total = Mutex::new(CutStats::default());
    let chains = test_config::power_cuts(CUTS).div_ceil(CUTS_PER_LOG);
    let run = |seed| {
        let script = steps().new_tree(&mut runner.lock().unwrap());
        let reference = ReferenceLog::of(script.unwrap().current());
        let mut stats = CutStats::default();
        run_power_cuts((&reference, format), seed, CUTS_PER_LOG, false, &mut stats)?;
        total.lock().unwrap().add(&stats);
        Ok(())
    };
    if let Err(loss) = test_config::run_seeds_in_parallel(chains, run) {
        panic!("{loss}");
    }
    let stats = total.into_inner().unwrap();
    println!("{} cuts of the store: {stats:?}", chains * CUTS_PER_LOG);
    assert!(
        stats.in_checkpoints > chains * CUTS_PER_LOG / 3,
        "{stats:?}"
    );
    assert!(
        stats.recovered_in_flight > 0 && stats.while_opening > 0,
        "{stats:?}"
    );
}

/// Cuts the power at each disk operation in turn, during a second checkpoint and the following
/// reopen.
fn power_cut_at_every_step_leaves_intact_checkpoint(format: StoreFormat) {
    let mut runner = TestRunner::deterministic();
    let logs = (0..8).map(|_| ReferenceLog::new(&mut runner));
    let reference = logs.max_by_key(|reference| reference.log.len()).unwrap();
    let first = reference.last() / 2;
    let second = reference.last();
    for seed in 0..3 {
        let mut steps = 0;
        loop {
            let disk = SimDisk::new();
            let mut state = open(&disk, format).unwrap();
            let mut to = |index: u64| {
                for index in state.applied() + 1..=index {
                    apply_entry(&mut state, &reference.log, index as usize).unwrap();
                }
                let checkpoint = state.begin_checkpoint(b"disk".to_vec()).unwrap();
                checkpoint.write().map(|()| state.end_checkpoint().unwrap())
            };
            to(first).unwrap();
            disk.power_off_after(steps);
            let written = to(second);
            drop(state);
            let opened = open(&disk, format).is_ok();
            let found = open(&disk.after_power_loss(seed * 1_000 + steps), format).unwrap();
            let applied = found.applied();
            match written {
                Ok(_) => assert_eq!(applied, second, "step {steps}"),
                Err(_) => assert!([first, second].contains(&applied), "step {steps}"),
            }
            reference.check(found, steps % 4 == 0).unwrap();
            if opened && !disk.is_off() {
                break;
            }
            steps += 1;
        }
        println!("cut the power at each of {steps} operations");
        assert!(steps > 10, "{steps}");
    }
}

fn detects_data_loss_when_fsync_is_noop(format: StoreFormat) {
    let mut runner = TestRunner::deterministic();
    let reference = ReferenceLog::new(&mut runner);
    let lost = |seed: &u64| {
        let run = || {
            run_power_cuts(
                (&reference, format),
                *seed,
                8,
                true,
                &mut CutStats::default(),
            )
        };
        // Severe corruption makes redb panic, which also counts as detected loss.
        !matches!(catch_unwind(AssertUnwindSafe(run)), Ok(Ok(())))
    };
    let losses = (0..16).filter(lost).count();
    assert!(losses > 12, "only {losses} of 16 runs detected data loss");
}

fn full_disk_fails_checkpoint_and_keeps_previous(format: StoreFormat) {
    let mut runner = TestRunner::deterministic();
    let reference = ReferenceLog::new(&mut runner);
    let first = reference.last() / 3;
    let second = reference.last() * 2 / 3;
    let mut rejected = 0;
    for free_pages in 0..40_u64 {
        let disk = SimDisk::new();
        let mut state = open(&disk, format).unwrap();
        let checkpoint = |state: &mut State, to: u64| {
            for index in state.applied() + 1..=to {
                apply_entry(state, &reference.log, index as usize).unwrap();
            }
            let written = state.begin_checkpoint(b"disk".to_vec()).unwrap().write();
            written.map(|()| state.end_checkpoint().unwrap())
        };
        checkpoint(&mut state, first).unwrap();
        disk.fail_after(free_pages * 4_099, io::ErrorKind::StorageFull);
        let result = checkpoint(&mut state, second);
        drop(state);
        disk.heal();
        let found = open(&disk, format).unwrap();
        let expected = match &result {
            Ok(_) => second,
            Err(e) => {
                assert!(e.to_string().contains("rejects further writes"), "{e}");
                rejected += 1;
                first
            }
        };
        assert_eq!(found.applied(), expected, "{free_pages}");
        reference.check(found, true).unwrap();
        let mut again = open(&disk, format).unwrap();
        checkpoint(&mut again, reference.last()).unwrap();
        drop(again);
        assert_eq!(open(&disk, format).unwrap().applied(), reference.last());
    }
    assert!((2..40).contains(&rejected), "{rejected} checkpoints failed");
}

/// Runs every kind of query on a store. A failed query gives `None`.
fn query_all(store: &RedbStore) -> Vec<Option<String>> {
    fn render<T: std::fmt::Debug>(found: Result<T, super::super::StoreFault>) -> Option<String> {
        found.ok().map(|found| format!("{found:?}"))
    }
    let end = Time(u64::MAX - 1);
    let all = usize::MAX;
    let mut results = vec![
        render(store.checkpoint_meta()),
        render(store.open_tasks()),
        render(store.keys_after(None, all)),
        render(store.labelled_after(LabelHash::new("how", "2"), None, all)),
        render(store.marks_until(end, all)),
        render(store.image().and_then(|image| image.marks())),
        render(store.waiting_after(None, end, all)),
        render(store.waiting_after(Some((Time(100_000), crate::model::Seq(3))), end, 2)),
        render(store.archive_size()),
        render(
            store
                .image()
                .and_then(|image| image.archived_after(None, all)),
        ),
    ];
    for (app, id) in [("shop", 'a'), ("bank", 'b'), ("shop", 'c'), ("bank", 'd')] {
        let key = crate::model::Key::new(app, &id.to_string()).unwrap();
        results.push(render(store.archived(&key, Time(0), all)));
    }
    for class in [
        super::super::RetentionClass::Finished,
        super::super::RetentionClass::Dead,
    ] {
        results.push(render(store.finished(class, None, end, all)));
    }
    for seq in 1..40 {
        let seq = crate::model::Seq(seq);
        results.push(render(store.record(seq)));
        results.push(render(store.rows(seq)));
    }
    results
}

fn flipped_bit_is_harmless_or_detected(format: StoreFormat) {
    let mut runner = TestRunner::deterministic();
    // Generate a few random logs and use the longest, so that the store has more data to corrupt.
    let logs = (0..8).map(|_| ReferenceLog::new(&mut runner));
    let reference = logs.max_by_key(|reference| reference.log.len()).unwrap();
    let disk = SimDisk::new();
    let mut state = open(&disk, format).unwrap();
    // Write only one checkpoint, so that few pages are obsolete and a flipped bit is likely to hit
    // live data.
    for index in 1..=reference.log.len() {
        apply_entry(&mut state, &reference.log, index).unwrap();
    }
    let checkpoint = state.begin_checkpoint(b"disk".to_vec()).unwrap();
    checkpoint.write().unwrap();
    drop((checkpoint, state));
    let intact = disk.bytes();
    let store = RedbStore::with_backend(SimDisk::from_bytes(intact.clone())).unwrap();
    let expected = query_all(&store);
    let checked = store.verify();
    assert!(
        checked.tasks > 3 && checked.findings.is_empty(),
        "{checked:?}"
    );
    drop(store);
    // Flip bits only in bytes that probably hold data. Bytes 0x00 and 0xff are mostly free space
    // and the allocator's bitmap.
    let data = |at: &usize| !matches!(intact[*at], 0 | 0xff);
    let written: Vec<usize> = (0..intact.len()).filter(data).collect();
    let mut rng = SplitMix64::new(2);
    let mut rejected = 0;
    let mut verified = 0;
    for _ in 0..300 {
        let byte = written[rng.below(written.len() as u64) as usize];
        let bit = rng.below(8);
        let mut corrupted = intact.clone();
        corrupted[byte] ^= 1 << bit;
        let Ok(store) = RedbStore::with_backend(SimDisk::from_bytes(corrupted)) else {
            rejected += 1;
            continue;
        };
        let now = query_all(&store);
        rejected += u32::from(now.iter().any(Option::is_none));
        let same =
            |(now, expected): (&Option<String>, &Option<String>)| now.is_none() || now == expected;
        if !now.iter().zip(&expected).all(same) {
            assert!(
                !store.verify().findings.is_empty(),
                "byte {byte} bit {bit}: wrong data was not detected"
            );
            verified += 1;
        }
        // Do not close the store. Closing writes the allocator state, and redb panics on a corrupt
        // one, even while unwinding.
        std::mem::forget(store);
    }
    println!("{} bytes of {}", written.len(), intact.len());
    println!("300 flips: {rejected} rejected on read, {verified} found only by verification");
    assert!(rejected > 60, "only {rejected} flips hit anything");
}

/// Defines the tests above for one format.
macro_rules! tests_for {
    ($module:ident, $format:expr, [$($test:ident),*]) => {
        mod $module {
            $(#[test]
            fn $test() {
                super::$test($format);
            })*
        }
    };
    ($module:ident, $format:expr) => {
        tests_for!($module, $format, [
            checkpoints_are_atomic_and_durable_under_power_cuts,
            power_cut_at_every_step_leaves_intact_checkpoint,
            detects_data_loss_when_fsync_is_noop,
            full_disk_fails_checkpoint_and_keeps_previous,
            flipped_bit_is_harmless_or_detected
        ]);
    };
}

tests_for!(format_2, super::StoreFormat::BTrees);
tests_for!(format_3, super::StoreFormat::SortedRuns);
