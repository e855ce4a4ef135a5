//! Transfers leadership to a given voter or to the healthiest one.
//!
//! A transfer cannot be undone: once it starts, the leader neither proposes nor sends heartbeats for
//! the rest of the term. So all waiting happens beforehand: tasks due soon are triggered, no entry is
//! in flight, and the target has the whole log. If the target still does not take over, the other
//! voters are asked in turn. If none does, an ordinary election follows, in which this node may stand.

use futures::FutureExt;
use openraft::RaftMetrics;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout;

use super::scheduler_hooks::SchedulerHooks;
use crate::bugs::{self, Bug};
use crate::model::NodeId;
use crate::raft::common::context::NodeContext;
use crate::raft::common::local_status::LocalStatus;
use crate::raft::consensus::replica::{Replica, acknowledged};
use crate::raft::consensus::types::Types;
use crate::raft::disk::DiskManager;
use crate::raft::peers::Peers;
use crate::raft::proposal::leader_term::LeaderTerm;
use crate::raft::proposal::proposer::Proposer;
use crate::raft::proposal::queue::ProposalClass;
use crate::raft::proposal::result::ProposalResult;

/// How long the leader may pause proposals while its chosen successor catches up with the log. That
/// takes two fsyncs, which can be slow on a busy machine.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// How many times a leadership transfer waits for a lagging successor to catch up. Proposals resume
/// between tries.
const MAX_TRIES: u32 = 5;
/// How long a leader that has stepped down waits for another node to be elected.
const SUCCESSION_TIMEOUT: Duration = Duration::from_secs(8);

/// Chooses a successor and transfers leadership to it.
pub(crate) struct LeadershipTransfer {
    pub(super) ctx: Arc<NodeContext>,
    local: Arc<LocalStatus>,
    pub(super) replica: Arc<Replica>,
    pub(super) proposer: Arc<Proposer>,
    peers: Arc<Peers>,
    disk: Arc<DiskManager>,
    /// The term that this node is giving up, or 0.
    abandoned_term: watch::Sender<u64>,
    pub(super) scheduler: Arc<dyn SchedulerHooks>,
}

/// A transfer did not start, because the successor does not have the whole log.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {successor} lags behind the log, so node {leader} remains the leader; try again later"
)]
pub(crate) struct SuccessorLagging {
    successor: NodeId,
    leader: NodeId,
}

impl LeadershipTransfer {
    pub(crate) fn new(
        local: Arc<LocalStatus>,
        replica: Arc<Replica>,
        proposer: Arc<Proposer>,
        peers: Arc<Peers>,
        disk: Arc<DiskManager>,
        scheduler: Arc<dyn SchedulerHooks>,
    ) -> LeadershipTransfer {
        LeadershipTransfer {
            ctx: replica.ctx.clone(),
            local,
            replica,
            proposer,
            peers,
            disk,
            abandoned_term: watch::Sender::new(0),
            scheduler,
        }
    }

    /// Returns the reachable voters that could lead, best first: healthy nodes before those with a
    /// full disk or a recent stall, then by free disk space and by applied index.
    fn successors(&self) -> Vec<NodeId> {
        let me = self.ctx.node;
        let peers = &self.peers;
        let others = self.replica.voters().into_iter().filter(|id| *id != me);
        let candidates = others
            .filter(|id| peers.is_reachable(*id))
            .filter_map(|id| {
                let (report, _) = peers.registry.report(id)?;
                let healthy = !peers.declines_shards(id);
                (healthy || self.is_healthier_standby(id)).then_some((
                    healthy,
                    !report.disk_low,
                    report.applied,
                    id,
                ))
            });
        let mut candidates: Vec<(bool, bool, u64, NodeId)> = candidates.collect();
        candidates.sort_unstable_by(|one, other| other.cmp(one));
        candidates.into_iter().map(|(.., id)| id).collect()
    }

