//! Reads task records on several threads, so that the state lock is not held while the disk works.
//!
//! The state machine waits for the records that its next entry names. A background loop reads those
//! of later entries (`disk/prefetch.rs`). Both work in short *rounds* and take turns, so no record is
//! read twice, and an entry waits for at most one round of reading ahead.

mod concurrency;
#[cfg(test)]
mod tests;

use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::Instant;

use self::concurrency::{ReadConcurrency, ReadCounts};
use crate::model::{LogEvent, Time};
use crate::raft::common::runner::{BlockingRunner, blocking};
use crate::state::preload::{IndexScan, Preload, PreloadResult, RecordName, Upcoming, is_submit};
use crate::state::{SharedState, State, StoreFault};

/// Maximum number of records in a round. They are sorted, so that neighbours share blocks.
const ROUND_RECORDS_MAX: usize = 1_024;
/// A thread starts no further read after this time, and leaves the rest to the next round.
const ROUND_TIME_MAX: Duration = Duration::from_millis(20);
/// Fewer records than this are not worth a thread and a read transaction of their own.
const THREAD_RECORDS_MIN: usize = 4;
/// Looking up this many tasks holds the state lock for about a millisecond.
const LOOKUPS_PER_LOCK: usize = 4_096;
/// A preload is given up after this time. `State::prepare` then reads what is missing.
const PRELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// When records will be used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// By an entry that would read them anyway, so they take no additional memory.
    Now,
    /// Perhaps by a later entry. Reading stops at the memory limit, which each thread may exceed by
    /// one record.
    Soon,
}

/// Held until the reads of a round have ended, even if nobody waits for them any more. A hung disk
/// therefore blocks the threads of one round, and no more.
type Turn = Arc<OwnedMutexGuard<()>>;

/// What all preloads of a node share.
#[derive(Default)]
pub(crate) struct PreloadControl {
    turn: Arc<tokio::sync::Mutex<()>>,
    concurrency: ReadConcurrency,
    /// Locked only under the state lock.
    upcoming: Mutex<Upcoming>,
    has_upcoming: Notify,
}

impl PreloadControl {
    /// Takes note of an entry that is prepared but not yet applied.
    pub(super) fn note(&self, state: &State, events: &[LogEvent]) {
        if self.upcoming.lock().note(state, events) {
            self.has_upcoming.notify_one();
        }
    }

    /// Waits until there is work for [`Preloader::load_upcoming`].
    pub(crate) async fn has_upcoming(&self) {
        self.has_upcoming.notified().await;
    }

    /// Waits until the running reads have ended, which keep the store's file open.
    pub(crate) async fn wait_for_reads(&self) {
        let _ = tokio::time::timeout(PRELOAD_TIMEOUT, self.turn.lock()).await;
    }

    async fn take_turn(&self) -> Turn {
        Arc::new(self.turn.clone().lock_owned().await)
    }
}

/// Preloads records into a state. An error means that the store cannot be read, and the node must
/// stop.
#[derive(Clone, Copy)]
pub(crate) struct Preloader<'a> {
    pub control: &'a PreloadControl,
    pub state: &'a SharedState,
    pub runner: &'a dyn BlockingRunner,
}

