//! The scrub: a throttled background scan for corruption in this node's files.
//!
//! A pass verifies the log (every entry, and that none is missing) and the store's checksums. It
//! reads both files block by block, bypassing all caches. The slow part comes last: every record,
//! its index entries, the counts and the state hash. A finding stops this node, because corrupt data
//! must be neither served nor replicated. The other nodes hold the same data and are unaffected.

use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

use super::DiskManager;
use crate::log::{LogFault, LogScrub, LogScrubStep};
use crate::model::Span;
use crate::raft::common::local_status::ScrubStats;
use crate::raft::common::runner::blocking;
use crate::state::{StoreFault, StoreScrub};

/// Bytes read per step.
const STEP_BYTES: usize = 256 << 10;
/// The lowest rate limit allowed for the background corruption scan (scrub). A slower scan would
/// practically never finish.
pub const SCRUB_BYTES_PER_SECOND_MIN: u64 = 4 << 10;
/// Throttling pauses shorter than this are added up and slept together, because timers are no more
/// precise.
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// How often, and how fast, the background corruption scan (scrub) reads this node's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ScrubPace {
    /// Time between two full corruption scans. Zero means that scans run only on demand.
    pub every: Span,
    pub bytes_per_second: u64,
}

impl Default for ScrubPace {
    /// The default rate is a tenth of a slow disk's throughput, and reads 10 GiB in twenty
    /// minutes.
    fn default() -> ScrubPace {
        ScrubPace {
            every: Span::days(1),
            bytes_per_second: 8 << 20,
        }
    }
}

/// How far the background corruption scan (scrub) has got, and the signal that starts one on
/// demand.
#[derive(Default)]
pub(super) struct ScrubControl {
    position: Mutex<String>,
    requested: Notify,
}

impl ScrubControl {
    fn position(&self) -> String {
        let position = self.position.lock().unwrap_or_else(PoisonError::into_inner);
        position.clone()
    }

    fn set_position(&self, position: String) {
        *self.position.lock().unwrap_or_else(PoisonError::into_inner) = position;
    }
}

/// A scan of the store or of the log.
enum ScrubScan {
    Store(Box<StoreScrub>),
    Log(LogScrub),
}

impl ScrubScan {
    fn position(&self) -> String {
        match self {
            ScrubScan::Store(scrub) => scrub.position(),
            ScrubScan::Log(scrub) => scrub.describe_position(),
        }
    }

    /// Scans the next chunk of data. An error lists the corruptions found and ends the scan.
    fn step(&mut self) -> Result<LogScrubStep, Vec<String>> {
        match self {
            ScrubScan::Store(scrub) => {
                let step_result = scrub.step(STEP_BYTES);
                let mut findings = scrub.report().findings.clone();
                findings.extend(
                    step_result
                        .as_ref()
                        .err()
                        .map(|StoreFault(reason)| reason.clone()),
                );
                match step_result {
                    Ok(step_result) if findings.is_empty() => Ok(step_result),
                    _ => Err(findings),
                }
            }
            ScrubScan::Log(scrub) => scrub.step(STEP_BYTES).map_err(|e| vec![e.to_string()]),
        }
    }
}

async fn sleep_for(wait: Duration) {
    #[allow(clippy::disallowed_methods)] // Throttles the scrub; cancelled at shutdown.
    match wait {
        Duration::MAX => std::future::pending().await,
        wait => tokio::time::sleep(wait).await,
    }
}

type ScanStart = Result<Option<ScrubScan>, ScanError>;

