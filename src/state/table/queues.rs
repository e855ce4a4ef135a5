//! What workers fetch: in each queue, what is ready, and what is leased.
//!
//! Like every index it follows from the records; memory holds it whole. A task is ready once it was
//! triggered, which is a moment before its instant, and leased from then on until its attempt ends.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::model::limits::PRIORITY_STEP;
use crate::model::{Fence, NodeId, Seq, Spec, Stage, Task, Ticket, Time};
use crate::state::records::Memos;
use crate::state::records::revoked::{self, RevokedLease};

/// Those who take turns: an application's tasks for one key, or for none.
pub type Lane = (Arc<str>, Option<Arc<str>>);

/// A task that is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    pub seq: Seq,
    pub fence: Fence,
    /// Nobody has it before.
    pub at: Time,
    /// When `expires_at` or `max_age` rules the attempt out; the end of time if neither does.
    pub ends: Time,
    /// Of its spec.
    pub bytes: u32,
}

/// A task that a worker has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leased {
    pub fence: Fence,
    /// That handed it out.
    pub node: NodeId,
    pub lane: Lane,
}

/// What there is in a lane.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct InLane {
    /// In the order in which they are handed out.
    ready: BTreeMap<(u64, Seq), Ready>,
    /// Leases, including revoked ones.
    leased: usize,
}

/// What there is in a queue.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct InQueue {
    lanes: BTreeMap<Lane, InLane>,
    /// What is ready, by its instant.
    order: BTreeSet<(Time, Seq)>,
    /// The same, by the instant from which on there is no sense in beginning it, with its application.
    ends: BTreeMap<(Time, Seq), Arc<str>>,
    leased: BTreeMap<Seq, Leased>,
    /// Revoked leases, which still count against concurrency limits.
    revoked: BTreeMap<(Seq, Fence), Lane>,
}

/// See the module.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Queues {
    all: BTreeMap<Arc<str>, InQueue>,
    /// All that is ready or leased, in whichever queue, in order.
    places: BTreeSet<(Time, Seq)>,
    /// There may be more to fetch than before.
    pub(crate) stirred: bool,
}

/// A step of priority stands for so much of waiting.
fn rank(at: Time, priority: u8) -> u64 {
    let ahead = u64::from(priority) * PRIORITY_STEP.0;
    at.0.saturating_sub(ahead)
}

fn lane(task: &Task, ticket: &Ticket<'_>) -> Lane {
    (task.key.app.clone(), ticket.key.map(Into::into))
}

/// When a task that is ready need not begin any more.
fn end(task: &Task) -> Option<Time> {
    let spec = Spec::decode(&task.spec).ok()?;
    let expires = spec.expires_at.filter(|_| task.may_expire());
    let age = spec.retry.and_then(|retry| retry.max_age);
    let age = age.map(|age| task.due.plus(age));
    expires.into_iter().chain(age).min()
}

impl Queues {
    /// Takes in an open task that is fetched.
    pub(crate) fn insert(&mut self, task: &Task, ticket: &Ticket<'_>) {
        let lane = lane(task, ticket);
        let queue = match self.all.get_mut(ticket.queue) {
            Some(queue) => queue,
            None => self.all.entry(ticket.queue.into()).or_default(),
        };
        let (seq, fence, at) = (task.seq, task.fence, task.at);
        self.places.insert((at, seq));
        let in_lane = queue.lanes.entry(lane.clone()).or_default();
        if task.stage == Stage::Running {
            in_lane.leased += 1;
            let node = task.owner;
            queue.leased.insert(seq, Leased { fence, node, lane });
            return;
        }
        let bytes = task.spec.len() as u32;
        let ends = end(task);
        let ready = Ready {
            ends: ends.unwrap_or(Time(u64::MAX)),
            seq,
            fence,
            at,
            bytes,
        };
        in_lane
            .ready
            .insert((rank(at, ticket.priority), seq), ready);
        queue.order.insert((at, seq));
        queue.ends.extend(ends.map(|end| ((end, seq), lane.0)));
        self.stirred = true;
    }

    /// The inverse.
    pub(crate) fn remove(&mut self, task: &Task, ticket: &Ticket<'_>) {
        self.places.remove(&(task.at, task.seq));
        let Some(queue) = self.all.get_mut(ticket.queue) else {
            return;
        };
        let (lane, seq) = (lane(task, ticket), task.seq);
        if let Some(in_lane) = queue.lanes.get_mut(&lane) {
            match task.stage {
                Stage::Running => {
                    in_lane.leased -= 1;
                    queue.leased.remove(&seq);
                    self.stirred = true;
                }
                _ => {
                    in_lane.ready.remove(&(rank(task.at, ticket.priority), seq));
                    queue.order.remove(&(task.at, seq));
                    if let Some(end) = end(task) {
                        queue.ends.remove(&(end, seq));
                    }
                }
            }
        }
        self.prune(ticket.queue, &lane);
    }

    pub(crate) fn insert_revoked(&mut self, lease: RevokedLease) {
        let (id, lane) = (lease.id(), (lease.app, lease.key));
        let queue = self.all.entry(lease.queue).or_default();
        queue.lanes.entry(lane.clone()).or_default().leased += 1;
        queue.revoked.insert(id, lane);
    }

