//! Collects the measurements of all rounds, and renders the results table for the documentation.

use anyhow::{Context as _, Result, ensure};
use serde::Serialize;
use serde_json::json;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use crate::Options;
use crate::latency_histogram::Quantiles;
use crate::lateness::RATE;
use crate::product::{ALL, Contender, ProductInfo};
use crate::submit_load::BATCH;

/// A kind of measurement: one column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Benchmark {
    /// One task per request, over this many connections.
    Singles(usize),
    Batches,
    Late,
    Herd,
}

const COLUMNS: [Benchmark; 5] = [
    Benchmark::Singles(64),
    Benchmark::Singles(256),
    Benchmark::Batches,
    Benchmark::Late,
    Benchmark::Herd,
];

/// The result of one measurement.
#[derive(Clone, Debug, Serialize)]
pub struct Measurement {
    pub tasks: u64,
    pub per_second: f64,
    /// Submit latency or task lateness, depending on the measurement.
    pub latency: Option<Quantiles>,
    /// Average number of cores that the load generator used, including the receiver and workers.
    pub client: f64,
}

/// One line of the NDJSON results file.
#[derive(Debug, Serialize)]
struct ResultRow {
    round: u32,
    product: &'static str,
    work: Benchmark,
    #[serde(flatten)]
    figure: Measurement,
}

#[derive(Debug, Serialize)]
struct HostInfo {
    at: String,
    system: String,
    processor: String,
    processors: usize,
    /// Type of the file system that holds the data.
    disk: String,
    seconds: u64,
    rounds: u32,
    workload: &'static str,
    /// Tasks that each product held before it was measured.
    prefill: u64,
}

impl HostInfo {
    fn read(options: &Options) -> Result<HostInfo> {
        let value = |path: &str, name: &str| {
            let text = fs::read_to_string(path).unwrap_or_default();
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            let value = line
                .unwrap_or_default()
                .trim_start_matches([' ', '\t', ':', '=']);
            value.trim_matches('"').to_owned()
        };
        let folder = std::env::temp_dir();
        let output = Command::new("df")
            .arg("--output=fstype")
            .arg(&folder)
            .output()?;
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        let disk = output.lines().nth(1).unwrap_or("unknown").to_owned();
        ensure!(
            disk != "tmpfs",
            "{} is on tmpfs, which is not durable; set TMPDIR to a directory on a disk",
            folder.display()
        );
        Ok(HostInfo {
            at: jiff::Timestamp::now().strftime("%-d %B %Y").to_string(),
            system: value("/etc/os-release", "PRETTY_NAME"),
            processor: value("/proc/cpuinfo", "model name"),
            processors: std::thread::available_parallelism()?.get(),
            disk,
            seconds: options.duration().as_secs(),
            rounds: options.rounds(),
            workload: options.workload.name(),
            prefill: options.prefill,
        })
    }
}

