//! Who leads, as far as this node can tell: the one truth that readiness, the cluster's picture and
//! the metrics go by.
//!
//! Raft remembers who led last, and goes on naming it when it is dead, when this node was started
//! alone, or when it leads itself and nobody follows. So a leader counts here only for as long as it
//! is heard, and knows of a majority behind it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::Nodes;
use crate::model::NodeId;

/// A node whose state is older than this is catching up: what it is asked would have to wait, and a
/// read gives up sooner.
const BEHIND_MAX: Duration = Duration::from_secs(5);

/// See the module. All instants are of the steady clock.
#[derive(Default)]
pub(crate) struct Lead(Mutex<Heard>);

#[derive(Default)]
struct Heard {
    /// Another node that led, with a majority, and when that was so last.
    leader: Option<(NodeId, Duration)>,
    /// Why a peer does not want this node, since a leader was heard last.
    refused: Option<String>,
    /// What a leader had folded, and when it said so; the next one when this node has it, too.
    goal: Option<(u64, Duration)>,
    /// This node has had everything once since it was started.
    met: bool,
}

impl Lead {
    fn lock(&self) -> MutexGuard<'_, Heard> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A leader knew of a majority behind it at that instant.
    pub(super) fn heard(&self, leader: NodeId, at: Duration) {
        let mut heard = self.lock();
        heard.leader = Some((leader, at));
        heard.refused = None;
    }

    /// A peer does not speak to this node.
    pub(super) fn refused(&self, why: &str) {
        self.lock().refused = Some(why.into());
    }

    /// How far a leader had folded the log, and how far this node has.
    pub(super) fn compare(&self, theirs: u64, ours: u64, now: Duration) {
        let mut heard = self.lock();
        match heard.goal {
            Some((goal, _)) if ours < goal => {}
            Some(_) => {
                heard.met = true;
                heard.goal = Some((theirs, now));
            }
            None => heard.goal = Some((theirs, now)),
        }
    }

    /// Up to where this node has to fold before it can be asked.
    fn behind(&self, ours: u64, now: Duration) -> Option<u64> {
        let heard = self.lock();
        let (goal, since) = heard.goal?;
        let late = !heard.met || now.saturating_sub(since) > BEHIND_MAX;
        (ours < goal && late).then_some(goal)
    }
}

impl Nodes {
    /// Who leads.
    ///
    /// # Errors
    /// Why nothing can be decided at present, in words.
    pub(crate) fn led_by(&self) -> Result<NodeId, String> {
        self.replica.raft().ok_or("the cluster is being formed")?;
        let (now, timing) = (self.here.now(), self.here.timing);
        if self.replica.led().is_some() && self.replica.leader() == Some(self.here.node) {
            return match self.proposer.is_open() {
                false => Err("this node has just become the leader".into()),
                true if self.has_majority(now, timing.unready_after()) => Ok(self.here.node),
                true => Err("no leader: this node leads, but does not hear a majority".into()),
            };
        }
        let heard = self.lead.lock();
        let last = heard.leader;
        let fresh = |at: Duration| now.saturating_sub(at) < timing.unready_after();
        match last.filter(|(leader, at)| self.replica.leader() == Some(*leader) && fresh(*at)) {
            Some((leader, _)) => Ok(leader),
            None => Err(match &heard.refused {
                Some(why) => format!("no leader is heard: {why}"),
                None => "no leader is heard".into(),
            }),
        }
    }

    /// Another node that leads a majority according to recent heartbeats, whatever Raft knows here.
    pub(crate) fn remote_leader(&self) -> Option<NodeId> {
        let (now, timing) = (self.here.now(), self.here.timing);
        let (leader, at) = self.lead.lock().leader?;
        let fresh = now.saturating_sub(at) < timing.unready_after();
        let leads_here = leader == self.here.node || self.has_majority(now, timing.owner_lease());
        (fresh && !leads_here).then_some(leader)
    }

    /// Whether this node, as leader, knew of a majority so lately.
    pub(super) fn has_majority(&self, now: Duration, within: Duration) -> bool {
        let quorum = self.leases.quorum_age(now).is_some_and(|age| age < within);
        self.proposer.is_open() && (quorum || self.replica.voters() == [self.here.node])
    }

    /// Ok when this node has folded what the others have.
    ///
    /// # Errors
    /// How far it is.
    pub(crate) fn caught_up(&self, applied: u64) -> Result<(), String> {
        let opened_at = self.replica.opened_at();
        let behind = match () {
            () if applied < opened_at => Some(opened_at),
            () if self.replica.led().is_some() => None,
            () => self.lead.behind(applied, self.here.now()),
        };
        match behind {
            None => Ok(()),
            Some(goal) => Err(format!(
                "catching up, from the log or by a snapshot: at log index {applied} of {goal}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn a_node_is_behind_until_it_had_everything_once_and_when_it_falls_back() {
        let lead = Lead::default();
        assert_eq!(
            lead.behind(0, S),
            None,
            "nobody has said how far the log is"
        );
        lead.compare(100, 10, S);
        assert_eq!(lead.behind(10, S), Some(100), "at once, after a start");
        lead.compare(150, 99, S * 20);
        assert_eq!(lead.behind(99, S * 20), Some(100), "the first goal stays");
        lead.compare(200, 100, S * 21);
        assert_eq!(
            lead.behind(100, S * 21),
            None,
            "it had all of it, and is a moment behind"
        );
        lead.compare(900, 199, S * 26);
        assert_eq!(lead.behind(199, S * 26), None);
        assert_eq!(lead.behind(199, S * 27), Some(200), "for too long");
        assert_eq!(lead.behind(200, S * 27), None);
    }
}
