//! Very many applications, each with one webhook, all due at the same time.
//!
//! So many applications can be neither paused nor given stored tokens. The operator therefore
//! submits their tasks, with a due time that is extrapolated from a rehearsal on another cluster.

use anyhow::Result;
use std::time::Duration;
use tokio::time::Instant;

use super::trial::{Counter, Trial};
use crate::cli::bench::FILL_TIMEOUT;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::request_template::UNREACHABLE_URL;
use crate::cli::bench::load::workload::NAME_PLACEHOLDER;
use crate::cli::bench::load::{DueTimes, Load};
use crate::cli::bench::wait::sleep_until;
use horolog::model::Clock as _;
use horolog::node::SystemClock;

/// The rehearsal submits the tasks of one in this many applications.
const REHEARSED_ONE_IN: u32 = 10;
/// How many times slower than in the rehearsal the submits may be, as the store grows.
const SLOWDOWN_MAX: u32 = 5;
/// Time allowed for the restart; enough to measure one that misses its goal.
const RESTART_ALLOWANCE: Duration = Duration::from_secs(10);

pub async fn measure(trial: &mut Trial<'_>) -> Result<()> {
    let fill_allowance = rehearse(trial).await? * REHEARSED_ONE_IN * SLOWDOWN_MAX;
    let lead = fill_allowance + trial.bench.duration() * 2 + RESTART_ALLOWANCE;
    let due = Instant::now() + lead;
    let due_ms = SystemClock::default().wall().0 + lead.as_millis() as u64;
    let load = operator_load(trial.target, &trial.sink.url()).due(DueTimes::Exactly(due_ms));
    trial.submit(load, trial.names).await?;
    trial.idle_around_restart().await?;
    if Instant::now() > due {
        trial.bench.report.problems.push(format!(
            "{}: the tasks were due {:.1?} before the measurement of the drain began",
            trial.label,
            due.elapsed()
        ));
    }
    sleep_until(due).await;
    trial.drain("drain", Counter::Arrivals).await
}

/// Returns how long a new cluster takes to accept a part of the tasks.
async fn rehearse(trial: &mut Trial<'_>) -> Result<Duration> {
    let size = u16::try_from(trial.target.voters)?;
    let target = trial.bench.cluster(size, Vec::new()).await?;
    let apps = trial.names.div_ceil(REHEARSED_ONE_IN.into());
    let mut load = operator_load(&target, UNREACHABLE_URL);
    load.spec.names = apps;
    let stats = load.fill(apps, FILL_TIMEOUT).run().await;
    target.stop().await;
    Ok(Duration::from_secs_f64(stats?.seconds))
}

fn operator_load(target: &BenchCluster, url: &str) -> Load {
    Load {
        issuer: None,
        ..target.load(NAME_PLACEHOLDER, url)
    }
}
