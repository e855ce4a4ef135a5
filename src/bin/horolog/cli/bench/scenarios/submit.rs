//! `horolog bench submit` (`S1` in reports): submits one task per request.

use anyhow::Result;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::cli::bench::baselines;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::request_template::UNREACHABLE_URL;
use crate::cli::bench::load::{Load, LoadStats};
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, cpu_per_task};
use crate::cli::block_on;
use crate::cli::output::plural;

/// Default rate of the fixed-rate run, as a fraction of the measured maximum throughput.
const OPEN_LOOP_FRACTION: f64 = 0.5;
/// The throughput goal applies only to the run with this many connections.
const GOAL_CONNECTIONS: usize = 256;
/// Goal: a single client's median submit latency may be at most this multiple of the machine's
/// minimum, which is one fsync plus one HTTP round trip.
const GOAL_LATENCY: f64 = 1.25;

/// The results of a minimal HTTP server at one connection count, against which the cluster is
/// compared.
struct SubmitBaseline {
    connections: usize,
    stats: LoadStats,
}

/// Measures submits and compares them with a minimal HTTP server that stores nothing.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let connections = bench.connections(&[1, 64, 256]);
    let sizes = bench.nodes(&[1, 3]);
    let steps = 1 + connections.len() * (1 + 2 * sizes.len());
    bench.progress.add_steps(steps);
    let sync_us = baselines::measure_fsync(bench, baselines::fsync::SIZES[0], 1)?;
    let mut baselines = Vec::new();
    for connections in connections {
        let stats = baselines::measure_single_submits(bench, connections)?;
        baselines.push(SubmitBaseline { connections, stats });
    }
    for size in sizes {
        block_on(measure_cluster(bench, size, &baselines, sync_us))?;
    }
    Ok(())
}

/// Measures every connection count on one cluster: first at maximum throughput, then at fixed
/// rates.
async fn measure_cluster(
    bench: &mut BenchRun,
    size: u16,
    baselines: &[SubmitBaseline],
    sync_us: u64,
) -> Result<()> {
    let target = bench.cluster(size, Vec::new()).await?;
    let app = bench.unique_app(&format!("submit-{size}"));
    let numbers = Arc::<AtomicU64>::default();
    let mut accounting = TaskAccounting::new(&app);
    for baseline in baselines {
        let connections = baseline.connections;
        let load = Load {
            numbers: numbers.clone(),
            ..target.load(&app, UNREACHABLE_URL)
        };
        let load = bench.timed(connections, load);
        let name = format!(
            "{}, {}",
            target.size_label(),
            plural(connections, "connection")
        );

        let label = format!("submits, {name}");
        let (stats, figure) = measure(bench, &target, label, load.clone()).await?;
        accounting.add_load(&stats);
        let mut figure = figure.against(format!("H({connections})"), baseline.stats.rate());
        if connections == GOAL_CONNECTIONS {
            figure = figure.at_least(if target.voters > 1 { 0.40 } else { 0.75 });
        }
        bench.report.add(figure);
        if connections == 1 && target.voters == 1 {
            let round_trip_us = baseline.stats.latency.value_at_quantile(0.5);
            bench
                .report
                .add(single_client_latency(&stats, sync_us + round_trip_us));
        }

        for rate in bench.rates((stats.rate() * OPEN_LOOP_FRACTION).max(1.0)) {
            let label = format!("submits at {rate:.0}/s, {name}");
            let load = Load {
                rate: Some(rate),
                ..load.clone()
            };
            let (stats, figure) = measure(bench, &target, label, load).await?;
            accounting.add_load(&stats);
            bench.report.add(figure);
        }
    }
    bench.reconcile(&target, accounting).await?;
    target.stop().await;
    Ok(())
}

async fn measure(
    bench: &mut BenchRun,
    target: &BenchCluster,
    label: String,
    load: Load,
) -> Result<(LoadStats, Measurement)> {
    bench.progress.step(&label);
    let before = target.cpu_time_used();
    let stats = bench.run_load(&label, load).await?;
    let cpu = cpu_per_task(before, target.cpu_time_used(), stats.created);
    let figure = Measurement::from_load("S1", label, &stats).cpu(cpu);
    Ok((stats, figure.durability(target.durability())))
}

/// Builds the report row for the median submit latency of one client on one node. It is compared
/// with `baseline_us`: one fsync plus one round trip to a minimal HTTP server.
fn single_client_latency(stats: &LoadStats, baseline_us: u64) -> Measurement {
    let p50 = stats.latency.value_at_quantile(0.5) as f64;
    let figure = Measurement::new("S1", "median of one client, one node")
        .value(p50, "µs")
        .durability("D2")
        .against("f + H(1)", baseline_us as f64);
    let met = p50 <= baseline_us as f64 * GOAL_LATENCY;
    figure.goal(format!("≤ {GOAL_LATENCY}"), met)
}
