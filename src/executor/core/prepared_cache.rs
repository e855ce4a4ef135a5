//! Keeps queued attempts as they were read and decoded, so that starting one needs neither the
//! state lock nor a second decoding.

use foldhash::HashMap;

use crate::executor::AttemptId;
use crate::executor::prepared_attempt::PreparedAttempt;

/// Attempts that do not fit are read again when they start.
const BYTES_MAX: usize = 48 << 20;

#[derive(Default)]
pub struct PreparedCache {
    attempts: HashMap<AttemptId, Box<PreparedAttempt>>,
    bytes: usize,
}

/// Estimates the memory of an attempt, which holds its spec both encoded and decoded.
fn bytes(prepared: &PreparedAttempt) -> usize {
    size_of::<PreparedAttempt>() + 2 * prepared.dispatch.spec.len()
}

impl PreparedCache {
    pub fn insert(&mut self, prepared: Box<PreparedAttempt>) {
        self.take(prepared.reference.id);
        if self.bytes + bytes(&prepared) <= BYTES_MAX {
            self.bytes += bytes(&prepared);
            self.attempts.insert(prepared.reference.id, prepared);
        }
    }

    pub fn take(&mut self, id: AttemptId) -> Option<Box<PreparedAttempt>> {
        let prepared = self.attempts.remove(&id)?;
        self.bytes -= bytes(&prepared);
        Some(prepared)
    }
}
