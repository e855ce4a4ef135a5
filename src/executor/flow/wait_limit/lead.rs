//! Lets the nodes of a cluster keep one limit for a path.
//!
//! A node that cuts alone hardly shortens the queue, and would undo its cut while the others yield to it. So the
//! node that has made the latest cut *leads*: it announces its decisions, and the others adopt them. They may
//! cut further, for example for a guest that only they have seen, and then take the lead.
//!
//! Even a URL that is not on the loopback interface may lead each node to a receiver of its own. A node therefore
//! adopts no limit while its own requests are quick or only the leader's time out. It outgrows one under which they do
//! not wait, and leaves one that has not made them quicker.
//!
//! Announcements may be lost. They are repeated, and a node that hears none goes on from the last one by itself.

use std::time::Duration;

use bincode::{Decode, Encode};

use super::limit::{Limit, SharedLimit};
use super::pause::SharedPause;
use super::{Queue, Role, WAIT_MAX, WaitLimit};
use crate::bugs::{self, Bug};

/// While its limit is reached, a leader repeats its decision with the first result after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(250);
/// A lead lasts for this many round trips after an announcement, and at least this long.
const LEAD_ROUNDS: u32 = 2;
const LEAD_MIN: Duration = Duration::from_secs(2);
/// A follower whose requests do not wait grows by its size divided by this for each sample.
const OUTGROWTH_DIVISOR: u32 = 4;
/// A node that has left a limit keeps to itself for this long, unless that limit ends.
const ALONE_FOR: Duration = Duration::from_secs(300);

/// What a leader announces. This is a format of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
pub(in crate::executor::flow) struct Decision {
    generation: u32,
    queue: Queue,
    limit: Option<SharedLimit>,
    pause: SharedPause,
    /// A node whose burst has arrived behind the others has never seen how quick the jobs can be.
    lowest_latency: Duration,
    has_timeouts: bool,
}

/// The latest announcement that this node has made or adopted. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Lead {
    /// It rises whenever a node takes the lead with a change, and the highest one wins.
    generation: u32,
    /// This node's part in it, which lasts until the given time.
    role: Role,
    until: Duration,
    size: Option<u32>,
    announced_at: Duration,
    alone_until: Duration,
    /// Whether a follower's latest sample has shown no wait.
    had_no_wait: bool,
}

impl Lead {
    /// A follower that hears nothing more decides by itself, and so becomes a leader.
    pub fn role(&self, now: Duration) -> Role {
        if self.role == Role::Follower && now >= self.until {
            return Role::Leader;
        }
        self.role
    }

    pub fn is_following(&self, now: Duration) -> bool {
        self.role(now) == Role::Follower
    }

    fn has_announced_lately(&self, now: Duration) -> bool {
        self.role == Role::Leader && now < self.until
    }

    pub fn stop_following(&mut self) {
        if self.role == Role::Follower {
            self.until = Duration::ZERO;
        }
    }

    /// Takes note that the other nodes have another receiver.
    pub fn leave(&mut self, now: Duration) {
        *self = Lead {
            alone_until: now + ALONE_FOR,
            ..Lead::default()
        };
    }

    /// Returns whether an announcement replaces this one.
    fn yields_to(&self, generation: u32, wins_ties: bool, now: Duration) -> bool {
        if now >= self.until {
            return now >= self.alone_until;
        }
        if generation == self.generation {
            return self.role == Role::Follower || wins_ties;
        }
        generation > self.generation
    }
}

impl WaitLimit {
    /// Returns what to tell the other nodes after a result, if anything.
    pub fn announce(&mut self, in_flight: u32, now: Duration) -> Option<Decision> {
        if self.lead.is_following(now) || now < self.lead.alone_until {
            return None;
        }

        let size = self.limit.as_ref().map(|limit| limit.size);
        let has_changed = size != self.lead.size;
        let is_reached = size.is_some_and(|size| in_flight >= size);
        let has_just_ended = size.is_none() && self.lead.has_announced_lately(now);
        let is_due = now >= self.lead.announced_at + REPEAT_AFTER && (is_reached || has_just_ended);
        if !has_changed && !is_due {
            return None;
        }

        if has_changed && !self.lead.has_announced_lately(now) {
            self.lead.generation = self.lead.generation.saturating_add(1);
        }
        if has_changed || is_reached {
            self.renew_lead(Role::Leader, size, now);
        }
        self.lead.announced_at = now;

        Some(Decision {
            generation: self.lead.generation,
            queue: self.queue,
            limit: self.limit.as_ref().map(Limit::share),
            pause: self.pause.share(now),
            lowest_latency: self.lowest_latency,
            has_timeouts: self.sampler.has_timeouts(),
        })
    }

