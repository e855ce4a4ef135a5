//! Measures the nodes in the quiet periods between faults, and checks that nothing grows with age.
//!
//! The first third of a run is the warm-up. No figure of the last third may exceed that of the
//! middle third by more than a tenth. `figures.ndjson` has every sample.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use super::{LEADER, orders};
use crate::check::Verdict;
use crate::clients::BRIDGED_APP;
use crate::history_recorder::NdjsonWriter;
use crate::support::node_process::Node;
use crate::support::now_us;
use crate::test_cluster::TestCluster;

const MAX_GROWTH: f64 = 1.1;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const MIB: f64 = (1 << 20) as f64;
/// Lateness is that of these applications, whose tasks are submitted well ahead, fall due evenly
/// and wait for nothing else.
const TIMED_APPS: [&str; 2] = [orders::APP, BRIDGED_APP];

/// Values by the name of their figure.
type Values = BTreeMap<String, f64>;

/// The measurements of one quiet period.
struct Period {
    time_us: Range<u64>,
    /// The CPU time of all nodes.
    cpu: Duration,
    submitted: u64,
    samples: Vec<Values>,
}

pub struct Figures {
    file: NdjsonWriter,
    periods: Vec<Period>,
}

impl Figures {
    pub fn create(dir: &Path) -> Figures {
        Figures {
            file: NdjsonWriter::create(&dir.join("figures.ndjson")),
            periods: Vec::new(),
        }
    }

    /// Measures the cluster for `ms`. Drops the period if the cluster does not respond.
    pub fn measure(&mut self, cluster: &mut TestCluster, ms: u64) {
        let from_us = now_us();
        let before = totals(cluster);
        let mut samples = Vec::new();
        while now_us() < from_us + ms * 1_000 {
            cluster.sleep(SAMPLE_INTERVAL, &[]);
            let sample: Values = cluster.nodes.iter().flat_map(resources).collect();
            self.file.write_now(json!(sample));
            samples.push(sample);
        }
        if let Some((before, after)) = before.zip(totals(cluster)) {
            let cpu = after.0.saturating_sub(before.0);
            let submitted = after.1 - before.1;
            let line =
                json!({ "from": from_us, "cpu_ms": cpu.as_millis(), "submitted": submitted });
            self.file.write_now(line);
            self.periods.push(Period {
                time_us: from_us..now_us(),
                cpu,
                submitted,
                samples,
            });
        }
        self.file.flush();
    }

    /// Returns a table of the figures in each third. With `compares`, growth is a violation.
    pub fn verdict(&self, deliveries: &[Value], compares: bool) -> Verdict {
        let count = self.periods.len();
        let thirds = [0, 1, 2].map(|n| {
            summarize(
                &self.periods[n * count / 3..(n + 1) * count / 3],
                deliveries,
            )
        });
        compare(&thirds, compares)
    }
}

/// Returns the CPU time of all nodes, and the number of tasks ever submitted.
fn totals(cluster: &TestCluster) -> Option<(Duration, u64)> {
    let submitted = cluster.get(LEADER, "/v1/stats")?.json()["submitted"].as_u64()?;
    Some((cluster.nodes.iter().map(Node::cpu_time).sum(), submitted))
}

fn resources(node: &Node) -> [(String, f64); 5] {
    let proc = Path::new("/proc").join(node.pid().to_string());
    let count = |name: &str| proc.join(name).read_dir().map_or(0, Iterator::count) as f64;
    let status = fs::read_to_string(proc.join("status")).unwrap_or_default();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|text| text.trim().strip_suffix(" kB")?.parse::<f64>().ok());
    [
        ("disk (MiB)", allocated(&node.dir) as f64 / MIB),
        (
            "store (MiB)",
            allocated(&node.dir.join("state")) as f64 / MIB,
        ),
        ("memory (MiB)", kib.unwrap_or(0.0) / 1_024.0),
        ("descriptors", count("fd")),
        ("threads", count("task")),
    ]
    .map(|(name, value)| (format!("{name}, node {}", node.id), value))
}

/// Returns the allocated bytes of all files below `dir`.
fn allocated(dir: &Path) -> u64 {
    let entries = dir.read_dir().into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0, // The node has just deleted it.
    });
    bytes.sum()
}

/// Returns the mean of each resource, the CPU time per task, and the lateness of first attempts.
fn summarize(periods: &[Period], deliveries: &[Value]) -> Values {
    let mut values = Values::new();
    let samples: Vec<&Values> = periods.iter().flat_map(|p| &p.samples).collect();
    for (name, value) in samples.iter().copied().flatten() {
        *values.entry(name.clone()).or_default() += value / samples.len() as f64;
    }
    let cpu: Duration = periods.iter().map(|period| period.cpu).sum();
    let submitted: u64 = periods.iter().map(|period| period.submitted).sum();
    let per_task = cpu.as_secs_f64() * 1_000.0 / submitted as f64;
    values.insert("CPU per task (ms)".into(), per_task);

    let lateness = |delivery: &Value| {
        let due_us = delivery["due"].as_u64()? * 1_000;
        let is_timed = delivery["attempt"] == 1
            && TIMED_APPS.contains(&delivery["app"].as_str()?)
            && periods.iter().any(|p| p.time_us.contains(&due_us));
        is_timed.then_some(delivery["t"].as_u64()?.saturating_sub(due_us))
    };
    let mut late_us: Vec<u64> = deliveries.iter().filter_map(lateness).collect();
    late_us.sort_unstable();
    for percent in [50, 99] {
        let at = late_us.get(late_us.len() * percent / 100);
        let ms = at.map_or(f64::NAN, |us| *us as f64 / 1_000.0);
        values.insert(format!("lateness p{percent} (ms)"), ms);
    }
    values
}

fn compare([first, middle, last]: &[Values; 3], compares: bool) -> Verdict {
    let mut text = format!(
        "\n{:24}{:>9}{:>9}{:>9}  ratio",
        "third", "first", "middle", "last"
    );
    let mut ok = !last.is_empty();
    for (name, last) in last {
        let [first, middle] = [first, middle].map(|third| *third.get(name).unwrap_or(&f64::NAN));
        let ratio = last / middle;
        // A figure that could not be measured is not a number, and so fails.
        let is_steady = !compares || ratio <= MAX_GROWTH;
        let remark = if is_steady { "" } else { "  grows" };
        let _ = write!(
            text,
            "\n{name:24}{first:9.2}{middle:9.2}{last:9.2}{ratio:7.2}{remark}"
        );
        ok &= is_steady;
    }
    if !compares {
        text.push_str("\nThe run is too short to compare them.");
    }
    Verdict {
        name: "figures",
        ok,
        undecided: 0,
        checked: last.len() as u64,
        text,
    }
}

#[test]
fn growth_after_the_warm_up_fails() {
    let passes = |thirds: [f64; 3]| {
        let thirds = thirds.map(|value| Values::from([("memory".to_owned(), value)]));
        compare(&thirds, true).ok
    };
    assert!(passes([10.0, 100.0, 109.0]));
    assert!(!passes([100.0, 100.0, 111.0]));
    assert!(!passes([100.0, 100.0, f64::NAN]));
}
