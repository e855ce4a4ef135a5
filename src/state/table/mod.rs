//! The task table: the one place where a record changes.
//!
//! Every index is a function of the records: the queues, the open attempts, the order of
//! finishing, the counts, the sum of the hashes. [`Table::edit`] takes a record out of them, lets
//! the handler change it, and puts it back, so that no handler can forget one.
//!
//! Records are looked for in the dirty layer, the frozen one, what was read from the store, the
//! settled one, and, by `prepare` and by readers only, in the store.

pub mod deadlines;
pub mod merge;
mod past;
pub mod queue;
pub mod queues;
pub mod schedules;
mod walk;
pub mod warm;
#[cfg(test)]
mod whole;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::{Fence, Key, News, NodeId, Row, RowKind, Seq, Stage, Task, Ticket, Time};
use crate::state::records::Class;
use crate::state::records::hash::StateHash;
use crate::state::records::layer::{Cell, Layer, Place, expires, has_deadline, waits};
use crate::state::records::past::Past;
use crate::state::records::record::{NewRow, Record};
use crate::state::records::{Entry, Mark};
use crate::state::store::Store;
use crate::state::table::queue::{Queue, Sign};
use crate::state::table::queues::Queues;
use crate::state::table::schedules::Schedules;

/// An open attempt, as much of it as is needed without its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Open {
    pub(crate) fence: Fence,
    pub(crate) owner: NodeId,
    /// A hash of the key: the shard, whatever their number.
    pub(crate) hash: u64,
    /// It was reported as started.
    pub(crate) started: bool,
}

pub(crate) struct Table {
    pub(crate) dirty: Layer,
    /// Being written by a checkpoint.
    pub(crate) frozen: Option<Arc<Layer>>,
    /// Written by the last one: what it holds equals the store.
    pub(crate) settled: Option<Arc<Layer>>,
    /// Read from the store since the last freeze, and since the one before.
    pub(crate) clean: [BTreeMap<Seq, Box<Record>>; 2],
    /// The same for ids and marks.
    pub(crate) known: BTreeMap<Key, Seq>,
    pub(crate) known_marks: BTreeMap<Key, Mark>,
    pub(crate) store: Box<dyn Store>,
    /// Every task that waits at this place or before it is in the queue; those behind it are not.
    pub(crate) horizon: Option<(Time, Seq)>,
    pub(crate) waiting: Queue,
    pub(crate) deadlines: Queue,
    pub(crate) suspended: deadlines::Suspended,
    /// Finished tasks of the store that `prepare` has found.
    pub(crate) leaving: [BTreeSet<(Time, Seq)>; 2],
    /// How far `prepare` has looked for them.
    pub(crate) cursor: [Option<(Time, Seq)>; 2],
    /// Marks that `prepare` has found.
    pub(crate) leaving_marks: BTreeSet<(Time, Key)>,
    open: BTreeMap<(Time, Seq), Open>,
    /// The same of what workers fetch.
    pub(crate) queues: Queues,
    pub(crate) counts: BTreeMap<Arc<str>, [u64; 8]>,
    pub(crate) hash: StateHash,
    pub(crate) schedules: Schedules,
    /// What has happened since it was last taken; `None`: nobody wants to know.
    pub(crate) news: Option<Vec<News>>,
}

/// What memory says about something.
pub(crate) enum Known<T> {
    Here(T),
    /// It was dropped, or never was.
    Gone,
    /// Only the store can tell.
    Unknown,
}

impl Table {
    pub(crate) fn new(store: Box<dyn Store>) -> Table {
        Table {
            dirty: Layer::default(),
            frozen: None,
            settled: None,
            clean: [BTreeMap::new(), BTreeMap::new()],
            known: BTreeMap::new(),
            known_marks: BTreeMap::new(),
            store,
            horizon: None,
            waiting: Queue::new(),
            deadlines: Queue::new(),
            suspended: BTreeMap::new(),
            leaving: [BTreeSet::new(), BTreeSet::new()],
            cursor: [None; 2],
            leaving_marks: BTreeSet::new(),
            open: BTreeMap::new(),
            queues: Queues::default(),
            counts: BTreeMap::new(),
            hash: StateHash::ZERO,
            schedules: Schedules::default(),
            news: None,
        }
    }

    // What is in memory.

    /// The layers, newest first. What was read from the store lies between the frozen and the
    /// settled one, and never holds what a newer layer does.
    pub(crate) fn layers(&self) -> impl Iterator<Item = &Layer> {
        let older = self
            .frozen
            .as_deref()
            .into_iter()
            .chain(self.settled.as_deref());
        std::iter::once(&self.dirty).chain(older)
    }

