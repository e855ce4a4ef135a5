//! The in-memory index of ready and leased tasks in each worker queue.
//!
//! The index is derived from the records. A task is ready once it is triggered, shortly before its
//! due time. It is leased from when a worker fetches it until the attempt ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::model::limits::PRIORITY_STEP;
use crate::model::{Fence, NodeId, RoutingFields, Seq, Stage, Task, Ticket, Time};
use crate::state::record::Memos;
use crate::state::record::revoked_lease::{self, RevokedLease};
use crate::state::table::flows::expiry_time;

/// An application and an optional fairness key, such as a tenant. Within a worker queue, tasks are
/// leased round-robin across these pairs.
pub type FairnessGroup = (Arc<str>, Option<Arc<str>>);

/// A task that a worker can lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyTask {
    pub seq: Seq,
    pub fence: Fence,
    /// The earliest time at which a worker may receive the task.
    pub at: Time,
    /// The time at which the task expires, by `expires_at` or `max_age`, or the maximum time if
    /// neither applies.
    pub expires_at: Time,
    /// Size of the encoded spec.
    pub bytes: u32,
}

/// A task that a worker has leased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueLease {
    pub fence: Fence,
    /// The node that granted the lease.
    pub node: NodeId,
    pub fairness_group: FairnessGroup,
}

/// The ready tasks and lease count of one (application, fairness key) pair in a worker queue.
#[derive(Debug, Default, PartialEq, Eq)]
struct FairnessGroupIndex {
    /// Ready tasks in dispatch order.
    ready: BTreeMap<(u64, Seq), ReadyTask>,
    /// Number of worker leases. Includes revoked leases, whose task has ended but may still be
    /// running on the worker.
    leased: usize,
}

/// The ready and leased tasks of one queue.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct QueueIndex {
    fairness_groups: BTreeMap<FairnessGroup, FairnessGroupIndex>,
    /// Ready tasks by due time.
    by_due_time: BTreeSet<(Time, Seq)>,
    /// Ready tasks by expiry time, with their application.
    by_expiry: BTreeMap<(Time, Seq), Arc<str>>,
    leased: BTreeMap<Seq, QueueLease>,
    /// Leases whose attempt was ended by someone other than the worker, such as by a cancel. They
    /// still count against concurrency limits, because the worker may still be running.
    revoked: BTreeMap<(Seq, Fence), FairnessGroup>,
}

/// The index of all worker queues.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkerQueues {
    all: BTreeMap<Arc<str>, QueueIndex>,
    /// Ready and leased tasks across all queues, in (time, seq) order.
    positions: BTreeSet<(Time, Seq)>,
    /// Set when a task or a concurrency slot may have become available in some worker queue, so
    /// that workers waiting to fetch a task should be woken.
    pub(crate) may_have_work: bool,
}

/// Returns the sort key by which ready tasks are given to workers, lowest first: the due time,
/// moved earlier by `PRIORITY_STEP` for each priority level.
fn rank(at: Time, priority: u8) -> u64 {
    let ahead = u64::from(priority) * PRIORITY_STEP.0;
    at.0.saturating_sub(ahead)
}

fn fairness_group(task: &Task, ticket: &Ticket<'_>) -> FairnessGroup {
    (task.key.app.clone(), ticket.key.map(Into::into))
}

/// Returns the time at which a ready task expires, by `expires_at` or `max_age`.
fn expiry(task: &Task) -> Option<Time> {
    expiry_time(task, &RoutingFields::of(&task.spec)?)
}

impl WorkerQueues {
    /// Indexes a ready or leased task.
    pub(crate) fn insert(&mut self, task: &Task, ticket: &Ticket<'_>) {
        let fairness_group = fairness_group(task, ticket);
        let queue = match self.all.get_mut(ticket.queue) {
            Some(queue) => queue,
            None => self.all.entry(ticket.queue.into()).or_default(),
        };
        let seq = task.seq;
        let fence = task.fence;
        let at = task.at;
        self.positions.insert((at, seq));
        let group_index = queue
            .fairness_groups
            .entry(fairness_group.clone())
            .or_default();
        if task.stage == Stage::Running {
            group_index.leased += 1;
            let node = task.owner;
            queue.leased.insert(
                seq,
                QueueLease {
                    fence,
                    node,
                    fairness_group,
                },
            );
            return;
        }
        let bytes = task.spec.len() as u32;
        let expires_at = expiry(task);
        let ready = ReadyTask {
            expires_at: expires_at.unwrap_or(Time(u64::MAX)),
            seq,
            fence,
            at,
            bytes,
        };
        group_index
            .ready
            .insert((rank(at, ticket.priority), seq), ready);
        queue.by_due_time.insert((at, seq));
        queue
            .by_expiry
            .extend(expires_at.map(|end| ((end, seq), fairness_group.0)));
        self.may_have_work = true;
    }

