//! `horolog bench far`: scales one node with a large backlog out to three, under continuous
//! traffic. With `--replace`, one node is then killed and replaced.
//!
//! Clients should not notice. The scenario measures the longest gap between accepted submits, the
//! maximum lateness, and the time until each new node is a voter. It also checks that all nodes
//! have the same state.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

use super::background_traffic::{BackgroundTraffic, TrafficResult};
use super::backlog_cluster::BacklogCluster;
use super::spread::wait_until_balanced;
use crate::cli::bench::BenchRun;
use crate::cli::bench::cluster;
use crate::cli::bench::histogram::single_value;
use crate::cli::bench::report::Measurement;
use crate::cli::bench::report::accounting::TaskAccounting;
use crate::cli::bench::report::system_info::free_bytes;
use crate::cli::bench::wait::poll_until;
use crate::cli::block_on;
use crate::cli::output::print_note;
use horolog::api::response_types::ClusterDto;
use horolog::model::Span;

/// Default number of pending tasks.
const PENDING: u64 = 1_000_000;
/// Default rate of background traffic, in tasks per second.
const RATE: f64 = 100.0;
const NODES: u16 = 3;
/// Estimated disk space per pending task, in bytes. It covers the log and the state store,
/// including the store's unused pages while it grows.
const TASK_BYTES: u64 = 2_500;
/// Estimated disk space that a node needs regardless of its number of tasks, in bytes.
const NODE_BYTES: u64 = 1 << 30;
/// Goal while nodes are added: neither the gap between accepted submits nor any task's lateness may
/// exceed this.
const GOAL: Duration = Duration::from_secs(1);
/// How long a new node may take to catch up.
const CATCH_UP_TIMEOUT: Span = Span::hours(6);
/// Time allowed for a new node to start listening.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the nodes may take to reach the same log index after the last submit.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const GIB: f64 = 1_073_741_824.0;

pub fn run(bench: &mut BenchRun) -> Result<()> {
    let pending = bench.args.pending.unwrap_or(PENDING);
    let nodes = NODES + u16::from(bench.args.replace);
    let needed = u64::from(nodes) * (pending * TASK_BYTES + NODE_BYTES);
    let free = free_bytes(&bench.dir)?;
    let needed_gib = needed as f64 / GIB;
    let free_gib = free as f64 / GIB;
    print_note(&format!(
        "{pending} pending tasks on {nodes} nodes need up to {needed_gib:.0} GiB in {}; \
         {free_gib:.0} GiB are free",
        bench.dir.display()
    ));
    ensure!(
        free >= needed,
        "there is not enough disk space: choose another disk with --dir, or fewer tasks with --pending"
    );
    bench.progress.add_steps(usize::from(nodes));
    block_on(measure(bench, pending))
}

async fn measure(bench: &mut BenchRun, pending: u64) -> Result<()> {
    bench
        .progress
        .step(format!("submitting {pending} pending tasks"));
    let mut backlog = BacklogCluster::start(bench, "far").await?;
    let loaded = backlog.fill(pending).await?.rate();
    let figure = Measurement::new("far", format!("submits in batches, {pending} tasks"));
    bench.report.add(figure.value(loaded, "/s"));
    let rate = bench.rate(RATE);
    let app = bench.unique_app("near");
    let probe = BackgroundTraffic::start(&backlog.target, &app, rate)?;
    for id in 2..=NODES {
        bench.progress.step(format!("node {id} joins"));
        probe.start_window();
        let begin = Instant::now();
        match bench.args.peer_delay {
            None => backlog.target.join(id, id - 1)?,
            // A node that joins by itself advertises its own port, which would bypass the relay.
            Some(_) => add_standby(&mut backlog, id, "/v1/cluster/nodes").await?,
        }
        let label = format!("node {id} joins, {pending} pending tasks");
        await_promotion(bench, &backlog, &probe, (id, &label), begin).await?;
    }
    if bench.args.replace {
        replace_node(bench, &mut backlog, &probe, pending).await?;
    }
    let probe_result = probe.stop().await?;
    let compared = compare_states(&backlog).await?;
    let figure = Measurement::new("far", "log indexes at which all nodes have the same state");
    bench.report.add(figure.value(compared as f64, ""));
    reconcile_probe(bench, &backlog, app, probe_result).await?;
    backlog.finish(bench).await
}

/// Waits until a node is a voter and has its share of the shards, and reports the impact on clients
/// in the meantime.
async fn await_promotion(
    bench: &mut BenchRun,
    backlog: &BacklogCluster,
    probe: &BackgroundTraffic,
    (id, label): (u16, &str),
    begin: Instant,
) -> Result<()> {
    let mut last_report = Instant::now();
    let is_promoted = async || {
        if last_report.elapsed() > PROGRESS_INTERVAL {
            last_report = Instant::now();
            let so_far = begin.elapsed().as_secs_f64();
            print_note(&format!("{label}: {so_far:.0} s so far"));
        }
        Ok(is_voter(backlog, id).await?.then_some(()))
    };
    let promoted = poll_until(CATCH_UP_TIMEOUT.std(), is_promoted).await?;
    ensure!(
        promoted.is_some(),
        "{label}: not a voter after {CATCH_UP_TIMEOUT}"
    );
    report_duration(bench, format!("{label}: until it votes"), begin.elapsed());
    let nodes = backlog.target.clients()?.len() as u16;
    let balance_time = wait_until_balanced(&backlog.target, nodes).await?;
    report_duration(
        bench,
        format!("{label}: until it has its shards"),
        balance_time,
    );
    let impact = probe.window();
    for (metric, duration) in [
        ("longest gap between submits", impact.max_gap),
        ("maximum lateness", impact.max_lateness),
    ] {
        let figure =
            Measurement::new("far", format!("{label}: {metric}")).latency(&single_value(duration));
        bench.report.add(figure.goal("≤ 1 s", duration <= GOAL));
    }
    Ok(())
}

