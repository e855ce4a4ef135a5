//! Shard ownership: assigns shards to nodes and redispatches lost attempts.
//!
//! Every assignment increments the epoch, which is the high part of a fencing token. A redispatched
//! attempt gets a new token, so reports about the old attempt are rejected as stale.

use bincode::{Decode, Encode};
use std::collections::BTreeSet;
use std::ops::Bound;

use crate::model::limits::ASSIGN_MAX;
use crate::model::{
    Again, Assign, Boot, Change, Epoch, Fence, NodeId, Outcome, RowKind, Seq, Shard, Stage, Time,
};
use crate::state::apply::State;
use crate::state::record::{EntryContext, Ownership};

/// An attempt that has been triggered and has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenAttempt {
    /// The earliest time at which the attempt may start.
    pub at: Time,
    pub seq: Seq,
    pub fence: Fence,
    /// The hash that determines the attempt's shard, for any shard count.
    pub hash: u64,
}

/// The leader's request that an owner start no more attempts in shards that are about to be
/// reassigned.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ShardRelease {
    pub term: u64,
    /// The total number of shards.
    pub total: u16,
    pub shards: Vec<Shard>,
    /// The owner must not start attempts in these shards whose fencing token has this ownership
    /// epoch or a lower one.
    pub epoch: Epoch,
}

impl State {
    /// Assigns shards to one boot (process start) of one node, and redispatches the previous
    /// owner's unfinished attempts in them with new fencing tokens.
    ///
    /// Attempts in `event.kept`, which the previous owner has started and will finish, are not
    /// redispatched. Neither are attempts that an even earlier owner is still finishing.
    pub(super) fn assign(&mut self, entry: EntryContext, event: &Assign) -> Outcome {
        self.core.epoch = Epoch(self.core.epoch.0.saturating_add(1));
        let ownership = Ownership {
            node: event.node,
            boot: event.boot,
            epoch: self.core.epoch,
        };
        let total = self.core.shards.len() as u16;
        let mut previous_owners = vec![None; self.core.shards.len()];
        for shard in &event.shards {
            let at = usize::from(shard.0);
            if let (Some(row), Some(previous)) =
                (self.core.shards.get_mut(at), previous_owners.get_mut(at))
            {
                previous.get_or_insert(row.node);
                *row = ownership;
            }
        }
        self.changes.push(Change::Assigned {
            node: ownership.node,
            boot: ownership.boot,
            epoch: ownership.epoch,
        });
        let mut kept = event.kept.clone();
        kept.sort_unstable();
        let open = self.table.open().iter();
        let lost = open.filter(|((_, seq), open)| {
            let shard = Shard::of(open.hash, total);
            previous_owners[usize::from(shard.0)] == Some(open.owner)
                && kept.binary_search(&(*seq, open.fence)).is_err()
        });
        let lost = lost.map(|((_, seq), _)| *seq).collect();
        self.redispatch(entry, lost, &event.cause)
    }

    /// Replaces each attempt that `event` lists with a new attempt that has a new fencing token.
    /// Skips attempts that have already finished or been replaced.
    pub(super) fn redispatch_listed(&mut self, entry: EntryContext, event: &Again) -> Outcome {
        let listed = event.attempts.iter().take(ASSIGN_MAX);
        for (seq, fence) in listed.clone() {
            self.end_revoked_lease(*seq, *fence);
            // A restore has ended the attempt. If the task ran again first, cancelling it as
            // overdue would also cancel a successor that is not.
            if *event.cause == *State::RESTORE_ACTOR {
                self.replace_with_successor(entry, *seq);
            }
        }
        let open = listed.filter(|(seq, fence)| self.is_current_attempt(*seq, *fence));
        let mut lost: Vec<Seq> = open.map(|(seq, _)| *seq).collect();
        lost.sort_unstable();
        lost.dedup();
        self.redispatch(entry, lost, &event.cause)
    }

