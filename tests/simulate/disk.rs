//! The simulated storage of one machine: its log and state directory, and what survives a crash or
//! power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use horolog::log::sim_disk::SimDisk;
use horolog::log::{
    AppendEngine, BlockChecker, Engine, EngineFrame, Entry, LogFault, LogHead, RowOp,
};
use horolog::raft::StoreDir;
use horolog::rng::SplitMix64;
use horolog::state::{RedbStore, StoreFault};

/// How a process is terminated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Termination {
    /// Only the process dies, so all its writes survive.
    Killed,
    /// The machine loses power, so unsynced writes may be kept, lost or torn.
    PowerLost,
}

/// A machine's disks, for the lifetime of one process.
pub struct Disks {
    /// `None` until the log is created.
    log: Mutex<Option<SimDisk>>,
    pub folder: Arc<SimFolder>,
}

impl Disks {
    pub fn new() -> Disks {
        Disks {
            log: Mutex::default(),
            folder: Arc::default(),
        }
    }

    /// Loads the log and the store from a real data directory.
    pub fn load(dir: &Path) -> io::Result<Disks> {
        let read = |name: &str| std::fs::read(dir.join(name)).map(SimDisk::from_bytes);
        let disks = Disks::new();
        *lock(&disks.log) = Some(read("log.append")?);
        disks.folder.add("state.redb", read("state/state.redb")?);
        disks.folder.sync()?;
        Ok(disks)
    }

    pub fn remove_log(&mut self) {
        self.log = Mutex::default();
    }

    pub fn remove_stores(&mut self) {
        self.folder = Arc::default();
    }

    /// Opens the log engine. A missing log is created atomically.
    pub fn engine(&self) -> Result<AppendEngine, LogFault> {
        let mut log = lock(&self.log);
        let disk = log.clone().unwrap_or_default();
        let engine = AppendEngine::with_backend(disk.clone())?;
        *log = Some(disk);
        Ok(engine)
    }

    /// Returns the disks of the log and of all stores.
    pub fn all(&self) -> Vec<SimDisk> {
        let log = lock(&self.log).clone();
        log.into_iter().chain(self.folder.stores()).collect()
    }

    /// Simulates a crash: returns a copy of the disks with the data that survives `termination`,
    /// for the restarted process. The old process cannot write to the copy.
    pub fn after_crash(&self, termination: Termination, rng: &mut SplitMix64) -> Disks {
        let crashed = |disk: &SimDisk, rng: &mut SplitMix64| match termination {
            Termination::Killed => disk.after_process_crash(),
            Termination::PowerLost => disk.after_power_loss(rng.next_u64()),
        };
        let log = lock(&self.log).as_ref().map(|disk| crashed(disk, rng));
        Disks {
            log: Mutex::new(log),
            folder: Arc::new(self.folder.after_crash(termination, rng)),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A simulated directory, whose entries are durable only after a sync.
#[derive(Default)]
pub struct SimFolder(Mutex<DirEntries>);

#[derive(Clone, Default)]
struct DirEntries {
    visible: BTreeMap<String, (u64, SimDisk)>,
    durable: BTreeMap<String, (u64, SimDisk)>,
    next: u64,
    /// If set, a newly created store loses power after this many operations.
    armed: Option<u64>,
    /// The disk of a store that is being created and has no name yet.
    creating: Option<SimDisk>,
}

impl SimFolder {
    /// Makes a newly created store lose power after `operations` disk operations.
    pub fn arm(&self, operations: u64) {
        lock(&self.0).armed = Some(operations);
    }

    pub fn stores(&self) -> Vec<SimDisk> {
        let names = lock(&self.0);
        let named = names.visible.values().map(|(_, disk)| disk.clone());
        named.chain(names.creating.clone()).collect()
    }

    fn after_crash(&self, termination: Termination, rng: &mut SplitMix64) -> SimFolder {
        let names = lock(&self.0).clone();
        // After a power loss, unsynced directory changes may or may not survive.
        let power_lost = termination == Termination::PowerLost;
        let visible = if power_lost && rng.below(2) == 0 {
            &names.durable
        } else {
            &names.visible
        };
        let mut recovered: BTreeMap<u64, SimDisk> = BTreeMap::new();
        for (number, disk) in names.visible.values().chain(names.durable.values()) {
            recovered.entry(*number).or_insert_with(|| {
                if power_lost {
                    disk.after_power_loss(rng.next_u64())
                } else {
                    disk.after_process_crash()
                }
            });
        }
        let rebuild = |entries: &BTreeMap<String, (u64, SimDisk)>| {
            let pairs = entries.iter();
            let pairs = pairs.map(|(name, (n, _))| (name.clone(), (*n, recovered[n].clone())));
            pairs.collect::<BTreeMap<_, _>>()
        };
        let visible = rebuild(visible);
        let durable = if power_lost {
            visible.clone()
        } else {
            rebuild(&names.durable)
        };
        SimFolder(Mutex::new(DirEntries {
            visible,
            durable,
            next: names.next,
            armed: None,
            creating: None,
        }))
    }

    fn add(&self, name: &str, disk: SimDisk) {
        let mut names = lock(&self.0);
        names.next += 1;
        let number = names.next;
        names.visible.insert(name.to_owned(), (number, disk));
    }
}

fn missing() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl StoreDir for SimFolder {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(lock(&self.0).visible.keys().cloned().collect())
    }

    fn open_store(&self, name: &str) -> Result<RedbStore, StoreFault> {
        let existing = lock(&self.0).visible.get(name).cloned();
        if let Some((_, disk)) = existing {
            return RedbStore::with_backend(disk);
        }
        let disk = SimDisk::new();
        if let Some(operations) = lock(&self.0).armed {
            disk.power_off_after(operations);
        }
        lock(&self.0).creating = Some(disk.clone());
        let store = RedbStore::with_backend(disk.clone())?;
        lock(&self.0).creating = None;
        self.add(name, disk);
        // Sync the directory, as the real implementation does after it creates the store under a
        // temporary name and renames it.
        let _ = self.sync();
        Ok(store)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = lock(&self.0);
        let file = names.visible.remove(from).ok_or_else(missing)?;
        names.visible.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.0)
            .visible
            .remove(name)
            .map(drop)
            .ok_or_else(missing)
    }

    fn sync(&self) -> io::Result<()> {
        let mut names = lock(&self.0);
        names.durable = names.visible.clone();
        Ok(())
    }
}

/// Records every entry that a machine's log made durable and did not truncate. Purges do not affect
/// it, so the checkers see the whole log.
#[derive(Default)]
pub struct LogArchive(Mutex<ArchiveState>);

#[derive(Clone, Default)]
struct ArchiveState {
    entries: BTreeMap<u64, Entry>,
    /// The highest commit index that the log has stored.
    committed: u64,
    /// Indexes of the entries that were not known to be committed when a snapshot replaced the
    /// whole log. They may never have been committed.
    uncertain: BTreeSet<u64>,
}

impl LogArchive {
    pub fn copy(&self) -> LogArchive {
        LogArchive(Mutex::new(lock(&self.0).clone()))
    }

