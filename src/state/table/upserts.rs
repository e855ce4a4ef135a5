//! Reads and writes the part of a task's record that belongs to submits with `replace`.

use super::Table;
use crate::model::Seq;
use crate::state::record::EntryContext;
use crate::state::record::task::NewRow;
use crate::state::record::upsert::{Successor, UpsertState};
use crate::state::record::work_item::{WorkItem, WorkItemOrigin};

impl Table {
    pub(crate) fn upsert_state(&self, seq: Seq) -> Option<&UpsertState> {
        self.record(seq)?.extras.upsert.as_deref()
    }

    pub(crate) fn successor(&self, seq: Seq) -> Option<&Successor> {
        self.upsert_state(seq)?.successor.as_ref()
    }

    /// Stores a task's upsert state. With a `row`, this is a change that clients see: the task gets
    /// a new version and a history event. `successor_origin` is set if the successor is a follow-up.
    ///
    /// Unlike [`Table::edit`], it leaves an open attempt in its flow, even an outdated one.
    pub(crate) fn set_upsert_state(
        &mut self,
        entry: EntryContext,
        seq: Seq,
        state: UpsertState,
        successor_origin: Option<WorkItemOrigin>,
        row: Option<NewRow>,
    ) {
        let Some(mut delta) = self.take_delta(seq) else {
            return;
        };
        if let Some(record) = &mut delta.record {
            self.unindex(record);
            self.hash.remove(record.hash);
            record.extras.upsert = Some(Box::new(state));
            record.set_work(WorkItem {
                successor_origin,
                ..record.work()
            });
            delta
                .rows
                .extend(row.map(|row| self.record_change(entry, record, row)));
            record.hash = record.content_hash();
            self.hash.add(record.hash);
            self.index(record);
        }
        self.dirty.deltas.insert(seq, delta);
    }
}
