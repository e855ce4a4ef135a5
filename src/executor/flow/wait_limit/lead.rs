//! Lets the nodes of a cluster keep one limit for a path.
//!
//! A node that cuts alone hardly shortens the queue, and would undo its cut while the others yield to it. So the
//! node that has made the latest cut *leads*: it announces its decisions, and the others adopt them. They may
//! cut further, for example for a guest that only they have seen, and then take the lead.
//!
//! A URL may lead each node to a receiver of its own, such as a sidecar. A node therefore adopts no limit while its
//! own requests are quick, and leaves one that has not made them quicker.
//!
//! Announcements may be lost. They are repeated, and a node that hears none goes on from the last one by itself.

use std::time::Duration;

use bincode::{Decode, Encode};

use super::limit::{Limit, SharedLimit};
use super::pause::SharedPause;
use super::{Queue, WAIT_MAX, WaitLimit};

/// While its limit is reached, a leader repeats its decision with the first result after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(250);
/// A lead lasts for this many round trips after an announcement, and at least this long.
const LEAD_ROUNDS: u32 = 2;
const LEAD_MIN: Duration = Duration::from_secs(2);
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
}

/// The latest announcement that this node has made or adopted. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Lead {
    /// It rises whenever a node takes the lead, and the highest one wins.
    generation: u32,
    is_own: bool,
    size: Option<u32>,
    announced_at: Duration,
    until: Duration,
    alone_until: Duration,
}

impl Lead {
    pub fn is_following(&self, now: Duration) -> bool {
        !self.is_own && now < self.until
    }

    /// Returns whether there has been any announcement.
    pub fn has_peers(&self) -> bool {
        self.generation > 0
    }

    fn is_leading(&self, now: Duration) -> bool {
        self.is_own && now < self.until
    }

    pub fn stop_following(&mut self) {
        if !self.is_own {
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
            return !self.is_own || wins_ties;
        }
        generation > self.generation
    }
}

impl WaitLimit {
    /// Returns what to tell the other nodes after a result, if anything.
    pub fn announce(&mut self, in_flight: u32, now: Duration) -> Option<Decision> {
        let size = self.limit.as_ref().map(|limit| limit.size);
        let is_reached = size.is_some_and(|size| in_flight >= size);
        let is_due = is_reached && now >= self.lead.announced_at + REPEAT_AFTER;
        let is_silent = self.lead.is_following(now) || now < self.lead.alone_until;
        if is_silent || (size == self.lead.size && !is_due) {
            return None;
        }

        let takes_lead = !self.lead.is_leading(now);
        let generation = self.lead.generation.saturating_add(u32::from(takes_lead));
        self.renew_lead(generation, true, size, now);

        Some(Decision {
            generation,
            queue: self.queue,
            limit: self.limit.as_ref().map(Limit::share),
            pause: self.pause.share(now),
            lowest_latency: self.lowest_latency,
        })
    }

    fn renew_lead(&mut self, generation: u32, is_own: bool, size: Option<u32>, now: Duration) {
        self.lead = Lead {
            generation,
            is_own,
            size,
            announced_at: now,
            until: now + LEAD_MIN.max(LEAD_ROUNDS * self.round_trip),
            alone_until: Duration::ZERO,
        };
    }

    /// Adopts another node's decision, unless it is outdated. `wins_ties` orders nodes that take the lead at once.
    pub fn follow(&mut self, decision: Decision, wins_ties: bool, now: Duration) {
        if decision.limit.is_none() {
            self.lead.alone_until = Duration::ZERO;
        }

        let has_no_queue =
            self.limit.is_none() && self.sampler.latency_at_recent_pace() <= WAIT_MAX;
        let is_unaffected = has_no_queue && decision.limit.is_some();
        if is_unaffected || !self.lead.yields_to(decision.generation, wins_ties, now) {
            return;
        }

        self.pause.adopt(decision.pause, now);
        self.lowest_latency = self.lowest_latency.min(decision.lowest_latency);
        match decision.limit {
            Some(shared) => self.adopt_limit(shared, decision.queue, now),
            None => self.adopt_end(decision.queue),
        }

        let size = decision.limit.map(|limit| limit.size);
        self.renew_lead(decision.generation, false, size, now);
    }

    fn adopt_limit(&mut self, shared: SharedLimit, queue: Queue, now: Duration) {
        if self.queue == Queue::Unseen {
            self.rise.compare_with(self.highest_latency);
        }
        self.queue = self.queue.max(queue);

        let old_size = self.limit.as_ref().map(|limit| limit.size);
        let pace = self.sampler.latency_at_recent_pace();
        let limit = self.limit.get_or_insert(Limit::new(shared.size, pace, now));
        limit.adopt(shared);

        // A repetition must not take back the room that this node has made for deliveries that hang.
        if self.lead.is_following(now) && self.lead.size == Some(shared.size) {
            return;
        }
        if old_size.is_some_and(|old_size| shared.size >= old_size) {
            limit.size = shared.size;
            return;
        }

        limit.cut_to(shared.size, now);
        self.round_trip = self.round_trip.max(pace.min(self.highest_latency));
        self.on_cut();
    }

    fn adopt_end(&mut self, queue: Queue) {
        if self.limit.take().is_some() {
            self.queue = queue;
            self.rise.compare_with(self.highest_latency);
            self.sampler.restart();
        }
    }
}
