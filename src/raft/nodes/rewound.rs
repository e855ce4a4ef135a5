//! A data directory that went back in time: an older copy of it was put back, or a machine was
//! reset to a snapshot.
//!
//! It has forgotten how it voted and what it acknowledged, as a wiped one has, but it says that it is
//! who it always was. The others know better: they remember how often it was started, and how much
//! of the log it had on disk. So a node that starts over data takes part with a peer only when that
//! one has said what it remembers, and ends when that is more than it has itself.
//!
//! No crash looks like this: a start is counted on disk before anybody hears of it, and of the log
//! only what was synced is told. What is remembered is in memory, but for the starts, which the log
//! knows, too: it was written with the shards that the node was given.
//!
//! Heartbeats lag behind replication, so a leader also reports what the node has acknowledged to it.

use bincode::{Decode, Encode};
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Nodes;
use super::facts::Facts;
use super::heartbeat::ANSWER_WITHIN;
use crate::log::Identity;
use crate::model::{Boot, Level, NodeId};
use crate::raft::consensus::replica::acknowledged;
use crate::raft::consensus::types::Member;
use crate::raft::peer::{CallError, kinds};

/// How far a directory had come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Reached {
    /// How often it was started.
    pub(crate) boot: Boot,
    /// Up to here it had the log, on disk.
    pub(crate) index: u64,
}

impl Reached {
    fn or(self, other: Reached) -> Reached {
        Reached {
            boot: self.boot.max(other.boot),
            index: self.index.max(other.index),
        }
    }

    /// Whether a directory that has come so far has forgotten something of this.
    fn is_beyond(self, there: Reached) -> bool {
        self.boot > there.boot || self.index > there.index
    }
}

/// A peer, as this node remembers it.
struct Peer {
    /// Another one has another past.
    incarnation: u128,
    reached: Reached,
    told: Option<Notice>,
}

