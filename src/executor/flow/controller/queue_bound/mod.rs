//! Keeps the concurrency below the point at which a receiver's queue overflows.
//!
//! Each cut is a trial: if the queue was the cause, the rejections stop.

use std::time::Duration;

use super::full_queue::{MANY_REJECTIONS, RejectionExcess};
use super::{Admission, Concurrency, Observation, PROBE_PATIENCE};
use crate::bugs::{self, Bug};
use crate::executor::flow::handover::Need;
use crate::executor::flow::target_feedback::Signal;

/// Unless there are other errors, this excess of rejections means that the queue has overflowed.
const OVERFLOW_REJECTIONS: u32 = 2;
/// A cut has helped after this many successes without a rejected first attempt.
const PROOF_SUCCESSES: u32 = 12;
/// It has this many round trips for that, and at least this long, because other nodes may cut later.
const TRIAL_ROUNDS: u32 = 4;
const TRIAL_TIME_MIN: Duration = Duration::from_secs(3);
/// After this many 429s in a row for requests that were alone in flight, no lower size could help.
const LONE_REJECTIONS_MAX: u32 = 3;
/// The same holds for a pool's bound once the 429s have outnumbered the successes by this many more than its size.
const REJECTION_EXCESS_MAX: u32 = 20;
/// Each successful retry vouches for one that is rejected, and up to this many are saved up.
const VOUCHED_RETRIES_MAX: u32 = 4;
/// After a cut, the size stays for this many round trips.
const HOLD_ROUNDS: u32 = 8;
/// If growth has raised the latency by less than this factor, the receiver has a rate limit or hardly any
/// queue. A deep cut would then leave it idle.
const QUEUEING_FACTOR: f64 = 1.1;
/// It gets up to this many cuts of a tenth instead, which together come close to a deep one.
const SLIGHT_CUTS_MAX: u32 = 3;
/// The room that is made for other paths leaves at least this share of the size.
const SHARE_AFTER_YIELDS: f64 = 0.75;
/// A node that has had this many places in the queue can usually hand them over in time. It makes room
/// only for a path that has been rejected within this time all the same.
const MANY_PLACES: u32 = 8;
const REJECTION_MATTERS_FOR: Duration = Duration::from_secs(3);
/// Beside other paths, the nodes of a cluster grow past the last overflow only at multiples of this on the wall clock.
const PLATEAU_PERIOD_MS: u64 = 16_000;
/// That holds for this long after another path has had a delivery in flight.
const NEIGHBOURS_MATTER_FOR: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct QueueBound {
    pub size: u32,
    /// The size below which it is not cut, if it has replaced a rate limit for a pool.
    pool_floor: Option<u32>,
    size_after_cut: u32,
    /// The deliveries that were in flight at the last cut, without those that have since been turned away.
    queued_at_cut: u32,
    /// The mean latency of the latest successes.
    round_trip: Duration,
    /// The lowest that this has been since the size began to grow. The queue may drain in that time.
    lowest_round_trip: Option<Duration>,
    /// How many deliveries had started by then.
    started_at_cut: u32,
    /// How many cuts in a row have taken a tenth, or zero if the last one took a third.
    slight_cuts: u32,
    /// The size before it has fallen for other paths, and when it last did.
    size_before_yields: u32,
    last_yield: Duration,
    /// When another path last needed one of the places.
    last_needed: Duration,
    /// Until when other paths count as using the queue too. Only a node of a cluster keeps track of that.
    shared_until: Duration,
    /// While they do, the size stays below that of the last overflow until this time.
    plateau_until: Option<Duration>,
    rejections: RejectionExcess,
    /// The successes since the last cut or rejected first attempt, until they prove the cut.
    successes: u32,
    /// Whether requests have failed after that proof, although the size had not grown.
    has_other_errors: bool,
    /// Whether the rejections have outlasted the trial of the last cut.
    pub is_useless: bool,
    last_cut: Duration,
    last_growth: Duration,
    paused_until: Duration,
    last_start: Duration,
    /// When a first attempt last ended.
    last_first_attempt: Duration,
    /// See [`VOUCHED_RETRIES_MAX`].
    vouched_retries: u32,
    /// The 429s since the last success of requests that have met no other.
    lone_rejections: u32,
    /// By how many the 429s of the deliveries since the last cut have lately outnumbered the successes.
    rejection_excess: u32,
}

