//! `horolog bench`: benchmarks a cluster against baselines, the best results possible on this
//! machine.
//!
//! Absolute results vary between runs on a shared machine, so each is compared with a baseline from
//! the same run. A run is valid only if every submitted task is accounted for.
//!
//! ```text
//! load generator ─► cluster under test ─► receiver    accounting: submitted = found
//!                   or baseline server (H)            report: table, JSON, validity
//! ```
//!
//! Reports identify the baselines by letter:
//!
//! * `f`: fsync
//! * `H`, `Hb`: a minimal HTTP server, with single and batch submits
//! * `X`: the HTTP client alone
//! * `j`: timer jitter
//! * `A`: the state machine alone
//! * `W`: the log alone

mod args;
mod baselines;
mod cluster_under_test;
mod latency_histogram;
mod load_generator;
mod metrics_parser;
mod report;
mod scenarios;
mod wait_until;
mod webhook_receiver;

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum as _;
use std::path::PathBuf;
use std::time::Duration;

use super::dev_cluster::WorkDir;
use super::print_table::enable_wide;
use super::terminal_output::{plural, print_data, print_note};
use args::Scenario;
use baselines::minimal_http_server;
use cluster_under_test::BenchCluster;
use load_generator::{Load, LoadStats};
use report::BenchReport;
use report::progress_bar::BenchProgress;
use report::task_accounting::TaskAccounting;
use scenarios::{
    backlog_growth, batch_submit, crash_recovery, delivery_lateness, failover, fairness,
    load_distribution, resource_cost, resource_usage_plateau, scale_out, single_submit,
    thundering_herd, worker_queue,
};

pub use args::BenchArgs;

const HOUR_MS: u64 = 3_600_000;
const MIB: f64 = 1_048_576.0;
/// The warm-up lasts the measurement time divided by this value.
const WARM_UP_DIVISOR: u32 = 10;

struct BenchRun {
    args: BenchArgs,
    dir: PathBuf,
    /// Number of clusters started so far.
    clusters: u32,
    report: BenchReport,
    progress: BenchProgress,
}

/// Runs the selected benchmarks and prints the report.
///
/// # Errors
/// Fails if a measurement fails or the run is invalid.
pub fn run(args: &BenchArgs) -> Result<()> {
    if args.what.contains(&Scenario::Answer) {
        return minimal_http_server::serve();
    }
    let needs_own_nodes = args.what.iter().find(|what| what.needs_own_nodes());
    if let (Some(what), Some(_)) = (needs_own_nodes, &args.server) {
        let what = what.to_possible_value();
        let name = what.as_ref().map_or("this", |what| what.get_name());
        bail!("{name} needs nodes started by the benchmark: leave out --server");
    }
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let work_dir = WorkDir::temporary(&parent, "bench")?;
    let mut bench = BenchRun {
        args: args.clone(),
        dir: work_dir.path().to_owned(),
        clusters: 0,
        report: BenchReport::new(work_dir.path(), args.seconds),
        progress: BenchProgress::new(),
    };
    for what in &args.what {
        match what {
            Scenario::Floors => baselines::run(&mut bench)?,
            Scenario::Submit => single_submit::run(&mut bench)?,
            Scenario::Batch => batch_submit::run(&mut bench)?,
            Scenario::Lateness => delivery_lateness::run(&mut bench)?,
            Scenario::Cost => resource_cost::run(&mut bench)?,
            Scenario::Growth => {
                backlog_growth::run(&mut bench, backlog_growth::BacklogMetric::Growth)?
            }
            Scenario::Memory => {
                backlog_growth::run(&mut bench, backlog_growth::BacklogMetric::Memory)?
            }
            Scenario::Recover => crash_recovery::run(&mut bench)?,
            Scenario::Failover => failover::run(&mut bench)?,
            Scenario::Plateau => resource_usage_plateau::run(&mut bench)?,
            Scenario::Spread => load_distribution::run(&mut bench)?,
            Scenario::Fair => fairness::run(&mut bench)?,
            Scenario::Far => scale_out::run(&mut bench)?,
            Scenario::Herd => thundering_herd::run(&mut bench)?,
            Scenario::Queue => worker_queue::run(&mut bench)?,
            Scenario::Answer => {}
        }
    }
    let BenchRun { report, .. } = bench;
    finish(args, &report)
}