    pub(crate) fn look(&self, seq: Seq) -> Known<&Record> {
        if let Some(record) = self.clean.iter().find_map(|clean| clean.get(&seq)) {
            return Known::Here(record);
        }
        match self.layers().find_map(|layer| layer.cells.get(&seq)) {
            Some(Cell {
                now: Some(record), ..
            }) => Known::Here(record),
            Some(_) => Known::Gone,
            None => Known::Unknown,
        }
    }

    pub(crate) fn look_up(&self, key: &Key) -> Known<Seq> {
        let hash = key.hash();
        let layered = self.layers().find_map(|layer| layer.ids.get(key, hash));
        match layered.or_else(|| self.known.get(key).map(|seq| Some(*seq))) {
            Some(Some(seq)) => Known::Here(seq),
            Some(None) => Known::Gone,
            None => Known::Unknown,
        }
    }

    pub(crate) fn task(&self, seq: Seq) -> Option<&Task> {
        match self.look(seq) {
            Known::Here(record) => Some(&record.task),
            _ => None,
        }
    }

    pub(crate) fn find(&self, key: &Key) -> Option<&Task> {
        match self.look_up(key) {
            Known::Here(seq) => self.task(seq),
            _ => None,
        }
    }

    pub(crate) fn open(&self) -> &BTreeMap<(Time, Seq), Open> {
        &self.open
    }

    /// The next places at which an attempt is open, whoever has it; `max` at most.
    pub(crate) fn open_behind(&self, after: Option<(Time, Seq)>, max: usize) -> Vec<(Time, Seq)> {
        let behind = (after.map_or(Unbounded, Excluded), Unbounded);
        let called = self.open.range(behind).map(|(place, _)| *place);
        let fetched = self.queues.places().range(behind).copied();
        let mut places: Vec<_> = called.take(max).chain(fetched.take(max)).collect();
        places.sort_unstable();
        places.truncate(max);
        places
    }

    pub(crate) fn counts(&self) -> &BTreeMap<Arc<str>, [u64; 8]> {
        &self.counts
    }

    pub(crate) fn hash(&self) -> StateHash {
        self.hash
    }

    // Changing.

    /// Says what has happened, if anybody wants to know.
    pub(crate) fn tell(&mut self, news: impl FnOnce() -> News) {
        if let Some(told) = &mut self.news {
            told.push(news());
        }
    }

    fn tell_row(&mut self, task: &Task, row: &Row) {
        if row.kind != RowKind::Stale {
            self.tell(|| News::Task(Arc::new((task.clone(), row.clone()))));
        }
    }

    /// Takes in a task that is new to the log.
    pub(crate) fn create(&mut self, entry: Entry, task: Task, row: NewRow) {
        let mut record = Record::new(task);
        let row = record.row(entry, row);
        self.tell_row(&record.task, &row);
        record.hash = record.own_hash();
        self.hash.add(record.hash);
        self.count(&record.task, true);
        self.index(&record.task);
        let seq = record.task.seq;
        self.dirty.enlist(&record.task);
        self.dirty.cells.insert(
            seq,
            Cell {
                was: None,
                now: Some(Box::new(record)),
                rows: vec![row],
            },
        );
    }

    /// Changes a task and writes a row about it. Nothing happens to a task that is not there.
    pub(crate) fn edit(&mut self, entry: Entry, seq: Seq, row: NewRow, f: impl FnOnce(&mut Task)) {
        let Some(mut cell) = self.take(seq) else {
            return;
        };
        if let Some(record) = &mut cell.now {
            self.unindex(&record.task);
            self.hash.remove(record.hash);
            let (stage, spec) = (record.task.stage, record.task.spec.clone());
            f(&mut record.task);
            if !Arc::ptr_eq(&spec, &record.task.spec) {
                record.spec_hash = xxhash_rust::xxh3::xxh3_64(&record.task.spec);
                self.dirty.relabel(&spec, &record.task);
            }
            record.task.index = entry.index;
            record.task.version = record.task.version.wrapping_add(1);
            let row = record.row(entry, row);
            self.tell_row(&record.task, &row);
            cell.rows.push(row);
            record.hash = record.own_hash();
            self.hash.add(record.hash);
            self.index(&record.task);
            if stage != record.task.stage {
                self.recount(&record.task, stage);
            }
        }
        self.dirty.cells.insert(seq, cell);
    }

