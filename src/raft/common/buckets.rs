//! The bucket layout shared by the replication latency histograms.

use prometheus_client::metrics::histogram::Histogram;

/// Upper bounds of the buckets, in seconds.
const BUCKETS: [f64; 12] = [
    0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 4.0,
];

/// Returns an empty histogram for latencies in seconds.
pub(crate) fn latency_histogram() -> Histogram {
    Histogram::new(BUCKETS)
}