    /// Returns the Raft log entries that this node has stored. Some are uncertain: they may never
    /// have been committed. Such an entry is omitted if one of `others` has a certain entry at the
    /// same index.
    pub fn entries(&self, others: &[&LogArchive]) -> Vec<Entry> {
        let (mut entries, uncertain) = {
            let state = lock(&self.0);
            (state.entries.clone(), state.uncertain.clone())
        };
        for index in uncertain {
            let is_certain = |other: &&LogArchive| {
                let other = lock(&other.0);
                other.entries.contains_key(&index) && !other.uncertain.contains(&index)
            };
            if others.iter().any(is_certain) {
                entries.remove(&index);
            }
        }
        entries.into_values().collect()
    }

    /// Updates the archive to match the Raft log that the node recovered at restart. That log may
    /// include entries whose write was never acknowledged.
    pub fn record_recovered(&self, entries: Vec<Entry>, next: u64) {
        let mut state = lock(&self.0);
        state.entries.split_off(&next);
        let entries = entries.into_iter().map(|entry| (entry.at.index, entry));
        state.entries.extend(entries);
    }

    fn write(&self, frame: &EngineFrame) -> Result<(), LogFault> {
        let head = LogHead::decode(&frame.head)?;
        let mut state = lock(&self.0);
        for op in &frame.ops {
            match op {
                RowOp::Put(entry) => drop(state.entries.insert(entry.at.index, entry.clone())),
                RowOp::Remove(rows) if is_purge(rows, head.swept) => {}
                RowOp::Remove(rows) => drop(state.entries.split_off(&rows.start)),
            }
        }
        let purged = head.bounds.purged.map_or(0, |at| at.index);
        let last = state.entries.last_key_value().map_or(0, |(last, _)| *last);
        if purged > last {
            let uncertain = state.entries.range(state.committed + 1..);
            let uncertain: Vec<u64> = uncertain.map(|(index, _)| *index).collect();
            state.uncertain.extend(uncertain);
        }
        let committed = head.committed.map_or(0, |at| at.index);
        state.committed = state.committed.max(committed);
        Ok(())
    }
}

/// Returns whether deleting the log positions `rows` removes old entries from the start of the Raft
/// log (a purge), rather than entries from its end (a truncation).
fn is_purge(rows: &Range<u64>, purged_until: u64) -> bool {
    rows.end <= purged_until
}

/// Classifies a log write by its most significant operation: `truncate`, `purge`, `append` or
/// `vote`.
fn step_name(frame: &EngineFrame) -> Result<&'static str, LogFault> {
    let swept = LogHead::decode(&frame.head)?.swept;
    let steps = frame.ops.iter().map(|op| match op {
        RowOp::Put(_) => "append",
        RowOp::Remove(rows) if is_purge(rows, swept) => "purge",
        RowOp::Remove(_) => "truncate",
    });
    Ok(steps.max().unwrap_or("vote"))
}

/// A log engine that reports each write, and records its entries in a `LogArchive`.
pub struct RecordingEngine {
    pub engine: AppendEngine,
    pub archive: Arc<LogArchive>,
    /// Called before each log write with its kind, such as `append` or `vote`.
    pub on_step: Box<dyn Fn(&'static str) + Send + Sync>,
}

impl Engine for RecordingEngine {
    fn name(&self) -> &'static str {
        self.engine.name()
    }

    fn durability(&self) -> &'static str {
        self.engine.durability()
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        self.engine.head()
    }

    fn index_range(&self) -> Result<Option<(u64, u64)>, LogFault> {
        self.engine.index_range()
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        self.engine.read(range, max_bytes)
    }

    fn write(&self, frame: &EngineFrame) -> io::Result<()> {
        (self.on_step)(step_name(frame).map_err(io::Error::other)?);
        self.engine.write(frame)?;
        self.archive.write(frame).map_err(io::Error::other)
    }

    fn bytes_on_disk(&self) -> u64 {
        self.engine.bytes_on_disk()
    }

    fn block_checker(&self) -> Option<&BlockChecker> {
        self.engine.block_checker()
    }
}
