//! `horolog bench growth` and `horolog bench memory` (`S6` and `S7` in reports): one node with a
//! growing backlog of pending tasks.
//!
//! At each power of ten, the node writes a checkpoint and is measured. The cost of a submit
//! includes its share of checkpoints and merges, so each measurement lasts until the node is idle.
//!
//! `growth` also compares the cost of each third of the tasks. At the final size it measures disk,
//! peak memory, lookups of stored tasks and a restart.

use anyhow::{Context as _, Result};

use super::backlog_cluster::{BacklogCluster, BacklogCost, backlog_sizes};
use super::lookups;
use super::recover::time_to_ready;
use crate::cli::bench::load::Load;
use crate::cli::bench::metrics::count_above;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::system_info::{DiskUsage, peak_resident_bytes, resident_bytes};
use crate::cli::bench::{BenchRun, MIB, cpu_per_task};
use crate::cli::block_on;
use crate::cli::output::print_note;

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
/// Goal: CPU time per task in the last third of the backlog, relative to the first third.
const GOAL_THIRDS: f64 = 1.5;
const GOAL_WRITTEN_PER_TASK: f64 = 2_000.0;
const GOAL_DISK_PER_TASK: f64 = 500.0;
const GOAL_PEAK_BYTES: f64 = 512.0 * MIB;

/// Selects the `growth` or the `memory` benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogMetric {
    Growth,
    Memory,
}

/// Runs the selected benchmark at each backlog size.
pub fn run(bench: &mut BenchRun, metric: BacklogMetric) -> Result<()> {
    let steps = backlog_sizes(bench.args.pending);
    bench.progress.add_steps(steps.len());
    match metric {
        BacklogMetric::Growth => block_on(run_growth(bench, &steps)),
        BacklogMetric::Memory => block_on(run_memory(bench, &steps)),
    }
}

async fn run_memory(bench: &mut BenchRun, steps: &[u64]) -> Result<()> {
    let mut backlog = BacklogCluster::start(bench, "memory").await?;
    let mut first = None;
    for &tasks in steps {
        bench.progress.step(format!("{tasks} pending tasks"));
        let rate = backlog.fill(tasks).await?.rate();
        measure_memory(bench, &backlog, tasks, rate, &mut first)?;
    }
    backlog.finish(bench).await
}

async fn run_growth(bench: &mut BenchRun, steps: &[u64]) -> Result<()> {
    let mut backlog = BacklogCluster::start(bench, "growth").await?;
    let total = steps.last().copied().unwrap_or(0);
    let mut steps = steps.iter().copied().peekable();
    let mut first = None;
    let mut thirds = Vec::new();
    for end in [total / 3, total - total / 3, total] {
        let mut parts = Vec::new();
        while let Some(tasks) = steps.next_if(|tasks| *tasks <= end) {
            bench.progress.step(format!("{tasks} pending tasks"));
            parts.push(backlog.fill(tasks).await?);
            measure_growth(bench, &mut backlog, tasks, &mut first).await?;
        }
        if backlog.accounting.submitted < end {
            parts.push(backlog.fill(end).await?);
        }
        if let Some(cost) = parts.into_iter().reduce(BacklogCost::plus) {
            print_note(&format!("{end} of {total} tasks: {:.0}/s", cost.rate()));
            thirds.push((end, cost));
        }
    }
    report_thirds(bench, &thirds);
    let node = backlog.target.first_node();
    let tasks = backlog.accounting.submitted;
    if let Some((_, dir)) = &node {
        report_disk(bench, DiskUsage::of(dir), tasks);
    }
    lookups::measure(bench, &backlog).await?;
    if let Some((pid, _)) = node {
        if let Some(peak) = peak_resident_bytes(pid) {
            let figure = Measurement::new("S7", format!("peak memory, {tasks} pending tasks"))
                .value(peak as f64 / MIB, "MiB")
                .goal("≤ 512 MiB", peak as f64 <= GOAL_PEAK_BYTES);
            bench.report.add(figure);
        }
        let ready = backlog.target.kill_and_restart().await?;
        let label = format!("from kill to ready, {tasks} pending tasks");
        bench.report.add(time_to_ready(label, ready));
    }
    backlog.finish(bench).await
}

