//! A short-lived reader with a read transaction of its own.

use std::sync::Arc;

use super::database::{DatabaseView, StoreDatabase};
use super::errors::{READING, catch_corruption};
use crate::model::{Key, Seq, Time};
use crate::state::record::RetentionClass;
use crate::state::record::flow_index::FlowId;
use crate::state::record::task::TaskRecord;
use crate::state::store::{StoreReader, StoreResult};

pub(super) struct RedbReader {
    /// Opened by the first read, because that may need the disk and a reader is created under the
    /// state lock.
    view: Option<DatabaseView>,
    database: Arc<StoreDatabase>,
}

impl RedbReader {
    pub(super) fn new(database: Arc<StoreDatabase>) -> RedbReader {
        RedbReader {
            view: None,
            database,
        }
    }

    fn read<T>(&mut self, read: impl FnOnce(&DatabaseView) -> StoreResult<T>) -> StoreResult<T> {
        let view = match &self.view {
            Some(view) => view,
            None => self.view.insert(self.database.view_of_rows()?),
        };
        catch_corruption(READING, || read(view))
    }
}

impl StoreReader for RedbReader {
    fn record(&mut self, seq: Seq) -> StoreResult<Option<TaskRecord>> {
        self.read(|view| view.record(seq))
    }

    fn seq(&mut self, key: &Key) -> StoreResult<Option<Seq>> {
        self.read(|view| view.seq(key))
    }

    fn flow_entries(
        &mut self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>> {
        self.read(|view| view.flow_entries(flow, from, until, max))
    }

    fn finished(
        &mut self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>> {
        self.read(|view| view.finished(class, after, until, max))
    }
}
