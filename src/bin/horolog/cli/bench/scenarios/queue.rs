//! `horolog bench queue`: tasks are submitted in batches while workers lease and complete them.

use anyhow::{Context as _, Result};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, cpu_per_task};
use crate::cli::block_on;
use crate::cli::client::ApiClient;
use crate::cli::output::plural;
use horolog::api::response_types::FetchResponse;

/// Default number of workers; `--connections` overrides it.
const WORKERS: usize = 8;
/// Number of connections that submit tasks.
const SUBMITTERS: usize = 2;
const BATCH_SIZE: usize = 500;
/// Maximum number of tasks that a worker leases per request.
const LEASES: u64 = 100;
/// Long poll timeout of a worker.
const POLL_TIMEOUT: &str = "50ms";

/// Measures submits alone, then end-to-end throughput from submit to completion.
pub fn run(bench: &mut BenchRun) -> Result<()> {
    let workers = bench.connections(&[WORKERS]);
    let nodes = bench.nodes(&[1, 3]);
    bench.progress.add_steps(nodes.len() * (1 + workers.len()));
    for count in nodes {
        block_on(measure_cluster(bench, count, &workers))?;
    }
    Ok(())
}

async fn measure_cluster(bench: &mut BenchRun, size: u16, workers: &[usize]) -> Result<()> {
    let target = bench.cluster(size, Vec::new()).await?;
    let nodes = target.size_label();
    let label = format!("batches of {BATCH_SIZE} for a queue, {nodes}");
    bench.progress.step(&label);
    let app = bench.unique_app(&format!("waiting-{size}"));
    let load = Load {
        connections: SUBMITTERS,
        duration: bench.duration(),
        warm_up: bench.warm_up(),
        ..target
            .load(&app, "")
            .for_queue("waiting")
            .batched(BATCH_SIZE)
    };
    let stats = bench.run_load(&label, load).await?;
    let submit_rate = stats.rate();
    let mut accounting = TaskAccounting::new(&app);
    accounting.add_load(&stats);
    bench
        .report
        .add(Measurement::from_load("queue", label, &stats));
    bench.reconcile(&target, accounting).await?;

    for workers in workers {
        let label = format!(
            "submitted, leased and completed, {}, {nodes}",
            plural(workers, "worker")
        );
        bench.progress.step(&label);
        let app = bench.unique_app(&format!("fetched-{size}-{workers}"));
        let queue = format!("bench-{workers}");
        let tasks = (submit_rate * bench.duration().as_secs_f64() / 2.0) as u64;
        let load = Load {
            connections: SUBMITTERS,
            duration: bench.duration() * 10,
            tasks_max: tasks,
            ..target
                .load(&app, "")
                .due(DueTimes::Immediately)
                .for_queue(&queue)
                .batched(BATCH_SIZE)
        };
        let before = target.cpu_time_used();
        let started = Instant::now();
        let completed = Arc::<AtomicU64>::default();
        let mut working = JoinSet::new();
        for n in 0..*workers {
            let name = format!("{app}-{n}");
            let worker = run_worker(
                target.client()?,
                name,
                queue.clone(),
                completed.clone(),
                tasks,
            );
            working.spawn(worker);
        }
        let stats = load.run().await?;
        while let Some(worker) = working.join_next().await {
            worker.context("a worker panicked")??;
        }
        let rate = tasks as f64 / started.elapsed().as_secs_f64();
        let mut accounting = TaskAccounting::new(&app);
        accounting.add_load(&stats);
        accounting.arrived = completed.load(Ordering::Relaxed);
        bench.report.add(
            Measurement::new("queue", label)
                .value(rate, "/s")
                .cpu(cpu_per_task(before, target.cpu_time_used(), tasks))
                .against("submits alone", submit_rate),
        );
        bench.reconcile_finished(&target, accounting).await?;
    }
    target.stop().await;
    Ok(())
}

/// Runs one worker until all tasks are complete. Each lease request also reports the previously
/// leased tasks as done.
async fn run_worker(
    server: ApiClient,
    name: String,
    queue: String,
    completed: Arc<AtomicU64>,
    tasks: u64,
) -> Result<()> {
    let mut settle = Vec::new();
    while completed.load(Ordering::Relaxed) < tasks {
        let request = json!({
            "worker": name, "queues": [queue], "max": LEASES, "wait": POLL_TIMEOUT, "settle": settle,
        });
        let response = server.post("/v1/leases").json(&request).await?;
        completed.fetch_add(settle.len() as u64, Ordering::Relaxed);
        let leased = response.parse::<FetchResponse>()?.tasks.into_iter();
        settle = leased.map(|task| json!({ "lease": task.lease })).collect();
    }
    Ok(())
}
