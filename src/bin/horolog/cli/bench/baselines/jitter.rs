//! Baseline for timer jitter (`j` in reports): how late a sleeping thread wakes up. No scheduler on
//! this machine can be more punctual.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::histogram::{LatencyHistogram, new_histogram, record_duration};

const SLEEP_INTERVAL: Duration = Duration::from_millis(2);

/// A thread that sleeps repeatedly and records its wake-up delay.
pub struct JitterProbe {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<LatencyHistogram>,
}

impl JitterProbe {
    pub fn start() -> JitterProbe {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || sample_delays(&stopped));
        JitterProbe { stop, thread }
    }

    /// Stops the thread and returns its wake-up delays; empty if the thread panicked.
    pub fn stop(self) -> LatencyHistogram {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap_or_else(|_| new_histogram())
    }
}

/// Measures wake-up delays for `duration` while the process is otherwise idle.
pub fn measure(duration: Duration) -> LatencyHistogram {
    let jitter = JitterProbe::start();
    sleep(duration);
    jitter.stop()
}

fn sample_delays(stop: &AtomicBool) -> LatencyHistogram {
    let mut late = new_histogram();
    while !stop.load(Ordering::Relaxed) {
        let at = Instant::now() + SLEEP_INTERVAL;
        sleep(SLEEP_INTERVAL);
        record_duration(&mut late, at.elapsed());
    }
    late
}

#[allow(clippy::disallowed_methods)] // The sleep itself is being measured.
fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}
