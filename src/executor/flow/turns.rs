//! Lets a backlog give turns under a receiver's rate limit to a path that it crowds out.
//!
//! A backlog that is sent at about that rate takes each of the receiver's tokens as it appears. Another
//! path's request is then rejected, or else it causes the rejection of the next one. A path that has been
//! turned away therefore waits for the backlog's next turn, and starts in its stead. `handover.rs` bounds
//! those waits, and does the same for the places of a worker pool.
//!
//! Several tenants or paths with backlogs give their turns together, also to another tenant of their path class.

use std::ops::Range;
use std::time::Duration;

use super::handover::{CLAIM_TIME, OFFER_TIME, PATIENCE};
use super::key::ScopeId;
use crate::bugs::{self, Bug};

/// A flow may have to wait for this many turns: one that is left empty, and its own.
const TURNS_PER_WAIT: u32 = 2;
/// A path may take turns only if it needs at most one in this many, beyond this number a second. A busier one
/// would fall behind, and then start its waiting attempts in a burst.
const TURNS_PER_DELIVERY_MIN: u32 = 3;
const FEW_PER_SECOND: u32 = 2;
/// A backlog keeps one turn after it has offered this many.
const OFFERS_IN_A_ROW_MAX: u32 = 3;
/// Several backlogs earn one empty turn with this many others, and can save up four. That bounds what the gaps
/// cost them if many tenants need one.
const TURNS_PER_EMPTY_TURN: u32 = 8;
const GAP_CREDIT_MAX: u32 = 4 * TURNS_PER_EMPTY_TURN;
/// Those backlogs begin a gap only if they can afford this many empty turns.
const EMPTY_TURNS_MIN: u32 = 2;
/// A backlog has ended if it has missed two turns, and this much time for a late timer.
const TIMER_MARGIN: Duration = Duration::from_millis(100);
/// For this long after a rejection, the backlog is probably above the receiver's rate.
const EXCESS_TIME: Duration = Duration::from_secs(1);
/// A path collides often if that happens to this many of its latest eight deliveries.
const OFTEN_COLLISIONS: u32 = 3;
/// An endpoint gives turns for this long after a collision. Collisions are rare while it gives them, and cannot
/// recur if the other path always comes just after the endpoint's requests.
const COLLISION_MEMORY: Duration = Duration::from_secs(120);
/// This many rejections in a row are due to an outage, and not to collisions.
const OUTAGE_REJECTIONS: u32 = 3;
/// A path that is rejected even after a gap gets no turns for this long. The first time may be bad luck.
const BAR_TIME_MIN: Duration = Duration::from_secs(3);
/// If it happens again within the longest such time, the next one is this multiple.
const BAR_FACTOR: u32 = 4;
const BAR_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CadenceSource {
    /// An endpoint's rate. Unlike a throttle, that cannot speed up to make up for a lost turn.
    Endpoint,
    Throttle,
    /// The total of several members with backlogs. Their turns come at uneven intervals.
    Members,
}

/// The rate at which a backlog is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cadence {
    /// The scope that sets it.
    pub scope: ScopeId,
    pub source: CadenceSource,
    pub interval: Duration,
}

impl Cadence {
    pub fn is_configured(self) -> bool {
        self.source == CadenceSource::Endpoint
    }

    /// Returns whether the backlog can afford to give turns. An endpoint needs a sign that its limit is shared.
    pub fn may_give_turns(self, giver: &TurnRecord, now: Duration) -> bool {
        let has_collided = giver
            .last_collision
            .is_some_and(|at| now < at + COLLISION_MEMORY);

        !self.is_configured() || has_collided || bugs::on(Bug::HealthyEndpointGivesTurns)
    }

    /// Returns whether there are enough turns for a path with this many deliveries a second, and for the attempts
    /// that wait in one of its flows.
    pub fn suffices_for(self, per_second: u32, waiting: u32) -> bool {
        let turns_a_second = TURNS_PER_DELIVERY_MIN * per_second.saturating_sub(FEW_PER_SECOND);
        let keeps_up = self.interval.saturating_mul(turns_a_second) <= Duration::from_secs(1)
            || bugs::on(Bug::BusyPathAwaitsTurns);

        let longest_wait = self
            .interval
            .saturating_mul(TURNS_PER_WAIT * waiting.max(1));
        keeps_up && (longest_wait <= PATIENCE || bugs::on(Bug::RareTurnsAwaited))
    }
}

