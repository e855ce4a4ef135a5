//! Soft state on heartbeats: clocks, load, state hashes, dispatch leases. None of it is in the log, so that an
//! idle cluster writes nothing.

use bincode::{Decode, Encode};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Nodes;
use super::facts::Facts;
use super::voices::Voices;
use crate::model::{Level, NodeId};
use crate::raft::consensus::types::Member;
use crate::raft::peer::{CallError, kinds};

/// Within the reason why a node ends that was removed: no start over its directory will help.
pub const REMOVED: &str = "is no member of its cluster any more";
/// A node that learns that it was removed answers so long what it was asked: the removal itself, it
/// may be. It starts nothing any more, because its lease is not renewed.
const FAREWELL: Duration = Duration::from_secs(2);

/// How long a peer may take to take note of something small.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Soft state that rides on heartbeats.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Ping {
    pub(crate) facts: Facts,
    /// In an answer: the term in which its sender leads a cluster that has no such member as the
    /// one who asks; else 0.
    pub(crate) removed_in: u64,
    /// The sender's wall clock, µs.
    pub(crate) wall_us: u64,
    /// In a call: the sender asks for a dispatch lease. In an answer: it leads, with a majority.
    pub(crate) asks: bool,
    /// In an answer: it has one, by a quorum that the leader knew of so many µs ago.
    pub(crate) lease_age_us: Option<u64>,
}

fn ticker(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks
}

impl Nodes {
    /// Pings every peer, judges clock and hashes, until told to stop.
    pub(crate) async fn run(self: Arc<Self>) {
        let every = self.here.timing.heartbeat();
        let mut ticks = ticker(every);
        let mut stands = true;
        let mut voices = Voices::default();
        let (mut pings, mut asked) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            tokio::select! {
                () = self.here.stop.cancelled() => return,
                Some(id) = pings.next() => {
                    asked.remove(&id);
                    // Judged when all have answered, or when the next round begins.
                    if !asked.is_empty() {
                        continue;
                    }
                }
                _ = ticks.tick() => self.beat(&mut asked, &pings),
                () = self.beat.notified() => self.beat(&mut asked, &pings),
                // A lease of the last leader may be about to run out.
                () = self.replica.folded.new_term.notified() => {
                    self.new_lead();
                    self.beat(&mut asked, &pings);
                }
            }
            if self.judge_clock(every) != stands {
                stands = !stands;
                if let Some(raft) = self.replica.raft() {
                    raft.runtime_config().elect(stands);
                }
            }
            let interval = self.heartbeat_interval();
            if interval != ticks.period() {
                ticks = ticker(interval);
            }
            self.judge_hashes();
            voices.judge(&self);
        }
    }

    /// The first entry of a term is folded, so a majority has it: its leader is there, unless the entry
    /// was in this node's log when it started.
    fn new_lead(&self) {
        let new = self.replica.applied() > self.replica.opened_at();
        if let Some(leader) = self.replica.leader().filter(|_| new) {
            self.lead.heard(leader, self.here.now());
        }
    }

    /// Pings each peer that is not being asked already: one that hangs holds up nobody else's lease.
    fn beat(
        self: &Arc<Self>,
        asked: &mut BTreeSet<NodeId>,
        pings: &FuturesUnordered<BoxFuture<'static, NodeId>>,
    ) {
        for (id, member) in self.replica.members() {
            self.replica.peers.lives_at(id, &member.peer);
            if id != self.here.node && asked.insert(id) {
                let nodes = self.clone();
                let ping = async move {
                    // As long as the answer is worth something: a lease counts from the question.
                    let within = nodes.here.timing.owner_lease();
                    nodes.ping(id, member, within).await;
                    id
                };
                pings.push(ping.boxed());
            }
        }
    }

    /// Asks one peer, and notes its clock as seen from the middle of the call.
    async fn ping(&self, id: NodeId, member: Member, within: Duration) {
        let sent_us = self.here.clock.raw_us();
        let sent = self.here.now();
        let ping = Ping {
            facts: self.facts(false),
            removed_in: 0,
            wall_us: sent_us,
            asks: !self.own.is_clock_off(),
            lease_age_us: None,
        };
        let to = (id, member.peer.as_str());
        let asked = self.replica.peers.ask(to, kinds::PING, &ping, within);
        let theirs: Ping = match asked.await {
            Ok(theirs) => theirs,
            Err(why) => {
                self.memory.lost(id);
                if matches!(why, CallError::Refused { .. }) {
                    self.lead.refused(&why.to_string());
                }
                return;
            }
        };
        self.judge_membership(id, theirs.removed_in);
        if let Some(age) = theirs.lease_age_us
            && !self.own.is_clock_off()
        {
            // As of when it was asked for: the leader counts from when it answered.
            let contact = sent.saturating_sub(Duration::from_micros(age));
            self.accept_lease((id, theirs.facts.boot), contact);
        }
        let now = self.here.now();
        if theirs.asks || theirs.lease_age_us.is_some() {
            self.lead.heard(id, sent);
            let applied = self.replica.applied();
            self.lead.compare(theirs.facts.applied, applied, now);
        }
        let middle_us = sent_us as i64 + (now.saturating_sub(sent).as_micros() / 2) as i64;
        self.registry
            .heard(theirs.facts.clone(), now, theirs.wall_us as i64 - middle_us);
        self.remind(&member, &theirs.facts).await;
        self.refresh_profile(id, &theirs).await;
    }

    /// Answers a peer, which may ask for its lease.
    pub(crate) fn answer(&self, from: NodeId, ping: Ping) -> Ping {
        if ping.facts.level < Level::GUARDED {
            self.memory.cleared_by(from);
        }
        let granted = self.grant(ping.facts, ping.asks);
        Ping {
            facts: self.facts(false),
            removed_in: 0,
            wall_us: self.here.clock.raw_us(),
            asks: self.has_majority(self.here.now(), self.here.timing.owner_lease()),
            lease_age_us: granted.map(|age| age.as_micros() as u64),
        }
    }

    /// Tells a node that it is no member any more, and nothing else; `None`: this one does not lead.
    pub(crate) fn farewell(&self) -> Option<Ping> {
        Some(Ping {
            removed_in: self.replica.led()?,
            facts: Facts {
                node: self.here.node,
                ..Facts::default()
            },
            wall_us: self.here.clock.raw_us(),
            asks: false,
            lease_age_us: None,
        })
    }

    /// A node that was removed while it could not be told learns it from the leader. A leader of an
    /// earlier term may know less of the members than this node does.
    fn judge_membership(&self, leader: NodeId, removed_in: u64) {
        let removed = removed_in > 0 && removed_in >= self.replica.term();
        let now = self.here.now();
        if removed && now.saturating_sub(*self.removed.get_or_init(|| now)) >= FAREWELL {
            self.here.fail(format!(
                "node {} {REMOVED}, says node {leader}, which leads it; its \
                 directory is of no use: delete it, and come back with a new --id and --join",
                self.here.node
            ));
        }
    }

    /// A state that differs from the majority's at the same index is damaged: the node stops before
    /// anybody reads it.
    fn judge_hashes(&self) {
        let ours: Vec<_> = self.replica.state.read(|state| state.hashes().collect());
        let recent = &ours[ours.len().saturating_sub(4)..];
        let voters = self.replica.voters();
        if let Some((index, ours, theirs)) = self.registry.contradicted(&voters, recent) {
            self.here.fail(format!(
                "this node's state differs from the majority's at log index {index} ({ours} here, \
                 {theirs} there); replace it: wipe its directory and add it under a new id"
            ));
        }
    }
}
