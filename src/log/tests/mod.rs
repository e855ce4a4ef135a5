//! Tests of the log's guarantees on every engine, and shared test helpers.

mod corruption;
mod power_loss;
mod reference_model;
mod salvage;
mod scrub;
mod segments;

use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Condvar, Mutex};

use bytes::Bytes;

use super::*;

/// Creates an entry whose payload encodes its term and index, so that tests notice a wrong entry.
pub(super) fn entry(term: u64, index: u64) -> Entry {
    let length = (index as usize * 37) % 300;
    let payload = format!("{term}/{index}/")
        .into_bytes()
        .into_iter()
        .cycle()
        .take(length);
    let kind = if length == 0 {
        LogEntryKind::Blank
    } else {
        LogEntryKind::Batch
    };
    Entry {
        at: position(term, index),
        kind,
        payload: payload.collect(),
    }
}

pub(super) fn entries(term: u64, range: std::ops::Range<u64>) -> Vec<Entry> {
    range.map(|index| entry(term, index)).collect()
}

pub(super) fn position(term: u64, index: u64) -> LogPosition {
    LogPosition {
        term,
        node: 1,
        index,
    }
}

/// Creates a write callback and a channel that receives its result.
fn callback_channel() -> (WriteCallback, Receiver<std::io::Result<()>>) {
    let (send, receive) = mpsc::channel();
    (Box::new(move |result| drop(send.send(result))), receive)
}

/// Runs a call that takes a write callback, and waits for the result.
fn wait(call: impl FnOnce(WriteCallback)) -> std::io::Result<()> {
    let (done, result) = callback_channel();
    call(done);
    result.recv().expect("every write callback is called")
}

fn append(store: &LogStore, entries: Vec<Entry>) {
    wait(|done| store.append(entries, done)).unwrap();
}

fn read_all(store: &LogStore) -> Vec<Entry> {
    store.read(0..u64::MAX, usize::MAX).unwrap()
}

/// Runs `test` in a new directory for each engine in this build.
fn for_each_engine(test: impl Fn(&Path, EngineKind)) {
    let mut kinds = vec![EngineKind::Append, EngineKind::Redb];
    if cfg!(feature = "sled") {
        kinds.push(EngineKind::Sled);
    }
    for kind in kinds {
        let dir = tempfile::tempdir().unwrap();
        test(dir.path(), kind);
    }
}

/// Runs `check` twice: on the open store, which reads from the tail cache, and after reopening it,
/// which reads from disk.
fn check_before_and_after_reopen(
    dir: &Path,
    kind: EngineKind,
    store: LogStore,
    check: impl Fn(&LogStore),
) {
    check(&store);
    store.close();
    check(&LogStore::open(dir, kind).unwrap());
}

#[test]
fn new_log_is_empty() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(store.bounds(), LogBounds::default());
            assert_eq!((store.vote(), store.committed()), (None, None));
            assert_eq!(read_all(store), []);
        });
    });
}

#[test]
fn reads_back_appended_entries() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        append(&store, entries(1, 0..10));
        append(&store, entries(2, 10..20));
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(
                store.bounds(),
                LogBounds {
                    purged: None,
                    last: Some(position(2, 19))
                }
            );
            let expected: Vec<_> = entries(1, 0..10)
                .into_iter()
                .chain(entries(2, 10..20))
                .collect();
            assert_eq!(read_all(store), expected);
            assert_eq!(store.read(5..15, usize::MAX).unwrap(), expected[5..15]);
            assert_eq!(store.read(5..15, 0).unwrap(), expected[5..6]);
            let two = expected[5].encoded_len() + expected[6].encoded_len();
            assert_eq!(store.read(5..15, two).unwrap(), expected[5..7]);
            assert_eq!(store.read(20..30, usize::MAX).unwrap(), []);
            assert_eq!(store.status().entries, 20);
        });
    });
}

#[test]
fn allows_any_first_index_but_rejects_gaps() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        append(&store, entries(1, 7..9));
        for wrong in [entries(1, 8..9), entries(1, 10..11)] {
            assert!(wait(|done| store.append(wrong, done)).is_err());
        }
        let mut torn = entries(1, 9..12);
        torn.remove(1);
        assert!(wait(|done| store.append(torn, done)).is_err());
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(read_all(store), entries(1, 7..9))
        });
    });
}

