//! Tests of power loss and full disks, on the simulated disk.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use super::super::sim_disk::SimDisk;
use super::super::*;
use super::reference_model::{LogModel, ModelOp};
use super::{entries, entry};
use crate::rng::SplitMix64;
use crate::test_config;
use bytes::Bytes;

/// A function that opens a log on a simulated disk with one particular engine.
type OpenLog = fn(&SimDisk) -> Result<(LogStore, LogWriter), LogFault>;

const SMALL_SLOTS: OpenLog =
    |disk| LogStore::stepped(Box::new(AppendEngine::with_small_slots(disk.clone())?));

const ENGINES: [OpenLog; 3] = [
    SMALL_SLOTS,
    |disk| LogStore::stepped(Box::new(AppendEngine::with_backend(disk.clone())?)),
    |disk| LogStore::stepped(Box::new(RedbEngine::with_backend(disk.clone())?)),
];

/// The sequence of states that a log went through, and how many of the changes were acknowledged.
struct WriteHistory {
    states: Vec<LogModel>,
    acknowledged: Arc<AtomicUsize>,
}

impl WriteHistory {
    /// Runs 30 rounds, each of which queues a few random changes and lets the log writer write
    /// them. Stops early if the simulated power fails.
    fn run_workload(
        store: &LogStore,
        writer: &mut LogWriter,
        start: LogModel,
        rng: &mut SplitMix64,
    ) -> WriteHistory {
        let mut history = WriteHistory {
            states: vec![start],
            acknowledged: Arc::default(),
        };
        let mut step = WriterStep::Wrote;
        for _ in 0..30 {
            for _ in 0..rng.below(4) {
                history.submit(store, rng);
            }
            step = writer.step();
            if step == WriterStep::Stopped {
                break;
            }
        }
        assert!(step == WriterStep::Stopped || history.acknowledged.load(Ordering::SeqCst) > 0);
        history
    }

    fn submit(&mut self, store: &LogStore, rng: &mut SplitMix64) {
        let model = &self.states[self.states.len() - 1];
        let change = model.generate_op(rng.next_u64(), rng.below(1_000), rng.below(1 << 40));
        self.push(store, change);
    }

    fn push(&mut self, store: &LogStore, change: ModelOp) {
        let mut model = self.states[self.states.len() - 1].clone();
        model.apply(&change);
        self.states.push(model);
        let number = self.states.len() - 1;
        let acknowledged = self.acknowledged.clone();
        let done = move |result: io::Result<()>| {
            if result.is_ok() {
                assert_eq!(
                    acknowledged.swap(number, Ordering::SeqCst),
                    number - 1,
                    "in order"
                );
            }
        };
        change.submit(store, Box::new(done));
    }

    /// Returns whether `found` is the last acknowledged state or a later one.
    fn allows(&self, found: &LogModel) -> bool {
        self.states[self.acknowledged.load(Ordering::SeqCst)..].contains(found)
    }
}

/// Runs one log through `cuts` cycles of writes, power loss and recovery. Returns an error that
/// describes any data loss.
fn run_power_loss_cycles(
    open: OpenLog,
    seed: u64,
    cuts: u64,
    ignore_syncs: bool,
) -> Result<(), String> {
    let mut rng = SplitMix64::new(seed);
    let mut disk = SimDisk::new();
    let mut model = LogModel::default();
    for cut in 0..cuts {
        let with_context = |message: String| format!("seed {seed}, cut {cut}: {message}");
        let (store, mut writer) = open(&disk).map_err(|fault| with_context(fault.to_string()))?;
        if ignore_syncs {
            disk.ignore_syncs();
        }
        disk.power_off_after(rng.below(80));
        let history = WriteHistory::run_workload(&store, &mut writer, model, &mut rng);
        if rng.below(4) == 0 {
            // Simulate a process crash before the power loss. The restarted process also sees
            // unsynced writes in the page cache, and whatever it recovers must then survive the
            // power loss.
            disk = disk.after_process_crash();
            let restarted = open(&disk).map_err(|fault| with_context(fault.to_string()))?;
            let found = LogModel::from_store(&restarted.0);
            let after = open(&disk.after_power_loss(rng.next_u64()))
                .map_err(|fault| with_context(fault.to_string()))?;
            if LogModel::from_store(&after.0) != found {
                return Err(with_context(
                    "the state recovered after a restart was not durable".to_owned(),
                ));
            }
        }
        let mut after = disk.after_power_loss(rng.next_u64());
        drop((store, writer));
        if rng.below(4) == 0 {
            // Cut the power again during recovery.
            after.power_off_after(rng.below(12));
            let recovering = open(&after);
            let again = after.after_power_loss(rng.next_u64());
            drop(recovering);
            after = again;
        }
        let found = open(&after).map_err(|fault| with_context(fault.to_string()))?;
        let found = LogModel::from_store(&found.0);
        if !history.allows(&found) {
            return Err(with_context(format!(
                "an acknowledged change is lost, found {:?}",
                found.bounds
            )));
        }
        disk = after;
        model = found;
    }
    Ok(())
}