/// What becomes of one of a backlog's turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TurnUse {
    Kept,
    /// It is left empty, so that the receiver has a token for the next one even if the rate is too high.
    Gap,
    Offered {
        follows_gap: bool,
    },
}

/// The turns of the fastest backlog at one origin. Times are on the monotonic clock.
#[derive(Debug)]
pub(super) struct Turns {
    pub cadence: Cadence,
    pub latest: TurnUse,
    latest_at: Duration,
    is_taken: bool,
    offers_in_a_row: u32,
    gaps_until: Duration,
    gap_start: Duration,
    gap_credit: u32,
}

impl Turns {
    pub fn new(cadence: Cadence, now: Duration) -> Turns {
        Turns {
            cadence,
            latest: TurnUse::Kept,
            latest_at: now,
            is_taken: false,
            offers_in_a_row: 0,
            gaps_until: Duration::ZERO,
            gap_start: now,
            gap_credit: GAP_CREDIT_MAX,
        }
    }

    pub fn are_coming(&self, now: Duration) -> bool {
        now < self.latest_at + 2 * self.cadence.interval + TIMER_MARGIN
    }

    /// Decides what becomes of a turn that has just come.
    pub fn advance(&mut self, giver: &TurnRecord, is_awaited: bool, now: Duration) -> TurnUse {
        if self.latest != TurnUse::Gap {
            self.gap_start = now;
        }
        let follows_gap = self.has_left_gap(now);

        self.latest = if !is_awaited || self.offers_in_a_row == OFFERS_IN_A_ROW_MAX {
            self.offers_in_a_row = 0;
            TurnUse::Kept
        } else if !follows_gap && self.should_leave_gap(giver, now) {
            TurnUse::Gap
        } else {
            self.offers_in_a_row += 1;
            TurnUse::Offered { follows_gap }
        };

        self.gap_credit = if self.latest == TurnUse::Gap {
            self.gap_credit.saturating_sub(TURNS_PER_EMPTY_TURN)
        } else {
            GAP_CREDIT_MAX.min(self.gap_credit + 1)
        };
        self.latest_at = now;
        self.is_taken = false;
        self.latest
    }

    fn has_left_gap(&self, now: Duration) -> bool {
        let is_too_short = self.cadence.source == CadenceSource::Members
            && now < self.gap_start + self.cadence.interval
            && !bugs::on(Bug::TenantsLeaveShortGap);

        self.latest == TurnUse::Gap && !is_too_short
    }

    fn should_leave_gap(&self, giver: &TurnRecord, now: Duration) -> bool {
        if bugs::on(Bug::TurnsLeaveNoGap) {
            return false;
        }

        // Some of the members are always trying for more, so the receiver never has a token to spare.
        if self.cadence.source == CadenceSource::Members {
            let empty_turns = if self.latest == TurnUse::Gap {
                1
            } else {
                EMPTY_TURNS_MIN
            };
            return self.gap_credit >= empty_turns * TURNS_PER_EMPTY_TURN;
        }
        giver.was_rejected_within(EXCESS_TIME, now) || now < self.gaps_until
    }

    pub fn has_offer(&self, now: Duration) -> bool {
        matches!(self.latest, TurnUse::Offered { .. })
            && !self.is_taken
            && now < self.latest_at + OFFER_TIME
    }

    pub fn take_offer(&mut self) {
        self.is_taken = true;
    }

    /// Takes note that a request was rejected in a turn that followed no gap.
    pub fn leave_gaps(&mut self, now: Duration) {
        self.gaps_until = now + CLAIM_TIME;
    }
}

