//! The trees of format 3, and the encoding of their keys and values.
//!
//! Numbers in keys are big-endian, so that bytes sort like the numbers. Values use bincode's varint
//! encoding; blocks carry the checksums.

use bincode::de::{Decoder, read::Reader as _};
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use std::sync::Arc;

use super::super::errors::corrupt;
use super::super::lsm::{FilterKey, TreeOptions};
use super::super::tables::Position;
use crate::model::{Key, Seq, Task, Time};
use crate::state::record::RetentionClass;
use crate::state::record::flow_index::FlowKey;
use crate::state::record::label_index::LabelHash;
use crate::state::record::layer::IndexEntry;
use crate::state::record::task::{RecordExtras, TaskRecord};
use crate::state::store::StoreResult;
use crate::state::store::redb::rows::encode_key;

/// Bounds the allocations of decoding one value.
const DECODE_BYTES_MAX: usize = 256 << 20;
/// The length of a label hash at the start of a key.
pub(super) const LABEL_BYTES: usize = 16;

/// A tree's number in the manifest. A tree that the manifest lacks is empty, so a later feature
/// level can add trees without a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TreeId {
    /// seq → [`RecordHeader`]
    Headers = 1,
    /// seq → encoded spec
    Specs = 2,
    /// seq, row number → history row
    History = 3,
    /// task key → seq
    Ids = 4,
    /// label hash, task key → seq
    Labels = 5,
    /// due time, seq → nothing, for waiting tasks without a flow
    Waiting = 6,
    /// seq → nothing, for tasks with an unfinished attempt
    Open = 7,
    /// finish time, seq → nothing, for done and cancelled tasks
    Finished = 8,
    /// finish time, seq → nothing, for dead tasks
    Dead = 9,
    /// task key → completion mark
    Marks = 10,
    /// time, task key → nothing
    MarksByTime = 11,
    /// schedule id → schedule
    Schedules = 12,
    /// finish time, seq → archived task with its history
    Archive = 13,
    /// task key, a zero byte, seq → finish time
    ArchiveIds = 14,
    /// flow, time, seq → a number; see `record/flow_index.rs`
    Flows = 15,
    /// See `record/schedule_index.rs`.
    ScheduleIndex = 16,
    /// See `record/catalog_key.rs`.
    Catalog = 17,
}

impl TreeId {
    pub(super) const ALL: [TreeId; 17] = [
        TreeId::Headers,
        TreeId::Specs,
        TreeId::History,
        TreeId::Ids,
        TreeId::Labels,
        TreeId::Waiting,
        TreeId::Open,
        TreeId::Finished,
        TreeId::Dead,
        TreeId::Marks,
        TreeId::MarksByTime,
        TreeId::Schedules,
        TreeId::Archive,
        TreeId::ArchiveIds,
        TreeId::Flows,
        TreeId::ScheduleIndex,
        TreeId::Catalog,
    ];

    /// Indexes are not compressed: they are merged most often, and shared prefixes already remove
    /// most of their redundancy.
    pub(super) fn options(self) -> TreeOptions {
        let (compress, filter) = match self {
            TreeId::Headers | TreeId::Specs | TreeId::Schedules => (true, FilterKey::Whole),
            TreeId::History => (true, FilterKey::Prefix(size_of::<u64>())),
            TreeId::Ids | TreeId::Marks | TreeId::Catalog => (false, FilterKey::Whole),
            TreeId::Labels => (false, FilterKey::Prefix(LABEL_BYTES)),
            TreeId::Archive => (true, FilterKey::None),
            TreeId::Waiting
            | TreeId::Open
            | TreeId::Finished
            | TreeId::Dead
            | TreeId::MarksByTime
            | TreeId::ArchiveIds
            | TreeId::ScheduleIndex
            | TreeId::Flows => (false, FilterKey::None),
        };
        TreeOptions {
            compress,
            filter,
            // Every submit looks up its key in the first two. A task whose id resembles a run's
            // looks for its schedule, and one with a new key for its flow.
            expects_misses: matches!(
                self,
                TreeId::Ids | TreeId::Marks | TreeId::Schedules | TreeId::Catalog
            ),
        }
    }

    /// Returns the name used in findings.
    pub(super) fn name(self) -> &'static str {
        match self {
            TreeId::Headers => "tasks",
            TreeId::Specs => "specs",
            TreeId::History => "history",
            TreeId::Ids => "ids",
            TreeId::Labels => "labels",
            TreeId::Waiting => "waiting",
            TreeId::Open => "open",
            TreeId::Finished => "finished",
            TreeId::Dead => "dead",
            TreeId::Marks => "marks",
            TreeId::MarksByTime => "marks-by-time",
            TreeId::Schedules => "schedules",
            TreeId::Archive => "archive",
            TreeId::ArchiveIds => "archive-ids",
            TreeId::Flows => "flows",
            TreeId::ScheduleIndex => "schedule-index",
            TreeId::Catalog => "catalog",
        }
    }

    pub(super) fn of_class(class: RetentionClass) -> TreeId {
        match class {
            RetentionClass::Finished => TreeId::Finished,
            RetentionClass::Dead => TreeId::Dead,
        }
    }
}

/// A record without its spec and without the hashes that can be recomputed.
#[derive(Encode, Decode)]
pub(super) struct RecordHeader {
    /// With an empty spec, and 0 for the sequence number, which is the key.
    pub(super) task: Task,
    rows: u32,
    history_hash: [u8; 8],
    /// Part of the record's hash. It detects a header that is joined with the wrong spec.
    check: [u8; 4],
    extras: TrailingExtras,
}

