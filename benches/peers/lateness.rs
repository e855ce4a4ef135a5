//! Measures the execution of due tasks: their lateness at a steady rate, and the time to drain a
//! burst.

use anyhow::{Result, ensure};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

use crate::latency_histogram::{LatencyHistogram, Quantiles, new_histogram, record_duration};
use crate::product::{Due, Product};
use crate::report::Measurement;
use crate::submit_load::{self, TaskSource, average_cores, cpu_time};
use crate::support::{now_ms, now_us};
use crate::workload::parse_task_id;

/// Tasks per second in [`measure_lateness`].
pub const RATE: u64 = 1_000;
/// Time between a task's submit and its due time.
const DELAY: Duration = Duration::from_secs(2);
/// Safety margin for submitting a burst of tasks before they fall due. Their due time is set to
/// twice the expected submit duration, plus this margin, from now.
const BURST_MARGIN: Duration = Duration::from_secs(2);
/// The measurement fails if no task runs for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Records which tasks have run, and how late. Shared by all workers of a product.
#[derive(Default)]
pub struct Executions(Mutex<ExecutionState>);

struct ExecutionState {
    /// Number of the first task of the current measurement.
    first: u64,
    has_run: Vec<bool>,
    tasks: u64,
    early: u64,
    late: LatencyHistogram,
}

impl Default for ExecutionState {
    fn default() -> ExecutionState {
        ExecutionState {
            first: u64::MAX,
            has_run: Vec::new(),
            tasks: 0,
            early: 0,
            late: new_histogram(),
        }
    }
}

impl Executions {
    /// Records that a worker has just received the task `id`.
    pub fn record(&self, id: &[u8]) {
        let now_us = now_us();
        let Some((number, due_ms)) = parse_task_id(id) else {
            return;
        };
        let mut state = self.lock();
        let index = number.checked_sub(state.first).map(|index| index as usize);
        // Count only the first execution of each task.
        let Some(new @ false) = index.and_then(|index| state.has_run.get_mut(index)) else {
            return;
        };
        *new = true;
        state.tasks += 1;
        match now_us.checked_sub(due_ms * 1_000) {
            Some(late) => record_duration(&mut state.late, Duration::from_micros(late)),
            None => state.early += 1,
        }
    }

    fn lock(&self) -> MutexGuard<'_, ExecutionState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a new measurement of `tasks` tasks, numbered from `first`. Other tasks are ignored.
    fn expect(&self, first: u64, tasks: u64) {
        *self.lock() = ExecutionState {
            first,
            has_run: vec![false; tasks as usize],
            ..ExecutionState::default()
        };
    }

    /// Waits until all expected tasks have run, and returns the histogram of their lateness.
    async fn wait_for_all(&self, tasks: u64) -> Result<LatencyHistogram> {
        let mut before = 0;
        let mut since = Instant::now();
        loop {
            let now = self.lock().tasks;
            if now == tasks {
                break;
            }
            if now > before {
                before = now;
                since = Instant::now();
            }
            ensure!(
                since.elapsed() < STALL_TIMEOUT,
                "only {now} of {tasks} tasks have run"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let state = self.lock();
        ensure!(state.early == 0, "{} tasks have run early", state.early);
        Ok(state.late.clone())
    }
}

/// Measures the lateness of tasks that are submitted at a steady rate.
pub async fn measure_lateness(
    product: &dyn Product,
    executions: &Executions,
    duration: Duration,
    source: &mut TaskSource,
) -> Result<Measurement> {
    let tasks = RATE * duration.as_secs();
    let all = source.take(tasks, Due::At(now_ms()));
    executions.expect(all.first, tasks);
    let begin = Instant::now();
    let cpu_before = cpu_time();
    submit_load::paced(product, RATE, all, DELAY).await?;
    let late = executions.wait_for_all(tasks).await?;
    Ok(Measurement {
        tasks,
        per_second: RATE as f64,
        latency: Quantiles::of(&late),
        client: average_cores(cpu_before, begin),
    })
}

/// Measures how long it takes to run `tasks` tasks that are due at the same time, which is the
/// lateness of the last one. `rate` is the measured throughput of batch submits.
pub async fn measure_burst(
    product: &dyn Product,
    executions: &Executions,
    tasks: u64,
    rate: f64,
    source: &mut TaskSource,
) -> Result<Measurement> {
    let lead = Duration::from_secs_f64(2.0 * tasks as f64 / rate) + BURST_MARGIN;
    let due_ms = now_ms() + lead.as_millis() as u64;
    let all = source.take(tasks, Due::At(due_ms));
    executions.expect(all.first, tasks);
    submit_load::fill(product, all).await?;
    let left = due_ms.saturating_sub(now_ms());
    ensure!(left > 0, "{tasks} tasks were not submitted within {lead:?}");
    tokio::time::sleep(Duration::from_millis(left)).await;
    let begin = Instant::now();
    let cpu_before = cpu_time();
    let late = executions.wait_for_all(tasks).await?;
    Ok(Measurement {
        tasks,
        per_second: tasks as f64 / Duration::from_micros(late.max()).as_secs_f64(),
        latency: Quantiles::of(&late),
        client: average_cores(cpu_before, begin),
    })
}
