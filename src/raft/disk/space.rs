//! Monitors free disk space and rejects submits before the disk fills up.
//!
//! Each node checks its file system once a second, or more often when free space nears the
//! low-space threshold (`Watermark`), and reports the result in its heartbeats. The leader
//! rejects submits while its own disk is low or while the voters with enough space are not a
//! majority. Outcomes, cancels and triggers are always accepted, because they finish existing work
//! and retention then frees space.
//!
//! The log and store files shrink only when mostly empty. Deleted data leaves free pages, which are reused first
//! and so count as available space. Counting them requires reading the files, so it is done only
//! while the file system itself is short of space, or about to be.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::DiskManager;
use super::projection::StoreUsage;
use crate::model::NodeId;
use crate::raft::common::cadence::Cadence;
use crate::raft::common::runner::blocking;

/// How often to check free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The check interval while free space is below `NEAR_FACTOR` times the low-space threshold, where
/// a burst of submits or a checkpoint could fill the disk within a second.
const NEAR_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const NEAR_FACTOR: u64 = 4;
/// Background work leaves this many times the low-space threshold free.
const RESERVE_FACTOR: u64 = 2;
/// Free space is also checked after a certain volume of events has been applied. This is the lower
/// bound on that volume, in bytes, which keeps checks rare when the low-space threshold is tiny or
/// zero.
const CHECK_BYTES_MIN: u64 = 256 << 10;
/// Counting the database files' free pages may take at most `1 / COUNT_TIME_DIVISOR` of the elapsed
/// time.
const COUNT_TIME_DIVISOR: u32 = 20;
/// How long a node that starts on a nearly full disk waits for its free pages to be counted.
const FIRST_COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound on the bytes written to log and store per byte of events. Used to estimate the space
/// consumed since the last measurement.
const WRITE_AMPLIFICATION: u64 = 4;
/// How many times more disk space the store is assumed to need than the Raft log, which stays small
/// because it is purged after checkpoints.
const STORE_TO_LOG_RATIO: u64 = 4;
/// The log entries kept after a checkpoint has covered them may use at most the file system's size
/// divided by this number.
const RETAINED_LOG_DIVISOR: u64 = 16;
/// At least 1/N of the low-space threshold must be free in the file system itself. Free pages
/// inside the database files do not count, because a file may grow before it reuses them.
const MIN_FREE_DIVISOR: u64 = 8;

/// The latest disk space measurements.
#[derive(Default)]
pub(super) struct DiskSpace {
    /// Free bytes on the file system.
    free: AtomicU64,
    total: AtomicU64,
    /// Whether the file system is below the low-space threshold, not counting reusable pages.
    scarce: AtomicBool,
    /// Bytes in the store's free pages when they were last counted.
    pages: AtomicU64,
    /// Bytes in the log's free pages when they were last counted.
    log_pages: AtomicU64,
    /// The running total of event bytes applied, at the time when the database files' free pages
    /// were last counted. Used to estimate how many of those pages have been filled since.
    counted_at: AtomicU64,
}

impl DiskSpace {
    fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// Returns whether the file system's free space is below the low-space threshold. Reusable
    /// pages inside the log and store files do not count as free here.
    pub(super) fn is_scarce(&self) -> bool {
        self.scarce.load(Ordering::Relaxed)
    }

    /// Free bytes, unless the file system has not reported its size.
    pub(super) fn measured_free(&self) -> Option<u64> {
        (self.total.load(Ordering::Relaxed) > 0).then(|| self.free())
    }

    /// Estimates how many more bytes fit into the store's free pages without growing its file.
    /// `applied_bytes` is the running total of event bytes applied. The estimate is lowered if the
    /// Raft log would run out of space first. Returns 0 while the file system has enough space,
    /// because the count may be out of date then.
    fn reusable(&self, applied_bytes: u64) -> u64 {
        if !self.is_scarce() {
            return 0;
        }
        let since = applied_bytes.saturating_sub(self.counted_at.load(Ordering::Relaxed));
        let pages = self.pages.load(Ordering::Relaxed);
        let pages = pages.saturating_sub(since.saturating_mul(WRITE_AMPLIFICATION));
        let log = self.free() + self.log_pages.load(Ordering::Relaxed);
        pages.min((log * STORE_TO_LOG_RATIO).saturating_sub(self.free()))
    }

