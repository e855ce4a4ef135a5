//! `horolog bench fair`: one application submits at ten times its rate limit, and another must not
//! be affected.
//!
//! The quiet application submits at half its limit, first alone and then next to the noisy one.
//! Both measurements use the same cluster in the same run, so that machine noise affects both.

use anyhow::Result;

use crate::cli::bench::BenchRun;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::{DueTimes, Load, LoadStats};
use crate::cli::bench::receiver::{Arrivals, BenchReceiver};
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::block_on;

/// Default rate limit of each application, in tasks per second.
const LIMIT: f64 = 500.0;
/// Submit rate of the well-behaved ("quiet") application, as a fraction of the rate limit.
const QUIET_FRACTION: f64 = 0.5;
/// Submit rate of the overloading ("noisy") application, as a multiple of the rate limit. It
/// submits in batches.
const NOISY_FACTOR: f64 = 10.0;
const NOISY_BATCH_SIZE: usize = 50;
/// Default number of connections per application.
const CONNECTIONS: usize = 8;
/// Range of delays from submit to due time, in milliseconds.
const DUE_MS: (u64, u64) = (500, 1_500);
/// Goal: the overloading application may raise the other application's p99 lateness by at most this
/// many microseconds.
const GOAL_US: u64 = 5_000;
/// Goal: at least this fraction of the overloading application's submits is rejected. It is below
/// the 90% that exceed the rate limit, because the limiter allows a burst.
const GOAL_REJECTED: f64 = 0.8;

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let nodes = bench.nodes(&[1]);
    bench.progress.add_steps(2 * nodes.len());
    for count in nodes {
        block_on(measure_cluster(bench, count))?;
    }
    Ok(())
}

async fn measure_cluster(bench: &mut BenchRun, size: u16) -> Result<()> {
    let limit = bench.rate(LIMIT);
    let setting = (
        "HOROLOG_LIMITS_APP_SUBMITS_PER_SECOND",
        format!("{limit:.0}"),
    );
    let target = bench.cluster(size, vec![setting]).await?;
    let alone = run_quiet_app(bench, &target, "alone", limit * QUIET_FRACTION).await?;
    let sink = BenchReceiver::start()?;
    let app = bench.unique_app(&format!("busy-{}", target.voters));
    let noisy = Load {
        rate: Some(limit * NOISY_FACTOR / NOISY_BATCH_SIZE as f64),
        duration: bench.duration() + bench.warm_up(),
        ..load(bench, &target, &app, &sink).batched(NOISY_BATCH_SIZE)
    };
    let noisy = tokio::spawn(noisy.run());
    let contended = run_quiet_app(bench, &target, "beside", limit * QUIET_FRACTION).await?;
    let noisy = noisy.await??;
    report(bench, &target, &alone, &contended, &noisy);

    let mut accounting = TaskAccounting::new(&app);
    accounting.add_load(&noisy);
    target
        .wait_for_completion(&accounting, &sink, DUE_MS.1)
        .await?;
    accounting.add_arrivals(&sink.arrivals());
    // These rejections are expected: the submits exceeded the rate limit.
    accounting.refused = 0;
    bench.reconcile(&target, accounting).await?;
    target.stop().await;
    Ok(())
}

fn load(bench: &BenchRun, target: &BenchCluster, app: &str, sink: &BenchReceiver) -> Load {
    let (from, to) = DUE_MS;
    Load {
        connections: bench.connections(&[CONNECTIONS])[0],
        due: DueTimes::Within { from, to },
        duration: bench.duration(),
        ..target.load(app, &sink.url())
    }
}

/// Submits and delivers the well-behaved application's tasks for one measurement period.
async fn run_quiet_app(
    bench: &mut BenchRun,
    target: &BenchCluster,
    name: &str,
    rate: f64,
) -> Result<Arrivals> {
    let label = format!("{name}, {rate:.0} tasks/s, {}", target.size_label());
    bench.progress.step(&label);
    let sink = BenchReceiver::start()?;
    let mut accounting =
        TaskAccounting::new(&bench.unique_app(&format!("{name}-{}", target.voters)));
    let load = Load {
        warm_up: bench.warm_up(),
        rate: Some(rate),
        ..load(bench, target, &accounting.app, &sink)
    };
    accounting.add_load(&bench.run_load(&label, load).await?);
    target
        .wait_for_completion(&accounting, &sink, DUE_MS.1)
        .await?;
    let arrivals = sink.arrivals();
    accounting.add_arrivals(&arrivals);
    bench.reconcile_finished(target, accounting).await?;
    Ok(arrivals)
}

fn report(
    bench: &mut BenchRun,
    target: &BenchCluster,
    alone: &Arrivals,
    contended: &Arrivals,
    noisy: &LoadStats,
) {
    let p99 = |arrivals: &Arrivals| arrivals.lateness.value_at_quantile(0.99);
    let size = target.size_label();
    let figure = Measurement::new("fair", format!("lateness alone, {size}"));
    bench.report.add(figure.latency(&alone.lateness));
    let added_us = p99(contended).saturating_sub(p99(alone));
    let label =
        format!("lateness next to an application at {NOISY_FACTOR:.0} times its limit, {size}");
    let text = format!("p99 alone + {:.2} ms (≤ 5)", added_us as f64 / 1e3);
    let figure = Measurement::new("fair", label).latency(&contended.lateness);
    bench.report.add(figure.goal(text, added_us <= GOAL_US));
    let sent = noisy.created + noisy.rejected;
    let fraction = noisy.rejected as f64 / sent.max(1) as f64;
    let figure = Measurement::new(
        "fair",
        format!("rejected, of {sent} tasks sent above the limit"),
    );
    let figure = figure.value(fraction * 100.0, "%");
    bench
        .report
        .add(figure.goal("≥ 80 %", fraction >= GOAL_REJECTED));
}
