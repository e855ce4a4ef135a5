//! Latency histograms in microseconds, with quantiles and text charts.

use hdrhistogram::Histogram;
use serde::Serialize;
use std::time::Duration;

/// A histogram of microseconds.
pub type LatencyHistogram = Histogram<u64>;

/// Upper bound of the histograms; above any measured latency.
const MICROS_MAX: u64 = 600_000_000;
/// Upper bounds of the chart's buckets.
const BARS_US: [u64; 16] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
    1_000_000, 2_000_000, 5_000_000,
];
/// Width of the longest bar, in characters.
const BAR_WIDTH: u64 = 50;

pub fn new_histogram() -> LatencyHistogram {
    #[allow(clippy::expect_used)] // Cannot fail: the histogram's bounds are constants.
    Histogram::new_with_bounds(1, MICROS_MAX, 3).expect("the bounds of a histogram")
}

/// Returns a histogram that contains a single value.
pub fn single_value(duration: Duration) -> LatencyHistogram {
    let mut histogram = new_histogram();
    record_duration(&mut histogram, duration);
    histogram
}

pub fn record_duration(histogram: &mut LatencyHistogram, duration: Duration) {
    histogram.saturating_record(duration.as_micros() as u64);
}

/// The usual quantiles of a histogram, in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Quantiles {
    pub p50_us: u64,
    pub p90_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
    pub count: u64,
}

impl Quantiles {
    /// Returns `None` if the histogram is empty.
    pub fn of(histogram: &LatencyHistogram) -> Option<Quantiles> {
        let at = |quantile| histogram.value_at_quantile(quantile);
        (!histogram.is_empty()).then(|| Quantiles {
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: histogram.max(),
            count: histogram.len(),
        })
    }
}

/// Formats microseconds with a suitable unit.
pub fn format_latency(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} µs"),
        1_000..1_000_000 => format!("{:.2} ms", us as f64 / 1e3),
        _ => format!("{:.2} s", us as f64 / 1e6),
    }
}

/// Renders a histogram as a text bar chart, omitting empty buckets at both ends.
pub fn render_chart(histogram: &LatencyHistogram) -> Vec<String> {
    let mut counts = [0; BARS_US.len() + 1];
    for step in histogram.iter_recorded() {
        let value = step.value_iterated_to();
        let bar = BARS_US.iter().position(|bound| value < *bound);
        counts[bar.unwrap_or(BARS_US.len())] += step.count_since_last_iteration();
    }
    let used = |count: &u64| *count > 0;
    let (Some(first), Some(last)) = (counts.iter().position(used), counts.iter().rposition(used))
    else {
        return Vec::new();
    };
    let max_count = counts.iter().max().copied().unwrap_or(1);
    (first..=last)
        .map(|at| {
            let label = match BARS_US.get(at) {
                Some(bound) => format!("< {}", format_latency(*bound)),
                None => format!("≥ {}", format_latency(BARS_US[BARS_US.len() - 1])),
            };
            let bar = "█".repeat((counts[at] * BAR_WIDTH).div_ceil(max_count) as usize);
            format!("{label:>12} {:>9}  {bar}", counts[at])
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_quantiles() {
        let mut histogram = new_histogram();
        assert!(Quantiles::of(&histogram).is_none());
        (1..=100).for_each(|ms| record_duration(&mut histogram, Duration::from_millis(ms)));
        let quantiles = Quantiles::of(&histogram).unwrap();
        assert!(quantiles.p50_us.abs_diff(50_000) < 100);
        assert!(quantiles.p99_us.abs_diff(99_000) < 100);
        assert_eq!(quantiles.count, 100);
    }

    #[test]
    fn bars_are_proportional_to_counts() {
        let mut histogram = new_histogram();
        histogram.record_n(150, 100).unwrap();
        histogram.record_n(700, 10).unwrap();
        histogram.record_n(7_000_000, 1).unwrap();
        let lines = render_chart(&histogram);
        let bar = |at: usize| lines[at].matches('█').count();
        assert_eq!(lines.len(), 15, "{lines:#?}");
        assert_eq!((bar(0), bar(1), bar(2), bar(14)), (50, 0, 5, 1));
        assert!(lines[0].contains("< 200 µs") && lines[14].contains("≥ 5.00 s"));
        assert!(render_chart(&new_histogram()).is_empty());
    }

    #[test]
    fn formats_latency_with_units() {
        let texts = [0, 999, 1_500, 2_500_000].map(format_latency);
        assert_eq!(texts, ["0 µs", "999 µs", "1.50 ms", "2.50 s"]);
    }
}