    /// Writes a row about a task that stays as it is.
    pub(crate) fn note(&mut self, entry: Entry, seq: Seq, row: NewRow) {
        let Some(mut cell) = self.take(seq) else {
            return;
        };
        if let Some(record) = &mut cell.now {
            self.hash.remove(record.hash);
            let row = record.row(entry, row);
            self.tell_row(&record.task, &row);
            cell.rows.push(row);
            record.hash = record.own_hash();
            self.hash.add(record.hash);
            // It is finished, most likely: in this generation from here on.
            self.unindex(&record.task);
            self.index(&record.task);
        }
        self.dirty.cells.insert(seq, cell);
    }

    /// Drops a task for good, at a stamp. Its history stays when it finished after the floor.
    pub(crate) fn retire(&mut self, seq: Seq, history_floor: Time, now: Time) {
        let Some(cell) = self.take(seq) else { return };
        let Some(record) = cell.now else { return };
        self.tell(|| News::Retired(Arc::new((record.task.clone(), now))));
        self.unindex(&record.task);
        self.hash.remove(record.hash);
        self.count(&record.task, false);
        self.dirty.delist(&record.task);
        let mut rows = Vec::new();
        if record.task.at > history_floor {
            self.dirty.add_past(Past::of(*record));
            rows = cell.rows;
        }
        self.dirty.cells.insert(
            seq,
            Cell {
                was: cell.was,
                now: None,
                rows,
            },
        );
    }

    /// Takes a living task's cell out of the dirty layer, or makes one of what is older.
    fn take(&mut self, seq: Seq) -> Option<Cell> {
        if let Some(cell) = self.dirty.cells.remove(&seq) {
            return match cell.now {
                Some(_) => Some(cell),
                None => {
                    self.dirty.cells.insert(seq, cell);
                    None
                }
            };
        }
        let read = self.clean.iter_mut().find_map(|clean| clean.remove(&seq));
        let record = match read {
            Some(record) => record,
            None => match self.look(seq) {
                Known::Here(record) => Box::new(record.clone()),
                _ => return None,
            },
        };
        Some(Cell {
            was: Some(Place::of(&record.task)),
            now: Some(record),
            rows: Vec::new(),
        })
    }

    fn count(&mut self, task: &Task, up: bool) {
        let row = self.counts.entry(task.key.app.clone()).or_default();
        let slot = &mut row[task.stage as usize];
        *slot = if up { *slot + 1 } else { *slot - 1 };
        if !up && row.iter().all(|n| *n == 0) {
            self.counts.remove(&task.key.app);
        }
    }

    fn recount(&mut self, task: &Task, before: Stage) {
        let row = self.counts.entry(task.key.app.clone()).or_default();
        row[before as usize] -= 1;
        row[task.stage as usize] += 1;
    }

    /// Whether what waits at a place is in the queue.
    fn is_near(&self, at: Time, seq: Seq) -> bool {
        Some((at, seq)) <= self.horizon
    }

    /// Puts a task under every index that its stage calls for.
    fn index(&mut self, task: &Task) {
        let (stage, at, seq) = (task.stage, task.at, task.seq);
        let lost = bugs::on(Bug::RetryLost) && stage == Stage::Retrying;
        if stage.is_waiting() && !lost {
            match self.is_near(at, seq) {
                true => self.waiting.insert(at, seq),
                false => drop(self.dirty.far.insert((at, seq))),
            }
        }
        self.index_open(task);
        if let Some(class) = Class::of(stage) {
            self.dirty.finished[class as usize].insert((at, seq));
        }
    }

    /// The part of [`Table::index`] that memory holds whole.
    pub(crate) fn index_open(&mut self, task: &Task) {
        if has_deadline(task.stage) {
            self.index_deadline(task);
        }
        if !task.stage.is_open() {
            return;
        }
        if let Some(ticket) = Ticket::of(&task.spec) {
            self.queues.insert(task, &ticket);
        } else {
            let open = Open {
                fence: task.fence,
                owner: task.owner,
                hash: task.key.hash(),
                started: task.stage == Stage::Running,
            };
            self.open.insert((task.at, task.seq), open);
        }
    }

    fn unindex(&mut self, task: &Task) {
        let (stage, at, seq) = (task.stage, task.at, task.seq);
        if stage.is_waiting() {
            match self.is_near(at, seq) {
                true => self.waiting.bury(at, seq),
                false => drop(self.dirty.far.remove(&(at, seq))),
            }
        }
        if has_deadline(stage) {
            self.unindex_deadline(task);
        }
        if stage.is_open() {
            match Ticket::of(&task.spec) {
                Some(ticket) => self.queues.remove(task, &ticket),
                None => drop(self.open.remove(&(at, seq))),
            }
        }
        if let Some(class) = Class::of(stage) {
            self.dirty.finished[class as usize].remove(&(at, seq));
            self.leaving[class as usize].remove(&(at, seq));
        }
    }

