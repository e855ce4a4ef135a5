//! Reads a rewritten store back, before the original is given up.

use std::sync::Arc;

use super::{READ_BATCH, STEP_BYTES, STEP_ROWS};
use crate::model::Seq;
use crate::state::store::{Catalog, StoreFault, StoreImage, StoreResult, Tally};

/// Recomputes the state hash of one checkpoint, which covers every task with its spec and history,
/// and every mark and schedule. Also checks the catalog's counts.
pub(super) struct RewriteVerification {
    image: Box<dyn StoreImage>,
    after: Option<Seq>,
    last_schedule: Option<Arc<str>>,
    last_row: Option<Vec<u8>>,
    tally: Tally,
}

impl RewriteVerification {
    pub(super) fn new(image: Box<dyn StoreImage>) -> StoreResult<RewriteVerification> {
        Ok(RewriteVerification {
            tally: Tally::new(image.checkpoint_meta()?.as_ref()),
            image,
            after: None,
            last_schedule: None,
            last_row: None,
        })
    }

    /// Checks the next rows and returns their number. Returns 0 once the hash has matched.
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
                self.tally.add_task(&record, record.hash);
                self.after = Some(record.task.seq);
                tasks += 1;
                bytes += record.task.spec.len();
            }
        }
        if tasks > 0 {
            return Ok(tasks);
        }
        let schedules = self.check_schedules()?;
        if schedules > 0 {
            return Ok(schedules);
        }
        let mut rows = Catalog(&*self.image).rows_after(self.last_row.as_deref(), STEP_ROWS)?;
        let count = rows.len();
        (rows.iter()).for_each(|(key, value)| self.tally.add_catalog_row(key, value));
        match rows.pop() {
            Some((key, _)) => self.last_row = Some(key),
            None => self.finish()?,
        }
        Ok(count)
    }

    fn check_schedules(&mut self) -> StoreResult<usize> {
        let mut checked = 0;
        while checked < STEP_ROWS {
            let after = self.last_schedule.as_deref();
            let batch = self.image.schedules_after(after, READ_BATCH)?;
            let Some(last) = batch.last() else { break };
            self.last_schedule = Some(last.id.clone());
            batch.iter().for_each(|s| self.tally.add_schedule(s));
            checked += batch.len();
        }
        Ok(checked)
    }

    fn finish(&mut self) -> StoreResult<()> {
        for (key, mark) in self.image.marks()? {
            self.tally.add_mark(&key, &mark);
        }
        let meta = self.image.checkpoint_meta()?;
        if meta.is_some_and(|meta| self.tally.differences(&meta).is_empty()) {
            Ok(())
        } else {
            Err(StoreFault("the copy does not match the state hash".into()))
        }
    }
}