    /// Removes a ready or leased task from the index.
    pub(crate) fn remove(&mut self, task: &Task, ticket: &Ticket<'_>) {
        self.positions.remove(&(task.at, task.seq));
        let Some(queue) = self.all.get_mut(ticket.queue) else {
            return;
        };
        let fairness_group = fairness_group(task, ticket);
        let seq = task.seq;
        if let Some(group_index) = queue.fairness_groups.get_mut(&fairness_group) {
            match task.stage {
                Stage::Running => {
                    group_index.leased -= 1;
                    queue.leased.remove(&seq);
                    self.may_have_work = true;
                }
                _ => {
                    group_index
                        .ready
                        .remove(&(rank(task.at, ticket.priority), seq));
                    queue.by_due_time.remove(&(task.at, seq));
                    if let Some(end) = expiry(task) {
                        queue.by_expiry.remove(&(end, seq));
                    }
                }
            }
        }
        self.prune(ticket.queue, &fairness_group);
    }

    pub(crate) fn insert_revoked(&mut self, lease: RevokedLease) {
        let id = lease.id();
        let fairness_group = (lease.app, lease.key);
        let queue = self.all.entry(lease.queue).or_default();
        queue
            .fairness_groups
            .entry(fairness_group.clone())
            .or_default()
            .leased += 1;
        queue.revoked.insert(id, fairness_group);
    }

    pub(crate) fn remove_revoked(&mut self, lease: &RevokedLease) {
        if let Some(queue) = self.all.get_mut(&lease.queue)
            && let Some(fairness_group) = queue.revoked.remove(&lease.id())
            && let Some(group_index) = queue.fairness_groups.get_mut(&fairness_group)
        {
            group_index.leased -= 1;
            self.may_have_work = true;
            self.prune(&lease.queue, &fairness_group);
        }
    }

    /// Rebuilds the in-memory index of revoked worker leases after the state is loaded. Such leases
    /// are persisted as memos in `memos`.
    pub(crate) fn load_revoked(&mut self, memos: &Memos) {
        let leases = revoked_lease::entries(memos).filter_map(RevokedLease::parse);
        leases.for_each(|lease| self.insert_revoked(lease));
    }

    /// Removes an (application, fairness key) pair from queue `name` if the pair has no tasks or
    /// leases left, and then removes the queue too if it is empty.
    fn prune(&mut self, name: &str, fairness_group: &FairnessGroup) {
        let Some(queue) = self.all.get_mut(name) else {
            return;
        };
        if queue.fairness_group_counts(fairness_group) == (0, 0) {
            queue.fairness_groups.remove(fairness_group);
        }
        if queue.fairness_groups.is_empty() {
            self.all.remove(name);
        }
    }

    /// Returns the non-empty queues by name.
    pub(crate) fn all(&self) -> &BTreeMap<Arc<str>, QueueIndex> {
        &self.all
    }

    pub(crate) fn positions(&self) -> &BTreeSet<(Time, Seq)> {
        &self.positions
    }
}

impl QueueIndex {
    /// Returns the number of tasks that are waiting for a worker. This includes tasks that are not
    /// quite due, because tasks enter the queue shortly before their due time.
    pub fn ready(&self) -> usize {
        self.by_due_time.len()
    }

    /// Returns the leased tasks by sequence number.
    pub fn leased(&self) -> &BTreeMap<Seq, QueueLease> {
        &self.leased
    }

    /// Returns the attempts that count against the queue's concurrency limits: those leased to a
    /// worker, including revoked leases whose worker may still be running.
    pub fn slots(&self) -> impl Iterator<Item = ((Seq, Fence), &FairnessGroup)> {
        let leased = self.leased.iter();
        let leased = leased.map(|(seq, lease)| ((*seq, lease.fence), &lease.fairness_group));
        leased.chain(
            self.revoked
                .iter()
                .map(|(id, fairness_group)| (*id, fairness_group)),
        )
    }

