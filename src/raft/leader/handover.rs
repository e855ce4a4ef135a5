//! The lead is handed over: to a voter that is to have it, or to the fittest.
//!
//! openraft knows no way back once that has begun: until the term is over the leader proposes nothing
//! and sends no heartbeats. So whatever can be waited for is waited for before: what falls due
//! meanwhile is with its owners, no entry is under way, and the other one has the whole log. Should
//! it not take the lead even so, the rest are asked in turn, and if none of them does, they elect
//! one when they have heard no leader for long enough.

use openraft::RaftMetrics;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::triggers::REACH;
use crate::model::{NodeId, Trigger};
use crate::raft::base::here::Here;
use crate::raft::base::own::Own;
use crate::raft::consensus::replica::{Replica, acknowledged};
use crate::raft::consensus::types::Types;
use crate::raft::disk::Disk;
use crate::raft::entry::proposer::Proposer;
use crate::raft::entry::result::ProposalResult;
use crate::raft::entry::term::Term;
use crate::raft::entry::waiting::Class;
use crate::raft::nodes::Nodes;

/// What comes may have to wait for so long until the other one has the whole log. That takes two
/// syncs, but on a busy machine these take their time.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A follower that lags is given so many chances; between them work goes on.
const CHANCES: u32 = 5;

/// See the module.
pub(crate) struct Handover {
    pub(super) here: Arc<Here>,
    own: Arc<Own>,
    pub(super) replica: Arc<Replica>,
    pub(super) proposer: Arc<Proposer>,
    nodes: Arc<Nodes>,
    disk: Arc<Disk>,
}

impl Handover {
    pub(crate) fn new(
        own: Arc<Own>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        nodes: Arc<Nodes>,
        disk: Arc<Disk>,
    ) -> Handover {
        Handover {
            here: replica.here.clone(),
            own,
            replica,
            proposer,
            nodes,
            disk,
        }
    }

    /// The reachable voters that could lead, best first: healthy before standby, then by free disk space
    /// and by applied index.
    fn successors(&self) -> Vec<NodeId> {
        let (me, nodes) = (self.here.node, &self.nodes);
        let others = self.replica.voters().into_iter().filter(|id| *id != me);
        let fit = others.filter(|id| nodes.is_heard(*id)).filter_map(|id| {
            let (facts, _) = nodes.registry.facts(id)?;
            let healthy = !nodes.resigns(id);
            (healthy || self.is_fitter_standby(id)).then_some((
                healthy,
                !facts.low,
                facts.applied,
                id,
            ))
        });
        let mut fit: Vec<(bool, bool, u64, NodeId)> = fit.collect();
        fit.sort_unstable_by(|one, other| other.cmp(one));
        fit.into_iter().map(|(.., id)| id).collect()
    }

    /// Whether a node is on standby and strictly better off than this one. Equal nodes would pass
    /// leadership back and forth.
    fn is_fitter_standby(&self, id: NodeId) -> bool {
        let own = &self.own;
        let peer = self.nodes.profile(id).filter(|peer| peer.standby);
        (own.resigns() || own.is_clock_off())
            && peer.is_some_and(|peer| peer.stall.is_none() || !own.is_standby())
    }

    /// The best of [`Handover::successors`].
    pub(crate) fn successor(&self) -> Option<NodeId> {
        self.successors().first().copied()
    }

    /// The voter that submits would be taken with, where they are refused only because of this node's
    /// disk.
    fn roomier(&self) -> Option<NodeId> {
        let helps = self.own.is_low() && self.disk.has_majority();
        let low = self.nodes.registry.low();
        let to = self.successor().filter(|_| helps);
        to.filter(|id| !low.contains(id))
    }

    /// Gives the lead away when the disk of this node alone keeps the cluster from taking submits.
    /// Whoever leads with a full disk again, after an election, does the same.
    pub(super) async fn make_room(&self) {
        let Some(to) = self.roomier() else { return };
        tracing::warn!(to, "this disk is nearly full: another node is to lead");
        if let Err(why) = self.hand_over_to(to).await {
            tracing::warn!(to, "{why}");
        }
    }

    /// Gives the lead to the fittest voter, because this node must not keep it; says whether there is
    /// one.
    pub(crate) async fn hand_over(&self) -> bool {
        let term = Term::present(&self.replica, &self.proposer);
        let (Some(term), Some(to)) = (term, self.successor()) else {
            self.proposer.open(0);
            #[allow(clippy::disallowed_methods)] // Until somebody can be heard.
            tokio::time::sleep(self.here.timing.heartbeat()).await;
            return false;
        };
        tracing::warn!(to, "handing over the lead");
        let ready = self.readied(to).await;
        self.offer(&term, to, ready).await;
        true
    }

