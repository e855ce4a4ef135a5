//! Generates submits over many connections: in a closed loop, at a fixed rate, or as a fixed number
//! of tasks.

use anyhow::{Result, ensure};
use rustix::time::{ClockId, clock_gettime};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::latency_histogram::{LatencyHistogram, Quantiles, new_histogram, record_duration};
use crate::product::{Client, Due, Product, TaskBatch};
use crate::report::{Benchmark, Measurement};
use crate::support::now_ms;
use crate::workload::{BACKLOG_DELAY_MS, Workload};

/// Number of tasks per batch.
pub const BATCH: usize = 500;
const BATCH_CONNECTIONS: usize = 4;
const PACED_CONNECTIONS: usize = 16;
/// The warm-up lasts the measurement's duration divided by this.
const WARM_UP_DIVISOR: u32 = 5;

/// Numbers the tasks that are submitted to one product.
pub struct TaskSource {
    workload: Workload,
    next: u64,
    /// The earliest due time of the tasks that must not fall due during the benchmark.
    backlog_from: u64,
}

impl TaskSource {
    pub fn new(workload: Workload) -> TaskSource {
        TaskSource {
            workload,
            next: 0,
            backlog_from: now_ms() + BACKLOG_DELAY_MS,
        }
    }

    /// Returns the next `count` tasks.
    pub fn take(&mut self, count: u64, due: Due) -> TaskBatch {
        self.next += count;
        TaskBatch {
            workload: self.workload,
            first: self.next - count,
            count: count as usize,
            due,
        }
    }

    /// Returns the next `count` tasks, due long after the benchmark ends.
    pub fn backlog(&mut self, count: u64) -> TaskBatch {
        self.take(count, Due::Backlog(self.backlog_from))
    }
}

async fn connect(product: &dyn Product, connections: usize) -> Result<Vec<Box<dyn Client>>> {
    let mut clients = Vec::new();
    for number in 0..connections {
        clients.push(product.connect(number).await?);
    }
    Ok(clients)
}

/// The results of one connection.
struct ConnectionStats {
    tasks: u64,
    latency: LatencyHistogram,
}

/// Measures closed-loop throughput: each connection submits again as soon as it gets a response.
pub async fn closed_loop(
    product: &dyn Product,
    work: Benchmark,
    duration: Duration,
    source: &mut TaskSource,
) -> Result<Measurement> {
    let (connections, count) = match work {
        Benchmark::Singles(connections) => (connections, 1),
        _ => (BATCH_CONNECTIONS, BATCH),
    };
    let clients = connect(product, connections).await?;
    let backlog = source.backlog(0);
    let next = Arc::new(AtomicU64::new(backlog.first));
    let begin = Instant::now();
    let cpu_before = cpu_time();
    let from = begin + duration / WARM_UP_DIVISOR;
    let to = from + duration;
    let mut loops = JoinSet::new();
    for mut client in clients {
        let next = next.clone();
        loops.spawn(async move {
            let mut stats = ConnectionStats {
                tasks: 0,
                latency: new_histogram(),
            };
            loop {
                let sent = Instant::now();
                if sent >= to {
                    return anyhow::Ok(stats);
                }
                let first = next.fetch_add(count as u64, Ordering::Relaxed);
                let tasks = TaskBatch {
                    first,
                    count,
                    ..backlog
                };
                client.submit(tasks).await?;
                let completed = Instant::now();
                if (from..to).contains(&completed) {
                    stats.tasks += count as u64;
                    record_duration(&mut stats.latency, completed - sent);
                }
            }
        });
    }
    let mut all = new_histogram();
    let mut tasks = 0;
    while let Some(joined) = loops.join_next().await {
        let stats = joined??;
        tasks += stats.tasks;
        all.add(&stats.latency)?;
    }
    source.next = next.load(Ordering::Relaxed);
    ensure!(tasks > 0, "no submit completed in {duration:?}");
    Ok(Measurement {
        tasks,
        per_second: tasks as f64 / duration.as_secs_f64(),
        latency: Quantiles::of(&all),
        client: average_cores(cpu_before, begin),
    })
}

/// Submits `all` one by one at a fixed rate, each due after `delay`. Fails if the server cannot
/// keep up, because lateness is meaningless for tasks that were submitted late.
pub async fn paced(
    product: &dyn Product,
    rate: u64,
    all: TaskBatch,
    delay: Duration,
) -> Result<()> {
    let clients = connect(product, PACED_CONNECTIONS).await?;
    let begin = Instant::now();
    let mut loops = JoinSet::new();
    for (k, mut client) in clients.into_iter().enumerate() {
        loops.spawn(async move {
            for number in (k as u64..all.count as u64).step_by(PACED_CONNECTIONS) {
                let planned = begin + Duration::from_micros(number * 1_000_000 / rate);
                tokio::time::sleep_until(planned).await;
                let tasks = TaskBatch {
                    first: all.first + number,
                    count: 1,
                    due: Due::At(now_ms() + delay.as_millis() as u64),
                    ..all
                };
                client.submit(tasks).await?;
                let late = planned.elapsed();
                ensure!(late < delay, "submits lag by {late:?} at {rate}/s");
            }
            anyhow::Ok(())
        });
    }
    while let Some(joined) = loops.join_next().await {
        joined??;
    }
    Ok(())
}

/// Submits `all` in batches.
pub async fn fill(product: &dyn Product, all: TaskBatch) -> Result<()> {
    let clients = connect(product, BATCH_CONNECTIONS).await?;
    let mut loops = JoinSet::new();
    for (k, mut client) in clients.into_iter().enumerate() {
        loops.spawn(async move {
            let batches = (0..all.count).step_by(BATCH);
            for from in batches.skip(k).step_by(BATCH_CONNECTIONS) {
                let tasks = TaskBatch {
                    first: all.first + from as u64,
                    count: BATCH.min(all.count - from),
                    ..all
                };
                client.submit(tasks).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(joined) = loops.join_next().await {
        joined??;
    }
    Ok(())
}

/// Returns the CPU time that this process has used.
pub fn cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(used.tv_sec as u64, used.tv_nsec as u32)
}

/// Returns the average number of cores that this process has used since `begin`, when its CPU time
/// was `cpu_before`.
pub fn average_cores(cpu_before: Duration, begin: Instant) -> f64 {
    (cpu_time() - cpu_before).as_secs_f64() / begin.elapsed().as_secs_f64()
}