pub struct Report {
    machine: HostInfo,
    /// Each measurement is written here immediately, so that it survives an aborted benchmark.
    file: File,
    rounds: Vec<ResultRow>,
    infos: Vec<(&'static str, ProductInfo)>,
    missing: Vec<&'static str>,
    failed: Vec<(&'static str, String)>,
}

impl Report {
    /// Creates an empty report that writes each measurement to `path`.
    pub fn new(options: &Options, path: &Path) -> Result<Report> {
        let machine = HostInfo::read(options)?;
        let folder = path.parent().unwrap_or(path);
        let file = fs::create_dir_all(folder).and_then(|()| File::create(path));
        let mut file = file.with_context(|| format!("cannot write {}", path.display()))?;
        writeln!(file, "{}", serde_json::to_string(&machine)?)?;
        Ok(Report {
            machine,
            file,
            rounds: Vec::new(),
            infos: Vec::new(),
            missing: Vec::new(),
            failed: Vec::new(),
        })
    }

    pub fn record(
        &mut self,
        round: u32,
        entry: &Contender,
        work: Benchmark,
        figure: Measurement,
    ) -> Result<()> {
        let product = entry.name;
        let shown = work.cell(&work.values(&figure));
        eprintln!(
            "round {round}, {product}, {}: {shown}",
            work.title(figure.tasks)
        );
        let round = ResultRow {
            round,
            product,
            work,
            figure,
        };
        writeln!(self.file, "{}", serde_json::to_string(&round)?)?;
        self.rounds.push(round);
        Ok(())
    }

    pub fn record_info(&mut self, entry: &Contender, info: ProductInfo) {
        if self.infos.iter().all(|(name, _)| *name != entry.name) {
            self.infos.push((entry.name, info));
        }
    }

    pub fn record_missing(&mut self, entry: &Contender) {
        eprintln!("skipping {}: not installed", entry.name);
        self.missing.push(entry.name);
    }

    pub fn record_failure(
        &mut self,
        entry: &Contender,
        round: u32,
        reason: &anyhow::Error,
    ) -> Result<()> {
        let product = entry.name;
        let reason = format!("{reason:#}");
        eprintln!("round {round}, {product} failed and is skipped from now on: {reason}");
        let line = json!({ "round": round, "product": product, "failed": reason });
        writeln!(self.file, "{line}")?;
        self.failed.push((product, reason));
        Ok(())
    }

    pub fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Returns whether the product has failed or is not installed.
    pub fn is_skipped(&self, entry: &Contender) -> bool {
        let failed = self.failed.iter().any(|(name, _)| *name == entry.name);
        failed || self.missing.contains(&entry.name)
    }

    /// Prints the results as Markdown.
    pub fn print(&self, options: &Options) {
        let titles = COLUMNS.map(|work| work.title(options.burst_size()));
        println!("| | {} |", titles.join(" | "));
        println!("|---{}|", "|---".repeat(COLUMNS.len()));
        for entry in &ALL {
            if self.rounds.iter().any(|round| round.product == entry.name) {
                let cells = COLUMNS.map(|work| self.cell(entry, work));
                println!("| {} | {} |", entry.name, cells.join(" | "));
            }
        }
        println!();
        for (n, (name, ProductInfo { version, settings })) in self.infos.iter().enumerate() {
            // Do not repeat identical settings for a replicated configuration.
            if self.infos[..n]
                .iter()
                .all(|(_, about)| about.settings != *settings)
            {
                println!("* {name} {version}: {settings}");
            }
        }
        let HostInfo {
            at,
            system,
            processor,
            processors,
            disk,
            seconds,
            rounds,
            workload,
            prefill,
        } = &self.machine;
        let client = self.rounds.iter().map(|round| round.figure.client);
        println!(
            "\nMeasured on {at}; {workload} workload, {prefill} tasks prefilled; \
             rounds: {rounds}, seconds for each figure: {seconds}. {processors} \
             processors ({processor}), of which the load generator kept at most {:.1} busy; {disk}; {system}.",
            client.fold(0.0, f64::max)
        );
        if !self.missing.is_empty() {
            println!("\nNot on this machine: {}.", self.missing.join(", "));
        }
        for (name, reason) in &self.failed {
            println!("\n{name} failed: {reason}");
        }
    }

    fn cell(&self, entry: &Contender, work: Benchmark) -> String {
        let results_of = |name: &str| {
            let name = name.to_owned();
            let rounds = self
                .rounds
                .iter()
                .filter(move |r| r.product == name && r.work == work);
            rounds.map(|r| (r.round, work.values(&r.figure)))
        };
        let own: Vec<_> = results_of(entry.name).collect();
        if own.is_empty() {
            let failed = self.failed.iter().any(|(name, _)| *name == entry.name);
            return if failed { "failed" } else { "–" }.into();
        }
        let cell = work.cell(&medians(own.iter().map(|(_, values)| values.clone())));
        // Compare each result with horolog's from the same round, so that machine conditions match.
        // Use the horolog configuration with the same replication as this product.
        let baseline = ALL
            .iter()
            .find(|other| other.replicated == entry.replicated);
        let baseline: Vec<_> = baseline
            .into_iter()
            .flat_map(|other| results_of(other.name))
            .collect();
        let ratios = own.iter().filter_map(|(round, values)| {
            let (_, others) = baseline.iter().find(|(other, _)| other == round)?;
            Some(
                values
                    .iter()
                    .zip(others)
                    .map(|(one, other)| one / other)
                    .collect(),
            )
        });
        let ratios: Vec<String> = medians(ratios).into_iter().map(format_rounded).collect();
        if ratios.is_empty() || entry.name.starts_with("horolog") {
            return cell;
        }
        format!("{cell} ({})", ratios.join(" / "))
    }
}

impl Benchmark {
    fn title(self, burst_size: u64) -> String {
        match self {
            Benchmark::Singles(connections) => format!("single submits, {connections} connections"),
            Benchmark::Batches => format!("batches of {BATCH}"),
            Benchmark::Late => format!("lateness at {}/s, p50 / p99", with_separators(RATE)),
            Benchmark::Herd => format!(
                "{} due at one instant, until the last runs",
                with_separators(burst_size)
            ),
        }
    }

    /// Returns the numbers that the table shows, in tasks per second, milliseconds or seconds.
    fn values(self, figure: &Measurement) -> Vec<f64> {
        let late = |pick: fn(&Quantiles) -> u64| {
            figure
                .latency
                .as_ref()
                .map_or(f64::NAN, |late| pick(late) as f64 / 1e3)
        };
        match self {
            Benchmark::Singles(_) | Benchmark::Batches => vec![figure.per_second],
            Benchmark::Late => vec![late(|q| q.p50_us), late(|q| q.p99_us)],
            Benchmark::Herd => vec![late(|q| q.max_us) / 1e3],
        }
    }

    fn cell(self, values: &[f64]) -> String {
        let values: Vec<String> = values.iter().copied().map(format_rounded).collect();
        let unit = match self {
            Benchmark::Singles(_) | Benchmark::Batches => "/s",
            Benchmark::Late => " ms",
            Benchmark::Herd => " s",
        };
        format!("{}{unit}", values.join(" / "))
    }
}

/// Returns the median of each column of `rows`.
fn medians(rows: impl Iterator<Item = Vec<f64>>) -> Vec<f64> {
    let rows: Vec<Vec<f64>> = rows.collect();
    let columns = rows.first().map_or(0, Vec::len);
    let median = |column| {
        let mut values: Vec<f64> = rows.iter().map(|row| row[column]).collect();
        values.sort_by(f64::total_cmp);
        let middle = values.len() / 2;
        (values[middle] + values[(values.len() - 1) / 2]) / 2.0
    };
    (0..columns).map(median).collect()
}

/// Formats a value with about two significant digits, or three from 100 upwards.
fn format_rounded(value: f64) -> String {
    match value {
        v if v >= 100.0 => {
            let step = 10_f64.powi(v.log10() as i32 - 2);
            with_separators(((v / step).round() * step) as u64)
        }
        v if v >= 10.0 => format!("{v:.0}"),
        v if v >= 1.0 => format!("{v:.1}"),
        v => format!("{v:.2}"),
    }
}

/// Formats a number with thousands separators: 1,234,567.
fn with_separators(number: u64) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", with_separators(number / 1_000), number % 1_000),
    }
}