    /// Returns whether a node is on standby (it has a full disk or a recent stall) but strictly
    /// healthier than this one. Equally healthy nodes would pass leadership back and forth.
    fn is_healthier_standby(&self, id: NodeId) -> bool {
        let local = &self.local;
        let peer = self.peers.profile(id).filter(|peer| peer.standby);
        (local.declines_shards() || local.is_clock_skewed())
            && peer.is_some_and(|peer| peer.stall.is_none() || !local.is_standby())
    }

    /// Returns the best of [`LeadershipTransfer::successors`].
    pub(crate) fn successor(&self) -> Option<NodeId> {
        self.successors().first().copied()
    }

    /// Returns a voter with free disk space to take over leadership, if submits are being rejected
    /// only because this leader's own disk is low on space.
    fn successor_with_space(&self) -> Option<NodeId> {
        let helps = self.local.is_disk_low() && self.disk.majority_has_space();
        let low = self.peers.registry.low_disk_nodes();
        let to = self.successor().filter(|_| helps);
        to.filter(|id| !low.contains(id))
    }

    /// Transfers leadership if submits are being rejected only because this leader's disk is nearly
    /// full. This repeats if the node is re-elected while its disk is still full.
    pub(super) async fn transfer_if_disk_low(&self) {
        let Some(to) = self.successor_with_space() else {
            return;
        };
        tracing::warn!(to, "the disk is nearly full: transferring leadership");
        if let Err(error) = self.transfer_to(to).await {
            tracing::warn!(to, "{error}");
        }
    }

    /// Gives up leadership in favour of the healthiest voter, even one that lags. Returns whether
    /// there was a successor.
    pub(crate) async fn step_down(&self) -> bool {
        let term = LeaderTerm::current(&self.replica, &self.proposer);
        let (Some(term), Some(to)) = (term, self.successor()) else {
            self.proposer.open(0);
            return false;
        };
        tracing::warn!(to, "stepping down and transferring leadership");
        let ready = self.prepare(to).await;
        self.offer(&term, to, ready).await;
        true
    }

    /// Ends an unfit leader's term: by a transfer if a successor has the whole log, and otherwise by
    /// falling silent, which needs neither the disk nor the network. Resumes leading if no other node
    /// is elected in time.
    pub(super) async fn abandon_term(&self, term: &LeaderTerm) {
        let can_be_replaced = self.peers.can_be_replaced();
        let successor = self.successor();
        let permit = match successor {
            Some(to) => self.prepare(to).await,
            None if can_be_replaced => None,
            None => return,
        };
        self.proposer.open(0);
        self.abandoned_term.send_replace(term.number);
        // A transfer that fails delays the election, because the voters withhold their votes.
        let has_log = |to: &NodeId| self.wait_until_replicated(*to).now_or_never() == Some(true);
        if let Some(to) = successor.filter(|to| !can_be_replaced || has_log(to)) {
            tracing::warn!(to, "stepping down and transferring leadership");
            self.offer(term, to, permit).await;
        } else if !bugs::on(Bug::ResignationSkipped) {
            drop(permit);
            self.replica
                .resigned_term
                .store(term.number, Ordering::SeqCst);
            tracing::warn!("stepping down, so that the other nodes elect a leader");
        }
        // Raft cannot end the term until the disk has saved the successor's vote, so this node may know
        // of the successor only from heartbeats.
        while timeout(SUCCESSION_TIMEOUT, term.ended()).await.is_err()
            && self.peers.remote_leader().is_some()
        {}
        self.replica.resigned_term.store(0, Ordering::SeqCst);
        self.abandoned_term.send_replace(0);
    }

    pub(super) fn has_abandoned_term(&self, term: &LeaderTerm) -> bool {
        *self.abandoned_term.borrow() == term.number
    }

    /// Waits until this node begins to give up `term`.
    pub(super) async fn term_abandoned(&self, term: &LeaderTerm) {
        // Cannot fail: `self` holds the sender.
        let _ = self
            .abandoned_term
            .subscribe()
            .wait_for(|number| *number == term.number)
            .await;
    }

