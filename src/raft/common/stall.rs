//! The ways in which a node can fail to make progress.

use super::control_loop::ControlLoop;

/// Why a node does not make the progress that it should.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stall {
    /// The disk is full. No write is stuck yet, but the next one may be.
    #[error("its disk is full")]
    DiskFull,
    #[error("it cannot write its log, because its disk is full or does not respond")]
    Append,
    #[error("it has not applied the committed log entries")]
    Apply,
    #[error("it applies the log too slowly, and is seconds behind the leader")]
    Lagging,
    #[error("it cannot commit log entries, although a majority of the nodes responds")]
    Commit,
    #[error("its disk is much slower than those of the other nodes")]
    SlowDisk,
    #[error(
        "it cannot exchange full-size packets with a majority of the nodes in both \
         directions and in time; check firewalls, the MTU and congestion"
    )]
    Network { is_log_stuck: bool },
    /// The connections that are open keep working, but the node cannot open one to a receiver, or
    /// to a peer that could deliver in its place.
    #[error("it is out of file descriptors; raise its limit on open files")]
    Descriptors { is_log_stuck: bool },
    #[error("{} makes no progress", .0.name())]
    Hung(ControlLoop),
}

impl Stall {
    /// Returns whether the log or the state machine is stuck, so that waiting for it is futile.
    pub(super) fn blocks(self) -> bool {
        matches!(
            self,
            Stall::Append
                | Stall::Apply
                | Stall::Network { is_log_stuck: true }
                | Stall::Descriptors { is_log_stuck: true }
        )
    }

    /// Returns the value of the `reason` label in metrics.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Stall::DiskFull => "disk_full",
            Stall::Append => "append",
            Stall::Apply => "apply",
            Stall::Lagging => "lagging",
            Stall::Commit => "commit",
            Stall::SlowDisk => "slow_disk",
            Stall::Network { .. } => "network",
            Stall::Descriptors { .. } => "descriptors",
            Stall::Hung(_) => "hung_loop",
        }
    }
}
