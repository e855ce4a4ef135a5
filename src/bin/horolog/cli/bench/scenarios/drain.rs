//! `horolog bench drain`: one node delivers a random part of a large store, in random order.
//!
//! The part is overdue while its application is paused, so the time from the resume to the last
//! delivery does not depend on how long the store takes to fill.

use anyhow::Result;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

use super::background_traffic::BackgroundTraffic;
use super::herd::wait_for_all;
use crate::cli::bench::load::DueTimes;
use crate::cli::bench::load::sample::Sample;
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::wait::sleep_until;
use crate::cli::bench::{BenchRun, FILL_TIMEOUT, HOUR_MS, cpu_per_task};
use crate::cli::block_on;
use crate::cli::client::api_path;
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// Default number of stored tasks.
const TASKS: u64 = 2_000_000;
/// One in this many stored tasks is delivered, so few of them share a block.
const DRAINED_ONE_IN: u64 = 20;
/// Default rate of the other application, per second.
const PROBE_RATE: f64 = 50.0;
/// The other application starts earlier, because its tasks have a delay.
const PROBE_HEAD_START: Duration = Duration::from_secs(2);
/// Goal for the rate with a cold cache, relative to a warm one.
const GOAL_COLD: f64 = 0.8;

/// Measures the drain, and again on a new node with `--cold` or `--read-latency`.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let is_slowed = bench.args.cold || bench.args.read_latency.is_some();
    bench.progress.add_steps(2 + 2 * usize::from(is_slowed));
    let warm = block_on(measure(bench, None))?;
    if is_slowed {
        block_on(measure(bench, Some(warm)))?;
    }
    Ok(())
}

/// Returns the deliveries per second. Reads are slow if there is a `warm` rate to compare with.
async fn measure(bench: &mut BenchRun, warm: Option<f64>) -> Result<f64> {
    let stored = bench.args.pending.unwrap_or(TASKS);
    let case = if warm.is_some() { "slow" } else { "warm" };
    let mut target = bench.fast_cluster(1, Vec::new()).await?;
    let sink = BenchReceiver::start()?;
    let app = bench.unique_app(&format!("drain-{case}"));
    let action = |action| api_path(["apps", &app, action]);

    bench.progress.step(format!("submitting {stored} tasks"));
    target.server.post(action("pause")).json(&json!({})).await?;
    let sample = Sample {
        tasks: stored / DRAINED_ONE_IN,
        of: stored,
        from_ms: SystemClock::default().wall().0 - HOUR_MS,
        span_ms: HOUR_MS,
    };
    let tasks = sample.count_due(0..u64::MAX);
    let load = target.load(&app, &sink.url()).due(DueTimes::Sample(sample));
    let mut accounting = TaskAccounting::new(&app);
    accounting.add_load(&load.fill(stored, FILL_TIMEOUT).run().await?);
    target.checkpoint().await?;
    target.wait_until_idle().await?;

    let label = format!("{tasks} of {stored} tasks, {case} reads");
    bench.progress.step(format!("delivering {label}"));
    if warm.is_some() {
        target.slow_down_reads()?;
    }
    let punctual = bench.unique_app(&format!("punctual-{case}"));
    let probe = BackgroundTraffic::start(&target, &punctual, bench.rate(PROBE_RATE))?;
    sleep_until(Instant::now() + PROBE_HEAD_START).await;
    let before = target.usage();
    let begin = Instant::now();
    target
        .server
        .post(action("resume"))
        .json(&json!({}))
        .await?;
    wait_for_all(&sink, tasks).await?;
    let rate = tasks as f64 / begin.elapsed().as_secs_f64();
    let after = target.usage();
    let late = probe.stop().await?.sink.arrivals().lateness;

    let cpu = cpu_per_task(before.map(|u| u.cpu), after.map(|u| u.cpu), tasks);
    let figure = Measurement::new("drain", format!("deliveries of {label}"));
    let figure = figure.value(rate, "/s").cpu(cpu);
    bench.report.add(match (warm, bench.args.read_latency) {
        (None, _) => figure,
        (Some(warm), None) => figure.against("warm", warm).at_least(GOAL_COLD),
        (Some(warm), Some(_)) => figure.against("warm", warm),
    });
    if let Some((after, before)) = after.zip(before) {
        let bytes = after.since(before).read as f64 / tasks.max(1) as f64;
        let figure = Measurement::new("drain", format!("read from disk per task, {case} reads"));
        bench.report.add(figure.value(bytes, "B"));
    }
    let figure = Measurement::new(
        "drain",
        format!("lateness of another application, {case} reads"),
    );
    bench.report.add(figure.latency(&late));

    let delivered = TaskAccounting {
        submitted: tasks,
        ..TaskAccounting::new(&app)
    };
    target.wait_for_completion(&delivered, &sink, 0).await?;
    accounting.add_arrivals(&sink.arrivals());
    bench.reconcile(&target, accounting).await?;
    target.stop().await;
    Ok(rate)
}