impl QueueBound {
    /// The deliveries in flight have filled the queue, and each success takes up to `latency`.
    pub fn new(concurrency: Concurrency, latency: Duration, now: Duration) -> QueueBound {
        let mut bound = QueueBound {
            size: concurrency.at_end,
            round_trip: latency,
            last_start: now,
            last_first_attempt: now,
            ..QueueBound::default()
        };
        bound.cut(concurrency, now);
        bound
    }

    /// Returns a bound whose cuts leave nine tenths of a pool's places. Deeper ones would only idle its workers.
    pub fn for_pool(
        places: u32,
        concurrency: Concurrency,
        latency: Duration,
        now: Duration,
    ) -> QueueBound {
        let mut bound = QueueBound::new(concurrency, latency, now);
        bound.pool_floor = Some(9 * places / 10);
        bound.cut_below(places);
        bound
    }

    pub fn is_for_pool(&self) -> bool {
        self.pool_floor.is_some()
    }

    pub fn admission(&self, in_flight: u32, now: Duration) -> Admission {
        if in_flight < self.size {
            return Admission::from_time(self.paused_until, now);
        }

        // Whatever still runs by then is a longer job. Whole seconds need fewer timers.
        let outlasted = self.last_start + PROBE_PATIENCE.max(self.longest_wait());
        Admission::from_time(Duration::from_secs(outlasted.as_secs()), now)
    }

    pub fn on_start(&mut self, now: Duration) {
        self.last_start = now;
    }

    /// Returns the time after which a delivery has most likely ended.
    pub fn longest_wait(&self) -> Duration {
        2 * self.round_trip
    }

    pub fn on_end(&mut self, seen: &Observation, concurrency: Concurrency) {
        if seen.signal == Signal::Success {
            self.round_trip = (3 * self.round_trip + seen.took) / 4;
            if !bugs::on(Bug::DrainedQueueTakenForRateLimit) {
                self.lowest_round_trip = self.lowest_round_trip.min(Some(self.round_trip));
            }
            self.plan_plateau(seen);
            self.grow(concurrency.at_end, seen.now);
        }

        self.count_lone_rejection(seen, concurrency);
        let is_evidence = self.weigh_attempt(seen);

        // The deliveries from before a cut report the overload that has led to it.
        if concurrency.is_among_first(self.started_at_cut) {
            self.correct_cut(seen);
            return;
        }

        self.count_rejection_excess(seen);

        // A rejection frees its slot at once, long before a place in the queue becomes free.
        if seen.signal.is_overload() {
            self.paused_until = seen.now + self.round_trip / self.size;
        } else if seen.signal == Signal::Success && self.is_on_trial() {
            self.successes += 1;
        }

        if !is_evidence {
            return;
        }

        if seen.signal.is_overload() {
            self.on_rejection();
        }

        let threshold = if self.has_other_errors {
            MANY_REJECTIONS
        } else {
            OVERFLOW_REJECTIONS
        };
        if self.rejections.reaches(threshold, seen) {
            self.on_overflow(concurrency, seen.now);
        }
    }