fn report_duration(bench: &mut BenchRun, label: String, time: Duration) {
    let figure = Measurement::new("far", label).value(time.as_secs_f64(), "s");
    bench.report.add(figure);
}

async fn is_voter(backlog: &BacklogCluster, id: u16) -> Result<bool> {
    let cluster = backlog.target.status().await?;
    let node = cluster.nodes.iter().find(|node| node.id == u64::from(id));
    Ok(node.is_some_and(cluster::is_voter))
}

/// Kills a node that is not the leader, waits until the others have its shards, and replaces it.
async fn replace_node(
    bench: &mut BenchRun,
    backlog: &mut BacklogCluster,
    probe: &BackgroundTraffic,
    pending: u64,
) -> Result<()> {
    let leader = backlog.target.leader().await?;
    let old = if leader == NODES { NODES - 1 } else { NODES };
    let new = NODES + 1;
    bench
        .progress
        .step(format!("node {new} replaces node {old}"));
    backlog.target.kill(old).await?;
    let begin = Instant::now();
    wait_until_balanced(&backlog.target, NODES - 1).await?;
    let label = format!("node {old} is killed: until the others have its shards");
    report_duration(bench, label, begin.elapsed());
    probe.start_window();
    let begin = Instant::now();
    add_standby(backlog, new, &format!("/v1/cluster/nodes/{old}/replace")).await?;
    let label = format!("node {new} replaces node {old}, {pending} tasks");
    await_promotion(bench, backlog, probe, (new, &label), begin).await
}

/// Starts node `id` and adds it to the cluster with a request to `path`.
async fn add_standby(backlog: &mut BacklogCluster, id: u16, path: &str) -> Result<()> {
    let begin = Instant::now();
    let body = json!({ "id": id, "peer": backlog.target.start_standby(id)? });
    let add = async || {
        let request = backlog.target.server.post(path).json(&body);
        match request.extend_timeout(CATCH_UP_TIMEOUT).await {
            Ok(_) => Ok(Some(())),
            // The new node may not be listening yet.
            Err(_) if begin.elapsed() < LISTEN_TIMEOUT => Ok(None),
            Err(e) => Err(e),
        }
    };
    poll_until(CATCH_UP_TIMEOUT.std(), add).await.map(drop)
}

/// Waits until the nodes reach the same log index, and checks that their state hashes agree.
/// Returns the number of log indexes at which every node reported a hash.
async fn compare_states(backlog: &BacklogCluster) -> Result<usize> {
    let check = async || {
        let mut hashes_at: BTreeMap<u64, Vec<Value>> = BTreeMap::new();
        let mut count = 0;
        for (id, server) in backlog.target.clients()? {
            let cluster: ClusterDto = server.get("/v1/cluster").await?.parse()?;
            let own = cluster.nodes.into_iter().find(|node| node.id == id);
            for state in own.context("a node reports no state hashes")?.state_hashes {
                let hashes = hashes_at.entry(state.index).or_default();
                hashes.push(state.hash.into());
            }
            count += 1;
        }
        for (index, hashes) in &hashes_at {
            let same = hashes.iter().all(|hash| *hash == hashes[0]);
            ensure!(same, "the states differ at log index {index}: {hashes:?}");
        }
        let last = hashes_at.last_key_value();
        let last = last.is_some_and(|(_, all)| all.len() == count);
        let all = hashes_at.values().filter(|all| all.len() == count);
        Ok(last.then(|| all.count()))
    };
    let compared = poll_until(CONVERGE_TIMEOUT, check).await?;
    compared.with_context(|| {
        format!("the nodes did not reach the same log index within {CONVERGE_TIMEOUT:?}")
    })
}

/// Checks that every task submitted by the background traffic is accounted for.
async fn reconcile_probe(
    bench: &mut BenchRun,
    backlog: &BacklogCluster,
    app: String,
    probe_result: TrafficResult,
) -> Result<()> {
    let arrivals = probe_result.sink.arrivals();
    let mut accounting = TaskAccounting::new(&app);
    accounting.submitted = probe_result.submitted;
    accounting.add_arrivals(&arrivals);
    let label = format!(
        "lateness of all {} tasks that were due",
        probe_result.submitted
    );
    let figure = Measurement::new("far", label).latency(&arrivals.lateness);
    bench.report.add(figure);
    bench.reconcile(&backlog.target, accounting).await.map(drop)
}