/// Which process was told, and what.
struct Notice {
    boot: Boot,
    /// How much of the log it had folded then, or later.
    applied: u64,
    /// How often its directory was started, as it was told.
    starts: Boot,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Memory {
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// This node was started over data: the others are to say what they remember of it.
    asks: AtomicBool,
    /// Those who have.
    said: Mutex<BTreeSet<NodeId>>,
    /// One of them knew more than this node has: it is ending.
    refused: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Memory {
    /// This node starts over data.
    fn ask(&self) {
        self.asks.store(true, Ordering::SeqCst);
    }

    /// Notes what a peer says of itself, and how often it was started by the log; what it must be told
    /// of itself, if it does not know.
    fn note(&self, incarnation: u128, facts: &Facts, starts: Boot) -> Option<Reached> {
        // A version that does not know of this tells more of the log than it has on disk.
        let index = match facts.level >= Level::GUARDED {
            true => facts.applied,
            false => 0,
        };
        let now = Reached {
            boot: facts.boot.max(starts),
            index,
        };
        let new = || Peer {
            incarnation,
            reached: Reached::default(),
            told: None,
        };
        let mut peers = lock(&self.peers);
        let peer = peers.entry(facts.node).or_insert_with(new);
        if peer.incarnation != incarnation {
            *peer = new();
        }
        peer.reached = peer.reached.or(now);
        let knows = |told: &&mut Notice| {
            let same = told.boot == facts.boot && told.applied <= facts.applied;
            same && told.starts >= peer.reached.boot
        };
        match peer.told.as_mut().filter(knows) {
            Some(told) => told.applied = facts.applied,
            None => return Some(peer.reached),
        }
        None
    }

    fn told(&self, facts: &Facts, known: Reached) {
        if let Some(peer) = lock(&self.peers).get_mut(&facts.node) {
            peer.told = Some(Notice {
                boot: facts.boot,
                applied: facts.applied,
                starts: known.boot,
            });
        }
    }

    /// Repeats the report to a peer that lags and has applied nothing since its last heartbeat. An older copy
    /// that starts between two heartbeats has the boot number of the process that was told, and would
    /// otherwise wait for the report for ever.
    fn repeat_if_stuck(&self, facts: &Facts, applied_here: u64) {
        if facts.applied < applied_here
            && facts.level >= Level::SAFETY
            && let Some(peer) = lock(&self.peers).get_mut(&facts.node)
        {
            peer.told.take_if(|told| told.applied == facts.applied);
        }
    }

    /// A peer does not answer: it may be another process by the time it does.
    pub(super) fn lost(&self, node: NodeId) {
        if let Some(peer) = lock(&self.peers).get_mut(&node) {
            peer.told = None;
        }
    }

    /// A peer has said what it remembers, or is of a version that remembers nothing.
    pub(super) fn cleared_by(&self, node: NodeId) {
        lock(&self.said).insert(node);
    }

    /// Whether this node may vote for a peer, and take entries from it.
    fn trusts(&self, node: NodeId) -> bool {
        let checked = !self.asks.load(Ordering::SeqCst) || lock(&self.said).contains(&node);
        checked && !self.refused.load(Ordering::SeqCst)
    }
}

impl Nodes {
    /// This node starts over data: the others are to say what they remember of it.
    pub(crate) fn start_over_data(&self) {
        self.refuse_votes();
        self.memory.ask();
    }

    /// Whether this node may vote for a peer, and take entries from it.
    pub(crate) fn trusts(&self, node: NodeId) -> bool {
        self.memory.trusts(node)
    }

    /// Tells a peer what this node remembers of it, once for each of its starts.
    pub(super) async fn remind(&self, member: &Member, facts: &Facts) {
        // While a cluster bootstraps, a peer without the membership sends no heartbeats. Waiting for
        // its report would keep a restarted first node from ever being elected.
        if facts.applied == 0 && self.replica.applied() == 0 {
            self.memory.cleared_by(facts.node);
        }
        let owned = self.replica.state.read(|state| {
            let held = state.shards().filter(|(_, held)| held.node == facts.node);
            held.map(|(_, held)| held.boot).max()
        });
        let starts = owned.unwrap_or_default();
        self.memory.repeat_if_stuck(facts, self.replica.applied());
        let Some(mut known) = self.memory.note(member.incarnation, facts, starts) else {
            return;
        };
        if facts.level >= Level::GUARDED {
            known.index = known.index.max(self.committed_on(facts.node).unwrap_or(0));
        }
        let (to, peers) = ((facts.node, member.peer.as_str()), &self.replica.peers);
        let told = peers.ask(to, kinds::REACHED, &known, ANSWER_WITHIN).await;
        // An older version does not know what that is.
        if matches!(told, Ok(()) | Err(CallError::Failed { .. })) {
            self.memory.told(facts, known);
        }
    }

    /// The highest committed index that a follower has acknowledged, if this node leads. Uncommitted
    /// entries do not count, because a later leader may have truncated them.
    fn committed_on(&self, follower: NodeId) -> Option<u64> {
        let metrics = self.replica.raft()?.metrics();
        let metrics = metrics.borrow_watched();
        Some(acknowledged(&metrics, follower)?.min(metrics.last_applied?.index()))
    }

    /// A peer says what it remembers of this node. If that is more than there is, the node ends: this
    /// start does not count, so that the next one is found out, too.
    pub(crate) fn reminded(&self, by: NodeId, known: Reached) {
        let here = Reached {
            boot: self.here.boot,
            index: (self.replica.durable()).max(self.replica.state.read(|s| s.applied())),
        };
        // In a repeated report, only the boot number can say more about earlier processes.
        let repeated = lock(&self.memory.said).contains(&by) && known.boot <= here.boot;
        if repeated || !known.is_beyond(here) {
            self.memory.cleared_by(by);
            return;
        }
        if self.memory.refused.swap(true, Ordering::SeqCst) {
            return;
        }
        let me = self.replica.peers.me();
        let before = Identity {
            cluster: me.cluster,
            node: me.node,
            incarnation: me.incarnation,
            boot: self.here.boot.saturating_sub(1),
        };
        if let Err(why) = before.store(&self.here.dir) {
            tracing::warn!("this start is counted, though it was refused: {why}");
        }
        self.here.fail(format!(
            "the data directory of node {node} is an older copy: node {by} knows it from its start \
             {} and with the log up to index {}, and this is start {} with the log up to index {}. \
             It has forgotten votes and what it acknowledged, and must not go on. Put the newest \
             directory back; if there is none, start with a new --id, an empty directory and --join, \
             and then remove node {node} from the cluster",
            known.boot,
            known.index,
            here.boot,
            here.index,
            node = self.here.node,
        ));
    }

    /// Whether so many voters have said what they remember that this node may stand for election.
    pub(super) fn may_stand(&self) -> bool {
        let voters = self.replica.voters();
        if voters.is_empty() {
            return true;
        }
        let trusted = |id: &&NodeId| **id == self.here.node || self.memory.trusts(**id);
        voters.iter().filter(trusted).count() * 2 > voters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(boot: Boot, applied: u64) -> Facts {
        Facts {
            node: 3,
            boot,
            applied,
            level: Level::NEWEST,
            ..Facts::default()
        }
    }

    fn at(boot: Boot, index: u64) -> Reached {
        Reached { boot, index }
    }

    #[test]
    fn a_restart_has_forgotten_nothing_and_an_older_copy_has() {
        let memory = Memory::default();
        assert_eq!(memory.note(7, &facts(4, 100), 0), Some(at(4, 100)));
        memory.told(&facts(4, 100), at(4, 100));
        assert_eq!(memory.note(7, &facts(4, 180), 4), None, "it knows");
        // Restarted, it folds its log again from its checkpoint on.
        let known = memory.note(7, &facts(5, 60), 4).unwrap();
        assert_eq!(known, at(5, 180));
        assert!(!known.is_beyond(at(5, 180)), "the log was kept");
        assert!(known.is_beyond(at(5, 179)), "the log was not");
        assert!(known.is_beyond(at(4, 500)), "it was started more often");
    }

    #[test]
    fn whoever_may_be_another_process_is_told_again() {
        let memory = Memory::default();
        let known = memory.note(7, &facts(4, 100), 0).unwrap();
        memory.told(&facts(4, 100), known);
        assert!(memory.note(7, &facts(4, 90), 0).is_some(), "it went back");
        memory.told(&facts(4, 100), known);
        memory.lost(3);
        assert!(memory.note(7, &facts(4, 100), 0).is_some());
        memory.told(&facts(4, 100), known);
        // The log has come here only now.
        assert_eq!(memory.note(7, &facts(4, 100), 9), Some(at(9, 100)));
        // Removed, and taken in again with an empty directory.
        assert_eq!(memory.note(8, &facts(1, 5), 0), Some(at(1, 5)));
    }

    #[test]
    fn report_is_repeated_to_a_peer_that_lags_without_progress() {
        let memory = Memory::default();
        let known = memory.note(7, &facts(2, 0), 0).unwrap();
        memory.told(&facts(2, 0), known);
        for (applied, applied_here, repeated) in [(0, 0, false), (5, 60, false), (5, 60, true)] {
            memory.repeat_if_stuck(&facts(2, applied), applied_here);
            assert_eq!(memory.note(7, &facts(2, applied), 0).is_some(), repeated);
        }
    }

    #[test]
    fn what_an_older_version_says_of_its_log_is_not_held_against_it() {
        let memory = Memory::default();
        let old = Facts {
            level: Level::SCHEDULES,
            ..facts(4, 100)
        };
        assert_eq!(memory.note(7, &old, 0), Some(at(4, 0)));
    }

    #[test]
    fn over_data_a_peer_is_trusted_when_it_has_spoken() {
        let memory = Memory::default();
        assert!(memory.trusts(2), "a new directory has forgotten nothing");
        memory.ask();
        assert!(!memory.trusts(2));
        memory.cleared_by(2);
        assert!(memory.trusts(2) && !memory.trusts(1));
        memory.refused.store(true, Ordering::SeqCst);
        assert!(!memory.trusts(2), "another peer has proved it stale");
    }
}
