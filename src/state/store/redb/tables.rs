//! The reads that each store format implements.

use super::rows::StoreHeader;
use crate::model::{Key, Row, Schedule, Seq, Time};
use crate::state::record::archive::ArchiveEntry;
use crate::state::record::catalog_key::CatalogRow;
use crate::state::record::flow_index::{FlowChange, FlowId};
use crate::state::record::label_index::LabelHash;
use crate::state::record::schedule_index::IndexRow;
use crate::state::record::task::TaskRecord;
use crate::state::record::{CompletionMark, RetentionClass};
use crate::state::store::StoreResult;

/// A time and the sequence number that breaks ties.
pub(super) type Position = (Time, Seq);

/// One read transaction. Methods without a comment have the contract of their namesakes in `Store`
/// and `StoreImage`, except that they may panic on a corrupt page.
pub(super) trait Tables: Send {
    fn header(&self) -> &StoreHeader;
    fn record(&self, seq: Seq) -> StoreResult<Option<TaskRecord>>;
    fn rows(&self, seq: Seq) -> StoreResult<Vec<Row>>;
    fn records_after(
        &self,
        after: Option<Seq>,
        max: usize,
    ) -> StoreResult<Vec<(TaskRecord, Vec<Row>)>>;
    fn seq(&self, key: &Key) -> StoreResult<Option<Seq>>;
    fn keys_after(&self, after: Option<&Key>, max: usize) -> StoreResult<Vec<(Key, Seq)>>;
    fn labelled_after(
        &self,
        label: LabelHash,
        after: Option<&Key>,
        max: usize,
    ) -> StoreResult<Vec<(Key, Seq)>>;
    fn waiting_after(
        &self,
        after: Option<Position>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<Position>>;
    fn flow_entries(
        &self,
        flow: FlowId,
        from: Position,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Position, u64)>>;
    fn flow_entries_with_tombstones(
        &self,
        flow: FlowId,
        from: Position,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<FlowChange>> {
        let entries = self.flow_entries(flow, from, until, max)?.into_iter();
        Ok(entries.map(|(at, value)| (at, Some(value))).collect())
    }
    fn open_tasks(&self) -> StoreResult<Vec<Seq>>;
    fn finished(
        &self,
        class: RetentionClass,
        after: Option<Position>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<Position>>;
    fn finished_before(
        &self,
        class: RetentionClass,
        before: Option<Position>,
        max: usize,
    ) -> StoreResult<Vec<Position>>;
    fn mark(&self, key: &Key) -> StoreResult<Option<CompletionMark>>;
    fn marks(&self) -> StoreResult<Vec<(Key, CompletionMark)>>;
    fn marks_until(&self, until: Time, max: usize) -> StoreResult<Vec<(Time, Key)>>;
    fn schedule(&self, id: &str) -> StoreResult<Option<Schedule>>;
    fn schedules_after(&self, after: Option<&str>, max: usize) -> StoreResult<Vec<Schedule>>;
    fn schedule_index(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<IndexRow>>;
    fn catalog_row(&self, key: &[u8]) -> StoreResult<Option<Vec<u8>>>;
    fn catalog_rows(&self, from: &[u8], to: &[u8], max: usize) -> StoreResult<Vec<CatalogRow>>;
    fn archived(&self, key: &Key, floor: Time, max: usize) -> StoreResult<Vec<ArchiveEntry>>;
    fn archived_after(&self, after: Option<Position>, max: usize)
    -> StoreResult<Vec<ArchiveEntry>>;
    fn archived_sizes_after(
        &self,
        after: Option<Position>,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq, u64)>>;
    /// Returns the total size of all tables' pages. Reads the whole store.
    fn bytes_used(&self) -> StoreResult<u64>;
    /// Estimates the size of a fresh copy of the store, if that is possible without reading it.
    fn live_bytes(&self) -> Option<u64>;
    /// Returns whether so little is stored that redb compacts the file in tens of milliseconds.
    fn is_nearly_empty(&self) -> StoreResult<bool>;
}