    pub(crate) fn remove_revoked(&mut self, lease: &RevokedLease) {
        if let Some(queue) = self.all.get_mut(&lease.queue)
            && let Some(lane) = queue.revoked.remove(&lease.id())
            && let Some(in_lane) = queue.lanes.get_mut(&lane)
        {
            in_lane.leased -= 1;
            self.stirred = true;
            self.prune(&lease.queue, &lane);
        }
    }

    /// Indexes the revoked leases of a state that was loaded.
    pub(crate) fn load_revoked(&mut self, memos: &Memos) {
        let leases = revoked::entries(memos).filter_map(RevokedLease::parse);
        leases.for_each(|lease| self.insert_revoked(lease));
    }

    /// Removes a lane and its queue if they are empty.
    fn prune(&mut self, name: &str, lane: &Lane) {
        let Some(queue) = self.all.get_mut(name) else {
            return;
        };
        if queue.in_lane(lane) == (0, 0) {
            queue.lanes.remove(lane);
        }
        if queue.lanes.is_empty() {
            self.all.remove(name);
        }
    }

    /// Every queue in which something is open, by name.
    pub(crate) fn all(&self) -> &BTreeMap<Arc<str>, InQueue> {
        &self.all
    }

    pub(crate) fn places(&self) -> &BTreeSet<(Time, Seq)> {
        &self.places
    }
}

impl InQueue {
    /// Tasks that are ready, those included whose instant comes in a moment.
    pub fn ready(&self) -> usize {
        self.order.len()
    }

    /// What workers have, by number.
    pub fn leased(&self) -> &BTreeMap<Seq, Leased> {
        &self.leased
    }

    /// The attempts that count against concurrency limits: leases, including revoked ones.
    pub fn slots(&self) -> impl Iterator<Item = ((Seq, Fence), &Lane)> {
        let leased = self.leased.iter();
        let leased = leased.map(|(seq, lease)| ((*seq, lease.fence), &lease.lane));
        leased.chain(self.revoked.iter().map(|(id, lane)| (*id, lane)))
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

    /// Everything that is ready or leased.
    #[cfg(test)]
    pub(crate) fn all(&self) -> impl Iterator<Item = Seq> {
        let ready = self.order.iter().map(|(_, seq)| *seq);
        ready.chain(self.leased.keys().copied())
    }

    /// Lanes in which something is ready or leased, with how much of both.
    pub fn lanes(&self) -> impl Iterator<Item = (&Lane, usize, usize)> {
        let counted = |(lane, inside): (_, &InLane)| (lane, inside.ready.len(), inside.leased);
        self.lanes.iter().map(counted)
    }

    /// How much is ready and leased in a lane.
    pub fn in_lane(&self, lane: &Lane) -> (usize, usize) {
        let inside = self.lanes.get(lane);
        inside.map_or((0, 0), |inside| (inside.ready.len(), inside.leased))
    }

    /// The first instant at which something is ready, behind one if that is given.
    pub fn next(&self, after: Option<Time>) -> Option<Time> {
        let from = after.map_or(Time(0), |at| Time(at.0.saturating_add(1)));
        self.order.range((from, Seq(0))..).next().map(|(at, _)| *at)
    }

    /// What is ready and need not begin any more.
    pub fn ended(&self, now: Time) -> impl Iterator<Item = (Seq, &Arc<str>)> {
        let ended = self.ends.range(..=(now, Seq(u64::MAX)));
        ended.map(|((_, seq), app)| (*seq, app))
    }

    /// Chooses at most `max` `eligible` tasks, one of each
    /// lane in turn, beginning behind `after`. `may` says how many more a lane may have, given how many are
    /// leased. Returns also the lane after which the next turn begins.
    pub fn choose(
        &self,
        max: usize,
        after: Option<&Lane>,
        eligible: impl Fn(&Ready) -> bool,
        mut may: impl FnMut(&Lane, usize) -> usize,
    ) -> (Vec<(Lane, Ready)>, Option<Lane>) {
        let (from, to) = match after {
            Some(after) => (Bound::Excluded(after), Bound::Included(after)),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let rest = self.lanes.range::<Lane, _>((from, Bound::Unbounded));
        let before = self.lanes.range::<Lane, _>((Bound::Unbounded, to));
        let before = before.take_while(|_| after.is_some());
        let mut turns = Vec::new();
        for (lane, inside) in rest.chain(before) {
            if turns.len() == max {
                break;
            }
            let left = match inside.ready.is_empty() {
                true => 0,
                false => may(lane, inside.leased),
            };
            let due = inside.ready.values().filter(|ready| eligible(ready));
            let mut due = due.take(left).peekable();
            if due.peek().is_some() {
                turns.push((lane, due));
            }
        }
        let last = turns.last().map(|(lane, _)| (*lane).clone());
        let mut chosen = Vec::new();
        while chosen.len() < max && !turns.is_empty() {
            turns.retain_mut(|(lane, due)| {
                let next = (chosen.len() < max).then(|| due.next()).flatten();
                chosen.extend(next.map(|ready| ((*lane).clone(), *ready)));
                next.is_some()
            });
        }
        (chosen, last)
    }
}
