//! Why a node takes no work. The cluster status, `explain`, the console and the metrics all report
//! this one reason.

use bincode::{Decode, Encode};
use std::fmt;

use super::Peers;
use super::link::LinkState;
use crate::model::NodeId;
use crate::raft::common::stall::Stall;

/// Why a node should neither lead nor own shards. Completes the sentence "node 2 …".
// The order of the variants is their encoding in health reports.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Impairment {
    /// A [`Stall`] as text, so that a later release can add kinds.
    Stalled {
        label: String,
        reason: String,
    },
    ClockSkew {
        ms: i64,
    },
    Stopping,
    Drained,
    Recovering,
    Unreachable,
    BrokenLink {
        to: NodeId,
    },
}

impl Impairment {
    /// Returns the value of the `reason` label in metrics, or `None` if an operator has asked for
    /// this state.
    pub(crate) fn label(&self) -> Option<&str> {
        Some(match self {
            Impairment::Stalled { label, .. } => label,
            Impairment::ClockSkew { .. } => "clock_skew",
            Impairment::Stopping | Impairment::Drained => return None,
            Impairment::Recovering => "recovering",
            Impairment::Unreachable => "unreachable",
            Impairment::BrokenLink { .. } => "network",
        })
    }
}

impl From<Stall> for Impairment {
    fn from(stall: Stall) -> Impairment {
        Impairment::Stalled {
            label: stall.label().into(),
            reason: stall.to_string(),
        }
    }
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Impairment::Stalled { reason, .. } => write!(f, "is stalled: {reason}"),
            Impairment::ClockSkew { ms } => {
                write!(f, "has a clock that is {ms} ms off the other nodes")
            }
            Impairment::Stopping => f.write_str("is shutting down"),
            Impairment::Drained => f.write_str("is drained"),
            Impairment::Recovering => {
                f.write_str("was stalled, and gets shards again once it has stayed healthy")
            }
            Impairment::Unreachable => f.write_str("does not respond"),
            Impairment::BrokenLink { to } => write!(
                f,
                "cannot exchange full-size packets with node {to} in both directions; check \
                 firewalls and the MTU"
            ),
        }
    }
}

impl Peers {
    pub(super) fn own_impairment(&self) -> Option<Impairment> {
        let local = &self.local;
        if let Some(stall) = local.stall() {
            Some(stall.into())
        } else if local.is_clock_skewed() {
            Some(Impairment::ClockSkew {
                ms: self.skew_us() / 1_000,
            })
        } else if local.is_stopping() {
            Some(Impairment::Stopping)
        } else if local.is_draining() {
            Some(Impairment::Drained)
        } else {
            local.is_on_probation().then_some(Impairment::Recovering)
        }
    }

    /// Returns what a node says about itself, or that it says nothing.
    pub(super) fn reported_impairment(&self, id: NodeId) -> Option<Impairment> {
        match self.health_of(id) {
            Some(report) => report.impairment,
            None if self.is_reachable(id) => Some(Stall::from(self.profile(id)?.stall?).into()),
            None => Some(Impairment::Unreachable),
        }
    }

    /// Returns whether the link to a peer is broken, and this node's other links show that the
    /// fault is not its own.
    pub(crate) fn blames_link_on(&self, id: NodeId) -> bool {
        self.is_link_broken(id) && !self.is_cut_off()
    }

    /// Returns why a node takes no work, as far as this node knows.
    pub(crate) fn impairment_of(&self, id: NodeId) -> Option<Impairment> {
        let to = self.ctx.node;
        let link = || {
            self.blames_link_on(id)
                .then_some(Impairment::BrokenLink { to })
        };
        self.reported_impairment(id)
            .or_else(link)
            .or_else(|| self.broken_link_to_leader(id))
    }

    /// A node that this one hears still gets no work if the leader cannot reach it.
    fn broken_link_to_leader(&self, id: NodeId) -> Option<Impairment> {
        let to = self
            .replica
            .leader()
            .filter(|leader| *leader != self.ctx.node)?;
        let report = self
            .health_of(to)
            .filter(|report| report.impairment.is_none())?;
        // A node of an earlier release sends no reports, so its links always look down.
        let is_down =
            report.links.get(&id) == Some(&LinkState::Down) && self.health_of(id).is_some();
        is_down.then_some(Impairment::BrokenLink { to })
    }
}
