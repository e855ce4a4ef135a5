//! `horolog bench schedules`: very many hourly schedules, spread evenly over the hour.
//!
//! Measures their lateness and the console under that load. Then a tenth as many schedules are due
//! in one second, and the leader is killed. The audit must find every occurrence afterwards.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

use super::schedule_load::{create_schedules, hourly, schedule_id};
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::wait::sleep_until;
use crate::cli::bench::{BenchRun, MIB};
use crate::cli::block_on;
use crate::cli::client::SCAN_TIMEOUT;
use horolog::api::response_types::AuditView;
use horolog::model::{Clock as _, Span};
use horolog::node::SystemClock;

const ID: &str = "schedules";
const APP: &str = "users";
const COUNT_DEFAULT: u64 = 1_000_000;
/// The schedules of the application that a burst must not delay. Each fires once a second.
const CANARIES: u64 = 20;
/// Time for the nodes to finish one phase before the next is measured.
const SETTLE: Duration = Duration::from_secs(10);
const BURST_TIMEOUT: Duration = Duration::from_secs(600);
/// How many times each console page is requested.
const PAGE_ROUNDS: u32 = 5;
const GOAL_LATENESS: Duration = Duration::from_millis(250);
const GOAL_PAGE: Duration = Duration::from_millis(300);
const GOAL_RESTART: Duration = Duration::from_secs(3);
const GOAL_MEMORY_MIB: f64 = 512.0;

pub fn run(bench: &mut BenchRun) -> Result<()> {
    for nodes in bench.nodes(&[3]) {
        block_on(measure(bench, nodes))?;
    }
    Ok(())
}

async fn measure(bench: &mut BenchRun, nodes: u16) -> Result<()> {
    let count = bench.args.pending.unwrap_or(COUNT_DEFAULT);
    bench.progress.add_steps(4);
    bench.progress.step(format!("creating {count} schedules"));
    let mut target = bench.cluster(nodes, Vec::new()).await?;
    let limits = json!({ "total": 2 * count + CANARIES, "per_app": count.max(CANARIES) });
    let request = target
        .server
        .request(http::Method::PATCH, "/v1/cluster/schedule-limits");
    request.json(&limits).await?;
    let sink = BenchReceiver::start()?;
    let took = create_schedules(&target, (APP, &sink.url()), count, hourly).await?;
    let label = format!("creating {count} schedules, {}", target.size_label());
    let rate = count as f64 / took.as_secs_f64();
    bench
        .report
        .add(Measurement::new(ID, label).value(rate, "/s"));

    steady_load(bench, &target, &sink, count).await?;
    burst(bench, &target, &sink, count / 10, took / 10).await?;
    if let Some(bytes) = target.peak_memory() {
        let mib = bytes as f64 / MIB;
        let figure = Measurement::new(ID, "peak memory of a node").value(mib, "MiB");
        bench
            .report
            .add(figure.goal("≤ 512 MiB", mib <= GOAL_MEMORY_MIB));
    }
    kill_and_audit(bench, &mut target).await?;
    target.stop().await;
    Ok(())
}

fn timed(label: impl Into<String>, took: Duration) -> Measurement {
    match took.as_secs_f64() {
        seconds @ 1.0.. => Measurement::new(ID, label).value(seconds, "s"),
        seconds => Measurement::new(ID, label).value(seconds * 1e3, "ms"),
    }
}

