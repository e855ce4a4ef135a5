//! Who belongs to the cluster, changed while it runs: nodes are taken in, removed and replaced,
//! and the lead is moved.
//!
//! Any node takes the request; the leader does the work. A leader that is itself to go hands the
//! lead over first, and the next one does it.

use bincode::{Decode, Encode};
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use std::sync::Arc;
use std::time::Duration;

use super::form::{Join, Joined, status};
use super::{Roster, wiped};
use crate::model::NodeId;
use crate::raft::base::patience::{LEADER_WITHIN, OUTCOME_WITHIN, Patience};
use crate::raft::consensus::types::{Member, Raft, Types};
use crate::raft::peer::kinds;

/// Nobody leads, or each leader passes the order on, for so long: then it is given up.
const ORDERED_WITHIN: Duration = Duration::from_secs(300);
/// The leader waits so long for a new node to catch up, and then has itself asked again.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
/// A new node that does not answer for so long is not waited for.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// A node that is about to be removed may end what it has begun for so long. What takes longer is
/// begun again elsewhere.
const END_WITHIN: Duration = Duration::from_secs(5);
/// Leaders that may each pass an order on before it is given up.
const PASSES_MAX: u32 = 8;

/// What an operator wants of the members; the leader does it.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Order {
    Remove { id: NodeId },
    Replace { old: NodeId, new: Join },
    Lead { to: Option<NodeId> },
}

/// What became of an order that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Ordered {
    Done,
    /// The leader was itself to go, and has handed over: it is for the next one.
    Passed,
    /// It is not done yet: whoever leads is to be asked again.
    NotLeader,
}

