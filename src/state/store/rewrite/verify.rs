//! Reads a rewritten store back, before the original is given up.

use std::sync::Arc;

use super::{READ_BATCH, STEP_BYTES, STEP_ROWS};
use crate::model::Seq;
use crate::state::record::schedule_hash::schedule_hash;
use crate::state::record::state_hash::StateHash;
use crate::state::store::{StoreFault, StoreImage, StoreResult};

/// Recomputes the state hash of one checkpoint, which covers every task with its spec and history,
/// and every mark and schedule.
pub(super) struct RewriteVerification {
    image: Box<dyn StoreImage>,
    after: Option<Seq>,
    last_schedule: Option<Arc<str>>,
    sum: StateHash,
}

impl RewriteVerification {
    pub(super) fn new(image: Box<dyn StoreImage>) -> RewriteVerification {
        RewriteVerification {
            image,
            after: None,
            last_schedule: None,
            sum: StateHash::ZERO,
        }
    }

    /// Checks the next tasks or schedules and returns their number. Returns 0 once the hash has matched.
    pub(super) fn step(&mut self) -> StoreResult<usize> {
        let mut tasks = 0;
        let mut bytes = 0;
        while tasks < STEP_ROWS && bytes < STEP_BYTES {
            let batch = self.image.records_after(self.after, READ_BATCH)?;
            if batch.is_empty() {
                break;
            }
            for (record, rows) in batch {
                if !record.is_intact(&rows) {
                    let key = record.task.key;
                    return Err(StoreFault(format!("task {key} does not match its hash")));
                }
                self.sum.add(record.hash);
                self.after = Some(record.task.seq);
                tasks += 1;
                bytes += record.task.spec.len();
            }
        }
        if tasks > 0 {
            return Ok(tasks);
        }
        let schedules = self.check_schedules()?;
        if schedules == 0 {
            self.finish()?;
        }
        Ok(schedules)
    }

    fn check_schedules(&mut self) -> StoreResult<usize> {
        let mut checked = 0;
        while checked < STEP_ROWS {
            let after = self.last_schedule.as_deref();
            let batch = self.image.schedules_after(after, READ_BATCH)?;
            let Some(last) = batch.last() else { break };
            self.last_schedule = Some(last.id.clone());
            batch.iter().for_each(|s| self.sum.add(schedule_hash(s)));
            checked += batch.len();
        }
        Ok(checked)
    }

    fn finish(&mut self) -> StoreResult<()> {
        for (key, mark) in self.image.marks()? {
            self.sum.add(mark.content_hash(&key));
        }
        if self.image.checkpoint_meta()?.map(|meta| meta.hash) == Some(self.sum) {
            Ok(())
        } else {
            Err(StoreFault("the copy does not match the state hash".into()))
        }
    }
}
