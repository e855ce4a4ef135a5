//! `horolog bench lateness` (`S4` in reports): how long after its due time a task arrives at the
//! receiver.

use anyhow::Result;

use crate::cli::bench::baselines;
use crate::cli::bench::baselines::jitter::JitterProbe;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::receiver::{Arrivals, BenchReceiver};
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, cpu_per_task};
use crate::cli::block_on;

/// Default rate, in tasks per second.
const RATE: f64 = 2_000.0;
/// Default number of connections.
const CONNECTIONS: usize = 16;
/// Default number of pending tasks.
const PENDING: u64 = 100_000;
/// Shortest delay from submit to due time, in milliseconds.
const DUE_FROM_MS: u64 = 1_000;
/// Longest delay from submit to due time, in milliseconds.
const DUE_TO_MS: u64 = 60_000;
/// Goals for how far p50 and p99 delivery lateness may exceed this machine's timer jitter, in
/// microseconds.
const GOAL_US: (u64, u64) = (200, 1_000);

/// Measures how late tasks are delivered, compared with this machine's timer jitter.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let nodes = bench.nodes(&[3]);
    let rates = bench.rates(RATE);
    bench
        .progress
        .add_steps(1 + nodes.len() * (1 + rates.len()));
    let jitter = baselines::measure_jitter(bench)?;
    for count in nodes {
        block_on(measure_cluster(bench, count, &rates, jitter))?;
    }
    Ok(())
}

async fn measure_cluster(
    bench: &mut BenchRun,
    size: u16,
    rates: &[f64],
    jitter: (u64, u64),
) -> Result<()> {
    let target = bench.cluster(size, Vec::new()).await?;
    let pending = bench.args.pending.unwrap_or(PENDING);
    if pending > 0 {
        let name = format!("pending-{}", target.voters);
        bench.submit_backlog(&target, &name, pending).await?;
    }
    for rate in rates {
        measure_rate(bench, &target, *rate, jitter).await?;
    }
    target.stop().await;
    Ok(())
}

async fn measure_rate(
    bench: &mut BenchRun,
    target: &BenchCluster,
    rate: f64,
    jitter: (u64, u64),
) -> Result<()> {
    let label = format!("lateness at {rate:.0} tasks/s, {}", target.size_label());
    bench.progress.step(&label);
    let sink = BenchReceiver::start()?;
    let mut accounting =
        TaskAccounting::new(&bench.unique_app(&format!("late-{}-{rate:.0}", target.voters)));
    let duration = bench.duration();
    let from = DUE_FROM_MS;
    let to = duration.as_millis() as u64 / 2;
    let to = to.clamp(DUE_FROM_MS + 1_000, DUE_TO_MS);
    let load = Load {
        connections: bench.connections(&[CONNECTIONS])[0],
        due: DueTimes::Within { from, to },
        duration,
        rate: Some(rate),
        ..target.load(&accounting.app, &sink.url())
    };
    let before = target.cpu_time_used();
    let under_load = JitterProbe::start();
    let stats = bench.run_load(&label, load).await?;
    accounting.add_load(&stats);
    target.wait_for_completion(&accounting, &sink, to).await?;
    let cpu = cpu_per_task(before, target.cpu_time_used(), stats.created);
    let under_load = under_load.stop();
    if stats.too_late > 0 {
        bench.report.problems.push(format!(
            "{label}: {} submits were acknowledged after the task was due",
            stats.too_late
        ));
    }
    let arrivals = sink.arrivals();
    accounting.add_arrivals(&arrivals);
    bench.reconcile_finished(target, accounting).await?;
    let figure = Measurement::from_load("S4", &label, &stats)
        .latency(&arrivals.lateness)
        .cpu(cpu)
        .durability(target.durability());
    bench.report.add(with_goal(figure, &arrivals, jitter));
    let submits = Measurement::new("S4", format!("{label}: submit latency"));
    bench.report.add(submits.latency(&stats.latency));
    let loaded = Measurement::new("j", "thread wake-up delay under load");
    bench.report.add(loaded.latency(&under_load));
    bench.report.add_chart(label, &arrivals.lateness);
    Ok(())
}

/// Adds a goal to the result: delivery lateness may exceed this machine's timer jitter (`j50` at
/// p50, `j99` at p99) by at most `GOAL_US`.
fn with_goal(figure: Measurement, arrivals: &Arrivals, (j50, j99): (u64, u64)) -> Measurement {
    let at = |quantile| arrivals.lateness.value_at_quantile(quantile);
    let excess = (at(0.5).saturating_sub(j50), at(0.99).saturating_sub(j99));
    let text = format!(
        "p50 j + {:.2} (≤ 0.2), p99 j + {:.2} ms (≤ 1)",
        excess.0 as f64 / 1e3,
        excess.1 as f64 / 1e3
    );
    let met = excess.0 <= GOAL_US.0 && excess.1 <= GOAL_US.1 && arrivals.early == 0;
    figure.goal(text, met)
}