/// Default number of power cuts per engine.
const DEFAULT_POWER_CUTS: u64 = 1_000;
const POWER_CUTS_PER_LOG: u64 = 20;

#[test]
fn nothing_acknowledged_is_lost_after_power_cuts() {
    let count = test_config::power_cuts(DEFAULT_POWER_CUTS).div_ceil(POWER_CUTS_PER_LOG);
    for open in ENGINES {
        if let Err(loss) = test_config::run_seeds_in_parallel(count, |seed| {
            run_power_loss_cycles(open, seed, POWER_CUTS_PER_LOG, false)
        }) {
            panic!("{loss}");
        }
    }
    println!("{} cuts of the log", count * POWER_CUTS_PER_LOG);
}

/// Cuts the power at each disk operation in turn, while the log appends, saves votes, truncates,
/// purges, deletes purged entries from disk and closes.
#[test]
fn power_cut_at_every_operation_loses_nothing() {
    let changes = |model: &LogModel, n: u64| match n {
        3 | 7 => ModelOp::Vote(Bytes::from(format!("vote {n}"))),
        4 => ModelOp::Truncate(model.entries.get(6).map(|entry| entry.at.index)),
        6 => ModelOp::Purge(model.entries[3].at),
        _ => {
            let next = model.bounds.next_index().unwrap_or(0);
            ModelOp::Append(entries(n, next..next + 4))
        }
    };
    for (open, seed) in ENGINES
        .into_iter()
        .flat_map(|open| (0..3).map(move |seed| (open, seed)))
    {
        let mut steps = 0;
        loop {
            let disk = SimDisk::new();
            let (store, mut writer) = open(&disk).unwrap();
            let mut history = WriteHistory {
                states: vec![LogModel::default()],
                acknowledged: Arc::default(),
            };
            disk.power_off_after(steps);
            for n in 0..10 {
                let change = changes(&history.states[history.states.len() - 1], n);
                history.push(&store, change);
                writer.step();
            }
            store.close();
            while writer.step() == WriterStep::Wrote {}
            drop((store, writer));
            let after = disk.after_power_loss(seed * 1_000 + steps);
            let found = open(&after).unwrap_or_else(|e| panic!("step {steps}: {e}"));
            let found = LogModel::from_store(&found.0);
            assert!(history.allows(&found), "step {steps}: {:?}", found.bounds);
            if !disk.is_off() {
                break;
            }
            steps += 1;
        }
        println!("cut the power at each of {steps} operations");
        assert!(steps > 15, "{steps}");
    }
}