/// How one path or key has fared, as far as that decides whether it gives and takes turns. A *collision* is the
/// rejection of a request that has followed one of another path.
#[derive(Debug, Default)]
pub(super) struct TurnRecord {
    last_rejection: Option<Duration>,
    rejections_in_a_row: u32,
    last_collision: Option<Duration>,
    /// One bit for each of the latest deliveries, which is set for a collision.
    results: u8,
    /// Whether it had collided often by the time of the last one.
    collides_often: bool,
    /// The latest period without turns.
    bar: Range<Duration>,
}

impl TurnRecord {
    /// Records the result of a delivery that has not been handed anything.
    pub fn record_unaided(&mut self, was_rejected: bool, follows_other: bool, now: Duration) {
        if was_rejected {
            self.last_rejection = Some(now);
            self.rejections_in_a_row = self.rejections_in_a_row.saturating_add(1);
        } else {
            self.rejections_in_a_row = 0;
        }

        let has_collided = was_rejected && follows_other;
        self.results = (self.results << 1) | u8::from(has_collided);
        if has_collided {
            self.last_collision = Some(now);
            self.collides_often = self.results.count_ones() >= OFTEN_COLLISIONS;
        }

        if self.rejections_in_a_row >= OUTAGE_REJECTIONS && !bugs::on(Bug::OutageTakenForCollisions)
        {
            self.last_collision = None;
        }
    }

    /// Takes note that a request was rejected even after a gap, so that the backlog's rate is not the cause.
    pub fn bar(&mut self, now: Duration) {
        if now < self.bar.end || bugs::on(Bug::UselessTurnsKept) {
            return;
        }

        let mut time = BAR_TIME_MIN;
        if now < self.bar.end + BAR_TIME_MAX {
            time = time.max(BAR_FACTOR * (self.bar.end - self.bar.start));
        }
        self.bar = now..now + time.min(BAR_TIME_MAX);
    }

    pub fn may_take_turns(&self, cadence: Cadence, now: Duration) -> bool {
        let is_justified =
            self.collides_often || !cadence.is_configured() || bugs::on(Bug::RareErrorsTakeTurns);

        is_justified && now >= self.bar.end
    }

