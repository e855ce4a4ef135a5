//! The faults that the failover benchmark injects into the leader.

use clap::ValueEnum;

/// The fault injected into the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LeaderFault {
    /// Kill the leader's process, then restart it.
    Kill,
    /// Pause the leader's process for 5 s.
    Pause,
    /// Transfer leadership to another node.
    Move,
}

impl LeaderFault {
    pub(super) fn name(self) -> &'static str {
        match self {
            LeaderFault::Kill => "leader killed",
            LeaderFault::Pause => "leader paused",
            LeaderFault::Move => "leader changed",
        }
    }
}
