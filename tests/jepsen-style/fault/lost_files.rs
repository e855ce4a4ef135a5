//! Deletes some of a node's files. The node must either refuse to start or lose no acknowledged
//! write.
//!
//! The fault makes the loss matter: one node misses some writes, and the node with their only other
//! copy is down while the victim restarts. If the victim voted without its log, the lagging node
//! would be elected, and the checkers would find the writes missing. A victim that refuses to start
//! has sent nothing to its peers, so its files can safely be restored.

use serde_json::json;
use std::fs;
use std::io;
use std::path::Path;

use super::bitrot::{clear_dir, copy_dir};
use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::support::now_ms;
use crate::test_cluster::TestCluster;
use crate::workload;

/// Name prefixes of the files in a node's data directory that this fault can delete. Deleting all
/// of them would be the same as wiping the node.
const FILE_PREFIXES: [&str; 5] = ["log.append", "log.witness", "state", "identity", "feed"];

pub fn log(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    delete_files(cluster, rng, &["log."])
}

pub fn any(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let mut prefixes = FILE_PREFIXES;
    rng.shuffle(&mut prefixes);
    let count = rng.between(1, 2) as usize;
    delete_files(cluster, rng, &prefixes[..count])
}

fn delete_files(
    cluster: &mut TestCluster,
    rng: &mut Rng,
    prefixes: &[&str],
) -> Result<ActiveFault, FaultError> {
    let mut nodes = cluster.running();
    rng.shuffle(&mut nodes);
    let [victim, lagging, absent, ..] = nodes[..] else {
        return Err(FaultError::Failed(
            "fewer than three nodes are running".into(),
        ));
    };
    cluster.node(lagging).kill();
    let mut client = cluster.fault_client(rng);
    let task = workload::task(
        "witness",
        &client.shared.unique_id("l"),
        now_ms(),
        &cluster.sink.url("ok"),
    );
    let acknowledged = cluster.wait(|_| client.submit(&task).is_ok().then_some(()));
    acknowledged.ok_or(FaultError::Failed("the majority accepts no write".into()))?;
    cluster.node(victim).kill();
    cluster.node(absent).kill();

    let dir = cluster.node(victim).dir.clone();
    let copy = cluster.root.join("intact");
    let removed = copy_dir(&dir, &copy).and_then(|()| remove(&dir, prefixes));
    let removed = removed.map_err(|error| FaultError::Failed(error.to_string()))?;
    cluster.node(victim).start();
    cluster.node(lagging).start();
    let detail = json!({ "victim": victim, "removed": removed });
    let mut fault = ActiveFault::new(vec![victim, lagging, absent], detail, move |cluster| {
        let refuses = |cluster: &mut TestCluster| {
            let ready = cluster
                .get(victim, "/readyz")
                .is_some_and(|r| r.status == 200);
            (ready || !cluster.node(victim).is_started()).then_some(!ready)
        };
        let refused = cluster.wait_tolerating(&[victim], refuses);
        cluster.node(absent).start();
        let refused = refused.ok_or(format!("node {victim} neither serves nor exits"))?;
        if refused {
            let restored = clear_dir(&dir).and_then(|()| copy_dir(&copy, &dir));
            restored.map_err(|error| error.to_string())?;
            cluster.node(victim).start();
        }
        fs::remove_dir_all(&copy).map_err(|error| error.to_string())?;
        Ok(json!({ "refused_to_run": refused }))
    });
    fault.may_exit = vec![victim];
    Ok(fault)
}

/// Deletes the files and directories in `dir` whose names start with one of `prefixes`, and returns
/// their names.
fn remove(dir: &Path, prefixes: &[&str]) -> io::Result<Vec<String>> {
    let mut removed = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?
            } else {
                fs::remove_file(entry.path())?
            }
            removed.push(name);
        }
    }
    if removed.is_empty() {
        Err(io::Error::other(format!("no file matches {prefixes:?}")))
    } else {
        Ok(removed)
    }
}
