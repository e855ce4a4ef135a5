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
mod cluster;
mod counting_receiver;
mod histogram;
mod key_shape;
mod leader_fault;
mod load;
mod metrics;
mod obstacle;
mod receiver;
mod relay;
mod report;
mod scenarios;
mod server_thread;
mod slow_disk;
mod wait;

use anyhow::{Context as _, Result, bail};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::output::table::enable_wide;
use super::output::{plural, print_data, print_note};
use super::work_dir::WorkDir;
use args::Scenario;
use baselines::bare_server;
use cluster::BenchCluster;
use load::request_template::UNREACHABLE_URL;
use load::{Load, LoadStats};
use report::accounting::TaskAccounting;
use report::progress::BenchProgress;
use report::{BenchReport, Measurement};
use scenarios::{
    backlog_growth, backlog_isolation, batch, cancelled, cost, drain, failover, fairness, herd,
    keys, lateness, limits, plateau, queue, recover, scale_out, scatter, schedules, spread, submit,
};

pub use args::BenchArgs;

const HOUR_MS: u64 = 3_600_000;
const MIB: f64 = 1_048_576.0;
/// The warm-up lasts the measurement time divided by this value.
const WARM_UP_DIVISOR: u32 = 10;
/// Timeout for submitting a backlog; long enough for any number of tasks.
const FILL_TIMEOUT: Duration = Duration::from_secs(20 * 3_600);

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
        return bare_server::serve();
    }
    args.validate()?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let work_dir = WorkDir::temporary(&parent, "bench")?;
    let mut bench = BenchRun {
        args: args.clone(),
        dir: work_dir.path().to_owned(),
        clusters: 0,
        report: BenchReport::new(work_dir.path(), args),
        progress: BenchProgress::new(),
    };
    for what in &args.what {
        let first = bench.report.figures.len();
        bench.run_scenario(*what)?;
        if let Some(program) = args.compare.as_ref().filter(|_| *what != Scenario::Floors) {
            bench.run_reference(*what, program, first);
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
    fn run_scenario(&mut self, what: Scenario) -> Result<()> {
        match what {
            Scenario::Floors => baselines::run(self),
            Scenario::Submit => submit::run(self),
            Scenario::Batch => batch::run(self),
            Scenario::Lateness => lateness::run(self),
            Scenario::Cost => cost::run(self),
            Scenario::Cancelled => cancelled::run(self),
            Scenario::Growth => backlog_growth::run(self, backlog_growth::BacklogMetric::Growth),
            Scenario::Memory => backlog_growth::run(self, backlog_growth::BacklogMetric::Memory),
            Scenario::Recover => recover::run(self),
            Scenario::Failover => failover::run(self),
            Scenario::Plateau => plateau::run(self),
            Scenario::Spread => spread::run(self),
            Scenario::Fair => fairness::run(self),
            Scenario::Far => scale_out::run(self),
            Scenario::Herd => herd::run(self),
            Scenario::Queue => queue::run(self),
            Scenario::Isolate => backlog_isolation::run(self),
            Scenario::Limits => limits::run(self),
            Scenario::Schedules => schedules::run(self),
            Scenario::Drain => drain::run(self),
            Scenario::Scatter => scatter::run(self),
            Scenario::Keys => keys::run(self),
            Scenario::Answer => Ok(()),
        }
    }

    /// Repeats a scenario with nodes from `program`, and compares the results with the figures from
    /// index `first` on. A failure invalidates the run, but keeps the results so far.
    fn run_reference(&mut self, what: Scenario, program: &Path, first: usize) {
        let empty = BenchReport::new(&self.dir, &self.args);
        let report = std::mem::replace(&mut self.report, empty);
        let binary = self.args.binary.replace(program.to_owned());
        if let Err(error) = self.run_scenario(what) {
            self.report.problems.push(format!("{error:#}"));
        }
        self.args.binary = binary;
        let reference = std::mem::replace(&mut self.report, report);
        self.report.add_reference(program, reference, first);
    }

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

    /// Returns an application name that no earlier run has used on the same cluster. The name is
    /// part of every stored key, so it is no longer than necessary.
    fn unique_app(&self, suffix: &str) -> String {
        match self.args.server {
            Some(_) => format!("bench-{:x}-{suffix}", self.report.facts.at.0),
            None => format!("bench-{suffix}"),
        }
    }

    /// Returns a cluster to measure, with the tasks of `--prefill` stored. `settings` apply only if
    /// the benchmark starts the cluster.
    async fn cluster(
        &mut self,
        nodes: u16,
        settings: Vec<(&'static str, String)>,
    ) -> Result<BenchCluster> {
        let mut target = self.fast_cluster(nodes, settings).await?;
        target.slow_down_reads()?;
        Ok(target)
    }

    /// Like [`BenchRun::cluster`], but `--cold` and `--read-latency` have no effect yet.
    async fn fast_cluster(
        &mut self,
        nodes: u16,
        settings: Vec<(&'static str, String)>,
    ) -> Result<BenchCluster> {
        self.clusters += 1;
        let dir = self.dir.join(format!("cluster-{}", self.clusters));
        let target = BenchCluster::new(&self.args, &dir, nodes, settings).await?;
        if let Some(tasks) = self.args.prefill {
            self.progress.add_steps(1);
            let name = format!("prefill-{}", self.clusters);
            let stats = self.submit_backlog(&target, &name, tasks).await?;
            let label = format!("prefill of {tasks} tasks, {}", target.size_label());
            self.report
                .add(Measurement::from_load("prefill", label, &stats));
        }
        Ok(target)
    }

    /// Submits tasks that are due long after the run ends, and waits until the nodes have finished
    /// storing them.
    async fn submit_backlog(
        &mut self,
        target: &BenchCluster,
        name: &str,
        tasks: u64,
    ) -> Result<LoadStats> {
        self.progress
            .step(format!("submitting {tasks} pending tasks"));
        let mut accounting = TaskAccounting::new(&self.unique_app(name));
        let load = target.load(&accounting.app, UNREACHABLE_URL);
        let stats = load.fill(tasks, FILL_TIMEOUT).run().await?;
        accounting.add_load(&stats);
        target.wait_until_idle().await?;
        self.reconcile(target, accounting).await?;
        Ok(stats)
    }

    /// Reports the number of elections since the cluster was in `term`.
    async fn report_elections(
        &mut self,
        id: &'static str,
        target: &BenchCluster,
        term: u64,
    ) -> Result<()> {
        let elections = target.term().await?.saturating_sub(term);
        let figure = Measurement::new(id, "elections during the run").value(elections as f64, "");
        self.report.add(figure.goal("none", elections == 0));
        Ok(())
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
