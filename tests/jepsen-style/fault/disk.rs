//! Disk faults: full, stalled, failing, and power loss. `loop_device_disk.rs` provides the disks.

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use serde_json::json;
use std::fs::File;
use std::path::Path;

use super::{ActiveFault, FaultError};
use crate::loop_device_disk::LoopDisk;
use crate::rng::Rng;
use crate::test_cluster::TestCluster;

/// Largest allocation when filling a disk, in bytes.
const MAX_FILL_CHUNK: u64 = 64 << 20;
const MIN_FILL_CHUNK: u64 = 1 << 10;
pub(super) const FILLER: &str = "filler";

/// Returns a node's disk, or the reason why the run has no disks.
fn node_disk(cluster: &mut TestCluster, node: u64) -> Result<&mut LoopDisk, FaultError> {
    let error = cluster.disk_error.clone();
    cluster.disks.get_mut(&node).ok_or(error)
}

/// Returns the disk of a node that is known to have one.
fn existing_disk(cluster: &mut TestCluster, node: u64) -> Result<&mut LoopDisk, String> {
    cluster
        .disks
        .get_mut(&node)
        .ok_or("the node has no disk".into())
}

/// Grows a file until its disk is full, and returns its size.
pub(super) fn fill(path: &Path) -> std::io::Result<u64> {
    let file = File::options().create(true).append(true).open(path)?;
    let mut size = file.metadata()?.len();
    let mut chunk = MAX_FILL_CHUNK;
    // Allocate large chunks first, then smaller ones until nothing fits.
    while chunk >= MIN_FILL_CHUNK {
        match fallocate(&file, FallocateFlags::empty(), size, chunk) {
            Ok(()) => size += chunk,
            Err(Errno::NOSPC) => chunk /= 2,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(size)
}

pub fn full(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let filler = node_disk(cluster, victim)?.path().join(FILLER);
    let filled = fill(&filler).map_err(|e| FaultError::Failed(e.to_string()))?;
    let detail = json!({ "leader": cluster.leader(), "filled": filled });
    let mut fault = ActiveFault::new(vec![victim], detail, move |cluster| {
        // Sync the deletion, so that a later power cut does not bring the file back.
        let removed = std::fs::remove_file(&filler).and_then(|()| {
            let dir = filler
                .parent()
                .expect("the filler file has a parent directory");
            File::open(dir)?.sync_all()
        });
        removed.map_err(|e| e.to_string())?;
        let exited = !cluster.node(victim).is_started();
        if exited {
            cluster.node(victim).start();
        }
        Ok(json!({ "ended_by_itself": exited }))
    });
    fault.may_exit = vec![victim];
    Ok(fault)
}

/// Blocks all writes and syncs without losing data.
pub fn stalled(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let detail = json!({ "leader": cluster.leader() });
    node_disk(cluster, victim)?
        .set_frozen(true)
        .map_err(FaultError::Failed)?;
    Ok(ActiveFault::new(vec![victim], detail, move |cluster| {
        existing_disk(cluster, victim)?.set_frozen(false)?;
        Ok(json!("unfrozen"))
    }))
}

/// Fails every write and sync, and discards unsynced data. The node cannot recover from that: it
/// must exit, and must acknowledge nothing in the meantime.
pub fn errors(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    let detail = json!({ "leader": cluster.leader() });
    node_disk(cluster, victim)?
        .cut_power()
        .map_err(FaultError::Failed)?;
    let mut fault = ActiveFault::new(vec![victim], detail, move |cluster| {
        let exited = !cluster.node(victim).is_started();
        if !exited {
            cluster.node(victim).kill();
        }
        remount_and_start(cluster, victim)?;
        Ok(json!({ "ended_by_itself": exited }))
    });
    fault.may_exit = vec![victim];
    Ok(fault)
}

pub fn power_one(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let victim = cluster.choose_target(rng);
    cut_power(cluster, vec![victim])
}

pub fn power_all(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    let nodes = cluster.running();
    cut_power(cluster, nodes)
}

/// Kills `nodes` and discards their unsynced writes.
fn cut_power(cluster: &mut TestCluster, nodes: Vec<u64>) -> Result<ActiveFault, FaultError> {
    let detail = json!({ "leader": cluster.leader() });
    for id in &nodes {
        node_disk(cluster, *id)?;
    }
    for id in &nodes {
        cluster.node(*id).kill();
        node_disk(cluster, *id)?
            .cut_power()
            .map_err(FaultError::Failed)?;
    }
    let to_restart = nodes.clone();
    Ok(ActiveFault::new(nodes, detail, move |cluster| {
        for id in to_restart {
            remount_and_start(cluster, id)?;
        }
        Ok(json!("power restored"))
    }))
}

/// Remounts the node's disk and restarts the node.
fn remount_and_start(cluster: &mut TestCluster, node: u64) -> Result<(), String> {
    let disk = existing_disk(cluster, node)?;
    disk.unmount();
    disk.mount()?;
    cluster.node(node).start();
    Ok(())
}
