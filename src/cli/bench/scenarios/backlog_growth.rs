//! `horolog bench growth` and `horolog bench memory` (`S6` and `S7` in reports): one node with a
//! growing backlog of pending tasks.
//!
//! The tasks are due over 30 days, starting tomorrow. At each power of ten, the node writes a
//! checkpoint and is measured. The cost of a submit includes its share of checkpointing, so each
//! measurement ends with a checkpoint.

use anyhow::{Context as _, Result, ensure};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::cluster_under_test::BenchCluster;
use crate::cli::bench::load_generator::request_template::UNREACHABLE_URL;
use crate::cli::bench::load_generator::{DueTimes, Load};
use crate::cli::bench::metrics_parser::count_above;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::system_info::{dir_size, resident_bytes};
use crate::cli::bench::report::task_accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, HOUR_MS, MIB, cpu_per_task};
use crate::cli::block_on;

/// The smallest backlog size that is measured.
const FIRST_STEP: u64 = 100_000;
/// The largest backlog size that is measured, unless `--pending` is given.
const DEFAULT_LAST_STEP: u64 = 1_000_000;
/// Default submit rate for `growth`, per second.
const RATE: f64 = 500.0;
/// Default number of connections for `growth`.
const CONNECTIONS: usize = 16;
/// Goal: as the backlog of pending tasks grows, a node's memory may grow by at most this many bytes
/// over its use at the smallest backlog.
const GOAL_BYTES: f64 = 150.0 * MIB;
/// Goal: with a large backlog of pending tasks, a submit may take at most this multiple of the CPU
/// time that it takes with the smallest backlog.
const GOAL_CPU: f64 = 1.25;
/// The histogram metric of how long log entries wait to be applied.
const APPLY_WAIT_METRIC: &str = "horolog_fold_wait_seconds";
/// Goal for how long a log entry may wait to be applied, in seconds. Must be a bucket bound of the
/// histogram [`APPLY_WAIT_METRIC`].
const APPLY_WAIT_MAX: &str = "0.005";
/// Timeout for submitting the backlog; long enough for any number of tasks.
const FILL_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Selects the `growth` or the `memory` benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogMetric {
    Growth,
    Memory,
}

/// Returns the backlog sizes to measure at.
pub fn backlog_sizes(pending: Option<u64>) -> Vec<u64> {
    let last = pending.unwrap_or(DEFAULT_LAST_STEP);
    let powers = std::iter::successors(Some(FIRST_STEP), |n| n.checked_mul(10));
    let mut steps: Vec<u64> = powers.take_while(|n| *n < last).collect();
    steps.push(last);
    steps
}

/// A single-node cluster that is filled with pending tasks.
pub struct BacklogCluster {
    pub target: BenchCluster,
    pub accounting: TaskAccounting,
    numbers: Arc<AtomicU64>,
}

impl BacklogCluster {
    pub async fn start(bench: &mut BenchRun, name: &str) -> Result<BacklogCluster> {
        Ok(BacklogCluster {
            target: bench.cluster(1, Vec::new()).await?,
            accounting: TaskAccounting::new(&bench.unique_app(name)),
            numbers: Arc::default(),
        })
    }

    fn load(&self) -> Load {
        let (from, to) = (24 * HOUR_MS, 31 * 24 * HOUR_MS);
        Load {
            due: DueTimes::Within { from, to },
            numbers: self.numbers.clone(),
            ..self.target.load(&self.accounting.app, UNREACHABLE_URL)
        }
    }

    /// Submits until `tasks` tasks are pending, then writes a checkpoint. Returns the submit rate
    /// per second.
    pub async fn fill(&mut self, tasks: u64) -> Result<f64> {
        let more = tasks.saturating_sub(self.accounting.submitted);
        let begin = Instant::now();
        let stats = self.load().fill(more, FILL_TIMEOUT).run().await?;
        self.accounting.add_load(&stats);
        let rate = stats.created as f64 / begin.elapsed().as_secs_f64();
        self.checkpoint().await?;
        Ok(rate)
    }

    /// Writes a checkpoint of everything acknowledged so far.
    async fn checkpoint(&self) -> Result<()> {
        let index = Some(self.target.stats(&self.accounting.app).await?.index);
        self.target.checkpoint().await?;
        let cluster = self.target.status().await?;
        let reached = cluster.nodes.first().map(|node| node.checkpoint);
        ensure!(
            reached >= index,
            "the checkpoint ends at log index {reached:?}, before {index:?}"
        );
        Ok(())
    }

    /// Returns how many entries waited longer than `APPLY_WAIT_MAX` to be applied.
    async fn long_waits(&self) -> Result<u64> {
        count_above(
            &self.target.metrics().await?,
            APPLY_WAIT_METRIC,
            APPLY_WAIT_MAX,
        )
        .with_context(|| format!("the node has no metric {APPLY_WAIT_METRIC}"))
    }

