//! Executor metrics: attempt results and start delays on this node.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Upper bounds, in seconds, of the histogram buckets for the delay from due time to start.
const LATENESS_BOUNDS: [f64; 18] = [
    0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0, 30.0, 60.0,
];

/// Declares each result together with its metric label, so that the two cannot drift apart.
macro_rules! results {
    ($($(#[doc = $about:literal])* $result:ident = $name:literal,)*) => {
        /// The result of an attempt, as counted in the metrics.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AttemptResult {
            $($(#[doc = $about])* $result,)*
        }

        impl AttemptResult {
            /// Every result with its metric label.
            pub const ALL: &[(AttemptResult, &str)] = &[$((AttemptResult::$result, $name),)*];
        }
    };
}

results! {
    Done = "done",
    Accepted = "accepted",
    /// A non-2xx response, or a handler error.
    FailedStatus = "failed_status",
    /// The receiver asked to postpone the task.
    Snoozed = "snoozed",
    Timeout = "timeout",
    /// The connection could not be established.
    Connect = "connect",
    /// Denied by the SSRF guard, or because the path is unsafe for the endpoint's credentials.
    Denied = "denied",
    /// The request or response was interrupted, or the task's spec could not be decoded.
    Broken = "broken",
    /// Not started before `expires_at` or `max_age`.
    Expired = "expired",
    /// The attempt had already ended, or been replaced by a newer one, by the time it was about to
    /// start. Nothing was delivered.
    Stale = "stale",
    /// Executed by another node, which counts the actual result.
    Remote = "away",
    /// The other node that was to execute the attempt did not respond, so the attempt was
    /// dispatched again.
    Lost = "lost",
    /// Deferred because this node was out of file descriptors, ports or memory.
    ResourceExhausted = "short",
    /// Deferred until the endpoint's credentials are available.
    AwaitingCredentials = "awaiting_credentials",
}

pub(super) struct Metrics {
    results: [AtomicU64; AttemptResult::ALL.len()],
    /// Delay from due time to attempt start, in seconds.
    pub lateness: Histogram,
    pub rerouted: Counter,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            results: Default::default(),
            rerouted: Counter::default(),
            lateness: Histogram::new(LATENESS_BOUNDS),
        }
    }
}

impl Metrics {
    pub fn count(&self, result: AttemptResult) {
        self.results[result as usize].fetch_add(1, Relaxed);
    }

    pub fn record_lateness(&self, us: u64) {
        self.lateness.observe(us as f64 / 1e6);
    }

    pub fn result_count(&self, result: AttemptResult) -> u64 {
        self.results[result as usize].load(Relaxed)
    }
}
