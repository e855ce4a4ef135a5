//! The benchmark report: tables, JSON output, and the validity of the run.

pub mod accounting;
mod comparison;
pub mod progress;
pub mod system_info;

use serde::Serialize;
use std::path::Path;

use self::system_info::SystemInfo;
use super::BenchArgs;
use super::histogram::{LatencyHistogram, Quantiles, format_latency, render_chart};
use super::load::LoadStats;
use super::load::workload::Workload;
use crate::cli::output::{print_line, print_table};
use accounting::TaskAccounting;
use comparison::BinaryComparison;

/// All results of a benchmark run.
#[derive(Debug, Serialize)]
pub struct BenchReport {
    pub facts: SystemInfo,
    /// Duration of each measurement, in seconds.
    pub seconds: u64,
    pub workload: Workload,
    /// Tasks that each cluster held before it was measured.
    pub prefill: u64,
    /// One-way delay between nodes.
    pub peer_delay_ms: u64,
    /// Whether the load used stored tokens that the benchmark created.
    pub stored_tokens: bool,
    /// Whether the stores were evicted from the page cache.
    pub cold: bool,
    /// Delay added to each read.
    pub read_latency_ms: u64,
    pub figures: Vec<Measurement>,
    /// The results of the binary given with `--compare`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reference: Option<BinaryComparison>,
    pub books: Vec<TaskAccounting>,
    /// Reasons why the run is invalid; empty if it is valid.
    pub problems: Vec<String>,
    /// Rendered histograms, each with its title.
    #[serde(skip)]
    charts: Vec<(String, Vec<String>)>,
}

/// One result: a row of the report's table.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Measurement {
    /// The short label of this row in the report: a letter for a baseline (such as `f` for fsync),
    /// or a code (such as `S1`) or name for a scenario.
    pub id: &'static str,
    pub what: String,
    pub value: Option<f64>,
    pub unit: &'static str,
    pub latency: Option<Quantiles>,
    /// CPU time of the nodes per task, in microseconds.
    pub cpu_us: Option<f64>,
    /// Where a task is fsynced before it is acknowledged: `D2` means one disk, `D3` a quorum.
    pub durability: Option<&'static str>,
    pub against: Option<BaselineComparison>,
    pub goal: Option<Goal>,
}

/// Comparison of a result with a baseline from the same run.
#[derive(Clone, Debug, Serialize)]
pub struct BaselineComparison {
    pub floor: String,
    pub value: f64,
    pub ratio: f64,
}

/// A performance goal for a benchmark result, and whether the result meets it.
#[derive(Clone, Debug, Serialize)]
pub struct Goal {
    pub text: String,
    pub met: bool,
}

impl Measurement {
    pub fn new(id: &'static str, what: impl Into<String>) -> Measurement {
        Measurement {
            id,
            what: what.into(),
            ..Measurement::default()
        }
    }

    /// Creates a result from the throughput and latency of a load.
    pub fn from_load(id: &'static str, what: impl Into<String>, stats: &LoadStats) -> Measurement {
        let figure = Measurement::new(id, what).value(stats.rate(), "/s");
        figure.latency(&stats.latency)
    }

    pub fn value(self, value: f64, unit: &'static str) -> Measurement {
        Measurement {
            value: Some(value),
            unit,
            ..self
        }
    }

    pub fn latency(self, histogram: &LatencyHistogram) -> Measurement {
        let latency = Quantiles::of(histogram);
        Measurement { latency, ..self }
    }

    pub fn durability(self, durability: &'static str) -> Measurement {
        Measurement {
            durability: Some(durability),
            ..self
        }
    }

    pub fn cpu(self, cpu_us: Option<f64>) -> Measurement {
        Measurement { cpu_us, ..self }
    }

    /// Compares the result with a baseline.
    pub fn against(self, baseline: impl Into<String>, value: f64) -> Measurement {
        let ratio = self.value.unwrap_or(f64::NAN) / value;
        let against = BaselineComparison {
            floor: baseline.into(),
            value,
            ratio,
        };
        Measurement {
            against: Some(against),
            ..self
        }
    }

    /// Adds the goal that this result must be at least `ratio` times its baseline.
    pub fn at_least(self, ratio: f64) -> Measurement {
        let met = self.against.as_ref().is_some_and(|a| a.ratio >= ratio);
        self.goal(format!("≥ {ratio:.2}"), met)
    }

