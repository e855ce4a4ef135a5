//! Detects stalls of the host machine with a thread that measures how late it wakes from a sleep.
//!
//! A host stall also delays the nodes, through no fault of theirs. It is recorded as the
//! pseudo-fault `machine`, which does not count as an injected fault.

use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::history_recorder::FaultLog;
use crate::support::now_us;

const SLEEP_INTERVAL: Duration = Duration::from_millis(50);
/// A wake-up at least this late counts as a stall.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);

/// Monitors the host for stalls until dropped.
pub struct StallMonitor {
    stop: Arc<AtomicBool>,
    max_delay_ms: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl StallMonitor {
    pub fn start(faults: Arc<FaultLog>) -> StallMonitor {
        let stop = Arc::new(AtomicBool::new(false));
        let max_delay_ms = Arc::new(AtomicU64::new(0));
        let stop_flag = stop.clone();
        let max_delay = max_delay_ms.clone();
        let thread = std::thread::spawn(move || {
            while !stop_flag.load(Ordering::Relaxed) {
                let from_us = now_us();
                let started = Instant::now();
                std::thread::sleep(SLEEP_INTERVAL);
                let late = started.elapsed().saturating_sub(SLEEP_INTERVAL);
                let late_ms = late.as_millis() as u64;
                max_delay.fetch_max(late_ms, Ordering::Relaxed);
                if late >= STALL_THRESHOLD {
                    faults.record_host_stall(from_us, &json!({ "late_ms": late_ms }));
                }
            }
        });
        StallMonitor {
            stop,
            max_delay_ms,
            thread: Some(thread),
        }
    }

    /// Returns the largest wake-up delay so far, in milliseconds.
    pub fn max_delay_ms(&self) -> u64 {
        self.max_delay_ms.load(Ordering::Relaxed)
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the stall monitor panicked");
        }
    }
}