    /// Records a result, and returns whether it says something about the queue. A retry may fail through its
    /// task's own fault, so it does only while other retries succeed, or if nothing else is left.
    fn weigh_attempt(&mut self, seen: &Observation) -> bool {
        if !seen.standing.kind.is_retry() {
            self.last_first_attempt = seen.now;
            return true;
        }

        if seen.signal == Signal::Success && !bugs::on(Bug::FirstAttemptsHideOverflow) {
            self.vouched_retries = VOUCHED_RETRIES_MAX.min(self.vouched_retries + 1);
        }
        let is_vouched_for = self.vouched_retries > 0;
        if is_vouched_for && seen.signal.is_overload() {
            self.vouched_retries -= 1;
        }

        let are_only_retries_left = seen.now > self.last_first_attempt + self.round_trip;
        (is_vouched_for || are_only_retries_left) && !bugs::on(Bug::RetriesOverflowQueue)
    }

    fn count_lone_rejection(&mut self, seen: &Observation, concurrency: Concurrency) {
        if seen.signal == Signal::Success {
            self.lone_rejections = 0;
        } else if seen.signal == Signal::RateLimited && concurrency.at_start == 1 {
            self.lone_rejections += 1;
        }

        self.is_useless |=
            self.lone_rejections >= LONE_REJECTIONS_MAX && !bugs::on(Bug::QuotaFloodedDuringTrial);
    }

    /// A rate limit looks like a pool while its receiver is slow, and is flooded once that is quick again.
    fn count_rejection_excess(&mut self, seen: &Observation) {
        if seen.signal == Signal::Success {
            self.rejection_excess = self.rejection_excess.saturating_sub(1);
        } else if seen.signal == Signal::RateLimited {
            self.rejection_excess += 1;
        }

        self.is_useless |= self.is_for_pool()
            && self.rejection_excess > REJECTION_EXCESS_MAX + self.size
            && !bugs::on(Bug::SlowStartFloodsRateLimit);
    }

    /// Leaves places free, because another path has needed one. The limits of all nodes can
    /// add up to exactly what the queue holds, and a node that has no place cannot hand one over.
    pub fn make_room(&mut self, need: Need, now: Duration) {
        let is_news = need.at > self.last_cut.max(self.last_yield) + self.round_trip / 2;
        if !is_news || bugs::on(Bug::QueueKeptFull) {
            return;
        }

        let do_handovers_suffice = self.queued_at_cut.max(self.size) >= MANY_PLACES
            && need.at > need.rejected_at + REJECTION_MATTERS_FOR;
        if do_handovers_suffice && !bugs::on(Bug::LargePoolKeptHalfEmpty) {
            return;
        }

        if !bugs::on(Bug::QueueBoundOutgrowsNeighbours) {
            self.last_needed = need.at;
        }

        let floor = ((SHARE_AFTER_YIELDS * f64::from(self.size_before_yields)) as u32).max(1);
        if self.size > floor {
            self.size = (9 * self.size / 10).max(floor);
            self.size_after_cut = self.size;
            self.last_yield = now;
        }
    }

    fn is_on_trial(&self) -> bool {
        self.successes < PROOF_SUCCESSES
    }

    /// Returns whether a lower size has ended all errors, so that only growth can bring them back.
    fn has_ended_errors(&self) -> bool {
        !self.is_on_trial() && !self.has_other_errors
    }

    /// Each overflow may turn away the request of another path, and in a cluster no node can prevent that by
    /// handing over a place. The nodes therefore try for more only now and then, and all at once.
    fn plan_plateau(&mut self, seen: &Observation) {
        if seen.has_peers && seen.has_neighbours && !bugs::on(Bug::NodesKeepOverflowingQueue) {
            self.shared_until = seen.now + NEIGHBOURS_MATTER_FOR;
        }

        let end = seen.wall.0.next_multiple_of(PLATEAU_PERIOD_MS);
        self.plateau_until
            .get_or_insert(seen.now + Duration::from_millis(end - seen.wall.0));
    }

    fn size_max(&self, now: Duration) -> u32 {
        if now < self.shared_until && Some(now) < self.plateau_until {
            self.size.max(9 * self.queued_at_cut / 10)
        } else {
            u32::MAX
        }
    }