    pub fn slots_used(&self) -> usize {
        self.leased.len() + self.revoked.len()
    }

    pub fn has_slot(&self, (seq, fence): (Seq, Fence)) -> bool {
        self.leased
            .get(&seq)
            .is_some_and(|lease| lease.fence == fence)
            || self.revoked.contains_key(&(seq, fence))
    }

    /// Returns all ready and leased tasks.
    #[cfg(test)]
    pub(crate) fn all(&self) -> impl Iterator<Item = Seq> {
        let ready = self.by_due_time.iter().map(|(_, seq)| *seq);
        ready.chain(self.leased.keys().copied())
    }

    /// Returns each (application, fairness key) pair that has tasks in this queue, with its numbers
    /// of ready and leased tasks.
    pub fn fairness_groups(&self) -> impl Iterator<Item = (&FairnessGroup, usize, usize)> {
        let counted = |(fairness_group, index): (_, &FairnessGroupIndex)| {
            (fairness_group, index.ready.len(), index.leased)
        };
        self.fairness_groups.iter().map(counted)
    }

    /// Returns the numbers of ready and leased tasks of one (application, fairness key) pair in
    /// this queue.
    pub fn fairness_group_counts(&self, fairness_group: &FairnessGroup) -> (usize, usize) {
        let index = self.fairness_groups.get(fairness_group);
        index.map_or((0, 0), |index| (index.ready.len(), index.leased))
    }

    /// Returns the earliest due time among the tasks that are waiting for a worker. If `after` is
    /// set, only later due times are considered.
    pub fn next_due(&self, after: Option<Time>) -> Option<Time> {
        let from = after.map_or(Time(0), |at| Time(at.0.saturating_add(1)));
        self.by_due_time
            .range((from, Seq(0))..)
            .next()
            .map(|(at, _)| *at)
    }

    /// Returns the ready tasks that have expired by `now`.
    pub fn expired(&self, now: Time) -> impl Iterator<Item = (Seq, &Arc<str>)> {
        let expired = self.by_expiry.range(..=(now, Seq(u64::MAX)));
        expired.map(|((_, seq), app)| (*seq, app))
    }

    /// Chooses up to `max` ready tasks that satisfy `eligible`, for leasing to a worker. Goes
    /// round-robin over the (application, fairness key) pairs, starting with the one that follows
    /// `after`. Also returns the value to pass as `after` next time.
    ///
    /// `capacity` returns how many more tasks a pair may lease, given its current lease count.
    pub fn choose(
        &self,
        max: usize,
        after: Option<&FairnessGroup>,
        eligible: impl Fn(&ReadyTask) -> bool,
        mut capacity: impl FnMut(&FairnessGroup, usize) -> usize,
    ) -> (Vec<(FairnessGroup, ReadyTask)>, Option<FairnessGroup>) {
        let (from, to) = match after {
            Some(after) => (Bound::Excluded(after), Bound::Included(after)),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let rest = self
            .fairness_groups
            .range::<FairnessGroup, _>((from, Bound::Unbounded));
        let before = self
            .fairness_groups
            .range::<FairnessGroup, _>((Bound::Unbounded, to));
        let before = before.take_while(|_| after.is_some());
        let mut candidates = Vec::new();
        for (fairness_group, index) in rest.chain(before) {
            if candidates.len() == max {
                break;
            }
            let left = if index.ready.is_empty() {
                0
            } else {
                capacity(fairness_group, index.leased)
            };
            let due = index.ready.values().filter(|ready| eligible(ready));
            let mut due = due.take(left).peekable();
            if due.peek().is_some() {
                candidates.push((fairness_group, due));
            }
        }
        let last = candidates
            .last()
            .map(|(fairness_group, _)| (*fairness_group).clone());
        let mut chosen = Vec::new();
        while chosen.len() < max && !candidates.is_empty() {
            candidates.retain_mut(|(fairness_group, due)| {
                let next = (chosen.len() < max).then(|| due.next()).flatten();
                chosen.extend(next.map(|ready| ((*fairness_group).clone(), *ready)));
                next.is_some()
            });
        }
        (chosen, last)
    }
}
