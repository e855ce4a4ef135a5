//! Latency of get, list-by-label and cancel on random tasks of a large backlog (`lookup` in
//! reports).
//!
//! One client sends one request at a time. No task is used twice, so that no request finds its task
//! cached by an earlier one. Every response is checked.

use anyhow::{Context as _, Result, ensure};
use http::Method;
use std::time::Duration;
use tokio::time::Instant;

use super::backlog_cluster::BacklogCluster;
use crate::cli::bench::BenchRun;
use crate::cli::bench::histogram::{new_histogram, record_duration};
use crate::cli::bench::load::workload::LABEL_KEY;
use crate::cli::bench::report::Measurement;
use crate::cli::client::api_path;
use horolog::api::response_types::{TaskPage, TaskView};

/// Maximum number of requests of each kind. `--seconds` also limits them.
const REQUESTS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Get,
    ListByLabel,
    Cancel,
}

/// Measures each kind of lookup. Some tasks of the backlog are cancelled as a result.
pub async fn measure(bench: &mut BenchRun, backlog: &BacklogCluster) -> Result<()> {
    let lookups = [
        (Lookup::Get, "get"),
        (Lookup::ListByLabel, "list by label"),
        (Lookup::Cancel, "cancel"),
    ];
    let mut numbers = backlog.shuffled();
    let stored = numbers.len();
    let requests = REQUESTS_MAX.min(stored / lookups.len());
    for (lookup, name) in lookups {
        if lookup == Lookup::ListByLabel && backlog.target.workload.label(0).is_none() {
            continue;
        }
        let end = Instant::now() + bench.duration();
        let mut latency = new_histogram();
        for number in numbers.by_ref().take(requests) {
            let elapsed = send(backlog, lookup, number).await;
            let elapsed =
                elapsed.with_context(|| format!("{name}, task {}", backlog.id(number)))?;
            record_duration(&mut latency, elapsed);
            if Instant::now() >= end {
                break;
            }
        }
        let figure = Measurement::new("lookup", format!("{name}, {stored} pending tasks"));
        bench.report.add(figure.latency(&latency));
    }
    Ok(())
}

/// Sends one request, and returns its latency.
async fn send(backlog: &BacklogCluster, lookup: Lookup, number: u64) -> Result<Duration> {
    let server = &backlog.target.server;
    let app = &backlog.accounting.app;
    let id = backlog.id(number);
    let path = api_path(["tasks", app, &id]);
    let request = match lookup {
        Lookup::Get => server.get(path),
        Lookup::Cancel => server.request(Method::DELETE, path),
        Lookup::ListByLabel => {
            let label = backlog.target.workload.label(number);
            let request = server.get("/v1/tasks").query("app", Some(app));
            request.query(&format!("label.{LABEL_KEY}"), label)
        }
    };
    let begin = Instant::now();
    let response = request.await?;
    let elapsed = begin.elapsed();
    let found = match lookup {
        Lookup::ListByLabel => response.parse::<TaskPage>()?.tasks,
        Lookup::Get | Lookup::Cancel => vec![response.parse::<TaskView>()?],
    };
    let found: Vec<String> = found.iter().map(|task| task.id.to_string()).collect();
    ensure!(found == [id], "the server returned {found:?}");
    Ok(elapsed)
}
