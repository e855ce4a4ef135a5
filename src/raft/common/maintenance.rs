//! Periodic maintenance jobs: their names, mutual exclusion and statistics.
//!
//! * `load` prefetches tasks that are due soon from disk into the timing wheel.
//! * `checkpoint` writes the state to the store.
//! * `watchdog` redispatches lost attempts.
//! * `retire` purges finished tasks.
//!
//! Every node runs `load` and `checkpoint`; only the leader runs `watchdog` and `retire`. Each job
//! runs periodically and on demand, but never concurrently with itself. The jobs are implemented in
//! the modules `disk` and `leader`.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bincode::{Decode, Encode};
use tokio::time::Instant;

/// A periodic background job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum MaintenanceJob {
    /// Prefetches tasks that are due soon from the store into the timing wheel.
    Load,
    /// Dispatches overdue attempts again if they were lost, that is, if no node has them queued or
    /// running.
    Watchdog,
    /// Purges finished tasks whose retention has expired.
    Retire,
    /// Writes the state to the store, so that the log before it can be purged.
    Checkpoint,
}

impl MaintenanceJob {
    pub const ALL: [MaintenanceJob; 4] = [
        MaintenanceJob::Load,
        MaintenanceJob::Watchdog,
        MaintenanceJob::Retire,
        MaintenanceJob::Checkpoint,
    ];

    /// Returns the name used in the API, the CLI and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            MaintenanceJob::Load => "load",
            MaintenanceJob::Watchdog => "watchdog",
            MaintenanceJob::Retire => "retire",
            MaintenanceJob::Checkpoint => "checkpoint",
        }
    }

    /// The inverse of [`MaintenanceJob::name`].
    pub fn from_name(name: &str) -> Option<MaintenanceJob> {
        MaintenanceJob::ALL
            .into_iter()
            .find(|job| job.name() == name)
    }

    pub(crate) const fn is_leader_only(self) -> bool {
        matches!(self, MaintenanceJob::Watchdog | MaintenanceJob::Retire)
    }
}

/// How many tasks one run of a maintenance job examined and processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MaintenanceCounts {
    pub(crate) examined: u64,
    /// How many tasks the job acted on: depending on the job, it prefetched, redispatched or purged
    /// them, or wrote them to the store.
    pub(crate) processed: u64,
}

/// Statistics of one job since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobStats {
    pub runs: u64,
    /// Total tasks prefetched, redispatched, purged or written to the store.
    pub processed: u64,
    /// When the last run finished, if any.
    last_finished: Option<Instant>,
    /// How long the last run took.
    pub took: Duration,
}

impl JobStats {
    /// Returns the time since the last run finished, if any.
    pub fn age(&self) -> Option<Duration> {
        self.last_finished.map(|at| at.elapsed())
    }
}

/// Per-job statistics and locks of one node.
#[derive(Default)]
pub(crate) struct MaintenanceTracker {
    stats: [Mutex<JobStats>; 4],
    run_locks: [tokio::sync::Mutex<()>; 4],
}

impl MaintenanceTracker {
    fn lock(&self, job: MaintenanceJob) -> MutexGuard<'_, JobStats> {
        let stats = self.stats[job as usize].lock();
        stats.unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, job: MaintenanceJob) -> JobStats {
        *self.lock(job)
    }

    /// Records a run that has just finished.
    pub(crate) fn record(&self, job: MaintenanceJob, started: Instant, processed: u64) {
        let mut stats = self.lock(job);
        stats.runs += 1;
        stats.processed += processed;
        stats.last_finished = Some(Instant::now());
        stats.took = started.elapsed();
    }

    /// Waits for the lock that keeps a job from running concurrently with itself.
    pub(crate) async fn lock_job(&self, job: MaintenanceJob) -> tokio::sync::MutexGuard<'_, ()> {
        self.run_locks[job as usize].lock().await
    }

    /// Runs `work` under the job's lock and records its statistics.
    pub(crate) async fn run<E>(
        &self,
        job: MaintenanceJob,
        work: impl Future<Output = Result<MaintenanceCounts, E>>,
    ) -> Result<MaintenanceCounts, E> {
        let _guard = self.lock_job(job).await;
        let started = Instant::now();
        let counts = work.await?;
        self.record(job, started, counts.processed);
        Ok(counts)
    }
}

/// Runs a job every `period`, forever. A failed run is logged and retried at the next tick.
pub(crate) async fn run_periodically<W, E>(
    job: MaintenanceJob,
    period: Duration,
    run: impl Fn() -> W,
) where
    W: Future<Output = Result<MaintenanceCounts, E>>,
    E: Display,
{
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Err(error) = run().await {
            tracing::debug!(
                duty = job.name(),
                "maintenance job failed and will be retried: {error}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{decode, encode};

    #[test]
    fn stats_are_tracked_per_job() {
        let tracker = MaintenanceTracker::default();
        let started = Instant::now() - Duration::from_millis(30);
        assert!(tracker.get(MaintenanceJob::Retire).age().is_none());
        tracker.record(MaintenanceJob::Retire, started, 7);
        tracker.record(MaintenanceJob::Retire, started, 2);
        let stats = tracker.get(MaintenanceJob::Retire);
        assert_eq!((stats.runs, stats.processed), (2, 9));
        assert!(stats.took >= Duration::from_millis(30), "{stats:?}");
        assert!(stats.age().unwrap() < stats.took + Duration::from_secs(60));
        let load = tracker.get(MaintenanceJob::Load);
        assert!(load.runs == 0 && load.age().is_none());
    }

    #[test]
    fn job_names_round_trip() {
        for job in MaintenanceJob::ALL {
            assert_eq!(MaintenanceJob::from_name(job.name()), Some(job));
            assert_eq!(decode::<MaintenanceJob>(&encode(&job)).unwrap(), job);
        }
        assert_eq!(MaintenanceJob::from_name("Load"), None);
    }
}
