//! The stored record of a task, and the hashes that protect it and its history.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use std::sync::Arc;

use crate::model::limits::HISTORY_ROWS_MAX;
use crate::model::{AttemptEnd, By, NodeId, Row, RowKind, Stage, Task, Time};
use crate::state::record::EntryContext;
use crate::state::record::flow_index::{FlowId, FlowKey, FlowSlot, Position};
use crate::state::record::state_hash::StateHash;
use crate::state::record::upsert::UpsertState;
use crate::state::record::work_item::WorkItem;

/// A task with the length and hash of its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskRecord {
    pub(crate) task: Task,
    /// Number of history events ever written for the task, including evicted ones.
    pub(crate) rows: u32,
    /// A rolling hash of all history events ever written for the task, including evicted ones.
    pub(crate) history_hash: u64,
    /// The hash of the spec, cached so that rehashing the record does not read the spec.
    pub(crate) spec_hash: u64,
    /// This record's contribution to the state hash.
    pub(crate) hash: StateHash,
    pub(crate) extras: RecordExtras,
}

/// The data that feature levels 10 and 15 add to a task. Records without it keep their earlier
/// encoding and hash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordExtras {
    /// The flow of an unfinished task, or of a dead one that holds its ordered key.
    pub slot: Option<FlowSlot>,
    pub upsert: Option<Box<UpsertState>>,
    /// `None` instead of the default.
    work: Option<Box<WorkItem>>,
}

impl RecordExtras {
    pub fn is_empty(&self) -> bool {
        *self == RecordExtras::default()
    }
}

/// The bits of the byte that follows an encoded slot. Without a work item, it equals the tag of an
/// `Option`, as before feature level 15.
const HAS_UPSERT: u8 = 1;
const HAS_WORK: u8 = 2;

impl Encode for RecordExtras {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.slot.encode(encoder)?;
        let has_upsert = u8::from(self.upsert.is_some()) * HAS_UPSERT;
        let has_work = u8::from(self.work.is_some()) * HAS_WORK;
        (has_upsert | has_work).encode(encoder)?;
        if let Some(upsert) = &self.upsert {
            upsert.encode(encoder)?;
        }
        (self.work.as_ref()).map_or(Ok(()), |work| work.encode(encoder))
    }
}

impl<Context> Decode<Context> for RecordExtras {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (slot, parts): (_, u8) = Decode::decode(decoder)?;
        if parts > HAS_UPSERT | HAS_WORK {
            return Err(DecodeError::Other("unknown parts in a task's record"));
        }
        let upsert = (parts & HAS_UPSERT != 0).then(|| Decode::decode(decoder));
        let upsert = upsert.transpose()?;
        let work = (parts & HAS_WORK != 0).then(|| Decode::decode(decoder));
        Ok(RecordExtras {
            slot,
            upsert,
            work: work.transpose()?,
        })
    }
}

/// Set in the encoded row count if [`RecordExtras`] follow the record.
const HAS_EXTRAS: u32 = 1 << 31;

impl Encode for TaskRecord {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let has_extras = !self.extras.is_empty();
        self.task.encode(encoder)?;
        (self.rows | if has_extras { HAS_EXTRAS } else { 0 }).encode(encoder)?;
        (self.history_hash, self.spec_hash, self.hash).encode(encoder)?;
        if has_extras {
            self.extras.encode(encoder)?;
        }
        Ok(())
    }
}

impl Decode<()> for TaskRecord {
    fn decode<D: Decoder<Context = ()>>(decoder: &mut D) -> Result<TaskRecord, DecodeError> {
        let (task, rows, history_hash, spec_hash, hash): (_, u32, _, _, _) =
            Decode::decode(decoder)?;
        let extras = match rows & HAS_EXTRAS {
            0 => RecordExtras::default(),
            _ => Decode::decode(decoder)?,
        };
        Ok(TaskRecord {
            task,
            rows: rows & !HAS_EXTRAS,
            history_hash,
            spec_hash,
            hash,
            extras,
        })
    }
}

/// The fields of a task history event that a handler supplies. The task table adds the log index,
/// timestamp and fencing token.
pub(crate) struct NewRow {
    pub(crate) kind: RowKind,
    pub(crate) node: NodeId,
    pub(crate) until: Time,
    pub(crate) error: Option<Arc<str>>,
    pub(crate) by: Option<By>,
    pub(crate) end: Option<Box<AttemptEnd>>,
    /// The fencing token to record in this history event, if not the task's current one.
    pub(crate) fence: Option<crate::model::Fence>,
}

impl NewRow {
    pub(crate) fn of(kind: RowKind) -> NewRow {
        NewRow {
            kind,
            node: 0,
            until: Time(0),
            error: None,
            by: None,
            end: None,
            fence: None,
        }
    }
}

impl TaskRecord {
    pub(crate) fn new(task: Task) -> TaskRecord {
        let spec_hash = xxhash_rust::xxh3::xxh3_64(&task.spec);
        TaskRecord {
            task,
            rows: 0,
            history_hash: 0,
            spec_hash,
            hash: StateHash::ZERO,
            extras: RecordExtras::default(),
        }
    }