    /// Returns how much of the Raft log to keep once a checkpoint covers it, as limits in (entries,
    /// bytes). Keeps no entries while the disk is nearly full.
    pub(super) fn log_retention(&self, cadence: &Cadence) -> (u64, u64) {
        let total = self.total.load(Ordering::Relaxed);
        let bytes = match total {
            0 => cadence.kept_bytes,
            total => cadence.kept_bytes.min(total / RETAINED_LOG_DIVISOR),
        };
        if self.is_scarce() {
            (0, bytes)
        } else {
            (cadence.kept, bytes)
        }
    }
}

impl DiskManager {
    /// Returns the free bytes at the last check, and whether they are below the low-space
    /// threshold.
    pub(crate) fn free(&self) -> (u64, bool) {
        (self.space.free(), self.local.is_disk_low())
    }

    /// Returns the estimated bytes in free pages that new tasks can reuse.
    pub(crate) fn reusable(&self) -> u64 {
        self.space.reusable(self.replica.apply_ctx.dirty.bytes())
    }

    /// Returns the free bytes that background work may use without coming near the low-space
    /// threshold, or `None` if they are unknown.
    pub(super) fn spare_bytes(&self) -> Option<u64> {
        let total = self.space.total.load(Ordering::Relaxed);
        let reserve = self.watermark.bytes(total).saturating_mul(RESERVE_FACTOR);
        Some(self.space.measured_free()?.saturating_sub(reserve))
    }

    /// Takes the first measurement. It includes the free pages, or a node that depends on them would
    /// reject submits after each restart.
    pub(crate) async fn measure_space(&self) {
        if self.needs_page_count() {
            // The monitor counts again, so a large store need not delay the start any longer.
            let _ = tokio::time::timeout(FIRST_COUNT_TIMEOUT, self.count_free_pages()).await;
        }
        self.check_space();
    }

    /// Monitors disk space until shutdown.
    pub(crate) async fn monitor_space(self: Arc<Self>) {
        tokio::join!(
            self.poll_free_space(),
            self.poll_free_pages(),
            self.monitor_submit_rate()
        );
    }

    async fn poll_free_space(&self) {
        loop {
            let near = self.check_space();
            self.proposer.reject_submits(self.rejects_submits());
            #[allow(clippy::disallowed_methods)]
            // Poll, because there is no notification when a file system fills up.
            let sleep = tokio::time::sleep(if near {
                NEAR_CHECK_INTERVAL
            } else {
                CHECK_INTERVAL
            });
            // A burst of submits can fill the disk between two timed checks, so also check after a
            // given volume of events.
            let written = self.replica.apply_ctx.dirty.grown_by(self.check_bytes());
            tokio::select! {
                () = sleep => {}
                () = written => {}
                () = self.ctx.stop.cancelled() => return,
            }
        }
    }

    /// Returns how many bytes of events may be applied before free space is checked again. The
    /// amount is chosen so that storing them takes at most half of the low-space threshold.
    fn check_bytes(&self) -> u64 {
        let mark = self
            .watermark
            .bytes(self.space.total.load(Ordering::Relaxed));
        (mark / WRITE_AMPLIFICATION / 2).max(CHECK_BYTES_MIN)
    }

    /// Periodically counts free pages, while they matter.
    async fn poll_free_pages(&self) {
        let mut delay = CHECK_INTERVAL;
        loop {
            #[allow(clippy::disallowed_methods)] // Throttles the counting.
            let sleep = tokio::time::sleep(delay);
            if self.ctx.stop.run_until_cancelled(sleep).await.is_none() {
                return;
            }

            let started = tokio::time::Instant::now();
            if self.needs_page_count() {
                self.count_free_pages().await;
            }
            delay = CHECK_INTERVAL.max(started.elapsed() * COUNT_TIME_DIVISOR);
        }
    }

    /// Counting starts just above the threshold, so that the result is ready when that is reached.
    fn needs_page_count(&self) -> bool {
        let is_close = |(free, total)| self.watermark.is_low(free, total, true);
        self.space.is_scarce() || file_system_space(&self.ctx.dir).is_ok_and(is_close)
    }

    async fn count_free_pages(&self) {
        let applied_bytes = self.replica.apply_ctx.dirty.bytes();
        let log = self.replica.log.clone();
        let state = self.replica.state.clone();
        let counted = blocking(&*self.ctx.runner, "counting free pages", move || {
            let image = state.read(|state| state.image()).ok()??.0;
            // Ignore read errors: whichever operation needs the data will report them.
            Some((image.bytes_free().ok()?, log.bytes_free().ok()?))
        });

        if let Ok(counted) = counted.await {
            let (pages, log_pages) = counted.unwrap_or_default();
            self.space.pages.store(pages, Ordering::Relaxed);
            self.space.log_pages.store(log_pages, Ordering::Relaxed);
            self.space
                .counted_at
                .store(applied_bytes, Ordering::Relaxed);
        }
    }