    /// The excess over the size after the last cut doubles in each round trip, if the slots are used.
    fn grow(&mut self, in_flight: u32, now: Duration) {
        let held_from = self.last_cut.max(self.last_needed);
        let is_due = now >= held_from + HOLD_ROUNDS * self.round_trip
            && now >= self.last_growth + self.round_trip;

        // Quick jobs would reach every slot before a trial has shown that the receiver is no pool.
        let awaits_proof = self.is_for_pool()
            && self.is_on_trial()
            && self.size > 1
            && !bugs::on(Bug::UnprovenPoolGrows);
        if is_due && !awaits_proof && 2 * in_flight >= self.size {
            // A size of one has too few successes for a proof. It has outlasted its trial all the same.
            if self.size == 1 && !bugs::on(Bug::SmallQueueBoundNeverProven) {
                self.successes = PROOF_SUCCESSES;
            }

            self.lowest_round_trip.get_or_insert(self.round_trip);
            let step = (self.size - self.size_after_cut).max(1);
            self.size = self.size_max(now).min(self.size + step);
            self.last_growth = now;
        }
    }

    fn on_rejection(&mut self) {
        if self.is_on_trial() {
            self.successes = 0;
        } else if self.size == self.size_after_cut {
            self.has_other_errors = !bugs::on(Bug::OtherErrorsCutQueueBound);
        }
    }

    fn on_overflow(&mut self, concurrency: Concurrency, now: Duration) {
        let has_grown = 4 * self.size >= 5 * self.size_after_cut;
        let trial_end = self.last_cut + TRIAL_TIME_MIN.max(TRIAL_ROUNDS * self.round_trip);

        if self.has_ended_errors() || (has_grown && !self.is_on_trial()) {
            self.slight_cuts = u32::from(self.is_latency_flat());
            self.cut(concurrency, now);
        } else if (1..SLIGHT_CUTS_MAX).contains(&self.slight_cuts) {
            self.slight_cuts += 1;
            self.cut(concurrency, now);
        } else if now >= trial_end {
            self.is_useless = !bugs::on(Bug::UselessQueueBoundKept);
        }
    }

    fn is_latency_flat(&self) -> bool {
        let is_flat = |lowest: Duration| self.round_trip < lowest.mul_f64(QUEUEING_FACTOR);
        self.lowest_round_trip.is_some_and(is_flat) && !bugs::on(Bug::RateLimitCutLikeQueue)
    }

    fn cut(&mut self, concurrency: Concurrency, now: Duration) {
        // A receiver that overflows even at the floor has lost workers, or is no pool.
        self.is_useless |=
            self.pool_floor >= Some(self.size) && !bugs::on(Bug::ShrunkPoolKeepsFloor);

        self.cut_below(self.size.min(concurrency.at_end));
        self.queued_at_cut = concurrency.at_end;
        self.started_at_cut = concurrency.started;
        self.lowest_round_trip = None;
        self.last_cut = now;
        self.plateau_until = None;

        self.rejections = RejectionExcess::default();
        self.successes = 0;
        self.has_other_errors = false;
    }

    /// A request from before the cut that is rejected at once has never had a place in the queue.
    fn correct_cut(&mut self, seen: &Observation) {
        let was_turned_away = seen.signal == Signal::Unavailable && seen.took < self.round_trip / 2;
        if was_turned_away && !bugs::on(Bug::RejectedRequestsCountAsQueued) {
            self.queued_at_cut = self.queued_at_cut.saturating_sub(1);
            self.cut_below(self.queued_at_cut);
        }
    }

    fn cut_below(&mut self, queued: u32) {
        let size = if self.slight_cuts > 0 {
            9 * queued / 10
        } else {
            2 * queued / 3
        };

        let floor = match self.pool_floor {
            Some(floor) if !bugs::on(Bug::KnownPoolCutDeeply) => floor.max(1),
            _ => 1,
        };

        self.size = size.min(self.size).max(floor);
        self.size_after_cut = self.size;
        self.size_before_yields = self.size;
    }
}

#[cfg(test)]
mod tests;
