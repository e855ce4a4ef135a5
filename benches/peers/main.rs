//! Compares horolog with other products, on the same workload and the same machine: `just peers`.
//!
//! In each round every product gets fresh servers and has the machine to itself. The products
//! alternate, so that variations in machine performance affect all of them. Each is driven by a
//! minimal client on a raw connection, so that client library overhead is not attributed to the
//! server.
//!
//! | module | purpose |
//! |---|---|
//! | `main` | options and rounds |
//! | `product` | the traits that each product implements |
//! | `horolog`, `redis`, `postgresql`, `rabbitmq`, `etcd` | the products |
//! | `submit_load` | submit throughput |
//! | `lateness` | execution of due tasks |
//! | `report` | medians, ratios and the table |

#![allow(clippy::disallowed_methods)] // Benchmarks read the real clock.

mod connection;
mod etcd;
#[allow(dead_code)]
#[path = "../../tests/bridges/external_servers.rs"]
mod external_servers;
mod horolog;
#[allow(dead_code, unused_imports)]
#[path = "../../src/bin/horolog/cli/bench/load/http_parser.rs"]
mod http_parser;
#[allow(dead_code, unused_imports)] // The modules included by path are only partly used, and their tests run in their own crates.
#[path = "../../src/bin/horolog/cli/bench/histogram.rs"]
mod latency_histogram;
mod lateness;
mod postgresql;
mod product;
mod rabbitmq;
mod redis;
mod report;
#[allow(dead_code, unused_imports)]
#[path = "../../src/bin/horolog/cli/bench/load/request_template.rs"]
mod request_template;
mod submit_load;
#[path = "../../tests/support/mod.rs"]
mod support;
#[allow(dead_code, unused_imports)]
#[path = "../../src/bin/horolog/cli/bench/load/workload.rs"]
mod workload;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::Instant;

use lateness::Executions;
use product::{ALL, Contender, ProductKind};
use report::{Benchmark, Report};
use submit_load::TaskSource;
use workload::Workload;

/// How much longer than planned a measurement may take before it fails.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(120);
/// The prefill fails if a product stores fewer tasks per second than this.
const PREFILL_RATE_MIN: u64 = 500;

/// Benchmarks horolog and other products on the same workload, and prints a Markdown table.
#[derive(Debug, Parser)]
struct Options {
    /// Duration of each measurement, in seconds (default: 5).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: Option<u64>,
    /// Number of rounds; each product is measured once per round (default: 5).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
    /// Measure only these products.
    #[arg(long, value_name = "PRODUCT", value_enum, value_delimiter = ',')]
    only: Vec<ProductKind>,
    /// Measure only single servers (1), or only the replicated configurations (3).
    #[arg(long, value_name = "N", value_parser = ["1", "3"])]
    nodes: Option<String>,
    /// Also measure horolog from this binary.
    #[arg(long, value_name = "PROGRAM")]
    compare: Option<PathBuf>,
    /// The kind of tasks to submit.
    #[arg(long, value_enum, default_value_t)]
    workload: Workload,
    /// Store this many pending tasks in each product before measuring it.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=1_000_000_000))]
    prefill: u64,
    /// Skip the measurements in which tasks run.
    #[arg(long)]
    submits_only: bool,
    /// Smoke test: one round, one second per measurement, and a smaller burst of due tasks.
    #[arg(long)]
    quick: bool,
    /// NDJSON file for the results of each round (default: a new file in `target/peers`).
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Ignored; Cargo passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    fn selects(&self, entry: &Contender) -> bool {
        let nodes = if entry.replicated { "3" } else { "1" };
        let product = if entry.reference {
            self.compare.is_some()
        } else {
            self.only.is_empty() || self.only.contains(&entry.kind)
        };
        product && self.nodes.as_ref().is_none_or(|only| only == nodes)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(if self.quick { 1 } else { 5 }))
    }

    fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { 5 })
    }

    /// Returns the number of tasks that fall due at the same time in the burst measurement.
    fn burst_size(&self) -> u64 {
        if self.quick { 10_000 } else { 100_000 }
    }

    fn out(&self) -> PathBuf {
        let now = jiff::Zoned::now().strftime("%Y-%m-%dT%H-%M-%S");
        let new = || format!("{}/target/peers/{now}.ndjson", env!("CARGO_MANIFEST_DIR"));
        self.out.clone().unwrap_or_else(|| new().into())
    }
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let options = Options::parse();
    let mut sigterm = signal(SignalKind::terminate())?;
    // Cancelling the measurement drops the servers, which stops them and deletes their directories.
    let measured = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Err(anyhow!("stopped")),
        _ = sigterm.recv() => Err(anyhow!("stopped")),
        measured = measure(&options) => measured,
    };
    Ok(measured.unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    }))
}

