//! Helpers for exporting OpenMetrics values that are computed on each scrape.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeMetric};
use prometheus_client::encoding::{EncodeLabelSet, MetricEncoder};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;
use std::fmt;

/// A metric's name, help text and value. Counter names omit the `_total` suffix.
pub type Metric = (&'static str, &'static str, Box<dyn EncodeMetric>);

/// Returns the current metrics. Called on every scrape.
pub type MetricSource = Box<dyn Fn() -> Vec<Metric> + Send + Sync>;

/// Registers `source` as a collector.
pub fn register(registry: &mut Registry, source: MetricSource) {
    registry.register_collector(Box::new(SourceCollector(source)));
}

pub fn gauge(value: impl EncodeGaugeValue + 'static) -> Box<dyn EncodeMetric> {
    Box::new(ConstGauge::new(value))
}

pub fn counter(count: u64) -> Box<dyn EncodeMetric> {
    Box::new(ConstCounter::new(count))
}

/// Builds a gauge family with one gauge per label set, in iteration order.
pub fn gauges<L, V>(values: impl IntoIterator<Item = (L, V)>) -> Box<dyn EncodeMetric>
where
    L: EncodeLabelSet + 'static,
    V: EncodeGaugeValue + 'static,
{
    let values = values.into_iter();
    let values = values.map(|(labels, value)| (labels, ConstGauge::new(value)));
    Box::new(LabelledFamily(values.collect()))
}

/// Builds a counter family with one counter per label set, in iteration order.
pub fn counters<L>(counts: impl IntoIterator<Item = (L, u64)>) -> Box<dyn EncodeMetric>
where
    L: EncodeLabelSet + 'static,
{
    let counts = counts.into_iter();
    let counts = counts.map(|(labels, count)| (labels, ConstCounter::new(count)));
    Box::new(LabelledFamily(counts.collect()))
}

struct SourceCollector(MetricSource);

impl fmt::Debug for SourceCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceCollector")
    }
}

impl Collector for SourceCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, help, metric) in (self.0)() {
            let kind = metric.metric_type();
            metric.encode(encoder.encode_descriptor(name, help, None, kind)?)?;
        }
        Ok(())
    }
}

struct LabelledFamily<L, M>(Vec<(L, M)>);

impl<L: EncodeLabelSet, M: EncodeMetric + TypedMetric> EncodeMetric for LabelledFamily<L, M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, metric) in &self.0 {
            metric.encode(encoder.encode_family(labels)?)?;
        }
        Ok(())
    }

    // Returns the constant `M::TYPE` instead of asking one of the metrics, because the family may
    // be empty.
    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text;

    #[test]
    fn encodes_metrics_in_source_order() {
        let none: [([(&str, &str); 1], f64); 0] = [];
        let list = move || -> Vec<Metric> {
            vec![
                ("b_bytes", "Bytes", gauge(7_u64)),
                ("a", "Events", counter(3)),
                (
                    "c",
                    "Tasks",
                    gauges([([("stage", "z")], 1_u64), ([("stage", "y")], 2)]),
                ),
                ("d", "Runs", counters([([("duty", "x")], 4)])),
                ("e_seconds", "Ages", gauges(none)),
            ]
        };
        let mut registry = Registry::default();
        let mut output = String::new();
        register(&mut registry, Box::new(list));
        text::encode(&mut output, &registry).unwrap();
        let samples: Vec<&str> = output
            .lines()
            .filter(|l| !l.starts_with("# HELP"))
            .collect();
        let expected = [
            "# TYPE b_bytes gauge",
            "b_bytes 7",
            "# TYPE a counter",
            "a_total 3",
            "# TYPE c gauge",
            "c{stage=\"z\"} 1",
            "c{stage=\"y\"} 2",
            "# TYPE d counter",
            "d_total{duty=\"x\"} 4",
            "# TYPE e_seconds gauge",
            "# EOF",
        ];
        assert_eq!(samples, expected);
    }
}
