//! Keeps a backlog from making other paths wait inside their receiver, and from timing out there itself.
//!
//! A server with a few workers and a long queue rejects nothing. It queues whatever a backlog has in flight, and
//! every other request waits behind that. The backlog loses nothing by waiting on this node instead, as long as
//! it keeps the workers busy.
//!
//! Jobs that are merely slow or varied must not be taken for a queue, so nothing is cut without a sign that the
//! latency depends on the load (`onset.rs`, `rise.rs`, `guests.rs`). From then on, the backlog is judged by its
//! mean latency. Once the workers are busy, that is proportional to its concurrency, however a load balancer
//! divides the requests among them. A cut that does not lower it is undone (`cuts.rs`, `judgement.rs`).
//! The nodes of a cluster decide together (`lead.rs`), a second backlog starts carefully (`newcomer.rs`), and keys
//! that are on time are not held (`passes.rs`).

mod burst;
mod cuts;
mod guests;
mod judgement;
mod lead;
mod limit;
mod newcomer;
mod onset;
mod passes;
mod pause;
mod recovery;
mod rise;
mod sample;
mod witnesses;

pub(super) use guests::{Guest, UsualLatency};
pub(super) use lead::Decision;
pub(super) use newcomer::{REVIEW_INTERVAL, Waiting};
pub(super) use passes::{KeyLatency, KeyRecord};
pub(super) use witnesses::Witnesses;

use std::time::Duration;

use bincode::{Decode, Encode};

use self::burst::Burst;
use self::guests::Guests;
use self::lead::Lead;
use self::limit::Limit;
use self::newcomer::{NEW_AFTER, Newcomer};
use self::onset::Onset;
use self::passes::Passes;
use self::pause::Pause;
use self::rise::Rise;
use self::sample::Sampler;
use crate::bugs::{self, Bug};

/// A path is watched once a delivery starts beside this many others.
pub(super) const WATCHED_FROM: usize = 4;
/// The wait that a cut aims for. It leaves a short queue, so that no worker is idle.
const WAIT_TARGET: Duration = Duration::from_millis(250);
/// A longer wait of another path leads to a cut.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(500);
/// Without a success for this many round trips, and at least this long, the deliveries in flight are stuck.
const STUCK_AFTER_ROUNDS: u32 = 2;
const STUCK_AFTER_MIN: Duration = Duration::from_secs(1);
/// Deliveries that a success overtakes count as stuck too, but not for a while after a result with this long a wait.
const LONG_WAIT: Duration = Duration::from_millis(1_500);
const LONG_WAIT_COUNTS_FOR: Duration = Duration::from_secs(15);
/// A latency counts as still rising for this long after it has passed its previous maximum again.
const RISING_FOR: Duration = Duration::from_secs(10);
/// A limit ends after this long without a success, or after this many round trips if that is longer.
const END_AFTER: Duration = Duration::from_secs(30);
const END_AFTER_ROUNDS: u32 = 4;

/// The end of one of a path's deliveries. Times are on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub took: Duration,
    /// How many of the path's deliveries were in flight, including this one.
    pub in_flight: u32,
    /// Whether the path is a round trip behind with its tasks.
    pub is_late: bool,
    /// Whether any queue that it meets is another path's.
    pub is_blameless: bool,
    /// Whether backlogs that do not share its limit, of other paths or nodes, send to the receiver too.
    pub has_rivals: bool,
    /// Whether other nodes would follow its limit.
    pub has_followers: bool,
    pub now: Duration,
}

impl Ending {
    fn started(self) -> Duration {
        self.now.saturating_sub(self.took)
    }
}

/// What is known about a queue in the receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
enum Queue {
    #[default]
    Unseen,
    /// The latency has risen, as it also does when the jobs become slower.
    Suspected,
    /// The latency has followed the concurrency.
    Proven,
}

/// A node's part in a limit that its cluster shares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    /// The node has neither made nor adopted an announcement.
    #[default]
    Alone,
    Leader,
    Follower,
}

/// Decides how many deliveries one path may have in flight.
#[derive(Debug, Default)]
pub(super) struct WaitLimit {
    queue: Queue,
    onset: Onset,
    rise: Rise,
    limit: Option<Limit>,
    lead: Lead,
    burst: Burst,
    /// Whether the path has only just begun to send, and has had no success yet.
    is_new: bool,
    newcomer: Option<Box<Newcomer>>,
    guests: Guests,
    passes: Passes,
    pause: Pause,
    sampler: Sampler,
    /// The fastest and the slowest success.
    lowest_latency: Duration,
    highest_latency: Duration,
    /// Until when the latency counts as still rising.
    rising_until: Duration,
    /// The mean latency of the results in the latest sample, or the one that has led to a cut since.
    round_trip: Duration,
    /// The longest timeout of the deliveries that have succeeded.
    timeout: Duration,
    created_at: Duration,
    long_wait_until: Duration,
    /// When the latest success ended, and how long it took.
    last_success: Duration,
    last_latency: Duration,
}