    fn was_rejected_within(&self, time: Duration, now: Duration) -> bool {
        self.last_rejection.is_some_and(|at| now < at + time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAKEN: TurnUse = TurnUse::Offered { follows_gap: false };
    const TAKEN_AFTER_GAP: TurnUse = TurnUse::Offered { follows_gap: true };

    fn at(millis: u64) -> Duration {
        Duration::from_secs(1_000) + Duration::from_millis(millis)
    }

    fn cadence(is_configured: bool, interval: u64) -> Cadence {
        Cadence {
            scope: ScopeId::default(),
            source: if is_configured {
                CadenceSource::Endpoint
            } else {
                CadenceSource::Throttle
            },
            interval: Duration::from_millis(interval),
        }
    }

    fn rejected_at_zero() -> TurnRecord {
        let mut record = TurnRecord::default();
        record.record_unaided(true, true, at(0));
        record
    }

    fn turns() -> Turns {
        Turns::new(cadence(false, 50), at(0))
    }

    #[test]
    fn backlog_keeps_one_turn_after_three_offers() {
        let mut turns = turns();

        let uses = [(); 5].map(|()| turns.advance(&TurnRecord::default(), true, at(0)));
        assert_eq!(uses, [TAKEN, TAKEN, TAKEN, TurnUse::Kept, TAKEN]);
    }

    #[test]
    fn gaps_follow_a_rejection_for_one_second_or_30_if_it_was_in_a_given_turn() {
        let next_two = |mut turns: Turns, now| {
            [(); 2].map(|()| turns.advance(&rejected_at_zero(), true, at(now)))
        };
        let after_failed_turn = || {
            let mut turns = turns();
            turns.leave_gaps(at(0));
            turns
        };

        assert_eq!(next_two(turns(), 999), [TurnUse::Gap, TAKEN_AFTER_GAP]);
        assert_eq!(next_two(turns(), 1_000), [TAKEN; 2]);
        assert_eq!(next_two(after_failed_turn(), 29_999)[0], TurnUse::Gap);
        assert_eq!(next_two(after_failed_turn(), 30_000)[0], TAKEN);
    }

    #[test]
    fn several_backlogs_leave_a_gap_of_one_interval_or_four_turns() {
        let empty_turns = |millis_apart: u64| {
            let mut turns = turns();
            turns.cadence.source = CadenceSource::Members;

            let times = (0..).map(|turn| at(turn * millis_apart));
            let uses = times.map(|now| turns.advance(&TurnRecord::default(), true, now));
            uses.take_while(|turn| *turn == TurnUse::Gap).count()
        };

        assert_eq!([50, 49, 17, 0].map(empty_turns), [1, 2, 3, 4]);
    }

    #[test]
    fn several_backlogs_earn_two_empty_turns_with_16_others() {
        let is_gap_after = |turns_used| {
            let mut turns = turns();
            turns.cadence.source = CadenceSource::Members;
            turns.gap_credit = 0;

            let mut advance = |is_awaited| turns.advance(&TurnRecord::default(), is_awaited, at(0));
            for _ in 0..turns_used {
                advance(false);
            }
            advance(true) == TurnUse::Gap
        };

        assert!(!is_gap_after(15));
        assert!(is_gap_after(16));
    }

    #[test]
    fn offer_lasts_20_milliseconds_and_serves_one_attempt() {
        let mut turns = turns();
        turns.advance(&TurnRecord::default(), true, at(0));
        assert!(turns.has_offer(at(19)) && !turns.has_offer(at(20)));

        turns.take_offer();
        assert!(!turns.has_offer(at(0)));
    }

    #[test]
    fn turns_end_after_two_intervals_and_100_milliseconds() {
        assert!(turns().are_coming(at(199)));
        assert!(!turns().are_coming(at(200)));
    }

    #[test]
    fn endpoint_gives_turns_only_for_two_minutes_after_a_collision() {
        let gives = |is_configured, now| {
            cadence(is_configured, 50).may_give_turns(&rejected_at_zero(), at(now))
        };

        assert!(gives(false, 120_000));
        assert!(gives(true, 119_999) && !gives(true, 120_000));
    }

    #[test]
    fn turns_are_awaited_only_if_they_are_at_most_450_milliseconds_apart() {
        assert!(cadence(false, 450).suffices_for(0, 0));
        assert!(!cadence(false, 451).suffices_for(0, 0));
    }

    #[test]
    fn path_may_need_a_third_of_the_turns_and_queue_for_half_of_those_in_900_milliseconds() {
        let suffices_for =
            |per_second, waiting| cadence(false, 10).suffices_for(per_second, waiting);

        assert!(suffices_for(35, 45));
        assert!(!suffices_for(36, 0) && !suffices_for(0, 46));
    }

    #[test]
    fn rejections_within_a_paths_own_burst_move_no_turns_of_an_endpoint() {
        let mut record = TurnRecord::default();
        (0..8).for_each(|_| record.record_unaided(true, false, at(0)));

        assert!(!record.may_take_turns(cadence(true, 50), at(0)));
        assert!(!cadence(true, 50).may_give_turns(&record, at(0)));
    }

    #[test]
    fn endpoints_turns_take_three_rejections_in_eight_requests() {
        let may_take_after = |successes| {
            let mut record = rejected_at_zero();
            (0..successes).for_each(|_| record.record_unaided(false, true, at(0)));
            record.record_unaided(true, true, at(0));
            record.record_unaided(true, true, at(0));
            record.may_take_turns(cadence(true, 50), at(0))
        };

        assert!(may_take_after(5));
        assert!(!may_take_after(6));
    }

    #[test]
    fn bar_grows_from_three_seconds_to_a_minute_until_it_is_forgotten() {
        let mut record = TurnRecord::default();
        let mut now = at(0);

        let bars = [0, 0, 0, 0, 59, 60].map(|pause| {
            now += Duration::from_secs(pause);
            record.bar(now);

            let since = now;
            while !record.may_take_turns(cadence(false, 50), now) {
                now += Duration::from_secs(1);
            }
            (now - since).as_secs()
        });
        assert_eq!(bars, [3, 12, 48, 60, 60, 3]);
    }
}