/// Reports the cost of each third of the backlog, given with the size at which it ends.
fn report_thirds(bench: &mut BenchRun, thirds: &[(u64, BacklogCost)]) {
    let written = |label: String, bytes| Measurement::new("S6", label).value(bytes, "B/task");
    for (end, cost) in thirds {
        let label = format!("batches, the third up to {end} tasks");
        let figure = Measurement::new("S6", &label).value(cost.rate(), "/s");
        bench.report.add(figure.cpu(cost.cpu_us()));
        if let Some(bytes) = cost.written() {
            bench
                .report
                .add(written(format!("{label}: written"), bytes));
        }
    }
    if let [(_, first), _, (_, last)] = thirds
        && let Some((first, last)) = first.cpu_us().zip(last.cpu_us())
    {
        let figure = Measurement::new("S6", "CPU per task: last third ÷ first third")
            .value(last / first, "×")
            .goal(format!("≤ {GOAL_THIRDS}"), last <= first * GOAL_THIRDS);
        bench.report.add(figure);
    }
    let all = thirds
        .iter()
        .map(|(_, cost)| *cost)
        .reduce(BacklogCost::plus);
    if let Some(bytes) = all.and_then(|all| all.written()) {
        let figure = written("batches, all tasks: written".into(), bytes)
            .cpu(all.and_then(|all| all.cpu_us()))
            .goal("≤ 2 KB", bytes <= GOAL_WRITTEN_PER_TASK);
        bench.report.add(figure);
    }
}

fn report_disk(bench: &mut BenchRun, disk: DiskUsage, tasks: u64) {
    let per_task = |label: &str, bytes: u64| {
        let figure = Measurement::new("S7", format!("{label}, {tasks} pending tasks"));
        figure.value(bytes as f64 / tasks as f64, "B/task")
    };
    bench.report.add(per_task("store on disk", disk.store));
    bench.report.add(per_task("log on disk", disk.log));
    let met = disk.total as f64 <= GOAL_DISK_PER_TASK * tasks as f64;
    bench
        .report
        .add(per_task("data directory", disk.total).goal("≤ 500 B", met));
}

/// Returns how many entries waited longer than `APPLY_WAIT_MAX` to be applied.
async fn long_waits(backlog: &BacklogCluster) -> Result<u64> {
    let page = backlog.target.metrics().await?;
    count_above(&page, APPLY_WAIT_METRIC, APPLY_WAIT_MAX)
        .with_context(|| format!("the node has no metric {APPLY_WAIT_METRIC}"))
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
    let before = backlog.target.cpu_time_used();
    let waits = long_waits(backlog).await?;
    let stats = bench.run_load(&label, load).await?;
    backlog.checkpoint().await?;
    backlog.target.wait_until_idle().await?;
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
    let waits = long_waits(backlog).await? - waits;
    let text = format!("log entries that waited over 5 ms to be applied, {tasks} pending tasks");
    let figure = Measurement::new("S6", text).value(waits as f64, "");
    bench.report.add(figure.goal("none", waits == 0));
    Ok(())
}

/// Measures the node's memory and disk usage after the checkpoint.
fn measure_memory(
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
    let figure = Measurement::new("S7", format!("resident memory, {tasks} pending tasks"))
        .value(resident / MIB, "MiB")
        .goal(
            "≤ 150 MiB above the first",
            resident - initial <= GOAL_BYTES,
        );
    bench.report.add(figure);
    report_disk(bench, DiskUsage::of(&dir), tasks);
    let loaded = Measurement::new(
        "S7",
        format!("submits in batches, up to {tasks} pending tasks"),
    );
    bench.report.add(loaded.value(rate, "/s"));
    Ok(())
}