    /// Checks that the server has every submitted task, then stops the nodes.
    pub async fn finish(self, bench: &mut BenchRun) -> Result<()> {
        bench.reconcile(&self.target, self.accounting).await?;
        self.target.stop().await;
        Ok(())
    }
}

/// Runs the selected benchmark at each backlog size.
pub fn run(bench: &mut BenchRun, metric: BacklogMetric) -> Result<()> {
    block_on(measure(bench, metric))
}

async fn measure(bench: &mut BenchRun, metric: BacklogMetric) -> Result<()> {
    let steps = backlog_sizes(bench.args.pending);
    bench.progress.add_steps(steps.len());
    let name = match metric {
        BacklogMetric::Growth => "growth",
        BacklogMetric::Memory => "memory",
    };
    let mut backlog = BacklogCluster::start(bench, name).await?;
    let mut first = None;
    for tasks in steps {
        bench.progress.step(format!("{tasks} pending tasks"));
        let rate = backlog.fill(tasks).await?;
        match metric {
            BacklogMetric::Growth => measure_growth(bench, &mut backlog, tasks, &mut first).await?,
            BacklogMetric::Memory => {
                measure_memory(bench, &backlog, tasks, rate, &mut first).await?
            }
        }
    }
    backlog.finish(bench).await
}

/// Measures submits at a steady rate while `tasks` tasks are pending.
async fn measure_growth(
    bench: &mut BenchRun,
    backlog: &mut BacklogCluster,
    tasks: u64,
    first: &mut Option<f64>,
) -> Result<()> {
    let rate = bench.rate(RATE);
    let label = format!("submits at {rate:.0}/s, {tasks} pending tasks");
    let load = Load {
        rate: Some(rate),
        ..bench.timed(bench.connections(&[CONNECTIONS])[0], backlog.load())
    };
    let (before, waits) = (backlog.target.cpu_time_used(), backlog.long_waits().await?);
    let stats = bench.run_load(&label, load).await?;
    backlog.checkpoint().await?;
    let cpu = cpu_per_task(before, backlog.target.cpu_time_used(), stats.created);
    backlog.accounting.add_load(&stats);
    let mut figure = Measurement::from_load("S6", label, &stats)
        .cpu(cpu)
        .durability(backlog.target.durability());
    if let Some(cpu) = cpu {
        let initial = *first.get_or_insert(cpu);
        figure = figure.goal(format!("CPU ≤ {GOAL_CPU} ×"), cpu <= initial * GOAL_CPU);
    }
    bench.report.add(figure);
    let waits = backlog.long_waits().await? - waits;
    let text = format!("log entries that waited over 5 ms to be applied, {tasks} pending tasks");
    let figure = Measurement::new("S6", text).value(waits as f64, "");
    bench.report.add(figure.goal("none", waits == 0));
    Ok(())
}

/// Measures the node's memory and disk usage after the checkpoint.
async fn measure_memory(
    bench: &mut BenchRun,
    backlog: &BacklogCluster,
    tasks: u64,
    rate: f64,
    first: &mut Option<f64>,
) -> Result<()> {
    let (pid, dir) = backlog
        .target
        .first_node()
        .context("the benchmark did not start this node")?;
    let resident = resident_bytes(pid).context("cannot read the node's memory usage")? as f64;
    let initial = *first.get_or_insert(resident);
    let store = dir_size(&dir.join("state")) as f64;
    let rest = dir_size(&dir) as f64 - store;
    let figure = Measurement::new("S7", format!("resident memory, {tasks} pending tasks"))
        .value(resident / MIB, "MiB")
        .goal(
            "≤ 150 MiB above the first",
            resident - initial <= GOAL_BYTES,
        );
    bench.report.add(figure);
    let per_task = |label: &str, bytes: f64| {
        let figure = Measurement::new("S7", format!("{label}, {tasks} pending tasks"));
        figure.value(bytes / tasks as f64, "B/task")
    };
    bench.report.add(per_task("store on disk", store));
    bench.report.add(per_task("log on disk", rest));
    let loaded = Measurement::new(
        "S7",
        format!("submits in batches, up to {tasks} pending tasks"),
    );
    bench.report.add(loaded.value(rate, "/s"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_sizes_are_powers_of_ten() {
        assert_eq!(backlog_sizes(None), [100_000, 1_000_000]);
        assert_eq!(
            backlog_sizes(Some(10_000_000)),
            [100_000, 1_000_000, 10_000_000]
        );
        assert_eq!(backlog_sizes(Some(250_000)), [100_000, 250_000]);
        assert_eq!(backlog_sizes(Some(3_000)), [3_000]);
    }
}