impl WaitLimit {
    /// Starts to watch a path that has `in_flight` deliveries, and had its last success at the given time.
    pub fn new(in_flight: u32, last_success: Duration, now: Duration) -> WaitLimit {
        let has_been_idle = last_success.is_zero() || now >= last_success + NEW_AFTER;
        WaitLimit {
            is_new: has_been_idle && in_flight as usize <= WATCHED_FROM,
            onset: Onset::new(in_flight, last_success),
            sampler: Sampler::new(now),
            lowest_latency: Duration::MAX,
            created_at: now,
            last_success: now,
            ..WaitLimit::default()
        }
    }

    /// Returns when everything is forgotten, unless another delivery succeeds. Whole seconds need fewer timers.
    fn ends_at(&self) -> Duration {
        let end = self.last_success + END_AFTER.max(END_AFTER_ROUNDS * self.round_trip);
        Duration::from_secs(end.as_secs())
    }

    /// Returns whether what it knows is of no more use. A path that is quick starts afresh now and then, so that
    /// it is compared with its recent past.
    pub fn is_outdated(&self, now: Duration) -> bool {
        let is_quick = self.limit.is_none() && self.round_trip <= WAIT_MAX;
        now >= self.ends_at() || (is_quick && now >= self.created_at + END_AFTER)
    }

    pub fn size(&self, now: Duration) -> Option<u32> {
        let newcomer = self.newcomer.as_ref().and_then(|held| held.limit(now));
        let sizes = [self.cut_size(now), self.burst.limit(now), newcomer];
        sizes.into_iter().flatten().min()
    }

    /// Returns whether this many deliveries that are not exempt fill the limit.
    fn is_reached(&self, in_flight: usize, now: Duration) -> bool {
        self.size(now)
            .is_some_and(|size| in_flight >= size as usize)
    }

    /// Stuck deliveries may use no worker, so each period without a success admits as many again.
    fn cut_size(&self, now: Duration) -> Option<u32> {
        let limit = self.limit.as_ref().filter(|_| now < self.ends_at())?;
        let periods = self.periods_without_success(now);
        Some(limit.size.saturating_mul(1 + periods))
    }

    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Returns whether it is held until the other backlogs have shown whether it shares their workers.
    pub fn is_newcomer(&self) -> bool {
        self.newcomer.is_some()
    }

    /// Returns when the size rises next if nothing succeeds.
    pub fn next_rise(&self, now: Duration) -> Duration {
        let periods = self.periods_without_success(now) + 1;
        let end_of_period = self.last_success + periods * self.stuck_after();

        if self.burst.limit(now).is_some() {
            return end_of_period.min(self.burst.limited_until);
        }
        end_of_period
    }

    /// Returns whether the limit keeps a burst from timing out.
    pub fn holds_burst(&self, now: Duration) -> bool {
        let limit = self.limit.as_ref();
        self.burst.limit(now).is_some() || limit.is_some_and(|limit| limit.is_for_burst)
    }

    fn stuck_after(&self) -> Duration {
        if bugs::on(Bug::StuckRequestsFillWaitLimit) {
            return END_AFTER;
        }

        // The jobs may have become much slower since the latest sample.
        let round_trip = self.round_trip.max(self.last_latency);
        STUCK_AFTER_MIN.max(STUCK_AFTER_ROUNDS * round_trip)
    }

    fn periods_without_success(&self, now: Duration) -> u32 {
        let silence = now.saturating_sub(self.last_success);
        (silence.as_nanos() / self.stuck_after().as_nanos()) as u32
    }

    /// Records the start of a delivery that is not exempt. It meets this many others, of which some may be.
    pub fn on_start(&mut self, others: usize, exempt: usize, now: Duration) {
        self.is_new |= others == 0 && now >= self.last_success + NEW_AFTER;

        let is_pass = self.is_reached(others - exempt, now);
        if is_pass {
            self.passes.last_pass = now;
        }

        // A delivery that passes a new limit still meets the old queue.
        if !is_pass || bugs::on(Bug::PassesHideEffectOfCut) {
            self.guests.on_start(now);
            self.sampler.begin(now);
        }
        self.count_start(others, now);
    }

    /// Records the start of any delivery for the measurements.
    pub fn count_start(&mut self, others: usize, now: Duration) {
        self.onset.on_start(others, now);
        self.rise.on_start(now);
        self.sampler.on_start(others, now);
    }

