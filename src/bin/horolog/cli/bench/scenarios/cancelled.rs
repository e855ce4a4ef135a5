//! `horolog bench cancelled` (`cancelled` in reports): the cost of a task before and after very
//! many stored future tasks are cancelled.
//!
//! In order of due time, one node holds the measured tasks, one task that keeps their flow alive,
//! the tasks that are cancelled, and a backlog. Every search for the next due task therefore runs
//! into the cancelled ones. The backlog is large enough that their deletion causes no merge of the
//! whole index.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::request_template::UNREACHABLE_URL;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::{BenchRun, FILL_TIMEOUT, HOUR_MS, cpu_per_task};
use crate::cli::block_on;
use crate::cli::client::SCAN_TIMEOUT;
use horolog::api::response_types::BulkProgress;

/// Default number of tasks to cancel.
const CANCELLED: u64 = 1_000_000;
/// Without `--prefill`, this many tasks stay pending for each cancelled one.
const BACKLOG_PER_CANCELLED: u64 = 4;
/// Default rate of the measured tasks, per second. It is low, so that each has its own trigger.
const RATE: f64 = 10.0;
/// Delay from submit to due time of the measured tasks, in milliseconds.
const DUE_MS: u64 = 1_000;
/// Delay of the task that keeps the flow alive; longer than the benchmark runs.
const ANCHOR_DUE_MS: u64 = 11 * HOUR_MS;
/// The due times of the tasks that are cancelled. The backlog starts later.
const CANCELLED_DUE: DueTimes = DueTimes::Between {
    from: 12 * HOUR_MS,
    to: 13 * HOUR_MS,
};
/// Goal: CPU time per task after the cancels, relative to before.
const GOAL_CPU: f64 = 1.2;

/// The measured tasks, which are all delivered.
struct Traffic {
    load: Load,
    sink: BenchReceiver,
    accounting: TaskAccounting,
}

pub fn run(bench: &mut BenchRun) -> Result<()> {
    bench.progress.add_steps(5);
    block_on(measure(bench))
}

async fn measure(bench: &mut BenchRun) -> Result<()> {
    let tasks = bench.args.pending.unwrap_or(CANCELLED);
    // At this rate, the first scrub would take as much CPU time as the measured tasks.
    let settings = vec![("HOROLOG_SCRUB_EVERY", "0s".to_owned())];
    let target = bench.cluster(1, settings).await?;
    if bench.args.prefill.is_none() {
        bench.progress.add_steps(1);
        let backlog = tasks.saturating_mul(BACKLOG_PER_CANCELLED);
        bench.submit_backlog(&target, "backlog", backlog).await?;
    }

    bench
        .progress
        .step(format!("submitting {tasks} tasks to cancel"));
    let mut orders = TaskAccounting::new(&bench.unique_app("orders"));
    let load = target.load(&orders.app, UNREACHABLE_URL).due(CANCELLED_DUE);
    orders.add_load(&load.fill(tasks, FILL_TIMEOUT).run().await?);
    let sink = BenchReceiver::start()?;
    let accounting = TaskAccounting::new(&bench.unique_app("later"));
    let load = target.load(&accounting.app, &sink.url());
    let anchor = load.clone().due(DueTimes::after(ANCHOR_DUE_MS));
    let anchor = anchor.fill(1, FILL_TIMEOUT).run().await?;
    let mut traffic = Traffic {
        load: load.due(DueTimes::after(DUE_MS)),
        sink,
        accounting,
    };
    target.checkpoint().await?;
    let before = traffic.cost(bench, &target, "before the cancels").await?;

    bench.progress.step(format!("cancelling {tasks} tasks"));
    cancel_all(&target, &orders).await?;
    let mut costs = Vec::new();
    let label = format!("after {tasks} cancels");
    costs.push((traffic.cost(bench, &target, &label).await?, label));
    target.checkpoint().await?;
    let label = format!("after {tasks} cancels and a checkpoint");
    costs.push((traffic.cost(bench, &target, &label).await?, label));
    for (after, label) in costs {
        let name = format!("CPU per task: {label} ÷ before");
        let figure = Measurement::new("cancelled", name)
            .value(after / before.max(1.0), "×")
            .goal(format!("≤ {GOAL_CPU}"), after <= before * GOAL_CPU);
        bench.report.add(figure);
    }

    let mut accounting = traffic.accounting;
    accounting.add_load(&anchor);
    accounting.add_arrivals(&traffic.sink.arrivals());
    let pending = bench.reconcile(&target, accounting).await?;
    if pending != anchor.created {
        let problem = "not all measured tasks have finished".to_owned();
        bench.report.problems.push(problem);
    }
    bench.reconcile_finished(&target, orders).await?;
    target.stop().await;
    Ok(())
}

impl Traffic {
    /// Runs tasks from submit to completion on an otherwise idle node. Reports and returns the CPU
    /// time per task, in microseconds.
    async fn cost(
        &mut self,
        bench: &mut BenchRun,
        target: &BenchCluster,
        label: &str,
    ) -> Result<f64> {
        bench.progress.step(label);
        target.wait_until_idle().await?;
        let load = Load {
            duration: bench.duration(),
            rate: Some(bench.rate(RATE)),
            ..self.load.clone()
        };
        let before = target.cpu_time_used();
        let stats = bench.run_load(label, load).await?;
        self.accounting.add_load(&stats);
        target
            .wait_for_completion(&self.accounting, &self.sink, DUE_MS)
            .await?;
        let cpu = cpu_per_task(before, target.cpu_time_used(), stats.created);
        let figure = Measurement::from_load("cancelled", format!("tasks {label}"), &stats);
        bench.report.add(figure.cpu(cpu));
        cpu.context("cannot read the node's CPU time")
    }
}

/// Cancels every task of an application.
async fn cancel_all(target: &BenchCluster, accounting: &TaskAccounting) -> Result<()> {
    let mut body = json!({ "filter": { "app": accounting.app }, "action": "cancel" });
    let mut cancelled = 0;
    loop {
        let request = target.server.post("/v1/tasks/bulk").json(&body);
        let progress: BulkProgress = request.extend_timeout(SCAN_TIMEOUT).await?.parse()?;
        cancelled += progress.changed as u64;
        let Some(next) = progress.next else { break };
        body["cursor"] = next.into();
    }
    let submitted = accounting.submitted;
    ensure!(
        cancelled == submitted,
        "{cancelled} of {submitted} tasks were cancelled"
    );
    Ok(())
}