    pub fn goal(self, text: impl Into<String>, met: bool) -> Measurement {
        let text = text.into();
        Measurement {
            goal: Some(Goal { text, met }),
            ..self
        }
    }

    fn row(&self) -> Vec<String> {
        let micros = |pick: fn(&Quantiles) -> u64| {
            self.latency
                .as_ref()
                .map_or(String::new(), |q| format_latency(pick(q)))
        };
        let value = self.value.map(|value| format_number(value, self.unit));
        let against = self.against.as_ref();
        let baseline =
            against.map(|a| format!("{} = {}", a.floor, format_number(a.value, self.unit)));
        let mark = |goal: &Goal| format!("{} {}", if goal.met { "✓" } else { "✗" }, goal.text);
        vec![
            self.id.to_owned(),
            self.what.clone(),
            value.unwrap_or_default(),
            micros(|q| q.p50_us),
            micros(|q| q.p99_us),
            micros(|q| q.max_us),
            self.cpu_us
                .map_or(String::new(), |us| format!("{us:.1} µs")),
            self.durability.map_or("", durability_label).to_owned(),
            baseline.unwrap_or_default(),
            against.map_or(String::new(), |a| format!("{:.2}", a.ratio)),
            self.goal.as_ref().map_or(String::new(), mark),
        ]
    }
}

impl BenchReport {
    pub fn new(dir: &Path, args: &BenchArgs) -> BenchReport {
        BenchReport {
            facts: SystemInfo::read(dir),
            seconds: args.seconds,
            workload: args.workload,
            prefill: args.prefill.unwrap_or(0),
            peer_delay_ms: args.peer_delay.map_or(0, |delay| delay.0),
            stored_tokens: args.uses_stored_tokens(),
            cold: args.cold,
            read_latency_ms: args.read_latency.map_or(0, |delay| delay.0),
            figures: Vec::new(),
            reference: None,
            books: Vec::new(),
            problems: Vec::new(),
            charts: Vec::new(),
        }
    }

    pub fn add(&mut self, measurement: Measurement) {
        self.figures.push(measurement);
    }

    /// Adds the results of one scenario with nodes from `binary`, and compares them with this
    /// report's figures from index `first` on.
    pub fn add_reference(&mut self, binary: &Path, reference: BenchReport, first: usize) {
        let binary = binary.display().to_string();
        let problems = reference.problems.iter();
        self.problems
            .extend(problems.map(|problem| format!("{binary}: {problem}")));
        let comparison = self
            .reference
            .get_or_insert_with(|| BinaryComparison::new(binary));
        comparison.add(&self.figures[first..], reference.figures);
    }

    /// Invalidates the run if a fixed-rate load fell behind, because the results would then measure
    /// the load generator and not the server.
    pub fn check_kept_up(&mut self, what: &str, stats: &LoadStats) {
        if !stats.kept_up() {
            self.problems.push(format!(
                "{what}: only {} of {} requests were sent in time",
                stats.sent, stats.intended
            ));
        }
    }

    /// Adds an application's task counts to the report. If the load generator, server and receiver
    /// disagree on them, the benchmark run is marked as invalid.
    pub fn add_accounting(&mut self, accounting: TaskAccounting) {
        self.problems.extend(accounting.problems());
        self.books.push(accounting);
    }

    pub fn add_chart(&mut self, title: impl Into<String>, histogram: &LatencyHistogram) {
        self.charts.push((title.into(), render_chart(histogram)));
    }

    /// Serialises the report as JSON.
    pub fn to_json(&self) -> anyhow::Result<String> {
        let mut value = serde_json::to_value(self)?;
        value["valid"] = self.problems.is_empty().into();
        Ok(serde_json::to_string_pretty(&value)?)
    }

    /// Prints the report to standard output.
    pub fn print(&self) {
        print_line(&self.facts.summary());
        print_line(&format!(
            "{} workload, {} tasks prefilled, {} ms between nodes",
            self.workload.name(),
            self.prefill,
            self.peer_delay_ms
        ));
        print_line(&format!(
            "{}, {} page cache, {} ms added to each read",
            if self.stored_tokens {
                "stored tokens"
            } else {
                "operator's token"
            },
            if self.cold { "cold" } else { "warm" },
            self.read_latency_ms
        ));
        print_figures(&self.figures);
        if let Some(reference) = &self.reference {
            reference.print();
        }
        for (title, lines) in &self.charts {
            print_line(&format!("\n{title}"));
            lines.iter().for_each(|text| print_line(text));
        }
        if !self.books.is_empty() {
            print_line("");
            let header = [
                "app",
                "submitted",
                "done",
                "dead",
                "cancelled",
                "pending",
                "early",
                "duplicates",
                "accounting",
            ];
            print_table(&header, self.books.iter().map(accounting_row));
        }
    }
}

