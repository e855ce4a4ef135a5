//! Reads task records without the state lock, before the entries that need them are applied.
//!
//! 1. Under the lock, [`State::begin_preload`] takes a reader and the store's generation.
//! 2. Without the lock, [`Preload::read`] reads and decodes the records.
//! 3. Under the lock, [`State::finish_preload`] keeps those that are still current.
//!
//! [`State::prepare`] reads whatever is missing, so results never depend on a preload.
//!
//! Safety argument. A task that changes stays in a layer until the checkpoint that writes it has
//! ended, which starts a new generation. If the generation is the same in step 3 and the task is not
//! in memory, it has therefore not changed since the checkpoint that the store showed in step 1, and
//! the reader saw that checkpoint or a later one. A rewrite of the store changes no record, so it
//! needs no new generation.

pub(super) mod drains;
mod index_range;
pub(super) mod upcoming;

use crate::bugs::{self, Bug};
use crate::model::{Key, LogEvent, Seq, Shard};
use crate::state::apply::State;
use crate::state::record::task::TaskRecord;
use crate::state::store::{StoreReader, StoreResult};
use crate::state::table::TableLookup;
use crate::state::table::preloaded::{RecordGroup, StoreGeneration, record_bytes};

pub(crate) use upcoming::{IndexScan, Upcoming};

/// How an event or an index refers to a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordName {
    Seq(Seq),
    Key(Key),
}

/// Records that any thread can read.
pub(crate) struct Preload {
    names: Vec<RecordName>,
    reader: Box<dyn StoreReader>,
    generation: StoreGeneration,
}

/// What a [`Preload`] has read.
pub(crate) struct PreloadResult {
    names: Vec<RecordName>,
    /// How many of `names` were looked up.
    count: usize,
    // Boxed as the table keeps them, so that nothing is allocated or copied under the lock.
    #[allow(clippy::vec_box)]
    records: Vec<Box<TaskRecord>>,
    generation: StoreGeneration,
}

impl Preload {
    /// Reads the records in order. After each, calls `may_continue` with the bytes read so far.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn read(
        mut self,
        mut may_continue: impl FnMut(usize) -> bool,
    ) -> StoreResult<PreloadResult> {
        let mut records = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        for name in &self.names {
            let seq = match name {
                RecordName::Seq(seq) => Some(*seq),
                RecordName::Key(key) => self.reader.seq(key)?,
            };
            if let Some(seq) = seq
                && let Some(record) = self.reader.record(seq)?
            {
                bytes += record_bytes(&record);
                records.push(Box::new(record));
            }
            count += 1;
            if !may_continue(bytes) {
                break;
            }
        }
        Ok(PreloadResult {
            names: self.names,
            count,
            records,
            generation: self.generation,
        })
    }
}

/// Returns whether `event` usually creates its task. Such events are not preloaded: the store's
/// filters show that a key is new, which is cheaper than a change of threads.
pub(crate) fn is_submit(event: &LogEvent) -> bool {
    matches!(
        event,
        LogEvent::Submit(_) | LogEvent::SubmitIf(_) | LogEvent::Replace(_) | LogEvent::Upsert(_)
    )
}

impl State {
    /// Returns the existing tasks that `events` name, as far as they are not in memory.
    pub(crate) fn missing_records(&self, events: &[LogEvent]) -> Vec<RecordName> {
        let mut seqs = Vec::new();
        let mut keys = Vec::new();
        for event in events {
            match event {
                LogEvent::Cancel(e) => keys.push(&e.key),
                LogEvent::Change(e) => keys.push(&e.key),
                LogEvent::Run(e) => keys.push(&e.key),
                LogEvent::RetryDead(e) => keys.push(&e.key),
                LogEvent::PurgeTask(e) => keys.push(&e.key),
                LogEvent::Complete(e) => keys.push(&e.key),
                LogEvent::Accepted(e) => seqs.push(e.seq),
                LogEvent::Done(e) => seqs.push(e.seq),
                LogEvent::Failed(e) => seqs.push(e.seq),
                LogEvent::Progress(e) => seqs.push(e.seq),
                LogEvent::RetryUncounted(e) => seqs.push(e.seq),
                LogEvent::CrowdedOut(e) => seqs.push(e.0.seq),
                LogEvent::Snooze(e) => seqs.push(e.seq),
                LogEvent::TriggerFlows(e) => seqs.extend(e.tasks.iter().map(|(seq, _)| *seq)),
                LogEvent::Started(e) => seqs.extend(e.attempts.iter().map(|(seq, ..)| *seq)),
                LogEvent::Lease(e) => seqs.extend(e.attempts.iter().map(|(seq, _)| *seq)),
                LogEvent::Recall(e) => seqs.extend(e.attempts.iter().map(|(seq, _)| *seq)),
                LogEvent::Again(e) => seqs.extend(e.attempts.iter().map(|(seq, _)| *seq)),
                LogEvent::Assign(e) => {
                    let total = self.shard_total();
                    let open = self.table.open().iter();
                    let moved =
                        open.filter(|(_, open)| e.shards.contains(&Shard::of(open.hash, total)));
                    seqs.extend(moved.map(|((_, seq), _)| *seq));
                }
                _ => {}
            }
        }
        let by_key = keys.into_iter().cloned().map(RecordName::Key);
        let names = seqs.into_iter().map(RecordName::Seq).chain(by_key);
        names.filter(|name| self.is_missing(name)).collect()
    }

    /// Returns whether only the store can tell what the task's record is.
    pub(crate) fn is_missing(&self, name: &RecordName) -> bool {
        let seq = match name {
            RecordName::Seq(seq) => *seq,
            RecordName::Key(key) => match self.table.lookup_key(key) {
                TableLookup::Found(seq) => seq,
                TableLookup::Absent => return false,
                TableLookup::NotCached => return true,
            },
        };
        self.table.preloaded.get(seq).is_none()
            && matches!(self.table.lookup_record(seq), TableLookup::NotCached)
    }

    /// Prepares to read `names`, without touching the disk.
    pub(crate) fn begin_preload(&self, names: Vec<RecordName>) -> Preload {
        Preload {
            names,
            reader: self.table.store.reader(),
            generation: self.table.generation.clone(),
        }
    }

    /// Keeps the records that are still current. Returns the names that remain to be read.
    pub(crate) fn finish_preload(&mut self, mut result: PreloadResult) -> Vec<RecordName> {
        if result.generation != self.table.generation && !bugs::on(Bug::PreloadOutlivesCheckpoint) {
            return result.names;
        }
        for record in result.records {
            let lookup = self.table.lookup_record(record.task.seq);
            if matches!(lookup, TableLookup::NotCached) || bugs::on(Bug::PreloadIgnoresChange) {
                self.table.preloaded.insert(record);
            }
        }
        result.names.split_off(result.count)
    }

    /// Returns how many more bytes of records may be preloaded in advance.
    pub(crate) fn preload_room(&self) -> usize {
        self.table.preloaded.room()
    }

    /// Evicts the records that no entry has needed since before the previous call. Returns them, so
    /// that they can be freed outside the lock.
    pub(crate) fn expire_preloaded(&mut self) -> RecordGroup {
        self.table.preloaded.expire()
    }
}
