//! Whether this node can serve requests, and why not.

use openraft::async_runtime::WatchReceiver;

use super::cluster::Cluster;
use super::common::stall::Stall;
use super::peers::leader_tracker::{CatchingUp, NoLiveLeader};
use crate::model::Level;

/// Why a node is not ready.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unready {
    #[error("the cluster is bootstrapping")]
    Starting,
    #[error("the cluster is bootstrapping: it has no feature level yet")]
    NoLevel,
    #[error("the cluster is bootstrapping: its shards have no owner yet")]
    NoOwners,
    #[error("Raft has stopped")]
    Stopped,
    #[error(transparent)]
    NoLeader(#[from] NoLiveLeader),
    #[error(transparent)]
    CatchingUp(#[from] CatchingUp),
    #[error("this node is stalled: {0}")]
    Stalled(Stall),
}

impl Unready {
    /// Returns the value of the `reason` label in metrics.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Unready::Starting | Unready::NoLevel | Unready::NoOwners => "starting",
            Unready::Stopped => "stopped",
            Unready::NoLeader(NoLiveLeader::ClockSkew) => "clock_skew",
            Unready::NoLeader(_) => "no_leader",
            Unready::CatchingUp(_) => "catching_up",
            Unready::Stalled(stall) => stall.label(),
        }
    }
}

impl Cluster {
    /// Checks readiness: a leader is reachable, and this node has caught up and is not stalled. The
    /// error is the reason.
    pub fn ready(&self) -> Result<(), String> {
        self.readiness().map_err(|reason| reason.to_string())
    }

    /// Like [`Cluster::ready`], with a typed reason. Does not take the state lock, which may hang.
    pub(crate) fn readiness(&self) -> Result<(), Unready> {
        let replica = &self.0.replica;
        let raft = replica.raft().ok_or(Unready::Starting)?;
        let (running, applied) = {
            // Release the borrow before the calls below, which borrow the metrics again: a writer
            // queued between the two reads would deadlock.
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let applied = metrics.last_applied.map_or(0, |id| id.index());
            (metrics.running_state.is_ok(), applied)
        };
        // Check the stop signal too, because after a panic the Raft core's last metrics still
        // report it as running.
        if !running || replica.ctx.stop.is_cancelled() {
            return Err(Unready::Stopped);
        }
        let stall = self.0.local.stall();
        // A missing leader or an unfinished catch-up explains why entries are not applied.
        if matches!(stall, None | Some(Stall::Apply | Stall::Lagging)) {
            self.0.peers.live_leader()?;
            self.0.peers.check_caught_up(applied)?;
        }
        if let Some(stall) = stall {
            return Err(Unready::Stalled(stall));
        }
        if replica.apply_ctx.levels.current() == Level::default() {
            return Err(Unready::NoLevel);
        }
        // Node 0 stands for no owner.
        if replica.owns_shards(0) {
            return Err(Unready::NoOwners);
        }
        Ok(())
    }
}
