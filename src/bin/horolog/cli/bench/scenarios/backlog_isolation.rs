//! `horolog bench isolate`: one application has very many due tasks that cannot run, and another
//! must stay on time, also when a node is killed.

use anyhow::Result;
use clap::ValueEnum as _;
use http::Method;
use serde_json::json;
use std::time::Duration;
use tokio::net::TcpSocket;
use tokio::time::Instant;

use super::background_traffic::BackgroundTraffic;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::load::DueTimes;
use crate::cli::bench::obstacle::Obstacle;
use crate::cli::bench::receiver::BenchReceiver;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::wait::sleep_until;
use crate::cli::bench::{BenchRun, FILL_TIMEOUT, MIB};
use crate::cli::block_on;
use crate::cli::client::api_path;

const TASKS: u64 = 1_000_000;
/// Default rate of the other application, in tasks per second.
const RATE: f64 = 50.0;
/// The rate limit that holds the backlog.
const LIMIT: &str = "50/s";
const GOAL_LATENESS: Duration = Duration::from_millis(250);
/// Goal for the lateness when the only node is killed and restarted.
const GOAL_RESTART: Duration = Duration::from_secs(3);
/// Goal for how much longer a failover takes than without the backlog.
const GOAL_FAILOVER_EXTRA: Duration = Duration::from_secs(1);
const GOAL_PEAK_MIB: f64 = 512.0;

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let obstacles = match &bench.args.behind[..] {
        [] => Obstacle::value_variants().to_vec(),
        chosen => chosen.to_vec(),
    };
    let sizes = bench.nodes(&[1]);
    bench.progress.add_steps(sizes.len() * obstacles.len());
    for size in sizes {
        for obstacle in &obstacles {
            block_on(measure(bench, size, *obstacle))?;
        }
    }
    Ok(())
}

async fn measure(bench: &mut BenchRun, size: u16, obstacle: Obstacle) -> Result<()> {
    let tasks = bench.args.pending.unwrap_or(TASKS);
    let mut target = bench.cluster(size, Vec::new()).await?;
    let label = format!(
        "{tasks} tasks behind {}, {}",
        obstacle.description(),
        target.size_label()
    );
    bench.progress.step(&label);
    let mut calm = TaskAccounting::new(&bench.unique_app("calm"));
    let probe = BackgroundTraffic::start(&target, &calm.app, bench.rate(RATE))?;
    let lateness = |what: &str, late: Duration, goal: Duration| {
        Measurement::new("isolate", format!("max lateness {what}, {label}"))
            .value(late.as_secs_f64() * 1e3, "ms")
            .goal(format!("≤ {} ms", goal.as_millis()), late <= goal)
    };
    let kill_goal = match size {
        1 => GOAL_RESTART,
        _ => kill_leader(&mut target, &probe, bench.duration()).await? + GOAL_FAILOVER_EXTRA,
    };

    // A socket that does not listen refuses connections, and keeps its port from being reused.
    let sink = BenchReceiver::start()?;
    let closed = TcpSocket::new_v4()?;
    closed.bind(([127, 0, 0, 1], 0).into())?;
    let url = match obstacle {
        Obstacle::Receiver => format!("http://{}/", closed.local_addr()?),
        _ => sink.url(),
    };
    let mut backlog = TaskAccounting::new(&bench.unique_app("backlog"));
    backlog.expects_failures = obstacle == Obstacle::Receiver;
    let mut load = target.load(&backlog.app, &url).due(DueTimes::Immediately);
    match obstacle {
        Obstacle::Receiver => {}
        Obstacle::Pause => {
            let pause = target
                .server
                .post(api_path(["apps", &backlog.app, "pause"]));
            pause.json(&json!({})).await?;
        }
        Obstacle::Rate => limit_rate(&target, &backlog.app, &url).await?,
        Obstacle::Queue => load = load.for_queue("backlog"),
    }
    probe.start_window();
    backlog.add_load(&load.fill(tasks, FILL_TIMEOUT).run().await?);
    let late = probe.window().max_lateness;
    bench
        .report
        .add(lateness("while they are submitted", late, GOAL_LATENESS));
    let late = observe(&probe, bench.duration()).await;
    bench
        .report
        .add(lateness("while they wait", late, GOAL_LATENESS));

    let mut peak = target.peak_memory();
    let late = kill_leader(&mut target, &probe, bench.duration()).await?;
    bench.report.add(lateness("after a kill", late, kill_goal));
    if obstacle == Obstacle::Receiver {
        limit_rate(&target, &backlog.app, &url).await?;
        let late = observe(&probe, bench.duration()).await;
        bench
            .report
            .add(lateness("after creating an endpoint", late, GOAL_LATENESS));
    }
    peak = peak.max(target.peak_memory());
    if let Some(peak) = peak.map(|bytes| bytes as f64 / MIB) {
        let figure = Measurement::new("isolate", format!("peak memory per node, {label}"));
        bench.report.add(
            figure
                .value(peak, "MiB")
                .goal("≤ 512 MiB", peak <= GOAL_PEAK_MIB),
        );
    }

    let probe = probe.stop().await?;
    calm.submitted = probe.submitted;
    calm.add_arrivals(&probe.sink.arrivals());
    bench.reconcile(&target, calm).await?;
    // Deliveries may continue, so the server must be asked before the receiver.
    let stats = target.stats(&backlog.app).await?;
    backlog.add_arrivals(&sink.arrivals());
    bench.report.add_accounting(backlog.reconcile(&stats));
    target.stop().await;
    Ok(())
}

async fn limit_rate(target: &BenchCluster, app: &str, url: &str) -> Result<()> {
    let path = api_path(["apps", app, "endpoints", "limited"]);
    let request = target.server.request(Method::PUT, path);
    request
        .json(&json!({ "url": url, "rate": LIMIT }))
        .await
        .map(drop)
}

/// Returns the probe's maximum lateness during the next `duration`.
async fn observe(probe: &BackgroundTraffic, duration: Duration) -> Duration {
    probe.start_window();
    sleep_until(Instant::now() + duration).await;
    probe.window().max_lateness
}

/// Kills the leader and returns the probe's maximum lateness. A single node is restarted at once,
/// and a node of a cluster only after `duration`.
async fn kill_leader(
    target: &mut BenchCluster,
    probe: &BackgroundTraffic,
    duration: Duration,
) -> Result<Duration> {
    let is_alone = target.voters == 1;
    // The probe submits to the first node, which must therefore survive.
    if !is_alone && target.leader().await? == 1 {
        target.transfer_leadership().await?;
    }
    observe(probe, duration).await;
    let leader = target.leader().await?;
    probe.start_window();
    target.kill(leader).await?;
    if !is_alone {
        sleep_until(Instant::now() + duration).await;
    }
    target.restart(leader)?;
    target.wait_ready().await?;
    sleep_until(Instant::now() + duration).await;
    Ok(probe.window().max_lateness)
}
