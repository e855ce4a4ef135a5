//! Names the part of one of the store's indexes that a scan reads.

use crate::model::Time;
use crate::state::record::RetentionClass;
use crate::state::record::flow_index::{FlowId, Position};

/// Up to `max` entries of an index, from the position `after` up to the time `until`.
pub(super) struct IndexRange {
    pub index: Index,
    pub after: Option<Position>,
    pub until: Time,
    pub max: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Index {
    Flow(FlowId),
    Finished(RetentionClass),
}