    /// The same for a leader that would try again at once; returns when somebody else should lead.
    pub(super) async fn abdicate(&self, term: &Term) {
        if self.hand_over().await {
            // Asked again too soon, the others would go on refusing each other their votes.
            let (_, longest) = self.here.timing.election();
            let elected = self.here.timing.lost_after() + longest * 2;
            // If nobody leads by then, the caller finds that out.
            let _ = timeout(elected, term.over()).await;
        }
    }

    /// Gives the lead to a voter that is to have it; says whether it took it. If not, another one has
    /// it, or will.
    ///
    /// # Errors
    /// The other one lags behind the log, and this node leads on.
    pub(crate) async fn hand_over_to(&self, to: NodeId) -> Result<bool, String> {
        let Some(term) = Term::present(&self.replica, &self.proposer) else {
            return Ok(true);
        };
        for _ in 0..CHANCES {
            if let Some(ready) = self.readied(to).await {
                tracing::info!(to, "moving the lead");
                return Ok(self.offer(&term, to, Some(ready)).await);
            }
            if !term.lasts() {
                return Ok(false);
            }
        }
        Err(format!(
            "node {to} lags behind the log; node {} leads on; try again later",
            self.here.node
        ))
    }

    /// Waits for all that can be waited for before the lead is offered: for a moment, in which what
    /// comes has to wait. As long as the permit is kept, no entry begins.
    async fn readied(&self, to: NodeId) -> Option<OwnedSemaphorePermit> {
        // In vain only when the log takes nothing, and then the rest is in vain, too.
        let _ = timeout(PAUSE_MAX, self.trigger_ahead()).await;
        let ready = async {
            let quiet = self.proposer.quiet().await?;
            self.has_all(to).await.then_some(quiet)
        };
        timeout(PAUSE_MAX, ready).await.ok().flatten()
    }

    /// Triggers what falls due within the reach of a trigger, so that it is with its owners while
    /// nobody leads.
    async fn trigger_ahead(&self) {
        let clock = &self.here.clock;
        let until = clock.wall().plus(REACH);
        let due = || {
            let (now, state) = (clock.wall(), &self.replica.state);
            self.here
                .must(state.write(|state| state.has_due(until, now)))
        };
        while self.proposer.is_open() && due() {
            let max = self.replica.folded.gathered.piece() as u32;
            let event = Trigger { until, max };
            let asked = self.proposer.propose(Class::Trigger, vec![event.into()]);
            if !matches!(asked.await.first(), Some(ProposalResult::Decided { .. })) {
                return;
            }
        }
    }

    /// Returns when a follower has everything that this node has in its log; `false`: Raft has ended.
    async fn has_all(&self, to: NodeId) -> bool {
        let Some(raft) = self.replica.raft() else {
            return false;
        };
        let has =
            |metrics: &RaftMetrics<Types>| acknowledged(metrics, to) >= metrics.last_log_index;
        let told = raft.wait(None).metrics(has, "a follower has it all").await;
        told.is_ok()
    }

    /// Offers the lead to one voter, and to the others in turn while it is not taken; says whether the
    /// first one took it.
    ///
    /// Each is asked once: a voter that is asked refuses ordinary votes for a while, and these are what
    /// is left when nobody takes it.
    async fn offer(&self, term: &Term, to: NodeId, quiet: Option<OwnedSemaphorePermit>) -> bool {
        let others = self.successors().into_iter().filter(|id| *id != to);
        let asked: Vec<NodeId> = [to].into_iter().chain(others).collect();
        // What waits is refused from here on, and goes to whoever leads next.
        self.proposer.open(0);
        drop(quiet);
        // An election without opponents takes two syncs and two calls: far less than this. One that is
        // asked meanwhile would be an opponent.
        let patience = self.here.timing.heartbeat() * 6;
        for id in asked {
            if let Some(raft) = self.replica.raft() {
                // An error means that Raft is stopping, and then nobody leads here anyway.
                let _ = raft.trigger().transfer_leader(id).await;
            }
            if timeout(patience, term.over()).await.is_ok() {
                return id == to;
            }
            tracing::warn!(to = id, "did not take the lead in time");
        }
        false
    }
}
