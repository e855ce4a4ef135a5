//! A lead, from its first entry to its end, and the duties that run beside each other in it.

use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

use super::{Leader, planner};
use crate::raft::base::tallies::{Duty, regularly};
use crate::raft::entry::term::{PAUSE, Term};
use crate::raft::nodes::clock::SKEW_MAX_US;
use crate::raft::shards::owners::Owners;

/// How often a leader looks whether another node has the room that it lacks: nodes tell each other with
/// their heartbeats.
const ROOM_EVERY: Duration = Duration::from_secs(2);
/// A stalled leader waits this long to learn whether its peers are stalled too.
const STEP_DOWN_DELAY: Duration = Duration::from_millis(500);

impl Leader {
    /// Leads whenever this node is the leader, until told to stop.
    pub(crate) async fn run(self: Arc<Self>) {
        let (Some(raft), stop) = (self.replica.raft(), &self.here.stop) else {
            return;
        };
        let mut metrics = raft.server_metrics();
        loop {
            if let Some(term) = Term::present(&self.replica, &self.proposer) {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    () = self.step_down_if_stalled(&term) => {}
                    () = self.lead(&term) => {}
                }
                self.proposer.open(0);
                self.nodes.leases.clear();
                if term.lasts() && !stop.is_cancelled() {
                    // It could not give the lead away yet; it paused before it gave up.
                    continue;
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                // If Raft has stopped, the checkpoint loop reports why.
                Ok(()) = metrics.changed() => {}
            }
        }
    }

    /// Transfers leadership once this node is stalled and another voter is better off.
    async fn step_down_if_stalled(&self, term: &Term) {
        loop {
            self.own.wait_for_stall(Option::is_some).await;
            #[allow(clippy::disallowed_methods)] // Peers report their own stalls with heartbeats.
            tokio::time::sleep(STEP_DOWN_DELAY).await;
            if self.own.stall().is_some() && self.handover.successor().is_some() {
                break;
            }
        }
        self.handover.abdicate(term).await;
        // Raft cannot end the term here before the disk has taken the successor's vote.
        tokio::select! {
            () = term.over() => {}
            () = self.own.wait_for_stall(Option::is_none) => {}
        }
    }

    /// One term of leading; returns when it is over.
    async fn lead(&self, term: &Term) {
        let owners = Owners::new(&self.shards, term);
        if !self.prepared(term).await {
            return;
        }
        self.proposer.open(term.number);
        self.nodes.begin_leases();
        tracing::info!(term = term.number, "this node leads");
        self.begin_level(term).await;
        let retire = self.retiring.retention.period.std();
        let watch = self.watchdog.watch.period.std();
        let settled = Notify::new();
        let triggers = async {
            settled.notified().await;
            self.keep_triggering(term).await;
        };
        // Beside each other: however much has to leave, what is due is triggered.
        tokio::select! {
            () = self.keep_owners(owners, term, &settled) => {}
            () = triggers => {}
            () = planner::run(term) => {}
            () = self.keep_room() => {}
            () = self.check_once() => {}
            () = regularly(Duty::Retire, retire, || self.retiring.retire()) => {}
            () = regularly(Duty::Watchdog, watch, || self.watchdog.look()) => {}
        }
    }

    /// Looks again and again, until the term is over, who is to own the shards and what all members
    /// know. Tells once that triggers may begin: everything that can be settled in moments is.
    async fn keep_owners(&self, mut owners: Owners<'_>, term: &Term, settled: &Notify) {
        let mut told = false;
        while term.lasts() {
            owners.look().await;
            self.follow_level(term).await;
            if !told && owners.is_settled() {
                settled.notify_one();
                told = true;
            }
            owners.rest().await;
        }
    }

    /// Gives the lead to a node with room on its disk, when this one has none; again after a while,
    /// should that not take it.
    async fn keep_room(&self) {
        loop {
            #[allow(clippy::disallowed_methods)] // Disks fill and empty without an event.
            tokio::time::sleep(ROOM_EVERY).await;
            self.handover.make_room().await;
        }
    }

    /// Waits until the term's first entry is folded and the clocks of a majority agree with ours.
    async fn prepared(&self, term: &Term) -> bool {
        let Some(raft) = self.replica.raft() else {
            return false;
        };
        // What Raft says of the fold comes a moment after the fold.
        let mut changes = raft.metrics();
        let began = self.here.now();
        while term.lasts() {
            let first = raft.metrics().borrow_watched().last_applied;
            let folded = first.is_some_and(|id| id.committed_leader_id().term == term.number);
            // Whoever takes over must have the membership, which may be as new as the term.
            if folded && self.own.is_clock_off() {
                self.handover.abdicate(term).await;
                return false;
            }
            let fresh = self.here.timing.heartbeat() * 8;
            // Judged here and now: the flag follows when every peer has been asked.
            let skew = self.nodes.skew_now_us(fresh);
            let right = skew.is_some_and(|skew| skew.abs() <= SKEW_MAX_US);
            if folded && right && !self.own.is_clock_off() {
                return true;
            }
            if !folded && self.is_stuck(began) {
                // To stand for election again is not for one that leads: openraft ignores it.
                tracing::warn!(term = term.number, "the log takes nothing of this lead");
                self.handover.abdicate(term).await;
                return false;
            }
            // Clocks have no event of their own to wait for; they come with the heartbeats.
            let _ = tokio::time::timeout(PAUSE, changes.changed()).await;
        }
        false
    }

    /// A leader hears a majority, and yet nothing of its term has come into the log for so long:
    /// another one is to lead.
    ///
    /// Its streams of entries have fallen silent, each waiting for the other side of openraft to begin;
    /// new ones come with a new term. Seen under the fault harness, for as long as nothing else broke.
    fn is_stuck(&self, since: Duration) -> bool {
        let (_, longest) = self.here.timing.election();
        let voters = self.replica.voters();
        let heard = voters.iter().filter(|id| self.nodes.is_heard(**id)).count();
        heard * 2 > voters.len() && self.here.now().saturating_sub(since) >= longest * 4
    }
}

#[cfg(test)]
mod tests {
    use crate::raft::Cadence;
    use crate::raft::alone::{Alone, never};

    /// Found by the simulator, seeds 571 to 575 and 701 to 710 of 60 s: a node that was stopped just after its
    /// election never ended.
    #[tokio::test(flavor = "multi_thread")]
    async fn what_has_ended_leads_nobody() {
        let (watch, retention) = never();
        let node = Alone::start(watch, retention, Cadence::default()).await;
        let replica = node.cluster.0.replica.clone();
        assert!(replica.led().is_some());
        replica.here.stop.cancel();
        replica.raft().unwrap().shutdown().await.unwrap();
        assert_eq!(replica.led(), None);
        node.stop().await;
    }
}
