//! The leader's main loop: prepares each term, then runs the leader's tasks concurrently until the
//! term ends.

use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use tokio::sync::Notify;

use super::Leader;
use crate::raft::common::control_loop::{BEAT_INTERVAL, ControlLoop, LoopMonitor};
use crate::raft::peers::clock_skew::SKEW_MAX_US;
use crate::raft::proposal::leader_term::{LeaderTerm, RETRY_DELAY};
use crate::raft::shards::assigner::ShardAssigner;

impl Leader {
    /// Runs the leader's tasks in every term that this node leads, until shutdown.
    pub(crate) async fn run(self: Arc<Self>) {
        let stop = &self.ctx.stop;
        let Some(raft) = self.replica.raft() else {
            return;
        };
        let mut metrics = raft.server_metrics();
        let monitor = self.ctx.loops.watch(ControlLoop::Leader);
        let terms = async {
            loop {
                monitor.beat().await;
                if let Some(term) = LeaderTerm::current(&self.replica, &self.proposer)
                    && !self.transfer.has_abandoned_term(&term)
                {
                    tokio::select! {
                        biased;
                        () = term.ended() => {}
                        () = self.transfer.term_abandoned(&term) => {}
                        () = self.lead(&term, &monitor) => {}
                    }
                    self.proposer.open(0);
                    self.peers.leases.clear();
                    continue;
                }
                if let Ok(Err(_)) = tokio::time::timeout(BEAT_INTERVAL, metrics.changed()).await {
                    // Raft has stopped, and the checkpoint loop reports why.
                    stop.cancelled().await;
                }
            }
        };
        stop.run_until_cancelled(terms).await;
        self.proposer.open(0);
    }

    /// Runs the leader's tasks until the term ends or the clock is skewed.
    async fn lead(&self, term: &LeaderTerm, monitor: &LoopMonitor) {
        let assigner = ShardAssigner::new(&self.shards, term);
        if !self.prepare_term(term, monitor).await {
            return;
        }
        self.proposer.open(term.number);
        self.peers.start_leases();
        tracing::info!(term = term.number, "this node is now the leader");
        self.init_feature_level(term).await;
        let settled = Notify::new();
        tokio::select! {
            () = self.run_assigner(assigner, term, &settled, monitor) => {}
            () = self.scheduler.lead(term, &settled) => {}
        }
    }

    /// Keeps reassigning shards and raising the cluster's feature level as needed, until the term
    /// ends. Notifies `settled` once, as soon as no shard is about to move, so that the leader can
    /// start triggering due tasks.
    async fn run_assigner(
        &self,
        mut assigner: ShardAssigner<'_>,
        term: &LeaderTerm,
        settled: &Notify,
        monitor: &LoopMonitor,
    ) {
        let mut notified = false;
        while term.is_current() {
            monitor.beat().await;
            assigner.run_once().await;
            self.raise_feature_level(term).await;
            if !notified && assigner.is_settled() {
                settled.notify_one();
                notified = true;
            }
            assigner.wait().await;
        }
    }

    /// Waits until the term's first entry is applied and this node's clock agrees with a majority.
    /// Returns `false` if the term ends first.
    async fn prepare_term(&self, term: &LeaderTerm, monitor: &LoopMonitor) -> bool {
        let Some(raft) = self.replica.raft() else {
            return false;
        };
        // The loop below reads the applied index from Raft's metrics, which lag slightly behind the
        // state machine. So it must also wake up when the metrics change.
        let mut changes = raft.metrics();
        while term.is_current() {
            monitor.beat().await;
            let applied = term.has_applied_entry();
            let fresh = self.ctx.timing.waits().heartbeat() * 8;
            // Compute the clock skew directly, because the clock-skew flag is updated only after a
            // full heartbeat round.
            let skew = self.peers.measure_skew_us(fresh);
            let clock_ok = skew.is_some_and(|skew| skew.abs() <= SKEW_MAX_US);
            if applied && clock_ok && !self.local.is_clock_skewed() {
                return true;
            }
            // Clock readings arrive with heartbeats and raise no notification, so poll as well.
            let _ = tokio::time::timeout(RETRY_DELAY, changes.changed()).await;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use crate::raft::Cadence;
    use crate::test_node::{TestNode, manual_only};

    /// Regression test: a node that was stopped just after its election never finished shutting
    /// down.
    #[tokio::test(flavor = "multi_thread")]
    async fn stopped_raft_is_not_leader() {
        let (watchdog, retention) = manual_only();
        let node = TestNode::start(watchdog, retention, Cadence::default()).await;
        let replica = node.cluster.0.replica.clone();
        assert!(replica.leader_term().is_some());
        replica.ctx.stop.cancel();
        replica.raft().unwrap().shutdown().await.unwrap();
        assert_eq!(replica.leader_term(), None);
        node.stop().await;
    }
}
