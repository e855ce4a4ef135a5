//! `horolog bench herd`: very many tasks become due at the same time on one node, while other
//! clients read and submit.
//!
//! Measures the delivery rate, and the latency and lateness that the other clients see meanwhile.

use anyhow::{Context as _, Result, ensure};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::background_traffic::BackgroundTraffic;
use crate::cli::bench::histogram::{LatencyHistogram, new_histogram, record_duration};
use crate::cli::bench::load::DueTimes;
use crate::cli::bench::load::request_template::{UNREACHABLE_URL, task_json};
use crate::cli::bench::load::timer::{Pacer, offset};
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, HOUR_MS, cpu_per_task};
use crate::cli::block_on;
use crate::cli::client::{ApiClient, ApiRequest, api_path};
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// Default number of tasks that are due at the same time.
const TASKS: u64 = 1_000_000;
/// Default rate of background reads, and of background submits, per second.
const RATE: f64 = 50.0;
/// Assumed submit rate, used to estimate how long submitting all tasks takes.
const SUBMITS_PER_SECOND: u64 = 8_000;
/// Safety margin added to the estimated time for submitting all tasks.
const SUBMIT_MARGIN_MS: u64 = 15_000;
/// Background traffic starts this long before the tasks are due.
const HEAD_START: Duration = Duration::from_secs(1);
/// The other application starts to submit earlier, because its tasks have a delay.
const PROBE_HEAD_START: Duration = Duration::from_secs(3);
/// Goal for the p99 latency of background requests, and for the lateness of other tasks.
const GOAL: Duration = Duration::from_millis(250);
/// The node counts as stalled if no task arrives for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub fn run(bench: &mut BenchRun) -> Result<()> {
    bench.progress.add_steps(2);
    block_on(measure(bench))
}

async fn measure(bench: &mut BenchRun) -> Result<()> {
    let tasks = bench.args.pending.unwrap_or(TASKS);
    let rate = bench.rate(RATE);
    let target = bench.cluster(1, Vec::new()).await?;
    let sink = BenchReceiver::start()?;
    let herd = bench.unique_app("herd");
    let quiet = bench.unique_app("calm");

    bench.progress.step(format!("submitting {tasks} tasks"));
    let lead_ms = tasks * 1_000 / SUBMITS_PER_SECOND + SUBMIT_MARGIN_MS;
    let due = Instant::now() + Duration::from_millis(lead_ms);
    let due_ms = SystemClock::default().wall().0 + lead_ms;
    let load = target
        .load(&herd, &sink.url())
        .due(DueTimes::Exactly(due_ms));
    let load = load.fill(tasks, Duration::from_millis(lead_ms));
    let mut accounting = TaskAccounting::new(&herd);
    accounting.add_load(&load.run().await?);
    ensure!(
        accounting.submitted == tasks && Instant::now() + HEAD_START < due,
        "only {} tasks were submitted before they were due: choose fewer with --pending",
        accounting.submitted
    );

    bench.progress.step(format!("{tasks} tasks are due"));
    Pacer::new()?.until(due - PROBE_HEAD_START).await?;
    let probe = BackgroundTraffic::start(&target, &bench.unique_app("punctual"), rate)?;
    Pacer::new()?.until(due - HEAD_START).await?;
    let before = target.cpu_time_used();
    let term = target.term().await?;
    let stop = CancellationToken::new();
    let reads = spawn_open_loop(target.client()?, rate, stop.clone(), {
        let herd = herd.clone();
        let workload = target.workload;
        move |server, n| {
            let id = workload.id(n * 7_919 % tasks, due_ms);
            server.get(api_path(["tasks", &herd, &id]))
        }
    });
    let submits = spawn_open_loop(target.client()?, rate, stop.clone(), move |server, n| {
        let task = task_json(
            &quiet,
            &n.to_string(),
            due_ms + 24 * HOUR_MS,
            UNREACHABLE_URL,
        );
        server.post("/v1/tasks").json(&task)
    });
    let arrived = wait_for_all(&sink, tasks).await;
    let elapsed = due.elapsed();
    stop.cancel();
    let cpu = cpu_per_task(before, target.cpu_time_used(), tasks);
    for (label, traffic) in [("reads", reads), ("submits", submits)] {
        let latency = traffic.await.context("a client panicked")??;
        let p99 = Duration::from_micros(latency.value_at_quantile(0.99));
        let figure = Measurement::new("herd", format!("concurrent {label}")).latency(&latency);
        bench.report.add(figure.goal("p99 ≤ 250 ms", p99 <= GOAL));
    }
    arrived?;
    let late = probe.stop().await?.sink.arrivals().lateness;
    let figure = Measurement::new("herd", "lateness of another application").latency(&late);
    bench
        .report
        .add(figure.goal("max ≤ 250 ms", Duration::from_micros(late.max()) <= GOAL));
    let rate = tasks as f64 / elapsed.as_secs_f64();
    let label = format!("deliveries of {tasks} tasks due at the same time");
    let figure = Measurement::new("herd", label);
    bench.report.add(figure.value(rate, "/s").cpu(cpu));
    bench.report_elections("herd", &target, term).await?;

    target.wait_for_completion(&accounting, &sink, 0).await?;
    accounting.add_arrivals(&sink.arrivals());
    bench.reconcile(&target, accounting).await?;
    target.stop().await;
    Ok(())
}

/// Sends requests at a steady rate until stopped, without waiting for responses, like independent
/// clients. Fails on the first failed request.
fn spawn_open_loop(
    server: ApiClient,
    rate: f64,
    stop: CancellationToken,
    request: impl Fn(&ApiClient, u64) -> ApiRequest<'_> + Send + Sync + 'static,
) -> JoinHandle<Result<LatencyHistogram>> {
    let shared = Arc::new((server, request));
    tokio::spawn(async move {
        let begin = Instant::now();
        let pacer = Pacer::new()?;
        let mut latency = new_histogram();
        let mut in_flight = JoinSet::new();
        for n in 0.. {
            let planned = begin + offset(n, rate);
            pacer.until(planned).await?;
            if stop.is_cancelled() {
                break;
            }
            let shared = shared.clone();
            in_flight.spawn(async move {
                let (server, request) = &*shared;
                request(server, n).await?;
                anyhow::Ok(planned.elapsed())
            });
            while let Some(elapsed) = in_flight.try_join_next() {
                record_duration(&mut latency, elapsed??);
            }
        }
        while let Some(elapsed) = in_flight.join_next().await {
            record_duration(&mut latency, elapsed??);
        }
        Ok(latency)
    })
}

/// Waits until all tasks have arrived.
pub(super) async fn wait_for_all(sink: &BenchReceiver, tasks: u64) -> Result<()> {
    loop {
        let so_far = sink.tasks();
        if so_far >= tasks {
            return Ok(());
        }
        ensure!(
            sink.wait_for_tasks(so_far + 1, STALL_TIMEOUT).await,
            "only {so_far} of {tasks} tasks have arrived, and none for {STALL_TIMEOUT:?}"
        );
    }
}