/// Cuts the power at every disk operation while the ring grows, reuses slots and shrinks.
#[test]
fn cuts_during_slot_reuse_and_shrinking_lose_nothing() {
    // This closure runs the workload, and returns the states that the log went through and whether
    // its file shrank.
    let run = |disk: &SimDisk, steps: u64, term: u64| {
        let (store, mut writer) = SMALL_SLOTS(disk).unwrap();
        let mut history = WriteHistory {
            states: vec![LogModel::from_store(&store)],
            acknowledged: Arc::default(),
        };
        let mut shrank = false;
        disk.power_off_after(steps);
        for count in [5, 130, 0, 20, 0, 20, 0, 110, 3, 0, 20, 0] {
            let bounds = history.states[history.states.len() - 1].bounds;
            let next = bounds.next_index().unwrap_or(0);
            let change = match count {
                0 => ModelOp::Purge(bounds.last.unwrap()),
                _ => ModelOp::Append(entries(term, next..next + count)),
            };
            let before = store.status().bytes;
            history.push(&store, change);
            if writer.step() == WriterStep::Stopped {
                break;
            }
            shrank |= store.status().bytes < before;
        }
        (history, shrank)
    };
    let mut rng = SplitMix64::new(5);
    for steps in 0.. {
        let disk = SimDisk::new();
        let (history, shrank) = run(&disk, steps, 1);
        for _ in 0..4 {
            let mut recover = |disk: &SimDisk, history: &WriteHistory| {
                let after = disk.after_power_loss(rng.next_u64());
                let found = SMALL_SLOTS(&after).unwrap_or_else(|e| panic!("step {steps}: {e}"));
                assert!(
                    history.allows(&LogModel::from_store(&found.0)),
                    "step {steps}"
                );
                (after, rng.below(100))
            };
            // Recover, then run the workload again, so that new writes land on whatever the
            // interrupted run left in the file.
            let (after, more) = recover(&disk, &history);
            recover(&after, &run(&after, more, 2).0);
        }
        if !disk.is_off() {
            assert!(shrank);
            break;
        }
    }
}

#[test]
fn check_detects_loss_when_syncs_are_ignored() {
    for open in ENGINES {
        let losses = (0..50).filter(|seed| run_power_loss_cycles(open, *seed, 20, true).is_err());
        let losses = losses.count();
        assert!(
            losses > 45,
            "data loss was detected in only {losses} of 50 runs"
        );
    }
}

/// Appends until the disk fails, then checks the callbacks, the fault hook and the recovered log.
fn assert_survives_disk_failure(open: OpenLog, bytes: u64, kind: io::ErrorKind) {
    let disk = SimDisk::new();
    let (store, mut writer) = open(&disk).unwrap();
    let (fault_tx, fault_rx) = mpsc::channel();
    store.on_fault(Box::new(move |fault| {
        fault_tx.send(fault.to_string()).unwrap()
    }));
    disk.fail_after(bytes, kind);
    let (result_tx, results) = mpsc::channel();
    let mut index = 0;
    loop {
        let result_tx = result_tx.clone();
        let done = Box::new(move |result: io::Result<()>| result_tx.send((index, result)).unwrap());
        store.append(vec![entry(1, index)], done);
        if writer.step() == WriterStep::Stopped {
            break;
        }
        index += 1;
    }
    drop((store, writer, result_tx));
    assert_eq!(fault_rx.try_iter().count(), 1, "the hook is called once");
    let (acknowledged, failed): (Vec<_>, Vec<_>) =
        results.iter().partition(|(_, result)| result.is_ok());
    assert_eq!(failed.len(), 1);
    disk.heal();
    let (store, mut writer) = open(&disk).unwrap();
    let found = LogModel::from_store(&store).entries;
    assert!(found.len() >= acknowledged.len(), "{bytes} bytes, {kind}");
    assert_eq!(found, entries(1, 0..found.len() as u64));
    let next = found.len() as u64;
    store.append(
        entries(1, next..next + 1),
        Box::new(|result| result.unwrap()),
    );
    assert_eq!(
        writer.step(),
        WriterStep::Wrote,
        "the log accepts writes again once there is free space"
    );
}

#[test]
fn full_or_failing_disk_loses_no_acknowledged_write() {
    for (open, step) in ENGINES
        .into_iter()
        .flat_map(|open| (0..60).map(move |n| (open, n)))
    {
        assert_survives_disk_failure(open, step * 7_919, io::ErrorKind::StorageFull);
        assert_survives_disk_failure(open, step * 7_919, io::ErrorKind::Other);
    }
}