#[test]
fn truncated_indexes_can_be_rewritten() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        append(&store, entries(1, 0..10));
        wait(|done| store.truncate_after(Some(5), done)).unwrap();
        assert_eq!(store.bounds().last, Some(position(1, 5)));
        append(&store, entries(3, 6..8));
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(store.bounds().last, Some(position(3, 7)));
            assert_eq!(
                read_all(store)[5..],
                [entry(1, 5), entry(3, 6), entry(3, 7)]
            );
        });
        let store = LogStore::open(dir, kind).unwrap();
        wait(|done| store.truncate_after(Some(2), done)).unwrap();
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(read_all(store), entries(1, 0..3))
        });
        let store = LogStore::open(dir, kind).unwrap();
        wait(|done| store.truncate_after(None, done)).unwrap();
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(
                (store.bounds(), read_all(store)),
                (LogBounds::default(), vec![])
            );
        });
    });
}

#[test]
fn purged_entries_are_hidden_immediately() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        let many = 3 * SWEEP_ROWS;
        append(&store, entries(1, 0..many));
        wait(|done| store.purge(position(1, many - 2), done)).unwrap();
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(store.bounds().purged, Some(position(1, many - 2)));
            assert_eq!(read_all(store), entries(1, many - 1..many));
        });
        let store = LogStore::open(dir, kind).unwrap();
        wait(|done| store.purge(position(1, many - 1), done)).unwrap();
        wait(|done| store.truncate_after(None, done)).unwrap();
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(store.bounds().last, Some(position(1, many - 1)));
            assert_eq!(read_all(store), []);
        });
    });
}

#[test]
fn sweep_resumes_after_restart() {
    let disk = sim_disk::SimDisk::new();
    let open = || LogStore::stepped(Box::new(RedbEngine::with_backend(disk.clone()).unwrap()));
    let many = 3 * SWEEP_ROWS;
    let rows = |store: &LogStore| {
        let engine = store.shared().lock().active_engine().unwrap().clone();
        engine.index_range().unwrap().map(|(first, _)| first)
    };
    let (store, mut writer) = open().unwrap();
    store.append(entries(1, 0..many), callback_channel().0);
    writer.step();
    store.purge(position(1, many - 2), callback_channel().0);
    assert_eq!(writer.step(), WriterStep::Wrote);
    assert_eq!(rows(&store), Some(SWEEP_ROWS));
    drop((store, writer));
    let (store, mut writer) = open().unwrap();
    assert_eq!(rows(&store), Some(SWEEP_ROWS));
    while writer.step() == WriterStep::Wrote {}
    assert_eq!(rows(&store), Some(many - 1));
    assert_eq!(read_all(&store), entries(1, many - 1..many));
}

#[test]
fn purge_beyond_end_advances_next_index() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        append(&store, entries(1, 0..5));
        let far = 1 << 50;
        wait(|done| store.purge(position(4, far), done)).unwrap();
        assert_eq!(
            store.bounds(),
            LogBounds {
                purged: Some(position(4, far)),
                last: Some(position(4, far))
            }
        );
        assert!(wait(|done| store.append(entries(4, 5..6), done)).is_err());
        append(&store, entries(4, far + 1..far + 3));
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(read_all(store), entries(4, far + 1..far + 3));
            assert_eq!(store.bounds().last, Some(position(4, far + 2)));
        });
    });
}

#[test]
fn keeps_latest_vote() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        for vote in ["first", "second", ""] {
            let vote = Bytes::from_static(vote.as_bytes());
            wait(|done| store.save_vote(vote.clone(), done)).unwrap();
            assert_eq!(store.vote(), Some(vote));
        }
        wait(|done| store.save_vote(Bytes::from_static(b"third"), done)).unwrap();
        let third = Some(Bytes::from_static(b"third"));
        check_before_and_after_reopen(dir, kind, store, |store| assert_eq!(store.vote(), third));
    });
}

#[test]
fn committed_is_clamped_to_last_entry() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        store.set_committed(Some(position(1, 8)));
        assert_eq!(store.committed(), None);
        append(&store, entries(1, 0..5));
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(store.committed(), Some(position(1, 4)));
        });
        let store = LogStore::open(dir, kind).unwrap();
        store.set_committed(Some(position(1, 2)));
        // No other write follows, so only closing can persist the committed position.
        check_before_and_after_reopen(dir, kind, store, |store| {
            assert_eq!(store.committed(), Some(position(1, 2)));
        });
    });
}

