//! Baselines for the state machine without a log (`A` in reports), and the log without a state
//! machine (`W`).

use anyhow::{Context as _, Result};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use tokio::time::Instant;

use super::state_fixture::{START, StateFixture, submit_batches};
use horolog::log::{EngineKind, Entry, LogEntryKind, LogPosition, LogStore};
use horolog::model::LogBatch;
use horolog::model::limits::BATCH_EVENTS_MAX;

/// Number of tasks applied in each round.
const TASKS_PER_ROUND: u64 = 100_000;
/// Maximum number of log appends in flight, as in Raft replication.
const IN_FLIGHT_MAX: usize = 4;

/// State machine throughput, in events per second.
pub struct ApplyRates {
    /// Events applied per second when every event submits a task.
    pub submits: f64,
    /// Events applied per second when each task has three: submitted, triggered and done.
    pub lifecycles: f64,
}

/// Measures how fast the state machine applies events in memory (the row labelled `A` in the
/// report).
///
/// # Errors
/// Fails if the store fails.
pub fn measure_apply(duration: Duration) -> Result<ApplyRates> {
    let mut submit_rates = Vec::new();
    let mut lifecycle_rates = Vec::new();
    let begin = Instant::now();
    while begin.elapsed() < duration {
        let events = submit_batches(TASKS_PER_ROUND, false);
        let mut fixture = StateFixture::new()?;
        let start = Instant::now();
        fixture.apply_all(events)?;
        submit_rates.push(TASKS_PER_ROUND as f64 / start.elapsed().as_secs_f64());
        fixture.run_to_completion()?;
        lifecycle_rates.push(3.0 * TASKS_PER_ROUND as f64 / start.elapsed().as_secs_f64());
    }
    let median = |mut rates: Vec<f64>| {
        rates.sort_by(f64::total_cmp);
        rates[rates.len() / 2]
    };
    Ok(ApplyRates {
        submits: median(submit_rates),
        lifecycles: median(lifecycle_rates),
    })
}

/// Measures how many submits per second can be written durably to the log, in log entries of the
/// maximum size (the row labelled `W` in the report).
///
/// # Errors
/// Fails if the log cannot be opened or written.
pub fn measure_log(dir: &Path, duration: Duration) -> Result<f64> {
    let log = LogStore::open(dir, EngineKind::default())?;
    let events = submit_batches(BATCH_EVENTS_MAX as u64, false).remove(0);
    let count = events.len();
    let batch = LogBatch {
        stamp: START,
        now: START,
        events,
    };
    let (durable, completions) = mpsc::channel();
    let begin = Instant::now();
    let mut index = 0;
    let mut in_flight = 0;
    let mut written = 0;
    while begin.elapsed() < duration || in_flight > 0 {
        if begin.elapsed() < duration && in_flight < IN_FLIGHT_MAX {
            let at = LogPosition {
                term: 1,
                node: 1,
                index,
            };
            let payload = batch.encode().into();
            let kind = LogEntryKind::Batch;
            let durable = durable.clone();
            log.append(
                vec![Entry { at, kind, payload }],
                Box::new(move |result| drop(durable.send(result))),
            );
            index += 1;
            in_flight += 1;
        } else {
            completions.recv().context("the log was closed")??;
            in_flight -= 1;
            written += count;
        }
    }
    let rate = written as f64 / begin.elapsed().as_secs_f64();
    log.close();
    Ok(rate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use horolog::model::Stage;

    #[test]
    fn fixture_completes_every_task() {
        let mut fixture = StateFixture::new().unwrap();
        fixture.apply_all(submit_batches(3_000, true)).unwrap();
        fixture.run_to_completion().unwrap();
        assert_eq!(fixture.state.total_stats()[Stage::Done as usize], 3_000);
    }
}