fn print_figures(figures: &[Measurement]) {
    let header = [
        "id",
        "measurement",
        "value",
        "p50",
        "p99",
        "max",
        "CPU/task",
        "synced on",
        "baseline",
        "ratio",
        "goal",
    ];
    print_table(&header, figures.iter().map(Measurement::row));
}

fn durability_label(class: &str) -> &'static str {
    if class == "D3" {
        "a majority"
    } else {
        "one disk"
    }
}

fn accounting_row(accounting: &TaskAccounting) -> Vec<String> {
    let counts = [
        accounting.submitted,
        accounting.done,
        accounting.dead,
        accounting.cancelled,
        accounting.pending,
        accounting.early,
        accounting.duplicates,
    ];
    let mut row = vec![accounting.app.clone()];
    row.extend(counts.map(|count| count.to_string()));
    let verdict = if accounting.balanced {
        "balanced"
    } else {
        "WRONG"
    };
    row.push(verdict.into());
    row
}

/// Formats a number compactly, with its unit.
fn format_number(value: f64, unit: &str) -> String {
    match value {
        v if v >= 1e4 && unit == "ms" => format!("{:.1} s", v / 1e3),
        v if v >= 1e7 => format!("{:.1} M{unit}", v / 1e6),
        v if v >= 1e4 => format!("{:.1} k{unit}", v / 1e3),
        v if v >= 100.0 => format!("{v:.0} {unit}"),
        v => format!("{v:.2} {unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::bench::histogram::new_histogram;
    use clap::{Args as _, FromArgMatches as _};

    fn figure(value: f64) -> Measurement {
        Measurement::new("S1", "64 connections")
            .value(value, "/s")
            .against("H(64)", 100_000.0)
            .at_least(0.75)
            .durability("D2")
    }

    #[test]
    fn ratio_is_compared_with_goal() {
        let met = figure(80_000.0);
        let missed = figure(40_000.0);
        assert!(met.goal.as_ref().unwrap().met);
        assert!(!missed.goal.as_ref().unwrap().met);
        let row = missed.row();
        assert_eq!(row[2], "40.0 k/s");
        assert_eq!(
            row[7..],
            ["one disk", "H(64) = 100.0 k/s", "0.40", "✗ ≥ 0.75"]
        );
    }

    #[test]
    fn row_includes_latencies() {
        let mut histogram = new_histogram();
        histogram.record(1_500).unwrap();
        let row = Measurement::new("f", "4 KiB").latency(&histogram).row();
        assert_eq!(row[3..6], ["1.50 ms", "1.50 ms", "1.50 ms"]);
    }

    #[test]
    fn missing_tasks_invalidate_the_run() {
        let command = BenchArgs::augment_args(clap::Command::new("bench"));
        let args = BenchArgs::from_arg_matches(&command.get_matches_from(["bench"])).unwrap();
        let mut report = BenchReport::new(Path::new("."), &args);
        report.add(figure(1.0));
        assert!(report.to_json().unwrap().contains("\"valid\": true"));
        let books = TaskAccounting {
            submitted: 3,
            ..TaskAccounting::default()
        };
        let stats = serde_json::from_str(r#"{"index":9,"tasks":{}}"#).unwrap();
        report.add_accounting(books.reconcile(&stats));
        let json: serde_json::Value = serde_json::from_str(&report.to_json().unwrap()).unwrap();
        assert_eq!(json["valid"], false);
        assert_eq!(json["figures"][0]["against"]["floor"], "H(64)");
        assert_eq!(json["books"][0]["balanced"], false);
        assert!(json["facts"]["cores"].as_u64().unwrap() > 0);
    }

    #[test]
    fn formats_numbers_compactly() {
        let texts = [1.5, 123.4, 12_345.0, 2.5e8].map(|v| format_number(v, "/s"));
        assert_eq!(texts, ["1.50 /s", "123 /s", "12.3 k/s", "250.0 M/s"]);
    }
}