async fn steady_load(
    bench: &mut BenchRun,
    target: &BenchCluster,
    sink: &BenchReceiver,
    count: u64,
) -> Result<()> {
    let minutes = bench.args.minutes;
    bench.progress.step(format!("{minutes} minutes of runs"));
    sleep_until(Instant::now() + SETTLE).await;
    sink.take_lateness();
    let term = target.term().await?;
    let started = Instant::now();
    let mut pages = [
        "/ui".to_owned(),
        "/ui/schedules".to_owned(),
        format!("/ui/schedules?group={APP}&state=paused"),
        "/ui/schedules?search=no+such+description".to_owned(),
        format!("/ui/schedules/{}", schedule_id(APP, count / 2)),
        "/ui/tasks".to_owned(),
    ]
    .map(|path| (path, Duration::ZERO));
    for round in 1..=PAGE_ROUNDS {
        sleep_until(started + Duration::from_secs(60) * minutes * round / PAGE_ROUNDS).await;
        for (path, slowest) in &mut pages {
            let requested = Instant::now();
            target.server.get(path.as_str()).await?;
            *slowest = requested.elapsed().max(*slowest);
        }
    }
    let lateness = sink.take_lateness();
    let p99 = Duration::from_micros(lateness.value_at_quantile(0.99));
    let label = format!("lateness of {} runs in {minutes} minutes", lateness.len());
    let figure = Measurement::new(ID, label).latency(&lateness);
    bench
        .report
        .add(figure.goal("p99 ≤ 250 ms", p99 <= GOAL_LATENESS));
    for (path, slowest) in pages {
        let figure = timed(
            format!("slowest of {PAGE_ROUNDS} requests for {path}"),
            slowest,
        );
        bench
            .report
            .add(figure.goal("≤ 300 ms", slowest <= GOAL_PAGE));
    }
    bench.report_elections(ID, target, term).await
}

/// `creation` is how long creating the schedules is expected to take.
async fn burst(
    bench: &mut BenchRun,
    target: &BenchCluster,
    hourly: &BenchReceiver,
    count: u64,
    creation: Duration,
) -> Result<()> {
    bench
        .progress
        .step(format!("{count} schedules due in one second"));
    let sink = BenchReceiver::start()?;
    let canaries = BenchReceiver::start()?;
    let phased = |n| json!({ "every": format!("1s phase {}ms", n * 1_000 / CANARIES) });
    create_schedules(target, ("other", &canaries.url()), CANARIES, phased).await?;
    let lead = creation * 2 + SETTLE * 2;
    let due = Instant::now() + lead;
    let at = SystemClock::default()
        .wall()
        .plus(Span(lead.as_millis() as u64));
    create_schedules(
        target,
        ("burst", &sink.url()),
        count,
        move |_| json!({ "at": at }),
    )
    .await?;
    ensure!(
        Instant::now() + SETTLE < due,
        "creating the burst took too long"
    );
    sleep_until(due - SETTLE / 2).await;
    canaries.take_lateness();
    hourly.take_lateness();
    let arrived = sink.wait_for_tasks(count, BURST_TIMEOUT).await;
    ensure!(
        arrived,
        "only {} of {count} runs of the burst have arrived",
        sink.tasks()
    );
    bench.report.add(timed(
        format!("delivering a burst of {count} runs"),
        due.elapsed(),
    ));
    // A run that the burst has held up arrives after it.
    sleep_until(Instant::now() + SETTLE / 2).await;
    for (name, receiver) in [
        ("a small application", &canaries),
        ("the hourly runs", hourly),
    ] {
        let lateness = receiver.take_lateness();
        let met = Duration::from_micros(lateness.max()) <= GOAL_LATENESS;
        let figure = Measurement::new(ID, format!("lateness of {name} during the burst"));
        bench
            .report
            .add(figure.latency(&lateness).goal("max ≤ 250 ms", met));
    }
    Ok(())
}

async fn kill_and_audit(bench: &mut BenchRun, target: &mut BenchCluster) -> Result<()> {
    bench.progress.step("a leader kill, then the audit");
    let leader = target.leader().await?;
    target.kill(leader).await?;
    let killed = Instant::now();
    target.restart(leader)?;
    target.wait_ready().await?;
    let ready = killed.elapsed();
    let figure = timed("from killing the leader until it is ready again", ready);
    bench
        .report
        .add(figure.goal("≤ 3 s", ready <= GOAL_RESTART));
    sleep_until(Instant::now() + SETTLE).await;
    let started = Instant::now();
    let request = target.server.get("/v1/audit").extend_timeout(SCAN_TIMEOUT);
    let audit = request
        .await
        .context("the audit failed")?
        .parse::<AuditView>()?
        .audit;
    let label = format!(
        "audit of {} occurrences of {} schedules",
        audit.expected, audit.schedules
    );
    bench
        .report
        .add(timed(label, started.elapsed()).goal("no differences", audit.count == 0));
    if let Some(first) = audit.found.first() {
        let problem = format!(
            "the audit finds {} differences, such as {first:?}",
            audit.count
        );
        bench.report.problems.push(problem);
    }
    Ok(())
}