/// Takes no space if it is empty, so it must be the last field of a value.
struct TrailingExtras(RecordExtras);

impl Encode for TrailingExtras {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            self.0.encode(encoder)
        }
    }
}

impl<Context> Decode<Context> for TrailingExtras {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        match decoder.reader().peek_read(1) {
            Some(_) => Decode::decode(decoder).map(TrailingExtras),
            None => Ok(TrailingExtras(RecordExtras::default())),
        }
    }
}

bincode::impl_borrow_decode!(TrailingExtras);

impl RecordHeader {
    pub(super) fn of(record: &TaskRecord) -> RecordHeader {
        RecordHeader {
            task: Task {
                seq: Seq(0),
                spec: Arc::default(),
                ..record.task.clone()
            },
            rows: record.rows,
            history_hash: record.history_hash.to_le_bytes(),
            check: record.hash.fingerprint(),
            extras: TrailingExtras(record.extras.clone()),
        }
    }

    pub(super) fn into_record(self, seq: Seq, spec: Option<Arc<[u8]>>) -> StoreResult<TaskRecord> {
        let fault = |reason| corrupt(&format!("task {}", seq.0), reason);
        let mut record = TaskRecord::new(Task {
            seq,
            spec: spec.ok_or_else(|| fault("its spec is missing"))?,
            ..self.task
        });
        record.rows = self.rows;
        record.extras = self.extras.0;
        record.history_hash = u64::from_le_bytes(self.history_hash);
        record.hash = record.content_hash();
        if record.hash.fingerprint() == self.check {
            Ok(record)
        } else {
            Err(fault("the record does not match its hash"))
        }
    }
}

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<DECODE_BYTES_MAX>()
}

/// Encodes `value` into `buffer`, replacing its content.
pub(super) fn encode_value<'a>(value: &impl Encode, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    bincode::encode_into_std_write(value, buffer, config()).expect("writing to a Vec cannot fail");
    buffer
}

pub(super) fn decode_value<T: Decode<()>>(bytes: &[u8]) -> StoreResult<T> {
    match bincode::decode_from_slice(bytes, config()) {
        Ok((value, used)) if used == bytes.len() => Ok(value),
        Ok(_) => Err(corrupt("a value in the store", "trailing bytes")),
        Err(e) => Err(corrupt("a value in the store", &e.to_string())),
    }
}

pub(super) fn seq_key(seq: Seq) -> [u8; 8] {
    seq.0.to_be_bytes()
}

pub(super) fn history_key(seq: Seq, row: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&seq_key(seq));
    key[8..].copy_from_slice(&row.to_be_bytes());
    key
}

pub(super) fn position_key((at, seq): Position) -> [u8; 16] {
    (u128::from(at.0) << 64 | u128::from(seq.0)).to_be_bytes()
}

pub(super) fn flow_key((flow, position): FlowKey) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&flow.0.to_be_bytes());
    key[8..].copy_from_slice(&position_key(position));
    key
}

/// Returns the smallest byte string above `key`, or the empty one for `None`.
pub(super) fn after(key: Option<impl AsRef<[u8]>>) -> Vec<u8> {
    key.map_or_else(Vec::new, |key| [key.as_ref(), &[0]].concat())
}

/// `task_key` is an encoded key.
pub(super) fn label_key(label: LabelHash, task_key: &[u8]) -> Vec<u8> {
    [&label.0.to_be_bytes(), task_key].concat()
}

pub(super) fn mark_time_key(at: Time, key: &Key) -> Vec<u8> {
    [&at.0.to_be_bytes(), &*encode_key(key)].concat()
}

pub(super) fn archive_id_key(key: &Key, seq: Seq) -> Vec<u8> {
    [&*encode_key(key), &[0], &seq_key(seq)].concat()
}

/// Returns the tree that lists a task in this stage, and the task's position in it. The time is 0
/// in [`TreeId::Open`]; see [`stage_key`].
pub(super) fn stage_position(entry: IndexEntry, seq: Seq) -> Option<(TreeId, Position)> {
    match entry {
        IndexEntry::Waiting(at) => Some((TreeId::Waiting, (at, seq))),
        IndexEntry::InFlow(_) => None,
        IndexEntry::Open => Some((TreeId::Open, (Time(0), seq))),
        IndexEntry::Finished(class, at) => Some((TreeId::of_class(class), (at, seq))),
    }
}

/// Returns the part of a [`position_key`] that is the key in the stage index `tree`.
pub(super) fn stage_key(tree: TreeId, key: &[u8; 16]) -> &[u8] {
    match tree {
        TreeId::Open => &key[8..],
        _ => key,
    }
}

/// Returns the number at the start of `key`, and the rest.
pub(super) fn split_number(key: &[u8]) -> StoreResult<(u64, &[u8])> {
    let split = key.split_first_chunk::<8>();
    let (number, rest) = split.ok_or_else(|| corrupt("a key in the store", "too short"))?;
    Ok((u64::from_be_bytes(*number), rest))
}

/// Decodes the sequence number at the start of `key`.
pub(super) fn decode_seq(key: &[u8]) -> StoreResult<Seq> {
    Ok(Seq(split_number(key)?.0))
}

/// Decodes the sequence number at the end of `key`.
pub(super) fn decode_last_seq(key: &[u8]) -> StoreResult<Seq> {
    decode_seq(&key[key.len().saturating_sub(8)..])
}

pub(super) fn decode_position(key: &[u8]) -> StoreResult<Position> {
    let (at, rest) = split_number(key)?;
    Ok((Time(at), decode_seq(rest)?))
}