async fn measure(options: &Options) -> Result<ExitCode> {
    if cfg!(debug_assertions) {
        eprintln!("warning: this is a debug build, so the results are meaningless");
    }
    let path = options.out();
    let mut report = Report::new(options, &path)?;
    for round in 1..=options.rounds() {
        for entry in ALL.iter().filter(|entry| options.selects(entry)) {
            if report.is_skipped(entry) {
                continue;
            }
            // Flush the previous product's dirty pages, so that they do not slow this one down.
            tokio::task::spawn_blocking(rustix::fs::sync).await?;
            if let Err(error) = measure_product(entry, options, round, &mut report).await {
                report.record_failure(entry, round, &error)?;
            }
        }
    }
    report.print(options);
    eprintln!("the results of each round are in {}", path.display());
    Ok(ExitCode::from(u8::from(report.has_failures())))
}

/// Runs one round of all measurements for one product, if it is installed.
async fn measure_product(
    entry: &Contender,
    options: &Options,
    round: u32,
    report: &mut Report,
) -> Result<()> {
    let Some(product) = product::start(entry, options).await? else {
        report.record_missing(entry);
        return Ok(());
    };
    report.record_info(entry, product.info());
    let mut record = |work, measurement| report.record(round, entry, work, measurement);
    let product: &dyn product::Product = &*product;
    let timeout = options.duration() + TIMEOUT_MARGIN;
    let mut source = TaskSource::new(options.workload);
    if options.prefill > 0 {
        let begin = Instant::now();
        let tasks = source.backlog(options.prefill);
        let timeout = TIMEOUT_MARGIN + Duration::from_secs(options.prefill / PREFILL_RATE_MIN);
        with_timeout(timeout, submit_load::fill(product, tasks)).await?;
        let name = entry.name;
        let seconds = begin.elapsed().as_secs_f64();
        eprintln!(
            "round {round}, {name}: stored {} tasks in {seconds:.0} s",
            tasks.count
        );
    }
    let mut batch_rate = 0.0;
    for work in [
        Benchmark::Singles(64),
        Benchmark::Singles(256),
        Benchmark::Batches,
    ] {
        let submits = submit_load::closed_loop(product, work, options.duration(), &mut source);
        let measurement = with_timeout(timeout, submits).await?;
        batch_rate = measurement.per_second;
        record(work, measurement)?;
    }

    let executions = Arc::new(Executions::default());
    let mut workers = JoinSet::new();
    if options.submits_only || !product.spawn_workers(&executions, &mut workers) {
        return Ok(());
    }
    let due = async {
        let measurement =
            lateness::measure_lateness(product, &executions, options.duration(), &mut source);
        record(Benchmark::Late, with_timeout(timeout, measurement).await?)?;
        let measurement = lateness::measure_burst(
            product,
            &executions,
            options.burst_size(),
            batch_rate,
            &mut source,
        );
        record(Benchmark::Herd, with_timeout(timeout, measurement).await?)
    };
    tokio::select! {
        measured = due => measured,
        Some(ended) = workers.join_next() => {
            ended??;
            bail!("a worker exited unexpectedly");
        }
    }
}

async fn with_timeout<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let done = tokio::time::timeout(timeout, work).await;
    done.with_context(|| format!("timed out after {timeout:?}"))?
}