    // What is due.

    /// Takes at most `max` waiting tasks due up to `until`, in (instant, seq) order, and says
    /// whether more remain. They stay in their stage; the caller moves them on.
    pub(crate) fn take_due(&mut self, until: Time, max: usize) -> (Vec<Seq>, bool) {
        let mut queue = std::mem::replace(&mut self.waiting, Queue::new());
        let taken = queue.take(until, max, |at, seq| {
            self.sign(seq, |record| waits(record, at))
        });
        self.waiting = queue;
        taken
    }

    pub(crate) fn sign(&self, seq: Seq, counts: impl Fn(&Record) -> bool) -> Sign {
        match self.look(seq) {
            Known::Here(record) if counts(record) => Sign::Alive,
            Known::Unknown => Sign::Unknown,
            _ => Sign::Dead,
        }
    }

    /// Rids the queues of dead entries when they are the majority.
    pub(crate) fn sweep(&mut self) {
        let mut waiting = std::mem::replace(&mut self.waiting, Queue::new());
        waiting.sweep(|at, seq| self.sign(seq, |record| waits(record, at)));
        self.waiting = waiting;
        let mut deadlines = std::mem::replace(&mut self.deadlines, Queue::new());
        deadlines.sweep(|at, seq| self.sign(seq, |record| expires(record, at)));
        self.deadlines = deadlines;
    }

    /// The first finished tasks of a class up to an instant, of those in memory, and whether
    /// there are more. `prepare` has brought as many as one fold may drop.
    pub(crate) fn finished(&self, class: Class, until: Time, max: usize) -> (Vec<Seq>, bool) {
        let end = ..=(until, Seq(u64::MAX));
        let lives = |(at, seq): &&(Time, Seq)| {
            self.task(*seq)
                .is_some_and(|t| Class::of(t.stage) == Some(class) && t.at == *at)
                || bugs::on(Bug::RetireDropsPending) && self.task(*seq).is_some()
        };
        let mut found: Vec<(Time, Seq)> = Vec::new();
        let layered = self.layers().map(|layer| &layer.finished[class as usize]);
        for set in layered.chain([&self.leaving[class as usize]]) {
            found.extend(set.range(end).filter(lives).take(max + 1));
        }
        found.sort_unstable();
        found.dedup();
        if bugs::on(Bug::HashedOrder) {
            bugs::as_hashed(&mut found);
        }
        let more = found.len() > max;
        found.truncate(max);
        (found.into_iter().map(|(_, seq)| seq).collect(), more)
    }

    // Marks.

    pub(crate) fn look_mark(&self, key: &Key) -> Known<&Mark> {
        match self.layers().find_map(|layer| layer.marks.get(key)) {
            Some(Some(mark)) => Known::Here(mark),
            Some(None) => Known::Gone,
            None => self
                .known_marks
                .get(key)
                .map_or(Known::Unknown, Known::Here),
        }
    }

    pub(crate) fn put_mark(&mut self, key: Key, mark: Mark) {
        self.hash.add(mark.own_hash(&key));
        self.dirty.marks.insert(key, Some(mark));
    }

    pub(crate) fn take_mark(&mut self, key: &Key) -> Option<Mark> {
        let Known::Here(mark) = self.look_mark(key) else {
            return None;
        };
        let mark = mark.clone();
        self.hash.remove(mark.own_hash(key));
        self.leaving_marks.remove(&(mark.at, key.clone()));
        self.dirty.marks.insert(key.clone(), None);
        Some(mark)
    }

    /// The first marks up to an instant, of those in memory, and whether there are more.
    pub(crate) fn old_marks(&self, until: Time, max: usize) -> (Vec<Key>, bool) {
        let mut found: Vec<(Time, Key)> = Vec::new();
        for layer in self.layers() {
            let old = layer
                .marks
                .iter()
                .filter_map(|(key, mark)| Some((mark.as_ref()?.at, key)));
            found.extend(
                old.filter(|(at, _)| *at <= until)
                    .map(|(at, key)| (at, key.clone())),
            );
        }
        found.extend(
            self.leaving_marks
                .iter()
                .filter(|(at, _)| *at <= until)
                .cloned(),
        );
        found.retain(|(at, key)| matches!(self.look_mark(key), Known::Here(m) if m.at == *at));
        found.sort_unstable();
        found.dedup();
        let more = found.len() > max;
        found.truncate(max);
        (found.into_iter().map(|(_, key)| key).collect(), more)
    }
}
