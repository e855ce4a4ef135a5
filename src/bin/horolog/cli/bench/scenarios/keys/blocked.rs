//! Very many blocked keys beside a healthy key of the same application and ordered queue.
//!
//! The first task of a blocked key waits for a retry, and a second one waits behind it. The healthy
//! key has no task during the kill, because a lease that is lost with the node holds its key until
//! it expires, however few keys there are.

use anyhow::{Context as _, Result, ensure};

use super::queues::{ORDERED_QUEUE, create_ordered_queue, work_off};
use super::trial::{Counter, GOAL_LATENESS, Trial};
use super::workers::{Job, Workers};
use crate::cli::bench::load::{DueTimes, Load};
use horolog::model::Stage;

const TASKS_PER_KEY: u64 = 2;
/// Tasks per second of the healthy key. It is low, because they run one at a time.
const HEALTHY_RATE: f64 = 10.0;
/// Delay from submit to due time of the healthy key's tasks, in milliseconds.
const HEALTHY_DUE_MS: u64 = 500;

pub async fn measure(trial: &mut Trial<'_>) -> Result<()> {
    let keys = trial.names;
    trial.blocked_tasks = keys.saturating_mul(TASKS_PER_KEY);
    let load = create_ordered_queue(trial).await?;
    trial.submit(load, trial.blocked_tasks).await?;
    work_off(
        trial,
        "blocking",
        Job::Block(ORDERED_QUEUE),
        Stage::Retrying,
    )
    .await?;

    run_healthy_key(trial, "before the kill").await?;
    trial.restart().await?;
    run_healthy_key(trial, "after the restart").await?;
    trial.end_restart_phase();

    let retrying = trial.count(Counter::Stage(Stage::Retrying)).await?;
    ensure!(
        retrying == keys,
        "{retrying} tasks wait for a retry, but there are {keys} keys"
    );
    Ok(())
}

/// Runs tasks of the healthy key for the measurement time, and reports how late a worker gets them.
async fn run_healthy_key(trial: &mut Trial<'_>, phase: &str) -> Result<()> {
    let worker = Workers::start(trial.target, 1, Job::Complete(ORDERED_QUEUE))?;
    let load = trial.target.load(&trial.accounting.app, "");
    let load = Load {
        due: DueTimes::after(HEALTHY_DUE_MS),
        duration: trial.bench.duration(),
        rate: Some(HEALTHY_RATE),
        ..load.for_key(ORDERED_QUEUE, "healthy")
    };
    let what = format!("the healthy key {phase}");
    let stats = trial.bench.run_load(&what, load).await?;
    trial.accounting.add_load(&stats);
    let runnable = trial.accounting.submitted - trial.blocked_tasks;
    let outcome = trial.wait_for(Counter::Stage(Stage::Done), runnable).await;
    let arrivals = worker.stop(outcome).await.context(what.clone())?;
    trial.accounting.add_arrivals(&arrivals);

    let figure = trial.figure(&format!("lateness of {what}"));
    let goal = format!("max ≤ {} ms", GOAL_LATENESS.as_millis());
    let is_met = arrivals.window.max_lateness <= GOAL_LATENESS;
    trial
        .bench
        .report
        .add(figure.latency(&arrivals.lateness).goal(goal, is_met));
    Ok(())
}
