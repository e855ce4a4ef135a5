//! Load faults: overload, a flooding application, a node that lags until it needs a snapshot, and
//! no fault at all.

use serde_json::json;
use std::sync::atomic::Ordering;

use super::{ActiveFault, FaultError};
use crate::rng::Rng;
use crate::test_cluster::TestCluster;

/// Workload multiplier during an overload.
const OVERLOAD_FACTOR: u64 = 10;
/// Workload multiplier that makes the log grow fast enough to be purged beyond a stopped node's
/// position.
const LAGGING_FACTOR: u64 = 4;

/// Injects nothing, because fault-free runs find bugs too.
pub fn no_fault(_: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    Ok(ActiveFault::new(vec![], json!(null), |_| Ok(json!(null))))
}

pub fn tenfold(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    cluster.load.set_multiplier(OVERLOAD_FACTOR);
    Ok(ActiveFault::new(
        vec![],
        json!({ "times": OVERLOAD_FACTOR }),
        |cluster| {
            cluster.load.set_multiplier(1);
            Ok(json!(null))
        },
    ))
}

/// Makes one application flood the cluster. Submits beyond its rate limit are rejected.
pub fn greedy(cluster: &mut TestCluster, _: &mut Rng) -> Result<ActiveFault, FaultError> {
    let load = cluster.load.clone();
    let counts = move || {
        let accepted = &load.accepted;
        let rejected = &load.rejected;
        (
            accepted.load(Ordering::Relaxed),
            rejected.load(Ordering::Relaxed),
        )
    };
    let before = counts();
    cluster.load.set_greedy(true);
    Ok(ActiveFault::new(vec![], json!(null), move |cluster| {
        cluster.wait(|_| (counts().0 > before.0).then_some(()));
        cluster.load.set_greedy(false);
        let now = counts();
        let accepted = now.0 - before.0;
        let rejected = now.1 - before.1;
        match accepted {
            0 => Err("no task of the greedy application was accepted".into()),
            _ => Ok(json!({ "taken": accepted, "refused": rejected })),
        }
    }))
}

/// Stops a follower while the others write and purge their logs, so that it needs a snapshot.
pub fn lagging(cluster: &mut TestCluster, rng: &mut Rng) -> Result<ActiveFault, FaultError> {
    let leader = cluster.leader();
    let mut nodes = cluster.running();
    nodes.retain(|id| Some(*id) != leader);
    Ok(fall_behind(cluster, *rng.pick(&nodes)))
}

/// Stops `victim`, and raises the load until the fault ends.
pub fn fall_behind(cluster: &mut TestCluster, victim: u64) -> ActiveFault {
    let detail = json!({ "leader": cluster.leader() });
    cluster.node(victim).kill();
    cluster.load.set_multiplier(LAGGING_FACTOR);
    ActiveFault::new(vec![victim], detail, move |cluster| {
        cluster.load.set_multiplier(1);
        cluster.node(victim).start();
        Ok(json!("restarted"))
    })
}
