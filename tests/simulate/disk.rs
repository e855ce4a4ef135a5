//! The disk of one machine: a log, a folder, and what a loss of power leaves of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use horolog::log::sim_disk::{Dice, SimDisk};
use horolog::log::{AppendEngine, Blocks, Engine, Entry, Frame, Head, LogFault, Op};
use horolog::raft::Folder;
use horolog::state::{RedbStore, StoreFault};

/// How a machine ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Its process: what it wrote is there for the next one.
    Killed,
    /// Its power: what it did not sync is kept, lost or torn.
    PowerLost,
}

/// All disks of a machine, for as long as one process runs on it.
pub struct Disks {
    /// `None` before there is a log.
    log: Mutex<Option<SimDisk>>,
    pub folder: Arc<Drive>,
}

impl Disks {
    pub fn new() -> Disks {
        Disks {
            log: Mutex::default(),
            folder: Arc::default(),
        }
    }

    /// Disks with the log and the store of a real data directory.
    pub fn load(dir: &Path) -> io::Result<Disks> {
        let read = |name: &str| std::fs::read(dir.join(name)).map(SimDisk::holding);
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

    /// The engine of the log; one that is not there yet is made, whole or not at all.
    pub fn engine(&self) -> Result<AppendEngine, LogFault> {
        let mut log = lock(&self.log);
        let disk = log.clone().unwrap_or_default();
        let engine = AppendEngine::with_backend(disk.clone())?;
        *log = Some(disk);
        Ok(engine)
    }

    /// Every disk: the log's and those of the stores.
    pub fn each(&self) -> Vec<SimDisk> {
        let log = lock(&self.log).clone();
        log.into_iter().chain(self.folder.stores()).collect()
    }

    /// What the next process finds. The one that ran so far no longer reaches it.
    pub fn after(&self, end: End, dice: &mut Dice) -> Disks {
        let after = |disk: &SimDisk, dice: &mut Dice| match end {
            End::Killed => disk.handed_on(),
            End::PowerLost => disk.cut(dice.roll()),
        };
        let log = lock(&self.log).as_ref().map(|disk| after(disk, dice));
        Disks {
            log: Mutex::new(log),
            folder: Arc::new(self.folder.after(end, dice)),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A folder whose names are durable once they were synced.
#[derive(Default)]
pub struct Drive(Mutex<Names>);

#[derive(Clone, Default)]
struct Names {
    seen: BTreeMap<String, (u64, SimDisk)>,
    durable: BTreeMap<String, (u64, SimDisk)>,
    next: u64,
    /// A store that is made from now on loses its power after so many operations.
    armed: Option<u64>,
    /// The disk of a store that is being made, and has no name yet.
    making: Option<SimDisk>,
}

impl Drive {
    /// See [`Names::armed`].
    pub fn arm(&self, operations: u64) {
        lock(&self.0).armed = Some(operations);
    }

    fn stores(&self) -> Vec<SimDisk> {
        let names = lock(&self.0);
        let named = names.seen.values().map(|(_, disk)| disk.clone());
        named.chain(names.making.clone()).collect()
    }

    fn after(&self, end: End, dice: &mut Dice) -> Drive {
        let names = lock(&self.0).clone();
        // A change of names that was not synced may be there or not.
        let power = end == End::PowerLost;
        let seen = match power && dice.below(2) == 0 {
            true => &names.durable,
            false => &names.seen,
        };
        let mut found: BTreeMap<u64, SimDisk> = BTreeMap::new();
        for (number, disk) in names.seen.values().chain(names.durable.values()) {
            found.entry(*number).or_insert_with(|| match power {
                true => disk.cut(dice.roll()),
                false => disk.handed_on(),
            });
        }
        let again = |of: &BTreeMap<String, (u64, SimDisk)>| {
            let pairs = of.iter();
            let pairs = pairs.map(|(name, (n, _))| (name.clone(), (*n, found[n].clone())));
            pairs.collect::<BTreeMap<_, _>>()
        };
        let seen = again(seen);
        let durable = match power {
            true => seen.clone(),
            false => again(&names.durable),
        };
        Drive(Mutex::new(Names {
            seen,
            durable,
            next: names.next,
            armed: None,
            making: None,
        }))
    }

    fn add(&self, name: &str, disk: SimDisk) {
        let mut names = lock(&self.0);
        names.next += 1;
        let number = names.next;
        names.seen.insert(name.to_owned(), (number, disk));
    }
}

fn missing() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl Folder for Drive {
    fn names(&self) -> io::Result<Vec<String>> {
        Ok(lock(&self.0).seen.keys().cloned().collect())
    }

    fn store(&self, name: &str) -> Result<RedbStore, StoreFault> {
        let there = lock(&self.0).seen.get(name).cloned();
        if let Some((_, disk)) = there {
            return RedbStore::with_backend(disk);
        }
        let disk = SimDisk::new();
        if let Some(operations) = lock(&self.0).armed {
            disk.power_off_after(operations);
        }
        lock(&self.0).making = Some(disk.clone());
        let store = RedbStore::with_backend(disk.clone())?;
        lock(&self.0).making = None;
        self.add(name, disk);
        // As the real one does: it is made under another name, which is given up for this one.
        let _ = self.sync();
        Ok(store)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = lock(&self.0);
        let file = names.seen.remove(from).ok_or_else(missing)?;
        names.seen.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.0)
            .seen
            .remove(name)
            .map(drop)
            .ok_or_else(missing)
    }

    fn sync(&self) -> io::Result<()> {
        let mut names = lock(&self.0);
        names.durable = names.seen.clone();
        Ok(())
    }
}

/// Every entry that a machine's log ever took for durable and did not take back: purges do not
/// reach it, so that the checkers see the whole log.
#[derive(Default)]
pub struct Book(Mutex<Pages>);

#[derive(Clone, Default)]
struct Pages {
    entries: BTreeMap<u64, Entry>,
    /// What the log said was committed when it was last written.
    committed: u64,
    /// Behind that when a snapshot took the place of it all: perhaps never committed.
    doubtful: BTreeSet<u64>,
}

impl Book {
    pub fn copy(&self) -> Book {
        Book(Mutex::new(lock(&self.0).clone()))
    }

    /// All that this book and the others know to be the log, where they know it.
    pub fn entries(&self, others: &[&Book]) -> Vec<Entry> {
        let (mut entries, doubtful) = {
            let pages = lock(&self.0);
            (pages.entries.clone(), pages.doubtful.clone())
        };
        for index in doubtful {
            let is_sure = |other: &&Book| {
                let other = lock(&other.0);
                other.entries.contains_key(&index) && !other.doubtful.contains(&index)
            };
            if others.iter().any(is_sure) {
                entries.remove(&index);
            }
        }
        entries.into_values().collect()
    }

    /// After an unclean end some of what was not acknowledged may be there all the same.
    pub fn found(&self, entries: Vec<Entry>, next: u64) {
        let mut pages = lock(&self.0);
        pages.entries.split_off(&next);
        let entries = entries.into_iter().map(|entry| (entry.at.index, entry));
        pages.entries.extend(entries);
    }

    fn write(&self, frame: &Frame) -> Result<(), LogFault> {
        let head = Head::decode(&frame.head)?;
        let mut pages = lock(&self.0);
        for op in &frame.ops {
            match op {
                Op::Put(entry) => drop(pages.entries.insert(entry.at.index, entry.clone())),
                Op::Remove(rows) if is_purge(rows, head.swept) => {}
                Op::Remove(rows) => drop(pages.entries.split_off(&rows.start)),
            }
        }
        let purged = head.bounds.purged.map_or(0, |at| at.index);
        let last = pages.entries.last_key_value().map_or(0, |(last, _)| *last);
        if purged > last {
            let doubtful = pages.entries.range(pages.committed + 1..);
            let doubtful: Vec<u64> = doubtful.map(|(index, _)| *index).collect();
            pages.doubtful.extend(doubtful);
        }
        let committed = head.committed.map_or(0, |at| at.index);
        pages.committed = pages.committed.max(committed);
        Ok(())
    }
}

/// Whether rows go because they were purged, and not because they were taken back.
fn is_purge(rows: &Range<u64>, swept: u64) -> bool {
    rows.end <= swept
}

/// What a frame is for, the most telling of it.
fn step(frame: &Frame) -> Result<&'static str, LogFault> {
    let swept = Head::decode(&frame.head)?.swept;
    let steps = frame.ops.iter().map(|op| match op {
        Op::Put(_) => "append",
        Op::Remove(rows) if is_purge(rows, swept) => "purge",
        Op::Remove(_) => "truncate",
    });
    Ok(steps.max().unwrap_or("vote"))
}

/// The log's engine, and what is told of it.
pub struct Scribe {
    pub engine: AppendEngine,
    pub book: Arc<Book>,
    /// Told of each step before it is written.
    pub told: Box<dyn Fn(&'static str) + Send + Sync>,
}

impl Engine for Scribe {
    fn name(&self) -> &'static str {
        self.engine.name()
    }

    fn promise(&self) -> &'static str {
        self.engine.promise()
    }

    fn head(&self) -> Result<Option<Bytes>, LogFault> {
        self.engine.head()
    }

    fn ends(&self) -> Result<Option<(u64, u64)>, LogFault> {
        self.engine.ends()
    }

    fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<(u64, Bytes)>, LogFault> {
        self.engine.read(range, max_bytes)
    }

    fn write(&self, frame: &Frame) -> io::Result<()> {
        (self.told)(step(frame).map_err(io::Error::other)?);
        self.engine.write(frame)?;
        self.book.write(frame).map_err(io::Error::other)
    }

    fn bytes_on_disk(&self) -> u64 {
        self.engine.bytes_on_disk()
    }

    fn blocks(&self) -> Option<&Blocks> {
        self.engine.blocks()
    }
}
