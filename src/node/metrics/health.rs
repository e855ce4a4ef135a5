//! Prometheus metrics that show whether tasks can run, also when none does.

use crate::api::metrics::{Metric, counter, gauge, gauges};
use crate::executor::Executor;
use crate::model::Time;
use crate::raft::{Cluster, Unready};

/// Returns the readiness of a node, which may not have joined its cluster yet.
pub(crate) fn readiness_metrics(cluster: Option<&Cluster>) -> [Metric; 2] {
    let readiness = cluster.map_or(Err(Unready::Starting), Cluster::readiness);
    let reason = readiness.err().map(|reason| reason.label());
    [
        (
            "horolog_ready",
            "1 while /readyz succeeds",
            gauge(u64::from(reason.is_none())),
        ),
        (
            "horolog_unready",
            "1 for the reason why /readyz fails",
            gauges(reason.map(|reason| ([("reason", reason)], 1_u64))),
        ),
    ]
}

/// Returns the metrics for work that is not being done.
pub(crate) fn progress_metrics(cluster: &Cluster, executor: &Executor, now: Time) -> Vec<Metric> {
    // On a node that is not ready, the state may be stale, and show tasks that have long run.
    let is_current =
        cluster.readiness().is_ok() || cluster.leader().is_none_or(|id| id == cluster.node());
    // Ignore a store error here; the operations that need the store report it.
    let untriggered = cluster.state().read(|state| state.oldest_untriggered(now));
    let waiting = [untriggered.ok().flatten(), executor.oldest_runnable()];
    let oldest = waiting.into_iter().flatten().min().filter(|_| is_current);
    let is_leader = cluster.leader() == Some(cluster.node());
    let impaired = cluster.impairments().filter(|_| is_leader);
    let impaired = impaired.filter_map(|(node, impairment)| {
        let reason = impairment.label()?.to_owned();
        Some(([("node", node.to_string()), ("reason", reason)], 1_u64))
    });
    vec![
        (
            "horolog_deliveries_rerouted",
            "Attempts that another node sent because this node could not",
            counter(executor.rerouted_count()),
        ),
        (
            "horolog_oldest_runnable_task_age_seconds",
            "How long the oldest task has been due that waits for the leader or for this node",
            gauge(oldest.map_or(0.0, |at| now.since(at).std().as_secs_f64())),
        ),
        (
            "horolog_node_impaired",
            "On the leader, 1 for each member that takes no work because of a fault",
            gauges(impaired),
        ),
    ]
}
