//! The storage interface for the state as of the last checkpoint.
//!
//! Reads see that checkpoint and nothing later; newer changes are buffered in memory and take
//! precedence. Only `prepare`, checkpoints and queries use the store. Event handlers never do.

mod memory;
mod redb;
mod rewrite;

use bincode::de::{Decoder, read::Reader as _};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::{Key, Level, Row, Schedule, Seq, Time};
use crate::state::record::archive::{ArchiveEntry, ArchiveSize};
use crate::state::record::flow_descriptor::StoredFlows;
use crate::state::record::flow_index::FlowId;
use crate::state::record::label_index::LabelHash;
use crate::state::record::layer::Layer;
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::schedule_stats::ScheduleStats;
use crate::state::record::state_hash::StateHash;
use crate::state::record::task::Record;
use crate::state::record::{CompletionMark, CoreState, Memos, RetentionClass};

pub use self::redb::{RedbStore, StoreScrub, VerifyReport, verify_store};
pub use memory::MemoryStore;
pub use rewrite::{RewriteProgress, StoreRewrite};

/// The layout of a store file. The discriminant is its format number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFormat {
    /// One redb B-tree per table. Includes format 1.
    BTrees = 2,
    /// One LSM tree per table.
    SortedRuns = 3,
}

impl StoreFormat {
    pub const ALL: [StoreFormat; 2] = [StoreFormat::BTrees, StoreFormat::SortedRuns];

    /// Returns the newest format that every version which supports `level` can open.
    pub fn at_level(level: Level) -> StoreFormat {
        if level >= Level::SCALE {
            StoreFormat::SortedRuns
        } else {
            StoreFormat::BTrees
        }
    }
}

/// The metadata that is saved with every checkpoint.
#[derive(Clone, Debug)]
pub struct CheckpointMeta {
    pub(crate) core: CoreState,
    pub(crate) counts: BTreeMap<Arc<str>, [u64; 8]>,
    /// The sum of the hashes of all stored records.
    pub(crate) hash: StateHash,
    pub(crate) hashes: Vec<(u64, StateHash)>,
    /// Opaque bytes that the Raft layer stores with the checkpoint.
    pub(crate) attachment: Vec<u8>,
    pub(crate) memos: Memos,
    pub(crate) flows: StoredFlows,
    /// Saved only if [`CheckpointMeta::indexes_schedules`].
    pub(crate) schedules: ScheduleStats,
    /// The task that holds each ordered flow, from feature level 15.
    pub(crate) key_holders: Vec<(FlowId, Seq)>,
}

impl CheckpointMeta {
    /// Returns whether the checkpoint has the schedule index and totals. Older versions reject a
    /// store that has them, or would leave them stale.
    pub(crate) fn indexes_schedules(&self) -> bool {
        self.core.level >= Level::OPERATIONS
    }
}

/// Format number of the optional section at the end of a checkpoint's encoded metadata. That
/// section holds the replicated key-value entries (`Memo`).
const META_EXTENSION_FORMAT: u8 = 2;
/// The same from feature level 10, when the section also holds the flows.
const META_FLOWS_FORMAT: u8 = 3;
/// The same from feature level 13, when the section also holds the schedule totals.
const META_SCHEDULES_FORMAT: u8 = 4;
/// The same from feature level 15, when the section also has the key holders, and records can have
/// work items.
const META_WORK_ITEMS_FORMAT: u8 = 5;

impl Encode for CheckpointMeta {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.core.encode(encoder)?;
        self.counts.encode(encoder)?;
        self.hash.encode(encoder)?;
        self.hashes.encode(encoder)?;
        self.attachment.encode(encoder)?;
        if self.core.level >= Level::WORK_ITEMS {
            let section = (&self.memos, &self.flows, &self.schedules, &self.key_holders);
            return (META_WORK_ITEMS_FORMAT, section).encode(encoder);
        }
        if self.indexes_schedules() {
            let section = (&self.memos, &self.flows, &self.schedules);
            return (META_SCHEDULES_FORMAT, section).encode(encoder);
        }
        if self.core.level >= Level::FLOWS {
            return (META_FLOWS_FORMAT, &self.memos, &self.flows).encode(encoder);
        }
        // Omit the trailing section if there are no memos, so that older
        // horolog versions can still read such a checkpoint.
        if !self.memos.is_empty() {
            META_EXTENSION_FORMAT.encode(encoder)?;
            self.memos.encode(encoder)?;
        }
        Ok(())
    }
}

impl Decode<()> for CheckpointMeta {
    fn decode<D: Decoder<Context = ()>>(decoder: &mut D) -> Result<CheckpointMeta, DecodeError> {
        let mut meta = CheckpointMeta {
            core: Decode::decode(decoder)?,
            counts: Decode::decode(decoder)?,
            hash: Decode::decode(decoder)?,
            hashes: Decode::decode(decoder)?,
            attachment: Decode::decode(decoder)?,
            memos: Memos::new(),
            flows: StoredFlows::default(),
            schedules: ScheduleStats::default(),
            key_holders: Vec::new(),
        };
        if decoder.reader().peek_read(1).is_some() {
            match u8::decode(decoder)? {
                META_EXTENSION_FORMAT => meta.memos = Decode::decode(decoder)?,
                META_FLOWS_FORMAT => (meta.memos, meta.flows) = Decode::decode(decoder)?,
                META_SCHEDULES_FORMAT => {
                    (meta.memos, meta.flows, meta.schedules) = Decode::decode(decoder)?;
                }
                META_WORK_ITEMS_FORMAT => {
                    (meta.memos, meta.flows, meta.schedules, meta.key_holders) =
                        Decode::decode(decoder)?;
                }
                newer => {
                    let message = format!("unsupported format {newer}, written by a newer version");
                    return Err(DecodeError::OtherString(message));
                }
            }
        }
        Ok(meta)
    }
}

