//! `horolog bench batch` (`S2` in reports): throughput of batch submits.

use anyhow::Result;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::cli::bench::baselines;
use crate::cli::bench::load::Load;
use crate::cli::bench::load::request_template::UNREACHABLE_URL;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, cpu_per_task};
use crate::cli::block_on;
use crate::cli::output::plural;

/// Default number of connections. It is low because real bulk imports use only a few.
const CONNECTIONS: usize = 4;

/// The best throughput that this machine allows for one batch size, against which the cluster is
/// compared.
struct BatchBaseline {
    lines: usize,
    rate: f64,
}

/// Measures batch submits and compares them with the lower of two baselines: durable log appends,
/// and batch submits to a minimal HTTP server.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let connections = bench.connections(&[CONNECTIONS]);
    let sizes = bench.args.lines.clone();
    let nodes = bench.nodes(&[1, 3]);
    let steps = connections.len() * sizes.len() * (1 + nodes.len());
    bench.progress.add_steps(1 + steps);
    let log_rate = baselines::measure_log_appends(bench)?;
    for connections in connections {
        let mut baselines = Vec::new();
        for lines in &sizes {
            let lines = *lines;
            let rate = baselines::measure_batch_submits(bench, lines, connections)?.min(log_rate);
            baselines.push(BatchBaseline { lines, rate });
        }
        for count in &nodes {
            block_on(measure_cluster(bench, *count, connections, &baselines))?;
        }
    }
    Ok(())
}

/// Measures every batch size on one cluster.
async fn measure_cluster(
    bench: &mut BenchRun,
    size: u16,
    connections: usize,
    baselines: &[BatchBaseline],
) -> Result<()> {
    let target = bench.cluster(size, Vec::new()).await?;
    let app = bench.unique_app(&format!("batch-{size}-{connections}"));
    let numbers = Arc::<AtomicU64>::default();
    let mut accounting = TaskAccounting::new(&app);
    let term = target.term().await?;
    for baseline in baselines {
        let lines = baseline.lines;
        let nodes = target.size_label();
        let label = format!(
            "batches of {lines}, {nodes}, {}",
            plural(connections, "connection")
        );
        bench.progress.step(&label);
        let load = Load {
            numbers: numbers.clone(),
            ..target.load(&app, UNREACHABLE_URL).batched(lines)
        };
        let before = target.cpu_time_used();
        let stats = bench
            .run_load(&label, bench.timed(connections, load))
            .await?;
        accounting.add_load(&stats);
        bench.report.add(
            Measurement::from_load("S2", label, &stats)
                .cpu(cpu_per_task(before, target.cpu_time_used(), stats.created))
                .durability(target.durability())
                .against("min(W, Hb)", baseline.rate)
                .at_least(if target.voters > 1 { 0.40 } else { 0.70 }),
        );
    }
    if target.voters > 1 {
        bench.report_elections("S2", &target, term).await?;
    }
    bench.reconcile(&target, accounting).await?;
    target.stop().await;
    Ok(())
}