    fn redispatch(
        &mut self,
        entry: EntryContext,
        lost: Vec<Seq>,
        cause: &std::sync::Arc<str>,
    ) -> Outcome {
        for seq in &lost {
            let at = self.restart_at(*seq, entry.now);
            let kind = RowKind::Redispatched;
            let by = cause.clone();
            let flows = &self.table.flows;
            let flow = self
                .table
                .current_flow(*seq)
                .and_then(|id| flows.flows.get(&id));
            // A limited endpoint's attempts may have to wait for those that the old owner keeps.
            if !flows.enabled || flow.is_some_and(|flow| !flow.descriptor.group.is_limited()) {
                self.trigger_attempt(entry, *seq, kind, at, Some(by))
            } else {
                self.wait_again(entry, *seq, kind, at, by)
            }
        }
        Outcome::Counted {
            count: lost.len() as u32,
            more: false,
        }
    }

    /// Returns when the replacement for a task's lost attempt is due: at the original time if the
    /// lost attempt had not started, and otherwise `now`.
    fn restart_at(&self, seq: Seq, now: Time) -> Time {
        match self.table.task(seq) {
            Some(task) if task.stage == Stage::Triggered => task.at,
            _ => now,
        }
    }

    /// Returns up to `limit` attempts that were dispatched to `node`, are due by `until` and have
    /// not been reported as started. Results are in (time, seq) order, starting after the cursor
    /// `after`.
    pub fn overdue(
        &self,
        node: NodeId,
        after: Option<(Time, Seq)>,
        until: Time,
        limit: usize,
    ) -> Vec<OpenAttempt> {
        self.unstarted_attempts(node, after)
            .take_while(|open| open.at <= until)
            .take(limit)
            .collect()
    }

    /// Returns the attempts that were dispatched to `node` and have not been reported as started.
    /// Results are in (time, seq) order, starting after the cursor `after`.
    pub(crate) fn unstarted_attempts(
        &self,
        node: NodeId,
        after: Option<(Time, Seq)>,
    ) -> impl Iterator<Item = OpenAttempt> + '_ {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let open = self.table.open().range((from, Bound::Unbounded));
        open.filter(move |(_, open)| open.owner == node && !open.started)
            .map(|((at, seq), open)| OpenAttempt {
                at: *at,
                seq: *seq,
                fence: open.fence,
                hash: open.hash,
            })
    }

    /// Returns the owner of the shard that contains the task whose key has this hash.
    pub fn owner_of(&self, hash: u64) -> Ownership {
        self.ownership(Shard::of(hash, self.shard_total()))
    }

    /// Returns the unfinished attempts that `node` holds in shards that other nodes now own.
    pub fn attempts_in_foreign_shards(&self, node: NodeId) -> Vec<(Seq, Fence)> {
        let open = self.table.open().iter();
        let stray =
            open.filter(|(_, open)| open.owner == node && self.owner_of(open.hash).node != node);
        stray
            .map(|((_, seq), open)| (*seq, open.fence))
            .take(ASSIGN_MAX)
            .collect()
    }

    /// Returns the nodes that have unfinished attempts.
    pub fn busy_nodes(&self) -> BTreeSet<NodeId> {
        self.table.open().values().map(|open| open.owner).collect()
    }

    /// Returns whether an attempt is still its task's current one and has not been reported as
    /// started.
    pub fn is_unstarted(&self, open: &OpenAttempt) -> bool {
        let current = self.table.open().get(&(open.at, open.seq));
        current.is_some_and(|current| current.fence == open.fence && !current.started)
    }

    /// Counts the unfinished attempts in each shard, so that the leader can limit how many one
    /// `Assign` event redispatches.
    pub fn open_by_shard(&self) -> Vec<usize> {
        let total = self.core.shards.len() as u16;
        let mut open = vec![0; self.core.shards.len()];
        for attempt in self.table.open().values() {
            open[usize::from(Shard::of(attempt.hash, total).0)] += 1;
        }
        open
    }

    /// Returns the owner of each shard, in shard order.
    pub fn shards(&self) -> impl Iterator<Item = (Shard, Ownership)> + '_ {
        self.core
            .shards
            .iter()
            .enumerate()
            .map(|(n, ownership)| (Shard(n as u16), *ownership))
    }

    pub fn shard_total(&self) -> u16 {
        self.core.shards.len() as u16
    }

    /// Returns whether every shard is assigned to this process of `node`, identified by its start
    /// counter `boot`.
    pub fn owns_all(&self, node: NodeId, boot: Boot) -> bool {
        self.core
            .shards
            .iter()
            .all(|ownership| ownership.node == node && ownership.boot == boot)
    }
}