#[test]
fn queued_changes_are_readable_and_acknowledged_in_order() {
    let (store, mut writer) = LogStore::stepped(Box::new(MemoryEngine::default())).unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let done = |number: u64| -> WriteCallback {
        let order = order.clone();
        Box::new(move |_| order.lock().unwrap().push(number))
    };
    store.append(entries(1, 0..3), done(1));
    store.save_vote(Bytes::from_static(b"vote"), done(2));
    store.truncate_after(Some(1), done(3));
    store.append(entries(2, 2..4), done(4));
    store.purge(position(1, 0), done(5));
    store.append(vec![], done(6));
    assert_eq!(read_all(&store), [entry(1, 1), entry(2, 2), entry(2, 3)]);
    assert!(order.lock().unwrap().is_empty(), "nothing is durable yet");
    assert_eq!(writer.step(), WriterStep::Wrote);
    assert_eq!(*order.lock().unwrap(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(writer.step(), WriterStep::Idle);
    assert_eq!(store.status().syncs, 1);
}

#[test]
fn append_blocks_while_queue_is_full() {
    let gate = Arc::new(Gate::default());
    let engine = MemoryEngine {
        gate: Some(gate.clone()),
        ..MemoryEngine::default()
    };
    let store = LogStore::with_engine(Box::new(engine)).unwrap();
    store.append(entries(1, 0..1), callback_channel().0);
    gate.wait_for_writer();
    // The writer is blocked in its first write, so these appends fill the queue.
    for index in 1..=QUEUE_REQUESTS_MAX as u64 {
        store.append(entries(1, index..index + 1), callback_channel().0);
    }
    let next = QUEUE_REQUESTS_MAX as u64 + 1;
    let blocked = std::thread::spawn({
        let store = store.clone();
        move || wait(|done| store.append(entries(1, next..next + 1), done))
    });
    assert_eq!(store.status().queued, QUEUE_REQUESTS_MAX);
    assert!(!blocked.is_finished());
    gate.open();
    blocked.join().unwrap().unwrap();
    assert_eq!(store.bounds().last, Some(position(1, next)));
}

#[test]
fn failed_write_poisons_log() {
    let engine = MemoryEngine::default();
    let broken = engine.broken.clone();
    let (store, mut writer) = LogStore::stepped(Box::new(engine)).unwrap();
    let (fault_tx, fault_rx) = mpsc::channel();
    store.on_fault(Box::new(move |fault| {
        fault_tx.send(fault.to_string()).unwrap()
    }));
    store.append(entries(1, 0..2), callback_channel().0);
    writer.step();
    *broken.lock().unwrap() = true;
    let (done, first) = callback_channel();
    store.append(entries(1, 2..3), done);
    let (done, second) = callback_channel();
    store.save_vote(Bytes::from_static(b"never"), done);
    assert_eq!(writer.step(), WriterStep::Stopped);
    assert!(first.recv().unwrap().is_err());
    assert!(second.recv().unwrap().is_err());
    assert!(fault_rx.recv().unwrap().contains("on purpose"));
    assert!(fault_rx.try_recv().is_err(), "the hook is called once");
    assert!(wait(|done| store.append(entries(1, 3..4), done)).is_err());
    assert!(wait(|done| store.truncate_after(None, done)).is_err());
    assert!(wait(|done| store.purge(position(1, 0), done)).is_err());
    assert!(wait(|done| store.save_vote(Bytes::new(), done)).is_err());
    assert!(matches!(
        store.read(0..2, usize::MAX),
        Err(LogFault::Poisoned { .. })
    ));
    assert!(store.status().fault.is_some());
    let (fault_tx, fault_rx) = mpsc::channel();
    store.on_fault(Box::new(move |fault| {
        fault_tx.send(fault.to_string()).unwrap()
    }));
    assert!(
        fault_rx.recv().unwrap().contains("on purpose"),
        "a hook registered after the fault is called too"
    );
}

#[test]
fn closed_log_rejects_calls_and_unlocks_directory() {
    for_each_engine(|dir, kind| {
        let store = LogStore::open(dir, kind).unwrap();
        let (done, result) = callback_channel();
        store.append(entries(1, 0..3), done);
        store.close();
        result.recv().unwrap().unwrap();
        assert!(wait(|done| store.append(entries(1, 3..4), done)).is_err());
        assert!(matches!(
            store.read(0..3, usize::MAX),
            Err(LogFault::Closed)
        ));
        let again = LogStore::open(dir, kind).unwrap();
        assert_eq!(read_all(&again), entries(1, 0..3));
        store.close();
    });
}

#[test]
fn rejects_second_open_of_directory() {
    for_each_engine(|dir, kind| {
        let _held = LogStore::open(dir, kind).unwrap();
        let fault = LogStore::open(dir, kind)
            .err()
            .expect("opening the log twice must fail");
        assert!(
            fault
                .to_string()
                .contains("another process uses this directory"),
            "{fault}"
        );
    });
}

#[test]
fn rejects_log_of_another_engine() {
    let dir = tempfile::tempdir().unwrap();
    LogStore::open(dir.path(), EngineKind::Redb).unwrap();
    let fault = LogStore::open(dir.path(), EngineKind::Sled).err().unwrap();
    assert!(
        fault.to_string().contains("written by the redb engine"),
        "{fault}"
    );
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("log.sled")).unwrap();
    let fault = LogStore::open(dir.path(), EngineKind::Redb).err().unwrap();
    assert!(
        fault.to_string().contains("written by the sled engine"),
        "{fault}"
    );
}

#[test]
fn missing_sled_error_names_the_feature() {
    let dir = tempfile::tempdir().unwrap();
    let fault = if cfg!(feature = "sled") {
        LogFault::NotCompiledIn
    } else {
        LogStore::open(dir.path(), EngineKind::Sled).err().unwrap()
    };
    assert!(fault.to_string().contains("--features sled"), "{fault}");
}

#[test]
fn replaces_leftover_temp_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("log.redb.new"), b"a crash happened here").unwrap();
    let store = LogStore::open(dir.path(), EngineKind::Redb).unwrap();
    append(&store, entries(1, 0..1));
    assert!(!dir.path().join("log.redb.new").exists());
}

