//! The shapes that workers drain: very many keys in one ordered queue, and very many queues.

use anyhow::Result;
use http::Method;
use serde_json::json;

use super::trial::{Counter, Trial};
use super::workers::{Job, Workers};
use crate::cli::bench::load::workload::NAME_PLACEHOLDER;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::client::api_path;
use horolog::model::Stage;

pub const ORDERED_QUEUE: &str = "ordered";
/// Default number of workers; the first value of `--connections` overrides it.
const WORKERS: usize = 16;

pub async fn measure_ordered_keys(trial: &mut Trial<'_>) -> Result<()> {
    let load = create_ordered_queue(trial).await?;
    trial.submit(load, trial.names).await?;
    trial.idle_around_restart().await?;
    work_off(trial, "drain", Job::Complete(ORDERED_QUEUE), Stage::Done).await
}

pub async fn measure_queues(trial: &mut Trial<'_>) -> Result<()> {
    let load = due_now(trial).for_queue(NAME_PLACEHOLDER);
    trial.submit(load, trial.names).await?;
    trial.idle_around_restart().await?;
    work_off(trial, "drain", Job::Sweep(trial.names), Stage::Done).await
}

/// Creates the ordered queue, and returns a load that submits to each of its keys in turn.
pub async fn create_ordered_queue(trial: &Trial<'_>) -> Result<Load> {
    let path = api_path(["queues", ORDERED_QUEUE]);
    let request = trial.target.server.request(Method::PUT, path);
    request
        .json(&json!({ "per_key": { "ordered": true } }))
        .await?;
    Ok(due_now(trial).for_key(ORDERED_QUEUE, NAME_PLACEHOLDER))
}

/// Runs workers until a task of each name is in `stage`, and reports the rate as `what`.
pub async fn work_off(trial: &mut Trial<'_>, what: &str, job: Job, stage: Stage) -> Result<()> {
    let count = trial.bench.connections(&[WORKERS])[0];
    let workers = Workers::start(trial.target, count, job)?;
    let outcome = trial.drain(what, Counter::Stage(stage)).await;
    trial.accounting.add_arrivals(&workers.stop(outcome).await?);
    Ok(())
}

fn due_now(trial: &Trial<'_>) -> Load {
    let load = trial.target.load(&trial.accounting.app, "");
    load.due(DueTimes::Immediately)
}
