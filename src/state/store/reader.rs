//! Reads the store from another thread, without the state lock.

use super::fault::StoreResult;
use crate::model::{Key, Seq, Time};
use crate::state::record::RetentionClass;
use crate::state::record::flow_index::FlowId;
use crate::state::record::task::TaskRecord;

/// Reads the checkpoint that its store showed when the reader was created, or a later one. Readers
/// do not wait for each other.
///
/// The methods have the contracts of their namesakes in `Store`.
pub trait StoreReader: Send {
    fn record(&mut self, seq: Seq) -> StoreResult<Option<TaskRecord>>;
    fn seq(&mut self, key: &Key) -> StoreResult<Option<Seq>>;
    fn flow_entries(
        &mut self,
        flow: FlowId,
        from: (Time, Seq),
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<((Time, Seq), u64)>>;
    fn finished(
        &mut self,
        class: RetentionClass,
        after: Option<(Time, Seq)>,
        until: Time,
        max: usize,
    ) -> StoreResult<Vec<(Time, Seq)>>;
}