/// An in-memory engine whose writes can be blocked or made to fail.
#[derive(Default)]
struct MemoryEngine {
    rows: Mutex<std::collections::BTreeMap<u64, Bytes>>,
    head: Mutex<Option<Bytes>>,
    gate: Option<Arc<Gate>>,
    broken: Arc<Mutex<bool>>,
}

impl Engine for MemoryEngine {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn durability(&self) -> &'static str {
        "survives nothing"
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        Ok(self.head.lock().unwrap().clone())
    }

    fn index_range(&self) -> Result<Option<(u64, u64)>, LogFault> {
        let rows = self.rows.lock().unwrap();
        Ok(rows
            .keys()
            .next()
            .copied()
            .zip(rows.keys().next_back().copied()))
    }

    fn read(&self, range: std::ops::Range<u64>, _: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        let rows = self.rows.lock().unwrap();
        Ok(rows
            .range(range)
            .map(|(index, row)| (*index, row.clone()))
            .collect())
    }

    fn write(&self, frame: &EngineFrame) -> std::io::Result<()> {
        if let Some(gate) = &self.gate {
            gate.pass();
        }
        if *self.broken.lock().unwrap() {
            return Err(std::io::Error::other("broken on purpose"));
        }
        let mut rows = self.rows.lock().unwrap();
        for op in &frame.ops {
            match op {
                RowOp::Put(entry) => drop(rows.insert(entry.at.index, entry.encode())),
                RowOp::Remove(range) => rows.retain(|index, _| !range.contains(index)),
            }
        }
        *self.head.lock().unwrap() = Some(frame.head.clone());
        Ok(())
    }

    fn bytes_on_disk(&self) -> u64 {
        0
    }
}

/// Blocks the writer until `open` is called.
#[derive(Default)]
struct Gate {
    /// Whether the log writer has reached the gate, and whether `open` has been called.
    state: Mutex<(bool, bool)>,
    changed: Condvar,
}

impl Gate {
    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        state.0 = true;
        self.changed.notify_all();
        drop(self.changed.wait_while(state, |state| !state.1).unwrap());
    }

    fn wait_for_writer(&self) {
        let state = self.state.lock().unwrap();
        drop(self.changed.wait_while(state, |state| !state.0).unwrap());
    }

    fn open(&self) {
        self.state.lock().unwrap().1 = true;
        self.changed.notify_all();
    }
}