impl Preloader<'_> {
    /// Reads the records that applying `events` needs.
    pub(crate) async fn load_for(self, events: &[LogEvent]) -> Result<(), StoreFault> {
        if events.iter().all(is_submit) {
            return Ok(());
        }
        let (names, scan) = self.state.read(|state| {
            let scan = self.control.upcoming.lock().purge_scan(state, events);
            (state.missing_records(events), scan)
        });
        self.load(names, scan, Need::Now).await
    }

    /// Reads the next records of the backlogs and the purge that are in progress.
    pub(crate) async fn load_upcoming(self) -> Result<(), StoreFault> {
        let upcoming = &self.control.upcoming;
        let scan = self.state.read(|state| upcoming.lock().take_scan(state));
        self.load(Vec::new(), scan, Need::Soon).await
    }

    /// Reads the records of the tasks that fall due by `until`.
    pub(crate) async fn load_due(self, until: Time) -> Result<(), StoreFault> {
        let scan = self.state.read(|state| state.due_soon_scan(until));
        self.load(Vec::new(), scan, Need::Soon).await
    }

    /// Reads `names`, and then the tasks that `scan` finds.
    async fn load(
        self,
        names: Vec<RecordName>,
        scan: Option<IndexScan>,
        need: Need,
    ) -> Result<(), StoreFault> {
        let load = async {
            let mut names = VecDeque::from(names);
            if let Some(scan) = scan {
                names.extend(self.run_scan(scan).await?);
            }
            while !names.is_empty() {
                self.run_round(&mut names, need).await?;
            }
            Ok(())
        };
        let loaded = tokio::time::timeout(PRELOAD_TIMEOUT, load).await;
        loaded.unwrap_or(Ok(()))
    }

    async fn run_scan(self, mut scan: IndexScan) -> Result<Vec<RecordName>, StoreFault> {
        while !scan.is_complete() {
            let turn = self.control.take_turn().await;
            let Some(continued) = self.run(turn, move || scan.step()).await? else {
                return Ok(Vec::new());
            };
            scan = continued;
        }

        let mut names = Vec::new();
        for listed in scan.into_tasks().chunks(LOOKUPS_PER_LOCK) {
            names.extend(self.state.read(|state| state.missing_of(listed)));
        }
        Ok(names)
    }

    /// Reads some of the first `names`, and removes them from the queue.
    async fn run_round(
        self,
        names: &mut VecDeque<RecordName>,
        need: Need,
    ) -> Result<(), StoreFault> {
        let turn = self.control.take_turn().await;
        let threads = self.control.concurrency.threads();
        let (preloads, room) = self.state.read(|state| {
            let room = match need {
                Need::Now => usize::MAX,
                Need::Soon => state.preload_room(),
            };
            if room == 0 {
                names.clear();
            }
            (begin_round(state, names, threads), room)
        });
        let bytes_max = room / preloads.len().max(1);
        let started = Instant::now();
        let reads = preloads.into_iter().map(|preload| {
            let read = move || read_for_a_while(preload, started, bytes_max);
            self.run(turn.clone(), read)
        });
        let mut counts = ReadCounts::default();
        let mut results = Vec::new();
        for read in join_all(reads).await {
            if let Some((result, of_thread)) = read? {
                counts.add(of_thread);
                results.push(result);
            }
        }
        self.control.concurrency.update(counts);
        self.state.write(|state| {
            let unread = results.into_iter().flat_map(|r| state.finish_preload(r));
            unread.for_each(|name| names.push_front(name));
        });
        Ok(())
    }

    /// Runs `read` on another thread. Returns `None` if the runtime is shutting down.
    async fn run<T: Send + 'static>(
        self,
        turn: Turn,
        read: impl FnOnce() -> Result<T, StoreFault> + Send + 'static,
    ) -> Result<Option<T>, StoreFault> {
        let read = move || {
            let result = read();
            drop(turn);
            result
        };
        let result = blocking(self.runner, "preloading records", read).await;
        result.ok().transpose()
    }
}

/// Takes the names of one round from the queue, and divides them among at most `threads` readers.
fn begin_round(state: &State, names: &mut VecDeque<RecordName>, threads: usize) -> Vec<Preload> {
    let first = names.drain(..names.len().min(ROUND_RECORDS_MAX));
    let mut missing: Vec<RecordName> = first.filter(|name| state.is_missing(name)).collect();
    missing.sort_unstable();
    let per_thread = missing.len().div_ceil(threads).max(THREAD_RECORDS_MIN);
    let shares = missing.chunks(per_thread);
    shares
        .map(|names| state.begin_preload(names.to_vec()))
        .collect()
}

/// Reads until the time of a round that `started` is up, or the records take `bytes_max`.
fn read_for_a_while(
    preload: Preload,
    started: Instant,
    bytes_max: usize,
) -> Result<(PreloadResult, ReadCounts), StoreFault> {
    let mut previous = Instant::now();
    let mut counts = ReadCounts::default();
    let result = preload.read(|bytes| {
        let now = Instant::now();
        counts.record(now - std::mem::replace(&mut previous, now));
        bytes < bytes_max && now - started < ROUND_TIME_MAX
    })?;
    Ok((result, counts))
}
