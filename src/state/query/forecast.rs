//! Counts waiting tasks by due time, in time buckets, without reading their records from the store.
//!
//! The counts start from the store's due-time index, which is as of the last checkpoint. They are
//! then corrected for each task that has changed since, using its old and new due time, which are
//! both in memory.

use std::ops::Bound;
use std::sync::Arc;

use crate::model::{Seq, Span, Time};
use crate::state::apply::State;
use crate::state::record::layer::{IndexEntry, Layer};
use crate::state::store::StoreResult;

/// Number of due times counted per step, while the state is locked.
const BATCH_SIZE: usize = if cfg!(test) { 3 } else { 4_096 };
/// Maximum number of stored due times to count: about half a second of work.
const EXAMINED_MAX: usize = 4_000_000;
/// How many times the forecast may start over. It must start over when a concurrent checkpoint
/// moves records from memory to the store.
const MAX_RESTARTS: usize = 3;

/// The state of an incremental query that counts how many tasks are due in each time bucket.
#[derive(Debug)]
pub struct ForecastScan {
    from: Time,
    step: Span,
    buckets: Vec<i64>,
    phase: ForecastPhase,
    examined: usize,
    /// The identities of the in-memory change buffers of the current and the last checkpoint, as
    /// seen in the previous step of the scan. If they have changed by the next step, a checkpoint
    /// ran in between.
    layer_ids: Option<[usize; 2]>,
    restarts: usize,
    /// The counts are complete for tasks due before this time.
    until: Time,
}

#[derive(Clone, Copy, Debug)]
enum ForecastPhase {
    Store(Option<(Time, Seq)>),
    Frozen(Option<Seq>),
    Dirty(Option<Seq>),
}

impl ForecastScan {
    /// Starts a forecast of `buckets` intervals of length `step`, beginning at `from`.
    pub fn new(from: Time, step: Span, buckets: usize) -> ForecastScan {
        ForecastScan {
            from,
            step,
            buckets: vec![0; buckets],
            phase: ForecastPhase::Store(None),
            examined: 0,
            layer_ids: None,
            restarts: 0,
            until: Time(from.0 + step.0 * buckets as u64),
        }
    }

    /// Returns the number of tasks due in each bucket, and the time up to which the counts are
    /// complete.
    pub fn into_counts(self) -> (Vec<u64>, Time) {
        let buckets = self.buckets.into_iter();
        // Clamp negative counts to zero. A task that changed during the scan may have been
        // subtracted from a bucket to which it was never added.
        let buckets = buckets.map(|n| u64::try_from(n).unwrap_or_default());
        (buckets.collect(), self.until)
    }

    fn add(&mut self, at: Time, n: i64) {
        let bucket =
            at.0.checked_sub(self.from.0)
                .map(|offset| offset / self.step.0);
        let bucket = bucket.and_then(|bucket| self.buckets.get_mut(bucket as usize));
        if let Some(bucket) = bucket {
            *bucket += n;
        }
    }

    /// Adjusts the counts for one batch of the task changes buffered in `layer`. Returns the last
    /// sequence number if more may follow.
    fn count_layer(&mut self, layer: &Layer, after: Option<Seq>) -> Option<Seq> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        let mut examined = 0;
        for (seq, cell) in layer
            .deltas
            .range((from, Bound::Unbounded))
            .take(BATCH_SIZE)
        {
            if let Some(IndexEntry::Waiting(at) | IndexEntry::InFlow(at)) = cell.old_index {
                self.add(at, -1);
            }
            if let Some(IndexEntry::Waiting(at) | IndexEntry::InFlow(at)) =
                cell.record.as_ref().map(|now| IndexEntry::of(now))
            {
                self.add(at, 1);
            }
            last = Some(*seq);
            examined += 1;
        }
        last.filter(|_| examined == BATCH_SIZE)
    }
}

impl State {
    /// Runs one bounded step of a forecast, and returns whether the forecast is complete.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn forecast_step(&self, scan: &mut ForecastScan) -> StoreResult<bool> {
        let table = &self.table;
        let generation =
            |layer: &Option<Arc<Layer>>| layer.as_ref().map_or(0, |l| Arc::as_ptr(l) as usize);
        let now = [generation(&table.frozen), generation(&table.settled)];
        if scan.layer_ids.replace(now).is_some_and(|seen| seen != now)
            && scan.restarts < MAX_RESTARTS
        {
            let restarts = scan.restarts + 1;
            *scan = ForecastScan {
                restarts,
                layer_ids: Some(now),
                ..ForecastScan::new(scan.from, scan.step, scan.buckets.len())
            };
        }
        match scan.phase {
            ForecastPhase::Store(after) => {
                let after = after.or(Some((Time(scan.from.0.saturating_sub(1)), Seq(u64::MAX))));
                let end = Time(scan.until.0.saturating_sub(1));
                let positions = table.stored_waiting_after(after, end, BATCH_SIZE, false)?;
                positions.iter().for_each(|(at, _)| scan.add(*at, 1));
                scan.examined += positions.len();
                scan.phase = match positions.last() {
                    Some(last) if positions.len() == BATCH_SIZE && scan.examined < EXAMINED_MAX => {
                        ForecastPhase::Store(Some(*last))
                    }
                    Some(last) if positions.len() == BATCH_SIZE => {
                        scan.until = last.0;
                        ForecastPhase::Frozen(None)
                    }
                    _ => ForecastPhase::Frozen(None),
                };
                Ok(false)
            }
            ForecastPhase::Frozen(after) => {
                let frozen = table.frozen.as_deref();
                let more = frozen.and_then(|layer| scan.count_layer(layer, after));
                scan.phase = more.map_or(ForecastPhase::Dirty(None), |last| {
                    ForecastPhase::Frozen(Some(last))
                });
                Ok(false)
            }
            ForecastPhase::Dirty(after) => {
                let more = scan.count_layer(&table.dirty, after);
                scan.phase = ForecastPhase::Dirty(more);
                Ok(more.is_none())
            }
        }
    }
}
