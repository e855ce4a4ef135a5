//! `horolog bench spread`: how evenly three nodes share the work, including during and after the
//! loss of one.
//!
//! Tasks are submitted in advance and become due at an even rate; the receiver takes 20 ms per
//! response. There are three phases: all nodes running, one node killed, and that node back with
//! its shards. The scenario measures each node's share of the deliveries, and the lateness of the
//! killed node's tasks.

use anyhow::{Context as _, Result, ensure};
use std::time::Duration;
use tokio::time::Instant;

use crate::cli::bench::BenchRun;
use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::histogram::single_value;
use crate::cli::bench::load::DueTimes;
use crate::cli::bench::receiver::{Arrivals, BenchReceiver};
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::wait::{poll_until, sleep_until};
use crate::cli::block_on;

/// Default rate at which tasks become due, per second.
const RATE: f64 = 3_000.0;
const NODES: u16 = 3;
const RESPONSE_DELAY: Duration = Duration::from_millis(20);
/// The assumed submit rate, used to set the first due time late enough that all tasks have been
/// submitted by then.
const SUBMITS_PER_SECOND: f64 = 15_000.0;
/// In the measurement that loses a node, the node is killed after this fraction of the measurement
/// time.
const KILL_FRACTION: f64 = 0.25;
/// Goal for each node's share of the deliveries, in percent.
const GOAL_SHARE: std::ops::RangeInclusive<f64> = 25.0..=42.0;
/// How long shards may take to be evenly distributed again.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(120);

pub fn run(bench: &mut BenchRun) -> Result<()> {
    bench.progress.add_steps(3);
    block_on(measure_cluster(bench))
}

async fn measure_cluster(bench: &mut BenchRun) -> Result<()> {
    let mut target = bench.cluster(NODES, Vec::new()).await?;
    wait_until_balanced(&target, NODES).await?;
    let all = run_phase(bench, &mut target, "all nodes run", None).await?;
    report_shares(bench, "all nodes run", &all, true);

    // Kill neither the first node, which serves the benchmark's requests, nor the leader, whose
    // loss `failover` measures.
    let leader = target.leader().await?;
    let lost = if leader == NODES { NODES - 1 } else { NODES };
    let label = format!("node {lost} is killed");
    let degraded = run_phase(bench, &mut target, &label, Some(lost)).await?;
    report_shares(bench, &label, &degraded, false);
    let window = degraded.window;
    for (metric, duration) in [
        ("longest gap between deliveries", window.max_gap),
        ("maximum lateness", window.max_lateness),
    ] {
        let figure = Measurement::new("spread", format!("{label}: {metric}"));
        bench.report.add(figure.latency(&single_value(duration)));
    }

    target.restart(lost)?;
    target.wait_ready().await?;
    let elapsed = wait_until_balanced(&target, NODES).await?;
    let label = format!("node {lost} is back");
    let figure = Measurement::new(
        "spread",
        format!("{label}: until shards are evenly distributed"),
    );
    bench.report.add(figure.value(elapsed.as_secs_f64(), "s"));
    let recovered = run_phase(bench, &mut target, &label, None).await?;
    report_shares(bench, &label, &recovered, true);
    target.stop().await;
    Ok(())
}

/// Runs one phase in which tasks become due at an even rate, and kills node `lost` if given. All
/// tasks must arrive.
async fn run_phase(
    bench: &mut BenchRun,
    target: &mut BenchCluster,
    label: &str,
    lost: Option<u16>,
) -> Result<Arrivals> {
    bench.progress.step(label);
    let sink = BenchReceiver::with_delay(RESPONSE_DELAY)?;
    let mut accounting = TaskAccounting::new(&bench.unique_app(&label.replace(' ', "-")));
    let duration = bench.duration();
    let count = (bench.rate(RATE) * duration.as_secs_f64()) as u64;
    let lead = Duration::from_secs_f64(2.0 + count as f64 / SUBMITS_PER_SECOND);
    let to_ms = (lead + duration).as_millis() as u64;
    let begin = Instant::now();
    let due = DueTimes::Between {
        from: lead.as_millis() as u64,
        to: to_ms,
    };
    let load = target.load(&accounting.app, &sink.url()).due(due);
    let stats = load.fill(count, lead).run().await?;
    accounting.add_load(&stats);
    ensure!(
        stats.too_late == 0 && stats.created == count,
        "the machine is too slow: {} of {count} tasks were submitted within {lead:?}",
        stats.created
    );
    if let Some(lost) = lost {
        sleep_until(begin + lead + duration.mul_f64(KILL_FRACTION)).await;
        sink.start_window();
        target.kill(lost).await?;
    }
    target
        .wait_for_completion(&accounting, &sink, to_ms)
        .await?;
    let arrivals = sink.arrivals();
    accounting.add_arrivals(&arrivals);
    bench.reconcile_finished(target, accounting).await?;
    Ok(arrivals)
}

/// Reports each node's share of the deliveries.
fn report_shares(bench: &mut BenchRun, label: &str, arrivals: &Arrivals, all_running: bool) {
    let lateness = Measurement::new("spread", format!("{label}: lateness"));
    bench.report.add(lateness.latency(&arrivals.lateness));
    for node in 1..=usize::from(NODES) {
        let delivered = arrivals.by_node.get(&node).copied().unwrap_or(0);
        let share = delivered as f64 * 100.0 / arrivals.tasks.max(1) as f64;
        let figure = Measurement::new("spread", format!("{label}: delivered by node {node}"));
        let figure = figure.value(share, "%");
        bench.report.add(if all_running {
            figure.goal("25 to 42 %", GOAL_SHARE.contains(&share))
        } else {
            figure
        });
    }
}

/// Waits until the shards are evenly distributed over `nodes` nodes, and returns how long that
/// took.
pub async fn wait_until_balanced(target: &BenchCluster, nodes: u16) -> Result<Duration> {
    let begin = Instant::now();
    let probe = async || {
        let owned = target.status().await?.shards.owned;
        let min = owned.values().min();
        let max = owned.values().max();
        let spread = max.zip(min).map(|(max, min)| max - min);
        let balanced = owned.len() == usize::from(nodes) && spread <= Some(1);
        Ok(balanced.then(|| begin.elapsed()))
    };
    poll_until(BALANCE_TIMEOUT, probe).await?.with_context(|| {
        format!("the shards were not evenly distributed within {BALANCE_TIMEOUT:?}")
    })
}
