//! `horolog bench cost` (`S12` in reports): resources used per task, from submit to completion.

use anyhow::Result;

use crate::cli::bench::BenchRun;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::report::system_info::ResourceUsage;
use crate::cli::block_on;

/// Default rates, in tasks per second.
const RATES: [f64; 4] = [100.0, 500.0, 1_000.0, 2_000.0];
/// Default number of connections.
const CONNECTIONS: usize = 16;
/// Delay from submit to due time, in milliseconds.
const DUE_MS: u64 = 2_000;

/// Measures the cost per task on one and three nodes, at several rates.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let nodes = bench.nodes(&[1, 3]);
    let rates = match &bench.args.rate[..] {
        [] => RATES.to_vec(),
        values => values.to_vec(),
    };
    bench.progress.add_steps(nodes.len() * rates.len());
    for count in nodes {
        block_on(measure_cluster(bench, count, &rates))?;
    }
    Ok(())
}

async fn measure_cluster(bench: &mut BenchRun, size: u16, rates: &[f64]) -> Result<()> {
    let target = bench.cluster(size, Vec::new()).await?;
    for rate in rates {
        let label = format!("{rate:.0} tasks/s, {}", target.size_label());
        bench.progress.step(&label);
        let sink = BenchReceiver::start()?;
        let mut accounting =
            TaskAccounting::new(&bench.unique_app(&format!("cost-{size}-{rate:.0}")));
        let load = Load {
            connections: bench.connections(&[CONNECTIONS])[0],
            due: DueTimes::after(DUE_MS),
            duration: bench.duration(),
            rate: Some(*rate),
            ..target.load(&accounting.app, &sink.url())
        };
        let before = target.usage();
        let stats = bench.run_load(&label, load).await?;
        accounting.add_load(&stats);
        target
            .wait_for_completion(&accounting, &sink, DUE_MS)
            .await?;
        if let Some((before, after)) = before.zip(target.usage()) {
            report_usage(bench, &label, &target, after.since(before), stats.created);
        }
        accounting.add_arrivals(&sink.arrivals());
        bench.reconcile_finished(&target, accounting).await?;
    }
    target.stop().await;
    Ok(())
}

fn report_usage(
    bench: &mut BenchRun,
    label: &str,
    target: &BenchCluster,
    usage: ResourceUsage,
    tasks: u64,
) {
    let per_task = |total: f64| total / tasks.max(1) as f64;
    for (name, total, unit) in [
        ("CPU time", usage.cpu.as_secs_f64() * 1e6, "µs"),
        ("written to disk", usage.written as f64 / 1_024.0, "KiB"),
        ("context switches", usage.switches as f64, "switches"),
    ] {
        let figure = Measurement::new("S12", format!("{label}: {name} per task"));
        let figure = figure
            .value(per_task(total), unit)
            .durability(target.durability());
        bench.report.add(figure);
    }
}