impl Roster {
    /// Removes a node for good; its shards go to the others.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub(crate) async fn remove(&self, id: NodeId) -> Result<(), String> {
        // Best done with its shards given away; one that cannot be asked loses them with its lease.
        let drained = self.drain(id, true).await.is_ok();
        if drained {
            let has_ended = |members: &Roster| members.has_nothing_open(id);
            self.sees_within(has_ended, END_WITHIN).await;
        }
        if let Err(why) = self.order(Order::Remove { id }).await {
            if drained {
                // In vain only if it is gone, and then nothing is drained.
                let _ = self.drain(id, false).await;
            }
            return Err(why);
        }
        self.sees(|members| !members.has(id)).await;
        Ok(())
    }

    /// Takes in the node that waits at a peer address, and when it has caught up removes another,
    /// in one step: at no time are there fewer voters.
    ///
    /// # Errors
    /// Says why not, and what to do. The new node may be a learner by then.
    pub(crate) async fn replace(
        &self,
        old: NodeId,
        id: NodeId,
        peer: String,
    ) -> Result<(), String> {
        let new = self.newcomer(id, peer, false).await?;
        self.order(Order::Replace { old, new }).await?;
        self.sees(|members| !members.has(old)).await;
        Ok(())
    }

    /// Moves the lead to a voter, or to whichever is fittest. Returns who leads then.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub(crate) async fn move_lead(&self, to: Option<NodeId>) -> Result<NodeId, String> {
        let before = self.replica.leader();
        self.order(Order::Lead { to }).await?;
        let moved = |members: &Roster| {
            let leader = members.nodes.led_by().ok();
            match to {
                Some(to) => leader == Some(to),
                None => leader.is_some() && leader != before,
            }
        };
        // A new leader proposes nothing before what earlier ones granted is over.
        match self.sees_within(moved, OUTCOME_WITHIN).await {
            true => self.replica.leader().ok_or("no leader is known".into()),
            false => Err("the lead was not taken over in time; look at `cluster status`".into()),
        }
    }

    /// Waits until this node's own view shows what the leader has done: whoever asked here looks
    /// here next. In vain only when this node is cut off, and then its view says that.
    pub(super) async fn sees(&self, shown: impl Fn(&Roster) -> bool) -> bool {
        self.sees_within(shown, LEADER_WITHIN).await
    }

    async fn sees_within(&self, shown: impl Fn(&Roster) -> bool, within: Duration) -> bool {
        let patience = Patience::begin();
        while !shown(self) {
            if !patience.again(within).await {
                return false;
            }
        }
        true
    }

    fn has(&self, id: NodeId) -> bool {
        self.replica.members().contains_key(&id)
    }

    /// Has the leader do it, whoever that is by then.
    async fn order(&self, order: Order) -> Result<(), String> {
        let (mut patience, mut passes) = (Patience::begin(), 0);
        loop {
            let ordered = match self.replica.leader() {
                Some(leader) if leader == self.here.node => self.obey(order.clone()).await?,
                Some(leader) => self.order_from(leader, &order).await?,
                None if !patience.is_over(OUTCOME_WITHIN) => Ordered::NotLeader,
                None => return Err("no leader is known at the moment; try again".into()),
            };
            match ordered {
                Ordered::Done => return Ok(()),
                Ordered::Passed => passes += 1,
                Ordered::NotLeader => {}
            }
            if let Order::Replace { old, new } = &order
                && self.replica.leader().is_some()
            {
                // A new node takes what time it needs, as long as it is there.
                self.answers(*old, new).await?;
                patience = Patience::begin();
            }
            if passes > PASSES_MAX || !patience.again(ORDERED_WITHIN).await {
                return Err("the lead went round and round; look at `cluster status`".into());
            }
        }
    }

    async fn order_from(&self, leader: NodeId, order: &Order) -> Result<Ordered, String> {
        if !self.has(leader) {
            return Ok(Ordered::NotLeader);
        }
        let within = match order {
            // An older leader answers only when the new node has caught up.
            Order::Replace { .. } => ORDERED_WITHIN + OUTCOME_WITHIN,
            _ => OUTCOME_WITHIN,
        };
        let asked = self.replica.ask(leader, kinds::ORDER, order, within);
        let unknown = "; it may have been done: look at `cluster status`";
        asked.await.map_err(|e| format!("{e}{unknown}"))?
    }

    /// Waits for an answer of a node that is catching up.
    async fn answers(&self, old: NodeId, new: &Join) -> Result<(), String> {
        let patience = Patience::begin();
        while let Err(e) = status(&self.replica.peers, new.id, &new.peer).await {
            // It may be starting again.
            if !patience.again(SILENT_MAX).await {
                return Err(format!(
                    "{e}; node {old} is still there; when node {} answers, give the same order again",
                    new.id
                ));
            }
        }
        Ok(())
    }

    /// Whoever waits at a peer address to be taken in.
    async fn newcomer(&self, id: NodeId, peer: String, voter: bool) -> Result<Join, String> {
        let status = status(&self.replica.peers, id, &peer)
            .await
            .map_err(|e| e.to_string())?;
        if status.cluster != 0 && !status.members.iter().any(|(member, _)| *member == id) {
            return Err(format!(
                "node {id} at {peer} belongs to another cluster already"
            ));
        }
        let (http, incarnation) = (status.http, status.incarnation);
        Ok(Join {
            id,
            peer,
            http,
            incarnation,
            voter,
        })
    }

    /// Takes in the node that waits at a peer address, as a learner or as a voter.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub(crate) async fn add(
        self: &Arc<Self>,
        id: NodeId,
        peer: String,
        voter: bool,
    ) -> Result<(), String> {
        let join = self.newcomer(id, peer, voter).await?;
        self.take_in(join).await?;
        self.sees(|members| members.has(id)).await;
        Ok(())
    }

    /// Takes a node in, on the leader or through it.
    pub(crate) async fn take_in(self: &Arc<Self>, join: Join) -> Result<(), String> {
        let replica = &self.replica;
        let leader = replica.leader();
        let leader = leader.ok_or("no leader is known at the moment; try again")?;
        if leader != self.here.node {
            let asked = replica.ask(leader, kinds::JOIN, &join, OUTCOME_WITHIN);
            let taken: Joined = asked.await.map_err(|e| e.to_string())?;
            return taken.map(drop);
        }
        let raft = replica.raft().ok_or("Raft is not running yet")?;
        let (id, voter) = (join.id, join.voter);
        match replica.members().get(&id) {
            Some(known) if known.incarnation != join.incarnation => return Err(wiped(id)),
            Some(_) if !voter || replica.voters().contains(&id) => return Ok(()),
            Some(_) => {}
            None => {
                let member = member(&join);
                let added = raft.add_learner(id, member, false).await;
                added.map_err(|e| match is_for_later(&e) {
                    true => "the lead or the members are changing at the moment; try again".into(),
                    false => refused(e),
                })?;
            }
        }
        if voter {
            // Whoever asked need not wait for that.
            self.promote(join);
        }
        Ok(())
    }

    /// A node asks to be taken in, or the leader says that this one is to vote.
    pub(crate) async fn join(self: &Arc<Self>, join: Join) -> Joined {
        if join.id == self.here.node && self.has(join.id) {
            self.wants_to_vote();
            return Ok(self.me().cluster);
        }
        self.take_in(join).await.map(|()| self.me().cluster)
    }

    /// Does what an operator ordered, if this node leads.
    ///
    /// # Errors
    /// Says why not, and what to do.
    pub(crate) async fn obey(&self, order: Order) -> Result<Ordered, String> {
        let raft = self.replica.raft().ok_or("Raft is not running yet")?;
        if self.replica.leader() != Some(self.here.node) {
            return Ok(Ordered::NotLeader);
        }
        match order {
            Order::Remove { id } => self.remove_from(raft, id).await,
            Order::Replace { old, new } => self.replace_by(raft, old, new).await,
            Order::Lead { to } => self.give_lead(to).await,
        }
    }

    async fn remove_from(&self, raft: &Raft, id: NodeId) -> Result<Ordered, String> {
        let voters = self.replica.voters();
        if !self.has(id) {
            return Err(format!("node {id} is no member"));
        }
        if !voters.contains(&id) {
            let change = ChangeMembers::RemoveNodes([id].into());
            return changed(raft, change).await;
        }
        let rest: Vec<NodeId> = voters
            .iter()
            .copied()
            .filter(|other| *other != id)
            .collect();
        if rest.is_empty() {
            return Err(format!(
                "node {id} is the only voter, and holds everything; add another first"
            ));
        }
        self.enough_answer(&rest)?;
        if id == self.here.node {
            let passed = self.pass_on(self.handover.successor()).await;
            return passed.map(|_| Ordered::Passed);
        }
        let done = changed(raft, ChangeMembers::RemoveVoters([id].into())).await?;
        tracing::warn!(node = id, "was removed from the cluster");
        Ok(done)
    }

    /// Whether those who remain would have a majority that answers: else the change would be the last.
    fn enough_answer(&self, rest: &[NodeId]) -> Result<(), String> {
        let answering = rest.iter().filter(|id| self.nodes.is_heard(**id));
        let (answering, needed) = (answering.count(), rest.len() / 2 + 1);
        match answering >= needed {
            true => Ok(()),
            false => Err(format!(
                "of the {} voters that would remain only {answering} answer, and {needed} are needed \
                 to decide anything; bring a node back or add one first",
                rest.len()
            )),
        }
    }

    async fn replace_by(&self, raft: &Raft, old: NodeId, new: Join) -> Result<Ordered, String> {
        let id = new.id;
        if old == id {
            return Err(
                "a node is replaced by one with another id: its directory is another".into(),
            );
        }
        let members = self.replica.members();
        if !members.contains_key(&old) {
            return match members.contains_key(&id) {
                // Asked again after the answer was lost.
                true => Ok(Ordered::Done),
                false => Err(format!("node {old} is no member")),
            };
        }
        if members
            .get(&id)
            .is_some_and(|known| known.incarnation != new.incarnation)
        {
            return Err(wiped(id));
        }
        let voters = self.replica.voters();
        if !members.contains_key(&id) {
            match raft.add_learner(id, member(&new), false).await {
                Ok(_) => {}
                Err(e) if is_for_later(&e) => return Ok(Ordered::NotLeader),
                Err(e) => return Err(refused(e)),
            }
        }
        if !self.has_caught_up(raft, id, CAUGHT_UP_WITHIN).await {
            return Ok(Ordered::NotLeader);
        }
        if !voters.contains(&old) {
            return changed(raft, ChangeMembers::RemoveNodes([old].into())).await;
        }
        let mut rest: Vec<NodeId> = voters
            .iter()
            .copied()
            .filter(|other| *other != old)
            .collect();
        if !rest.contains(&id) {
            rest.push(id);
        }
        self.enough_answer(&rest)?;
        if old == self.here.node {
            let passed = self.pass_on(self.handover.successor()).await;
            return passed.map(|_| Ordered::Passed);
        }
        let done = changed(
            raft,
            ChangeMembers::ReplaceAllVoters(rest.into_iter().collect()),
        )
        .await?;
        tracing::warn!(node = old, by = id, "was replaced");
        Ok(done)
    }

    async fn give_lead(&self, to: Option<NodeId>) -> Result<Ordered, String> {
        match to {
            Some(to) if to == self.here.node => return Ok(Ordered::Done),
            Some(to) if !self.replica.voters().contains(&to) => {
                return Err(format!("node {to} is no voter"));
            }
            Some(to) if !self.nodes.is_heard(to) => {
                return Err(format!("node {to} does not answer at the moment"));
            }
            Some(to) if self.nodes.resigns(to) => {
                return Err(format!("node {to} is drained, stalled or about to stop"));
            }
            _ => {}
        }
        let anybody = to.is_none();
        let to = to.or_else(|| self.handover.successor());
        // One that was slow to take it may have it meanwhile, or is asked again.
        Ok(match self.pass_on(to).await? || anybody {
            true => Ordered::Done,
            false => Ordered::Passed,
        })
    }

    /// Whether the one that is to have the lead took it. If not, whoever leads then is asked anew.
    async fn pass_on(&self, to: Option<NodeId>) -> Result<bool, String> {
        let to = to.ok_or("there is no other voter that answers")?;
        let handover = self.handover.clone();
        // Once begun it must go on, whether or not anybody waits for the answer.
        let passed = tokio::spawn(async move { handover.hand_over_to(to).await });
        passed.await.map_err(|e| e.to_string())?
    }
}

fn member(join: &Join) -> Member {
    Member {
        peer: join.peer.clone(),
        http: join.http.clone(),
        incarnation: join.incarnation,
    }
}

/// What is removed is not kept as a learner.
async fn changed(raft: &Raft, change: ChangeMembers<NodeId, Member>) -> Result<Ordered, String> {
    match raft.change_membership(change, false).await {
        Ok(_) => Ok(Ordered::Done),
        Err(e) if is_for_later(&e) => Ok(Ordered::NotLeader),
        Err(e) => Err(refused(e)),
    }
}

/// A leader that has just begun to lead, or does not any more, has not changed anything.
pub(crate) fn is_for_later(e: &Failed) -> bool {
    matches!(
        e.api_error(),
        Some(
            ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_))
        )
    )
}

type Failed = RaftError<Types, ClientWriteError<Types>>;

fn refused(e: Failed) -> String {
    e.to_string()
}