/// Prints the report, and fails if the run is invalid.
fn finish(args: &BenchArgs, report: &BenchReport) -> Result<()> {
    let json = report.to_json()?;
    if let Some(file) = &args.out {
        std::fs::write(file, &json).with_context(|| format!("cannot write {}", file.display()))?;
    }
    if args.json {
        print_data(&json);
    } else {
        enable_wide();
        report.print();
    }
    if cfg!(debug_assertions) {
        print_note("this is a debug build, so the results are not meaningful");
    }
    if !report.problems.is_empty() {
        bail!("this run is invalid:\n  {}", report.problems.join("\n  "));
    }
    Ok(())
}

impl BenchRun {
    fn duration(&self) -> Duration {
        Duration::from_secs(self.args.seconds)
    }

    fn warm_up(&self) -> Duration {
        self.duration() / WARM_UP_DIVISOR
    }

    fn connections(&self, default: &[usize]) -> Vec<usize> {
        match &self.args.connections[..] {
            [] => default.to_vec(),
            values => values.iter().map(|c| usize::from(*c)).collect(),
        }
    }

    /// Returns the cluster sizes to measure. With `--server` an existing cluster is measured once,
    /// whatever its size, so this returns the dummy value `[1]`.
    fn nodes(&self, default: &[u16]) -> Vec<u16> {
        match (&self.args.server, &self.args.nodes[..]) {
            (Some(_), _) => vec![1],
            (None, []) => default.to_vec(),
            (None, values) => values.to_vec(),
        }
    }

    fn rates(&self, default: f64) -> Vec<f64> {
        match &self.args.rate[..] {
            [] => vec![default],
            values => values.to_vec(),
        }
    }

    fn rate(&self, default: f64) -> f64 {
        self.rates(default)[0]
    }

    /// Returns an application name that is unique to this run.
    fn unique_app(&self, suffix: &str) -> String {
        format!("bench-{:x}-{suffix}", self.report.facts.at.0)
    }

    /// Returns a cluster to measure. `settings` apply only if the benchmark starts the cluster.
    async fn cluster(
        &mut self,
        nodes: u16,
        settings: Vec<(&'static str, String)>,
    ) -> Result<BenchCluster> {
        self.clusters += 1;
        let dir = self.dir.join(format!("cluster-{}", self.clusters));
        BenchCluster::new(&self.args, &dir, nodes, settings).await
    }

    /// Configures `load` to run for the standard measurement time, after a warm-up.
    fn timed(&self, connections: usize, load: Load) -> Load {
        Load {
            connections,
            duration: self.duration(),
            warm_up: self.warm_up(),
            ..load
        }
    }

    /// Runs the load generator, and marks the benchmark as invalid if it could not keep up with its
    /// target rate.
    async fn run_load(&mut self, label: &str, load: Load) -> Result<LoadStats> {
        let stats = load.run().await?;
        self.report.check_kept_up(label, &stats);
        Ok(stats)
    }

    /// Checks the number of submitted tasks against the server's counts, and returns the number of
    /// unfinished tasks.
    async fn reconcile(
        &mut self,
        target: &BenchCluster,
        accounting: TaskAccounting,
    ) -> Result<u64> {
        let stats = target.stats(&accounting.app).await?;
        let accounting = accounting.reconcile(&stats);
        let pending = accounting.pending;
        self.report.add_accounting(accounting);
        Ok(pending)
    }

    /// Checks the number of submitted tasks against the server's counts, and marks the benchmark as
    /// invalid if any task is unfinished.
    async fn reconcile_finished(
        &mut self,
        target: &BenchCluster,
        accounting: TaskAccounting,
    ) -> Result<()> {
        let app = accounting.app.clone();
        let pending = self.reconcile(target, accounting).await?;
        if pending > 0 {
            let text = format!("{app}: {}", plural(pending, "unfinished task"));
            self.report.problems.push(text);
        }
        Ok(())
    }
}

/// Returns the CPU time per task, in microseconds.
fn cpu_per_task(before: Option<Duration>, after: Option<Duration>, tasks: u64) -> Option<f64> {
    let spent = after?.checked_sub(before?)?;
    (tasks > 0).then(|| spent.as_secs_f64() * 1e6 / tasks as f64)
}