    /// Measures free space and updates the low-disk flag. Returns whether space is near the
    /// low-space threshold.
    fn check_space(&self) -> bool {
        // Ignore a failure to measure free space: if the file system is broken, the next Raft log
        // write will report it.
        let Ok((free, total)) = file_system_space(&self.ctx.dir) else {
            return false;
        };
        let measured = &self.space;
        measured.free.store(free, Ordering::Relaxed);
        // Count changes that are not checkpointed yet as already written. Otherwise a small disk
        // fills up before submits are rejected.
        let uncheckpointed = self.replica.apply_ctx.dirty.uncheckpointed_bytes();
        let left = free.saturating_sub(uncheckpointed.saturating_mul(WRITE_AMPLIFICATION));
        let was_scarce = measured.is_scarce();
        let scarce = self.watermark.is_low(left, total, was_scarce);
        measured.scarce.store(scarce, Ordering::Relaxed);
        let reusable = self.reusable();
        let mark = self.watermark.bytes(total);
        let usage = self.replica.state.read(StoreUsage::of);
        if usage.bytes > 0 {
            // Derive the store's limits from this file system's space. This is skipped for a store
            // size of zero, which means that the store is not on this file system.
            measured.total.store(total, Ordering::Relaxed);
            let dirty = &self.replica.apply_ctx.dirty;
            dirty.fit_to_disk(free + reusable, usage.bytes / usage.tasks().max(1));
            self.project_size(&usage, free.saturating_sub(mark));
        }
        let was_low = self.local.is_disk_low();
        let low = self.watermark.is_low(left + reusable, total, was_low)
            || free < mark / MIN_FREE_DIVISOR;
        let near = !low && left < mark.saturating_mul(NEAR_FACTOR);
        if low == was_low {
            return near;
        }
        self.local.set_disk_low(low);
        if low {
            tracing::error!(
                dir = %self.ctx.dir.display(),
                free,
                reusable,
                watermark = mark,
                "the disk is nearly full: submits are rejected until space is freed; outcomes \
                 and cancels are still accepted"
            )
        } else {
            tracing::info!(
                free,
                reusable,
                watermark = mark,
                "the disk has enough free space again"
            )
        }
        near
    }

    /// Returns whether submits must be rejected because this node, or a majority, lacks disk space.
    fn rejects_submits(&self) -> bool {
        self.local.is_disk_low() || !(self.replica.voters().is_empty() || self.majority_has_space())
    }

    /// Returns whether a majority of the voters has enough disk space.
    pub(crate) fn majority_has_space(&self) -> bool {
        let voters = self.replica.voters();
        let low = self.low_nodes();
        let with_space = voters.iter().filter(|id| !low.contains(id)).count();
        with_space > voters.len() / 2
    }

    /// Returns the members known to be low on disk space.
    fn low_nodes(&self) -> Vec<NodeId> {
        let mut low = self.peers.registry.low_disk_nodes();
        low.retain(|id| *id != self.ctx.node);
        low.extend(self.local.is_disk_low().then_some(self.ctx.node));
        low.sort_unstable();
        low
    }

    /// Lists the members that are low on disk space, with their addresses, for an error message.
    pub(crate) fn describe_full_disks(&self) -> String {
        let members = self.replica.members();
        let low = self.low_nodes();
        let names = low.iter().filter_map(|id| {
            let member = members.get(id)?;
            Some(format!("node {id} at {}", member.http))
        });
        names.collect::<Vec<_>>().join(", ")
    }
}

/// Returns the available and total bytes of the file system that holds `dir`.
fn file_system_space(dir: &Path) -> std::io::Result<(u64, u64)> {
    let stat = rustix::fs::statvfs(dir)?;
    let unit = stat.f_frsize;
    Ok((
        stat.f_bavail.saturating_mul(unit),
        stat.f_blocks.saturating_mul(unit),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_file_system_space() {
        let dir = tempfile::tempdir().unwrap();
        let (free, total) = file_system_space(dir.path()).unwrap();
        assert!(free > 0 && free <= total);
    }
}
