//! What a source bridge tells `POST /v1/tasks/batch` about its lines, beyond their JSON.

use std::collections::HashSet;
use std::sync::Arc;

use crate::api::request::replace_options::IdempotencyKey;
use crate::api::types::problem::{Kind, Problem};

/// A request extension with one element for each line of the batch.
#[derive(Clone, Debug)]
pub struct RecordBatch(pub Arc<[RecordLine]>);

#[derive(Clone, Debug)]
pub struct RecordLine {
    pub order: RecordOrder,
    pub idempotency_key: Option<String>,
}

/// Hashes of the things whose records must be submitted in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordOrder {
    /// The application, queue and key.
    pub lane: u64,
    pub task: u64,
    /// The `task` of the group that the task is a member of.
    pub group: Option<u64>,
}

/// A set of records, which tells whether a later record must stay behind one of them.
#[derive(Debug, Default)]
pub struct Predecessors(HashSet<u64>);

impl Predecessors {
    pub fn insert(&mut self, order: RecordOrder) {
        self.0.extend([order.lane, order.task]);
    }

    pub fn precede(&self, order: RecordOrder) -> bool {
        let mut all = [order.lane, order.task].into_iter().chain(order.group);
        all.any(|hash| self.0.contains(&hash))
    }
}

impl RecordBatch {
    /// Separates the lines. Unlike a newline, it cannot occur in JSON.
    pub const DELIMITER: u8 = 0x1e;
}

impl RecordLine {
    /// Admits the line with `admit`, unless it must stay behind one of the `refused` lines. A full
    /// queue may get room between two lines, and the second must not overtake the first.
    pub(in crate::api) fn admit_in_order<T>(
        &self,
        refused: &mut Predecessors,
        admit: impl FnOnce(IdempotencyKey) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let result = if refused.precede(self.order) {
            let detail = "an earlier record was refused".to_owned();
            Err(Problem::new(Kind::Overloaded, detail))
        } else {
            let key = self.idempotency_key.as_deref().map(str::as_bytes);
            admit(IdempotencyKey::from_values(key.as_slice()))
        };
        if let Err(problem) = &result
            && (problem.kind == Kind::Overloaded || problem.status().is_server_error())
        {
            refused.insert(self.order);
        }
        result
    }
}