    pub(crate) fn work(&self) -> WorkItem {
        self.extras.work.as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn set_work(&mut self, work: WorkItem) {
        self.extras.work = (work != WorkItem::default()).then(|| Box::new(work));
    }

    /// Returns the ordered flow in which no task may overtake this one.
    pub(crate) fn held_flow(&self) -> Option<FlowId> {
        let slot = self.extras.slot.filter(|_| self.work().holds_key)?;
        Some(slot.flow)
    }

    /// Lets the other tasks of an ordered key continue.
    pub(crate) fn release_key(&mut self) {
        if self.work().holds_key {
            self.set_work(WorkItem {
                holds_key: false,
                ..self.work()
            });
        }
    }

    /// Returns the position of a waiting task in the flow of its `slot`.
    pub(crate) fn position(&self, slot: FlowSlot) -> Position {
        let task = &self.task;
        if slot.ordered {
            (self.work().place.unwrap_or(task.due).min(task.at), task.seq)
        } else {
            (task.at, task.seq)
        }
    }

    /// Returns the slot of a waiting task that has a flow.
    pub(crate) fn waiting_slot(&self) -> Option<FlowSlot> {
        self.extras.slot.filter(|_| self.task.stage.is_waiting())
    }

    /// Returns the task's entries in the flow index.
    pub(crate) fn flow_entries(&self) -> impl Iterator<Item = (FlowKey, u64)> {
        self.waiting_slot()
            .into_iter()
            .flat_map(|slot| slot.entries(&self.task, self.position(slot)))
    }

    /// Returns whether the task waits and has no flow.
    pub(crate) fn is_unassigned(&self) -> bool {
        self.task.stage.is_waiting() && self.extras.slot.is_none()
    }

    /// Returns whether the task is due and waits in its flow.
    pub(crate) fn is_backlogged(&self, watermark: Position) -> bool {
        let slot = self.waiting_slot();
        slot.is_some_and(|slot| slot.overdue || (self.task.at, self.task.seq) <= watermark)
    }

    /// Returns whether the task's successor replaces it if its triggered attempt can be recalled.
    pub(crate) fn is_superseded(&self) -> bool {
        let task = &self.task;
        let upsert = self.extras.upsert.as_deref();
        upsert.is_some_and(|state| state.successor.is_some() && state.pending_since.is_some())
            && task.stage == Stage::Triggered
            && task.tries == 0
            && task.error.is_none()
    }

    /// Returns the stage that queries and counts report.
    pub(crate) fn reported_stage(&self, watermark: Position) -> Stage {
        if self.is_backlogged(watermark) {
            Stage::Triggered
        } else {
            self.task.stage
        }
    }

    /// Returns the task as queries report it. A backlogged task is `Triggered`, but has no owner.
    pub(crate) fn reported(&self, watermark: Position) -> Task {
        let mut task = self.task.clone();
        if self.is_backlogged(watermark) {
            task.stage = Stage::Triggered;
            task.owner = 0;
        }
        task
    }

    /// Builds the task's next history event, and adds it to the history's length and rolling hash.
    pub(crate) fn append_row(&mut self, entry: EntryContext, new: NewRow) -> Row {
        let row = Row {
            index: entry.index,
            at: entry.stamp,
            kind: new.kind,
            fence: new.fence.unwrap_or(self.task.fence),
            node: new.node,
            until: new.until,
            error: new.error,
            by: new.by,
            end: new.end,
        };
        self.history_hash = extend_hash(self.history_hash, &row);
        self.rows = (self.rows + 1).min(!HAS_EXTRAS);
        row
    }

    /// Computes this record's contribution to the state hash.
    pub(crate) fn content_hash(&self) -> StateHash {
        let t = &self.task;
        let mut bytes = Vec::with_capacity(256);
        for number in [
            t.seq.0,
            t.due.0,
            t.at.0,
            t.fence.number(),
            t.owner,
            t.created.0,
            t.finished.map_or(0, |f| f.0.saturating_add(1)),
            t.submitted,
            t.index,
            self.history_hash,
            self.spec_hash,
            u64::from(t.version) << 32 | u64::from(t.tries),
        ] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes.extend_from_slice(&[t.stage as u8, u8::from(t.ended)]);
        if let Some(group) = t.group {
            for number in [group.tasks, group.done, group.dead, group.cancelled] {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
        }
        bytes.extend_from_slice(&t.digest);
        for text in [
            Some(&t.key.app),
            Some(&t.key.id),
            t.outcome.as_ref(),
            t.error.as_ref(),
        ] {
            let text = text.map_or("", |t| t);
            bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
            bytes.extend_from_slice(text.as_bytes());
        }
        if !self.extras.is_empty() {
            crate::model::encode_into(&self.extras, &mut bytes);
        }
        StateHash::of(&bytes)
    }

    /// Checks for corruption by recomputing the record's hash, and the cached spec and history
    /// hashes that [`TaskRecord::content_hash`] relies on. `rows` is the task's history.
    ///
    /// A history that has lost events to its size limit cannot be verified this way. Only the
    /// checksums on disk and in snapshots protect it.
    pub(crate) fn is_intact(&self, rows: &[Row]) -> bool {
        self.hash == self.content_hash()
            && self.spec_hash == xxhash_rust::xxh3::xxh3_64(&self.task.spec)
            && history_matches(self.rows, self.history_hash, rows)
    }
}

/// Returns whether the history `rows` matches the recorded length and rolling hash. A history at
/// the size limit always passes, because events may have been evicted from it.
pub(crate) fn history_matches(written: u32, history_hash: u64, rows: &[Row]) -> bool {
    rows.len() >= HISTORY_ROWS_MAX
        || (written as usize == rows.len() && history_hash == rows.iter().fold(0, extend_hash))
}

/// Truncates a history to its limit. The first row and the newest rows are kept, because a task's
/// start and end matter most.
pub(crate) fn truncate_history(rows: &mut Vec<Row>) {
    if rows.len() > HISTORY_ROWS_MAX {
        let surplus = rows.len() - HISTORY_ROWS_MAX;
        rows.drain(1..=surplus);
    }
}

/// Extends a history's rolling hash by one row.
fn extend_hash(history_hash: u64, row: &Row) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&crate::model::encode(row), history_hash)
}