/// Why a scan could not start. It is reported as a finding.
#[derive(Debug, thiserror::Error)]
enum ScanError {
    // Without the fault's prefix, because the report already names the store.
    #[error("{}", (.0).0)]
    Store(#[from] StoreFault),
    #[error(transparent)]
    Log(#[from] LogFault),
}

impl DiskManager {
    /// Scans this node's files for corruption, periodically and on demand, until shutdown.
    pub(crate) async fn run_scrubber(self: Arc<Self>) {
        let every = self.scrub_pace.every.std();
        // The first pass starts immediately, to find corruption that occurred while the node was
        // down.
        let mut unthrottled = false;
        if every.is_zero() {
            match self.wait_for_request(Duration::MAX).await {
                Some(requested) => unthrottled = requested,
                None => return,
            }
        }
        loop {
            self.scrub_pass(unthrottled).await;
            let wait = if every.is_zero() {
                Duration::MAX
            } else {
                every
            };
            match self.wait_for_request(wait).await {
                Some(requested) => unthrottled = requested,
                None => return,
            }
        }
    }

    /// Waits up to `wait`. Returns whether an on-demand pass was requested, or `None` at shutdown.
    async fn wait_for_request(&self, wait: Duration) -> Option<bool> {
        tokio::select! {
            () = self.ctx.stop.cancelled() => None,
            () = self.scrub.requested.notified() => Some(true),
            () = sleep_for(wait) => Some(false),
        }
    }

    /// Runs one pass over the store and the log. Returns early at shutdown.
    async fn scrub_pass(&self, mut unthrottled: bool) {
        let started = self.ctx.now();
        self.local.update_scrub_stats(|stats| stats.bytes = 0);
        let mut pause = Duration::ZERO;
        let mut tasks = 0;
        for part in [DiskManager::scan_log, DiskManager::scan_store] {
            let mut scan = match part(self) {
                Ok(Some(scan)) => scan,
                Ok(None) => continue,
                Err(error) => return self.report_corruption(vec![error.to_string()]),
            };
            loop {
                self.scrub.set_position(scan.position());
                let step = move || {
                    let step_result = scan.step();
                    (scan, step_result)
                };
                let stepped = blocking(&*self.ctx.runner, "scrubbing", step);
                // The scan catches panics caused by corrupt pages itself. Any other failure is
                // fatal.
                let Ok((returned, step_result)) = stepped.await else {
                    return self.report_corruption(vec!["the scrub itself failed".to_owned()]);
                };
                scan = returned;
                let step_result = match step_result {
                    Ok(step_result) => step_result,
                    // A read that fails because the log was closed at shutdown is not corruption.
                    Err(_) if self.ctx.stop.is_cancelled() => return,
                    Err(findings) => return self.report_corruption(findings),
                };
                self.local
                    .update_scrub_stats(|stats| stats.bytes += step_result.bytes);
                if let ScrubScan::Store(scrub) = &scan {
                    tasks = scrub.report().tasks;
                }
                if step_result.done {
                    break;
                }
                pause +=
                    Duration::from_secs(1).mul_f64(step_result.bytes as f64 / self.scrub_rate());
                if self.ctx.stop.is_cancelled() {
                    return;
                }
                // A slow scan that keeps the store from reusing freed pages could fill the disk.
                let pins_pages = matches!(&scan, ScrubScan::Store(scrub) if scrub.pins_pages());
                if pins_pages && self.space.is_scarce() {
                    pause = Duration::ZERO;
                }
                if !unthrottled && pause > PAUSE_MIN {
                    match self.wait_for_request(std::mem::take(&mut pause)).await {
                        Some(requested) => unthrottled = requested,
                        None => return,
                    }
                }
            }
        }
        let took = self.ctx.now().saturating_sub(started);
        self.local.update_scrub_stats(|stats| {
            stats.passes += 1;
            stats.finished = self.ctx.clock.wall();
        });
        let at = self.ctx.now().as_millis() as u64;
        self.scrubbed_at_ms.store(at, Ordering::Relaxed);
        self.scrub.set_position(String::new());
        self.corruption.clear(&self.ctx.dir);
        tracing::info!(
            bytes = self.local.scrub_stats().bytes,
            tasks,
            ?took,
            "the scrub found no corruption in the log or the store"
        );
    }

    fn scrub_rate(&self) -> f64 {
        let pace = self.scrub_pace.bytes_per_second;
        pace.max(SCRUB_BYTES_PER_SECOND_MIN) as f64
    }

    fn scan_store(&self) -> ScanStart {
        let scan = self.replica.state.read(|state| state.scrub())?;
        Ok(scan.map(|scrub| ScrubScan::Store(Box::new(scrub))))
    }

    fn scan_log(&self) -> ScanStart {
        match self.replica.log.scrub() {
            Ok(scrub) => Ok(Some(ScrubScan::Log(scrub))),
            // There is nothing to scan or report: the log is closed, or a write to it has failed
            // and that was already reported.
            Err(LogFault::Closed | LogFault::Poisoned { .. }) => Ok(None),
            Err(fault) => Err(fault.into()),
        }
    }

    /// Logs the corruption found, records it in a marker file that survives a restart, and stops
    /// the node.
    fn report_corruption(&self, findings: Vec<String>) {
        let part = self.scrub.position();
        let part = part.split(',').next().unwrap_or_default();
        for finding in &findings {
            tracing::error!("the scrub found corruption in the {part}: {finding}");
        }
        self.local
            .update_scrub_stats(|stats| stats.findings += findings.len() as u64);
        self.corruption.set(&self.ctx.dir, &findings);
        let first = findings.first().map_or("", String::as_str);
        self.ctx.fail(format!(
            "its {part} is corrupt on disk ({first}). The other nodes hold the same data and are \
             unaffected. Keep the directory for inspection (`horolog log verify {dir}` lists all \
             findings) and replace this node: add one with a new id, an empty directory and \
             --join, on another disk if the disk is faulty",
            dir = self.ctx.dir.display()
        ));
    }

    /// Starts a corruption scan at full speed, or lifts the rate limit of the scan in progress.
    pub(crate) fn scrub_now(&self) {
        self.scrub.requested.notify_one();
    }

    pub(crate) fn scrub_stats(&self) -> ScrubStats {
        self.local.scrub_stats()
    }

    /// Returns the scrub's current position as text; empty between passes.
    pub(crate) fn scrub_position(&self) -> String {
        self.scrub.position()
    }

    /// Returns the time since the last pass finished, or since startup.
    pub(crate) fn scrub_age(&self) -> Duration {
        let at = Duration::from_millis(self.scrubbed_at_ms.load(Ordering::Relaxed));
        self.ctx.now().saturating_sub(at)
    }

    /// Returns whether corruption has been found and no scrub has passed since. The flag survives
    /// restarts.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.corruption.is_set()
    }
}
