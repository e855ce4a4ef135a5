//! `horolog bench limits`: deliveries to a receiver that can take only so much, counted by that
//! receiver. First it responds with 429 and nothing is configured; then an endpoint has limits.

use anyhow::{Result, ensure};
use http::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::counting_receiver::{CountingReceiver, RequestCounts};
use crate::cli::bench::load::DueTimes;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::wait::poll_until;
use crate::cli::bench::{BenchRun, FILL_TIMEOUT};
use crate::cli::block_on;
use crate::cli::client::api_path;
use horolog::model::Stage;

const TASKS: u64 = 1_000;
/// The requests per second that the unconfigured receiver accepts.
const ACCEPTED_RATE: usize = 5;
/// Goal for the requests and the time that it takes, relative to the least possible.
const GOAL_OVERHEAD: f64 = 1.5;
const ENDPOINT_RATE: usize = 50;
const ENDPOINT_CONCURRENCY: usize = 4;
/// Long enough that requests overlap, and short enough that the concurrency allows the rate.
const ENDPOINT_RESPONSE_TIME: Duration = Duration::from_millis(60);
/// Goal for the fraction of the endpoint's rate that is used.
const GOAL_USED: f64 = 0.9;
/// The deliveries may take this long, plus a second per task.
const TIMEOUT: Duration = Duration::from_secs(60);

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let sizes = bench.nodes(&[3]);
    bench.progress.add_steps(2 * sizes.len());
    for size in sizes {
        block_on(async {
            let target = bench.cluster(size, Vec::new()).await?;
            measure_rejections(bench, &target).await?;
            measure_endpoint(bench, &target).await?;
            target.stop().await;
            Ok(())
        })?;
    }
    Ok(())
}

async fn measure_rejections(bench: &mut BenchRun, target: &BenchCluster) -> Result<()> {
    let label = format!(
        "a receiver that accepts {ACCEPTED_RATE}/s, {}",
        target.size_label()
    );
    bench.progress.step(&label);
    let receiver = CountingReceiver::start(ACCEPTED_RATE, Duration::ZERO)?;
    let app = bench.unique_app("rejected");
    let (counts, seconds) = deliver(bench, target, &app, &receiver).await?;
    let tasks = bench.args.pending.unwrap_or(TASKS) as f64;
    for (what, value, unit, least) in [
        ("requests", counts.requests as f64, "", tasks),
        ("time", seconds, "s", tasks / ACCEPTED_RATE as f64),
    ] {
        let figure = Measurement::new("limits", format!("{what} for {tasks} tasks to {label}"));
        let figure = figure.value(value, unit).against("least possible", least);
        bench
            .report
            .add(figure.goal(format!("≤ {GOAL_OVERHEAD}"), value <= GOAL_OVERHEAD * least));
    }
    Ok(())
}

async fn measure_endpoint(bench: &mut BenchRun, target: &BenchCluster) -> Result<()> {
    let label = format!(
        "an endpoint with {ENDPOINT_RATE}/s and concurrency {ENDPOINT_CONCURRENCY}, {}",
        target.size_label()
    );
    bench.progress.step(&label);
    let receiver = CountingReceiver::start(usize::MAX, ENDPOINT_RESPONSE_TIME)?;
    let app = bench.unique_app("limited");
    let settings = json!({
        "url": receiver.url(),
        "rate": format!("{ENDPOINT_RATE}/s"),
        "concurrency": ENDPOINT_CONCURRENCY,
    });
    let path = api_path(["apps", &app, "endpoints", "limited"]);
    target
        .server
        .request(Method::PUT, path)
        .json(&settings)
        .await?;
    let (counts, seconds) = deliver(bench, target, &app, &receiver).await?;
    let figure = Measurement::new("limits", format!("deliveries to {label}"));
    let figure = figure.value(counts.accepted as f64 / seconds, "/s");
    bench.report.add(
        figure
            .against("limit", ENDPOINT_RATE as f64)
            .at_least(GOAL_USED),
    );
    for (what, most, limit) in [
        (
            "most requests in any second",
            counts.per_second_max,
            ENDPOINT_RATE,
        ),
        (
            "most requests at once",
            counts.in_flight_max,
            ENDPOINT_CONCURRENCY,
        ),
    ] {
        let figure = Measurement::new("limits", format!("{what}, {label}")).value(most as f64, "");
        bench
            .report
            .add(figure.goal(format!("≤ {limit}"), most <= limit));
    }
    Ok(())
}

/// Submits tasks that are due at once, and returns the receiver's counts and the seconds until all
/// have finished.
async fn deliver(
    bench: &mut BenchRun,
    target: &BenchCluster,
    app: &str,
    receiver: &CountingReceiver,
) -> Result<(RequestCounts, f64)> {
    let tasks = bench.args.pending.unwrap_or(TASKS);
    let begin = Instant::now();
    let mut accounting = TaskAccounting::new(app);
    let load = target.load(app, &receiver.url()).due(DueTimes::Immediately);
    accounting.add_load(&load.fill(tasks, FILL_TIMEOUT).run().await?);
    let finished = async || {
        let counts = target.stats(app).await?.tasks;
        let ended =
            [Stage::Done, Stage::Dead].map(|stage| counts.get(stage.name()).copied().unwrap_or(0));
        Ok((ended[0] + ended[1] >= tasks).then_some(()))
    };
    let timeout = TIMEOUT + Duration::from_secs(tasks);
    ensure!(
        poll_until(timeout, finished).await?.is_some(),
        "{app}: not finished after {timeout:?}"
    );
    let counts = receiver.counts();
    let seconds = begin.elapsed().as_secs_f64();
    accounting.arrived = counts.accepted;
    bench.reconcile_finished(target, accounting).await?;
    Ok((counts, seconds))
}