    fn renew_lead(&mut self, role: Role, size: Option<u32>, now: Duration) {
        self.lead.role = role;
        self.lead.until = now + LEAD_MIN.max(LEAD_ROUNDS * self.round_trip);
        self.lead.size = size;
    }

    /// Adopts another node's decision, unless it is outdated. `wins_ties` orders nodes that take the lead at once.
    pub fn follow(&mut self, decision: Decision, wins_ties: bool, in_flight: u32, now: Duration) {
        // If the leader's limit was useless too, that was no sign of different receivers.
        if decision.limit.is_none() {
            self.lead.alone_until = Duration::ZERO;
        }

        if self.is_unaffected(decision) || !self.lead.yields_to(decision.generation, wins_ties, now)
        {
            return;
        }

        self.pause.adopt(decision.pause, now);
        self.lowest_latency = self.lowest_latency.min(decision.lowest_latency);
        match decision.limit {
            Some(shared) => {
                self.adopt_suspicion(decision.queue);
                self.adopt_limit(shared, in_flight, now);
            }
            None => self.adopt_end(decision.queue),
        }

        self.lead.generation = decision.generation;
        self.renew_lead(Role::Follower, decision.limit.map(|limit| limit.size), now);
    }

    /// Returns whether a new limit is for a trouble that this node does not have. The leader may have been frozen.
    fn is_unaffected(&self, decision: Decision) -> bool {
        if self.limit.is_some() || decision.limit.is_none() {
            return false;
        }

        let is_quick = self.sampler.latency_at_recent_pace() <= WAIT_MAX;
        let only_leader_times_out = decision.has_timeouts && !self.sampler.has_timeouts();
        (is_quick || only_leader_times_out) && !bugs::on(Bug::WaitLimitSharedAcrossReceivers)
    }

    fn adopt_suspicion(&mut self, queue: Queue) {
        if self.queue == Queue::Unseen {
            self.rise.compare_with(self.highest_latency);
        }
        self.queue = self.queue.max(queue);
    }

    fn adopt_limit(&mut self, shared: SharedLimit, in_flight: u32, now: Duration) {
        // This node may have outgrown the leader, or made room for deliveries that hang. A cut takes the same share of that.
        let old_size = self.limit.as_ref().map(|limit| {
            let adopted = self.lead.size.filter(|_| self.lead.is_following(now));
            adopted.unwrap_or(limit.size)
        });

        let pace = self.sampler.latency_at_recent_pace();
        let limit = self.limit.get_or_insert(Limit::new(in_flight, pace, now));
        limit.adopt(shared);
        if old_size.is_some_and(|old_size| shared.size >= old_size) {
            limit.size = limit.size.max(shared.size);
            return;
        }

        let surplus = old_size.map_or(0, |old_size| {
            limit.size.saturating_sub(old_size) * shared.size / old_size
        });
        limit.cut_to(shared.size + surplus, now);
        self.round_trip = self.round_trip.max(pace.min(self.highest_latency));
        self.on_cut();
    }

    /// Lets a follower's limit grow past the leader's, whose queue may be at a receiver of its own. A common queue is
    /// empty now and then too, but the leader fills that after one sample.
    pub(super) fn outgrow_leader(&mut self, has_no_wait: bool, in_flight: u32) {
        let had_no_wait = std::mem::replace(&mut self.lead.had_no_wait, has_no_wait);
        if let Some(limit) = &mut self.limit
            && has_no_wait
            && had_no_wait
            && in_flight >= limit.size
            && !bugs::on(Bug::FollowerHeldToWeakestReceiver)
        {
            limit.size += limit.size.div_ceil(OUTGROWTH_DIVISOR);
            self.sampler.restart();
        }
    }

    fn adopt_end(&mut self, queue: Queue) {
        if self.limit.take().is_some() {
            self.queue = queue;
            self.rise.compare_with(self.highest_latency);
            self.sampler.restart();
        }
    }
}
