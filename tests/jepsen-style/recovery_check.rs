//! Checks recovery after the last fault (invariant I-32 in docs/internals/testing.md): there is one
//! leader, state hashes are equal, new writes are served, and all due tasks finish.

use std::collections::BTreeMap;

use crate::check::Verdict;
use crate::fault::reported_hashes;
use crate::support::{deadline, now_ms};
use crate::test_cluster::TestCluster;

/// The application that owns the tasks submitted after the last fault, to show that the cluster
/// accepts writes again.
pub const APP: &str = "fresh";

/// Removes all faults and checks that the cluster recovers. `quiesce` stops the sources of new work
/// and returns whether all have stopped.
pub fn heal(
    cluster: &mut TestCluster,
    mut quiesce: impl FnMut(&TestCluster) -> bool,
) -> Vec<Verdict> {
    cluster.proxies.clear();
    cluster.sink.set_faults(Vec::new());
    cluster.reap_exited(&cluster.ids());
    for id in cluster.ids() {
        if !cluster.node(id).is_started() {
            cluster.node(id).start();
        }
    }
    let mut verdicts = Vec::new();
    let started = now_ms();
    let ready = cluster.wait(|cluster| cluster.is_ready().then_some(()));
    let leader = cluster.agreed_leader();
    verdicts.push(wait_verdict("I-32 one leader", ready, || {
        format!(
            "leader is {leader:?}, all nodes ready after {} ms",
            now_ms() - started
        )
    }));
    let quiesced = cluster.wait(|cluster| quiesce(cluster).then_some(()));
    verdicts.push(wait_verdict("schedules and pauses end", quiesced, || {
        format!("after {} ms", now_ms() - started)
    }));
    let mut undrained = Vec::new();
    cluster.wait(|cluster| {
        let ids = cluster.ids().into_iter();
        undrained = ids
            .filter_map(|id| check_drained(cluster, id).err())
            .collect();
        undrained.is_empty().then_some(())
    });
    let summary = format!("after {} ms", now_ms() - started);
    verdicts.push(Verdict::from_violations(
        "I-32 due work ends",
        1,
        undrained,
        summary,
    ));
    let equal = cluster.wait(|cluster| compare_state_hashes(cluster).transpose());
    verdicts.push(match equal {
        Some(Ok(count)) => Verdict::from_violations(
            "I-27 equal hashes",
            count,
            vec![],
            format!("{count} indexes on all nodes"),
        ),
        Some(Err(error)) => {
            Verdict::from_violations("I-27 equal hashes", 1, vec![error], String::new())
        }
        None => Verdict::from_violations(
            "I-27 equal hashes",
            1,
            vec!["the nodes have no hashed index in common".into()],
            String::new(),
        ),
    });
    verdicts
}

/// Waits until the tasks `ids` are done, which shows that the cluster works again after the faults.
/// The caller has submitted one of them through each node.
pub fn check_serves(cluster: &mut TestCluster, ids: &[String]) -> Verdict {
    let started = now_ms();
    let served = cluster.wait(|cluster| {
        let leader = cluster.leader()?;
        let node = cluster.nodes.iter().find(|node| node.id == leader)?;
        let mut client = cluster.access.client(node.http, deadline());
        let done = ids.iter().all(|id| {
            let response = client.send("GET", &format!("/v1/tasks/{APP}/{id}"), "", b"");
            response.is_ok_and(|response| response.json()["stage"] == "done")
        });
        (done && !ids.is_empty()).then_some(())
    });
    wait_verdict("I-32 serves", served, || {
        format!(
            "{} new tasks done after {} ms",
            ids.len(),
            now_ms() - started
        )
    })
}

fn wait_verdict(
    name: &'static str,
    outcome: Option<()>,
    summary: impl FnOnce() -> String,
) -> Verdict {
    match outcome {
        Some(()) => Verdict::from_violations(name, 1, vec![], summary()),
        None => Verdict::from_violations(name, 1, vec!["timed out".into()], String::new()),
    }
}

/// Checks that the node reports no unfinished tasks, other than those due in the future.
fn check_drained(cluster: &TestCluster, id: u64) -> Result<(), String> {
    let get = |path: &str| {
        let response = cluster.get(id, path).filter(|r| r.status == 200);
        let json = response.map(|response| response.json());
        json.ok_or_else(|| format!("node {id} did not serve {path}"))
    };
    let counts = &get("/v1/stats")?["tasks"];
    let open = ["triggered", "running", "accepted", "retrying"];
    if open.iter().any(|stage| counts[stage] != 0) {
        return Err(format!("node {id} has unfinished tasks: {counts}"));
    }
    // Listing by name would read every task, which can outlast the request's timeout.
    let page = get("/v1/tasks?stage=scheduled&order=time&limit=1")?;
    let is_drained = match page["tasks"][0]["due_at"].as_str() {
        Some(due) => due.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64 > now_ms(),
        None => page["next"].is_null(),
    };
    if !is_drained {
        return Err(format!("node {id} may have a due task: {page}"));
    }
    Ok(())
}

/// Compares the state machine hashes that the nodes report for each log index. Returns the number
/// of indexes for which every node has a hash, or `None` while there is no such index or the nodes
/// do not yet agree on the latest one.
fn compare_state_hashes(cluster: &TestCluster) -> Result<Option<u64>, String> {
    let mut by_index: BTreeMap<u64, BTreeMap<u64, String>> = BTreeMap::new();
    let ids = cluster.ids();
    for id in &ids {
        let view = cluster
            .get(*id, "/v1/cluster")
            .map(|response| response.json());
        let Some(hashes) = view.as_ref().and_then(|view| reported_hashes(view, *id)) else {
            return Ok(None);
        };
        for (index, hash) in hashes {
            by_index.entry(index).or_default().insert(*id, hash);
        }
    }
    for (index, hashes) in &by_index {
        let mut all = hashes.values();
        let first = all.next();
        if all.any(|hash| Some(hash) != first) {
            return Err(format!("states differ at index {index}: {hashes:?}"));
        }
    }
    let last = |id: &u64| {
        by_index
            .iter()
            .rev()
            .find(|(_, on)| on.contains_key(id))
            .map(|(at, _)| *at)
    };
    let mut latest: Vec<Option<u64>> = ids.iter().map(last).collect();
    latest.dedup();
    let common = by_index.values().filter(|on| on.len() == ids.len()).count() as u64;
    Ok((common > 0 && latest.len() == 1).then_some(common))
}