    /// Transfers leadership to `to` and returns whether that voter took over. If not, another voter
    /// has taken over or will.
    ///
    /// # Errors
    /// The target lags behind the log; this node remains the leader.
    pub(crate) async fn transfer_to(&self, to: NodeId) -> Result<bool, SuccessorLagging> {
        let Some(term) = LeaderTerm::current(&self.replica, &self.proposer) else {
            return Ok(true);
        };
        for _ in 0..MAX_TRIES {
            if let Some(ready) = self.prepare(to).await {
                tracing::info!(to, "transferring leadership");
                return Ok(self.offer(&term, to, Some(ready)).await);
            }
            if !term.is_current() {
                return Ok(false);
            }
        }
        Err(SuccessorLagging {
            successor: to,
            leader: self.ctx.node,
        })
    }

    /// Prepares to transfer leadership to `to`: triggers the tasks due soon, pauses proposals and
    /// waits briefly until `to` has the whole log. No log entry is appended while the returned
    /// permit is held.
    async fn prepare(&self, to: NodeId) -> Option<OwnedSemaphorePermit> {
        // Ignore a timeout: it happens only if the log is stuck, and then the next step fails too.
        let _ = timeout(MAX_PAUSE, self.trigger_ahead()).await;
        let ready = async {
            let permit = self.proposer.quiesce().await?;
            self.wait_until_replicated(to).await.then_some(permit)
        };
        timeout(MAX_PAUSE + self.slow_write_time(to) * 3, ready)
            .await
            .ok()
            .flatten()
    }

    /// Returns how long a log write takes on `node`, or zero if its disk is not noticeably slow.
    fn slow_write_time(&self, node: NodeId) -> Duration {
        self.peers
            .health_of(node)
            .unwrap_or_default()
            .pace
            .write_time
    }

    /// Triggers the tasks that are about to fall due, so that their owners can still run them while
    /// there is no leader.
    async fn trigger_ahead(&self) {
        while self.proposer.is_open()
            && let Some(event) = self.scheduler.plan_trigger()
        {
            let proposal = self.proposer.propose(ProposalClass::Trigger, [event]);
            if !matches!(
                proposal.await.first(),
                Some(ProposalResult::Committed { .. })
            ) {
                return;
            }
        }
    }

    /// Waits until follower `to` has acknowledged the whole log. Returns `false` if Raft has
    /// stopped.
    async fn wait_until_replicated(&self, to: NodeId) -> bool {
        let Some(raft) = self.replica.raft() else {
            return false;
        };
        let is_replicated =
            |metrics: &RaftMetrics<Types>| acknowledged(metrics, to) >= metrics.last_log_index;
        let result = raft
            .wait(None)
            .metrics(is_replicated, "a follower has it all")
            .await;
        result.is_ok()
    }

    /// Offers leadership to `to`, then to the other voters in turn until one takes over. Returns
    /// whether `to` did.
    ///
    /// Each voter is asked only once. A transfer request makes the voter withhold its ordinary
    /// votes for a while, which delays the election that is the last resort.
    async fn offer(
        &self,
        term: &LeaderTerm,
        to: NodeId,
        permit: Option<OwnedSemaphorePermit>,
    ) -> bool {
        let others = self.successors().into_iter().filter(|id| *id != to);
        let targets: Vec<NodeId> = [to].into_iter().chain(others).collect();
        // Term 0 closes the proposer. Queued proposals are rejected, and their senders retry with
        // the next leader.
        self.proposer.open(0);
        drop(permit);
        // How long each voter gets to take over before the next one is asked. An uncontested
        // election needs far less: two fsyncs and two RPCs. Asking the next voter too soon would
        // create a rival candidate.
        let offer_timeout = self.ctx.timing.waits().heartbeat() * 6 + self.slow_write_time(to) * 5;
        for id in targets {
            if let Some(raft) = self.replica.raft() {
                // An error means that Raft is stopping, which ends the term anyway.
                let _ = raft.trigger().transfer_leader(id).await;
            }
            if timeout(offer_timeout, term.ended()).await.is_ok() {
                return id == to;
            }
            // Raft cannot end the term until this node's disk has saved the successor's vote.
            if let Some(leader) = self.peers.remote_leader() {
                return leader == to;
            }
            tracing::warn!(to = id, "the voter did not take over leadership in time");
        }
        false
    }
}