/// A storage failure. The node must stop.
#[derive(Debug, thiserror::Error)]
#[error("state store: {0}")]
pub struct StoreFault(pub String);

pub(crate) type StoreResult<T> = Result<T, StoreFault>;

/// Read access to the last checkpoint.
pub trait Store: Send {
    /// Returns a task's record.
    fn record(&self, seq: Seq) -> StoreResult<Option<Record>>;
    /// Returns a task's history, oldest event first.
    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>>;
    /// Returns the sequence number of the task with `key`.
    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>>;
    /// Returns up to `max` keys after `after`, in order.
    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>>;
    /// Returns up to `max` keys of tasks with `label` after `after`, in order.
    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>>;
    /// Returns up to `max` entries of one flow in the flow index, from the position `from` up to the
    /// time `until`.
    fn flow_entries(
        &self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>>;
    /// Returns up to `max` waiting tasks without a flow after the position `after` that are due by
    /// `until`, in order.
    fn waiting_after(
        &self,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
    /// Returns every task that has an attempt in flight or awaits completion.
    fn open_tasks(&self) -> StoreResult<Vec<Seq>>;
    /// Returns up to `max` tasks of a retention class that finished by `until`, oldest first,
    /// starting after the cursor `after`.
    fn finished(
        &self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
    /// Returns up to `max` finished tasks of a retention class, newest first, starting before the
    /// cursor `before`.
    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
    /// Returns the completion that was reported for `key` before its task was submitted, if any.
    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>>;
    /// Returns up to `max` completion reports that arrived before their task was submitted, oldest
    /// first. Includes only those recorded at or before `until`.
    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>>;
    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>>;
    /// Returns up to `max` schedules after the id `after`, in order.
    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>>;
    /// Returns up to `max` entries of the schedule index with keys from `from` to `to`, both
    /// inclusive. `from` must not be above `to`.
    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>>;
    /// Returns up to `max` archived tasks with `key` that finished after `floor`, newest first.
    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>>;
    /// Returns the earliest finish time of an archived task that is later than `after`.
    fn first_archived_after(&self, after: Time) -> StoreResult<Option<Time>>;
    fn archive_size(&self) -> StoreResult<ArchiveSize>;
    /// Returns the checkpoint's metadata, or `None` if there is no checkpoint.
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>>;
    /// Returns a writer that can write a checkpoint on any thread.
    fn writer(&self) -> Box<dyn CheckpointWriter>;
    /// Returns a read-only view of the current checkpoint that later writes do not affect.
    fn image(&self) -> StoreResult<Box<dyn StoreImage>>;
    /// Starts a scrub (a full integrity check) of the current checkpoint. Returns `None` if the
    /// store is not on disk.
    fn scrub(&self) -> StoreResult<Option<StoreScrub>>;
    /// Returns the disk usage of the store's file in bytes.
    fn disk_usage(&self) -> u64 {
        0
    }
    /// Estimates the disk usage of a fresh copy of the store, if that is known without reading it.
    fn live_bytes(&self) -> Option<u64> {
        None
    }
    /// Returns the format of the store's file, or `None` if no checkpoint has been written to one.
    fn format(&self) -> Option<StoreFormat> {
        None
    }
    /// Makes checkpoints fail on a full disk instead of waiting for free space.
    fn stop_waiting_for_space(&self) {}
    /// Makes the most recently written checkpoint visible to reads.
    fn refresh(&mut self) -> StoreResult<()>;
}

/// Writes a checkpoint.
pub trait CheckpointWriter: Send + Sync {
    /// Writes the buffered changes in `layer` and the checkpoint's metadata, atomically and
    /// durably.
    fn write(&self, layer: &Layer, meta: &CheckpointMeta) -> StoreResult<()>;
}

/// A read-only view of one checkpoint that later writes do not affect.
pub trait StoreImage: Send {
    fn checkpoint_meta(&self) -> StoreResult<Option<CheckpointMeta>>;
    /// Returns up to `max` records after `after` with their histories, by sequence number.
    fn records_after(&self, after: Option<Seq>, max: usize)
    -> StoreResult<Vec<(Record, Vec<Row>)>>;
    /// Returns up to `max` schedules after the id `after`, in order.
    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>>;
    /// Returns all completions that arrived before their task was submitted.
    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>>;
    /// Returns up to `max` archived tasks after the position `after`, by finish time.
    fn archived_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>>;
    /// Returns up to `max` archived tasks, skipping those that finished at or before `floor`.
    fn unexpired_archived_after(
        &self,
        floor: Time,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<ArchiveEntry>> {
        self.archived_after(after.or(Some((floor, Seq(u64::MAX)))), max)
    }
    /// Returns the finish time, sequence number and size in bytes of up to `max` archived tasks
    /// after the cursor `after`, without decoding them.
    fn archived_sizes_after(
        &self,
        after: Option<(Time, Seq)>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>>;
    fn archive_size(&self) -> StoreResult<ArchiveSize>;
    /// Returns the allocated but unused bytes in the file, which later checkpoints reuse. Reads the
    /// whole store.
    fn bytes_free(&self) -> StoreResult<u64> {
        Ok(0)
    }
}
