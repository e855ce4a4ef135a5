//! Projects the size at which the store levels off, and warns if the disk is too small for that.
//!
//! ```text
//! tasks = submit rate × (average delay + retention) + dead and archived tasks
//! bytes = tasks × the current bytes per task × 4/3
//! ```

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use super::DiskManager;
use super::submit_rate::{SubmitHistory, SubmitRate, TaskTimes};
use crate::model::{Seq, Span, Stage};
use crate::raft::common::runner::blocking;
use crate::state::State;

/// How often the submit rate is measured. That reads a few hundred tasks.
const MEASURE_INTERVAL: Duration = Duration::from_secs(300);
/// Up to a quarter of the stored rows are deleted, and wait for a merge.
const UNMERGED_FACTOR: f64 = 4.0 / 3.0;
/// A warning ends once the projection is below this share of the capacity, so that it does not flap.
const RECOVERED_SHARE: f64 = 0.9;

/// The current and the projected size of this node's store.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct StoreSize {
    pub(crate) bytes: u64,
    /// At least `bytes`, which it equals without sustained submits.
    pub(crate) projected_bytes: u64,
    /// The size at which the store would leave so little space that submits are rejected.
    pub(crate) capacity_bytes: u64,
    /// `None` before the first measurement, or if the retention is too short for one.
    pub(crate) submits_per_second: Option<f64>,
    pub(crate) outgrows_disk: bool,
}

/// What the store holds now.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoreUsage {
    pub(super) bytes: u64,
    /// The bytes without free pages and deleted rows.
    live_bytes: u64,
    /// The tasks in each stage.
    stages: [u64; 8],
    archived: u64,
}

impl StoreUsage {
    pub(super) fn of(state: &State) -> StoreUsage {
        let bytes = state.disk_usage();
        StoreUsage {
            bytes,
            live_bytes: state.store_live_bytes().unwrap_or(bytes),
            stages: state.total_stats(),
            // Ignore a read error: whichever operation needs the data will report it.
            archived: state.archive_size().map_or(0, |size| size.tasks),
        }
    }

    pub(super) fn tasks(&self) -> u64 {
        self.stages.iter().sum()
    }

    fn projected_bytes(&self, rate: SubmitRate, retention: Span) -> u64 {
        let submits_in = |span: Span| rate.per_second * span.std().as_secs_f64();
        let unfinished = Stage::ALL.into_iter().filter(|stage| !stage.is_final());
        let unfinished: u64 = unfinished.map(|stage| self.stages[stage as usize]).sum();
        let tasks = submits_in(rate.delay).max(unfinished as f64)
            + submits_in(retention)
            + (self.stages[Stage::Dead as usize] + self.archived) as f64;
        let bytes_per_task = self.live_bytes as f64 / (self.tasks() + self.archived).max(1) as f64;
        (tasks * bytes_per_task * UNMERGED_FACTOR) as u64
    }
}

/// The latest measurements.
#[derive(Default)]
pub(super) struct SizeProjection {
    /// The retention of done and cancelled tasks.
    retention: Span,
    rate: Option<SubmitRate>,
    size: StoreSize,
}

impl SizeProjection {
    pub(super) fn new(retention: Span) -> SizeProjection {
        SizeProjection {
            retention,
            ..SizeProjection::default()
        }
    }

    /// `spare_bytes` is the free space above the low-space threshold. Returns whether a warning has
    /// begun or ended.
    fn update(&mut self, usage: &StoreUsage, spare_bytes: u64) -> bool {
        let sustained = self.rate.filter(|rate| rate.per_second > 0.0);
        let projected = sustained.map_or(0, |rate| usage.projected_bytes(rate, self.retention));
        let capacity_bytes = usage.bytes.saturating_add(spare_bytes);
        let was_warning = self.size.outgrows_disk;
        let share = if was_warning { RECOVERED_SHARE } else { 1.0 };
        self.size = StoreSize {
            bytes: usage.bytes,
            projected_bytes: projected.max(usage.bytes),
            capacity_bytes,
            submits_per_second: self.rate.map(|rate| rate.per_second),
            outgrows_disk: projected as f64 > capacity_bytes as f64 * share,
        };
        self.size.outgrows_disk != was_warning
    }
}

impl DiskManager {
    fn projection(&self) -> MutexGuard<'_, SizeProjection> {
        self.projection
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the store's size as of the last check of free space.
    pub(crate) fn store_size(&self) -> StoreSize {
        self.projection().size
    }