    /// Records a success. `guest` is the latest one that the path may be cut for.
    pub fn on_success(&mut self, ending: Ending, timeout: Duration, guest: Option<Guest>) {
        self.review_success(ending);
        self.make_room_for_stuck_deliveries(ending);
        if self.round_trip.is_zero() {
            self.round_trip = ending.took;
        }
        self.last_success = ending.now;
        self.last_latency = ending.took;
        self.timeout = self.timeout.max(timeout);
        self.lowest_latency = self.lowest_latency.min(ending.took);
        self.highest_latency = self.highest_latency.max(ending.took);

        // The replacements of quicker successes would start early enough to be taken for part of a burst.
        if self.highest_latency > WAIT_MAX {
            self.burst.on_success(ending, timeout);
        }
        self.guests.record(guest);
        self.look_for_queue(ending);

        self.record(ending, false);
        self.cut_early(ending);
    }

    /// Records a timeout. If nothing has overtaken it, it confirms a limit for a burst, which then stays.
    pub fn on_timeout(&mut self, ending: Ending, is_overtaken: bool) {
        self.record(ending, true);

        let Some(size) = self.burst.limit(ending.now) else {
            return;
        };
        if is_overtaken || bugs::on(Bug::BurstRepeatedAfterTimeouts) {
            return;
        }

        let mut limit = Limit::new(self.burst.size, ending.took, ending.now);
        limit.size = size.min(self.cut_size(ending.now).unwrap_or(size)).max(1);
        limit.is_for_burst = true;
        self.limit = Some(limit);
        self.queue = Queue::Proven;
        self.round_trip = ending.took;
        self.on_cut();
    }

    /// Records a failure that says nothing about the latency of the jobs.
    pub fn on_error(&mut self, ending: Ending) {
        self.onset.on_error(ending);
        self.sampler.count(ending);
    }

    /// Records the latency of a success or a timeout.
    fn record(&mut self, ending: Ending, has_timed_out: bool) {
        if ending.took.saturating_sub(self.lowest_latency) > LONG_WAIT {
            self.long_wait_until = ending.now + LONG_WAIT_COUNTS_FOR;
        }
        if let Some(limit) = &mut self.limit {
            limit.record(ending, has_timed_out);
        }

        if let Some(sample) = self.sampler.record(ending, has_timed_out) {
            self.adjust(sample, ending);
        }
    }

    /// Raises the limit if a success has overtaken deliveries that exceed it, and they cannot be in a queue.
    fn make_room_for_stuck_deliveries(&mut self, success: Ending) {
        let Some(limit) = &mut self.limit else {
            return;
        };

        // The queue of one backend is overtaken too, but some of its requests return.
        let was_queue_short = success.now >= self.long_wait_until;
        let has_overtaken = success.started() > limit.last_cut
            && success.took.saturating_sub(self.lowest_latency) < WAIT_TARGET / 2;
        if success.in_flight > limit.size
            && was_queue_short
            && has_overtaken
            && !bugs::on(Bug::StuckRequestsFillWaitLimit)
        {
            limit.size += success.in_flight;
        }
    }

    fn look_for_queue(&mut self, success: Ending) {
        let has_risen = self.rise.shows_queue(success) && !bugs::on(Bug::RisingLatencyIgnored);
        let are_guests_slow = self.guests.show_queue() && !bugs::on(Bug::SlowGuestsShowNoQueue);
        let has_sign = has_risen || are_guests_slow || bugs::on(Bug::VariedJobsTakenForQueue);

        if self.queue != Queue::Unseen && has_risen {
            self.rising_until = success.now + RISING_FOR;
            self.rise.compare_with(self.highest_latency);
        } else if self.queue == Queue::Unseen && has_sign && self.is_served_in_order(success) {
            self.queue = Queue::Suspected;
            self.rise.compare_with(self.highest_latency);
        }

        if self.onset.shows_queue(success) && !bugs::on(Bug::BurstShowsNoQueue) {
            self.queue = Queue::Proven;
        }
    }

    /// Returns whether a success has taken about as long as the deliveries in flight do. Otherwise it has overtaken
    /// them, and they may hang or be waiting for a connection. The first deliveries have had none to overtake.
    fn is_served_in_order(&self, success: Ending) -> bool {
        let is_later_delivery = success.started() > self.created_at + WAIT_MAX;
        let is_typical = 2 * success.took >= self.sampler.latency_at_recent_pace();
        (is_later_delivery && is_typical) || bugs::on(Bug::StuckRequestsTakenForQueue)
    }
}

#[cfg(test)]
mod tests;
