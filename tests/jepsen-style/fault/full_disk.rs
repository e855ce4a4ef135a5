//! Keeps one node's disk full until probe tasks, which are spread over the shards, have been
//! delivered.

use serde_json::json;
use std::fs;

use super::{ActiveFault, FaultError, disk};
use crate::check::full_disk::APP;
use crate::rng::Rng;
use crate::support::now_ms;
use crate::test_cluster::TestCluster;
use crate::workload::{self, Request, WorkloadClient};

/// Number of tasks submitted to test delivery while a disk is full. It is large enough that each of
/// three nodes almost certainly has to deliver one.
const PROBES: u32 = 16;
/// Maximum time to wait for the leader to assign shards to every node. On an overloaded machine
/// this may never happen, because the leader keeps them all.
const SPREAD_WAIT_MS: u64 = 10_000;
const BALLAST_BYTES: u64 = 256 << 10;
/// How many bytes to write to the Raft log while a follower's disk is full. This exceeds the
/// follower's limit on entries that are applied but not yet written to disk.
const UNSYNCED_BYTES: u64 = 5 * BALLAST_BYTES;

pub fn stays_full(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let give_up_ms = now_ms() + SPREAD_WAIT_MS;
    cluster.wait(|cluster| {
        let view = cluster.get(cluster.leader()?, "/v1/cluster")?.json();
        let owns = |id: &u64| view["shards"]["owned"][id.to_string()].as_u64() > Some(0);
        (cluster.ids().iter().all(owns) || now_ms() > give_up_ms).then_some(())
    });
    let mut fault = disk::full(cluster, rng)?;
    let victim = fault.nodes[0];
    let make_space = fault.end;
    let client = cluster.fault_client(rng);
    fault.end = Box::new(move |cluster| {
        let probed = probe(cluster, victim, client);
        let detail = make_space(cluster)?;
        probed.ok_or("the healthy majority accepts no submit")?;
        Ok(detail)
    });
    Ok(fault)
}

/// Polls until `poll` returns a value, refilling any disk space that the victim frees.
fn wait_while_full<T>(
    cluster: &mut TestCluster,
    victim: u64,
    mut poll: impl FnMut(&TestCluster) -> Option<T>,
) -> Option<T> {
    let filler = cluster.node(victim).dir.join(disk::FILLER);
    cluster.wait_tolerating(&[victim], |cluster| {
        disk::fill(&filler).expect("the filler can be written");
        poll(cluster)
    })
}

fn probe(cluster: &mut TestCluster, victim: u64, mut client: WorkloadClient) -> Option<()> {
    let endpoints = cluster.endpoints.read().unwrap().clone();
    let (healthy, endpoint) = endpoints.into_iter().find(|(id, _)| *id != victim)?;
    let submit = |cluster: &mut TestCluster, client: &mut WorkloadClient| {
        wait_while_full(cluster, victim, |_| {
            let id = client.shared.unique_id("p");
            client
                .submit_at(healthy, endpoint, APP, &id)
                .is_ok()
                .then_some(id)
        })
    };

    // The node with the full disk can still append to its preallocated Raft log file, so use up
    // that space. Do it with submits that conflict with an existing task: they are logged but
    // change no state.
    let mut pending = vec![submit(cluster, &mut client)?];
    let mut ballast = workload::task(APP, &pending[0], now_ms(), &cluster.sink.url("ok"));
    ballast["target"]["http"]["body"] = json!("x".repeat(BALLAST_BYTES as usize));
    let ballast = Request::new("POST", "/v1/tasks").json(&ballast);
    let log = fs::metadata(cluster.node(victim).dir.join("log.append")).expect("a log file");
    for _ in 0..(log.len() + UNSYNCED_BYTES).div_ceil(BALLAST_BYTES) {
        wait_while_full(cluster, victim, |_| {
            client
                .exchange(endpoint, &ballast)
                .ok()
                .filter(|r| r.status == 409)
        })?;
    }

    for _ in 1..PROBES {
        pending.push(submit(cluster, &mut client)?);
    }
    // Wait for the probe tasks to be delivered. A timeout is ignored here, because the checker
    // reports any that are missing.
    wait_while_full(cluster, victim, |cluster| {
        while let Some(id) = pending.last() {
            let task = cluster
                .get(healthy, &format!("/v1/tasks/{APP}/{id}"))?
                .json();
            task["finished_at"].as_str()?;
            pending.pop();
        }
        Some(())
    });
    Some(())
}