    /// Renews the projection, and logs when it starts or ceases to exceed the disk.
    pub(super) fn project_size(&self, usage: &StoreUsage, spare_bytes: u64) {
        if !self.projection().update(usage, spare_bytes) {
            return;
        }
        let size = self.store_size();
        if size.outgrows_disk {
            tracing::warn!(
                projected_bytes = size.projected_bytes,
                capacity_bytes = size.capacity_bytes,
                submits_per_second = size.submits_per_second,
                "the store is projected to outgrow the disk: grow the disk, or shorten \
                 `retention.done`"
            );
        } else {
            tracing::info!(
                projected_bytes = size.projected_bytes,
                capacity_bytes = size.capacity_bytes,
                "the store is projected to fit the disk again"
            );
        }
    }

    /// Measures the submit rate now, and then periodically until shutdown.
    pub(super) async fn monitor_submit_rate(&self) {
        loop {
            // A size of zero means that the store is not on a disk.
            if self.replica.state.read(State::disk_usage) > 0 {
                let rate = self.measure_submit_rate().await;
                self.projection().rate = rate;
            }
            #[allow(clippy::disallowed_methods)] // Throttles the measurement.
            let sleep = tokio::time::sleep(MEASURE_INTERVAL);
            if self.ctx.stop.run_until_cancelled(sleep).await.is_none() {
                return;
            }
        }
    }

    /// Reads the last checkpoint, without the state lock. Ignores read errors: whichever operation
    /// needs the data will report them.
    async fn measure_submit_rate(&self) -> Option<SubmitRate> {
        let state = self.replica.state.clone();
        let stop = self.ctx.stop.clone();
        let now = self.ctx.clock.wall();
        let retention = self.projection().retention;
        let measure = move || {
            let image = state.read(State::latest_image).ok()?;
            let first_from = |seq: Seq| {
                if stop.is_cancelled() {
                    return Ok(None);
                }
                let first = image.records_after(Some(Seq(seq.0 - 1)), 1)?.pop();
                Ok(first.map(|(record, _)| TaskTimes {
                    seq: record.task.seq,
                    created: record.task.created,
                    at: record.task.at,
                }))
            };
            let history = SubmitHistory {
                submitted: state.read(State::submitted),
                first_from,
            };
            let rate = history.rate(now, retention).ok()?;
            rate.filter(|_| !stop.is_cancelled())
        };
        let measured = blocking(&*self.ctx.runner, "measuring the submit rate", measure);
        measured.await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// A million waiting tasks of 300 bytes each.
    fn usage() -> StoreUsage {
        let mut stages = [0; 8];
        stages[Stage::Scheduled as usize] = 1_000_000;
        StoreUsage {
            bytes: 350_000_000,
            live_bytes: 300_000_000,
            stages,
            archived: 0,
        }
    }

    fn projection(per_second: f64, delay: Span) -> SizeProjection {
        SizeProjection {
            retention: Span::seconds(500_000),
            rate: Some(SubmitRate { per_second, delay }),
            size: StoreSize::default(),
        }
    }

    fn projected_megabytes(mut projection: SizeProjection) -> u64 {
        projection.update(&usage(), 0);
        (projection.size.projected_bytes + 500_000) / 1_000_000
    }

    #[test]
    fn counts_retained_tasks_and_the_larger_of_current_and_expected_waiting_ones() {
        assert_eq!(projected_megabytes(projection(100.0, Span::ZERO)), 51 * 400);
        let delay = Span::seconds(100_000);
        assert_eq!(projected_megabytes(projection(100.0, delay)), 60 * 400);
    }

    #[test]
    fn store_without_sustained_submits_keeps_its_size() {
        for mut idle in [projection(0.0, Span::ZERO), SizeProjection::default()] {
            assert!(!idle.update(&usage(), 0));
            assert_eq!(idle.size.projected_bytes, usage().bytes);
        }
    }

    #[test]
    fn warns_once_until_the_projection_clearly_fits() {
        // Projects 20.4 GB.
        let mut projection = projection(100.0, Span::ZERO);
        let changes =
            [21, 20, 19, 21, 20, 23, 21].map(|free| projection.update(&usage(), free * GB));
        assert_eq!(changes, [false, true, false, false, false, true, false]);
    }
}
