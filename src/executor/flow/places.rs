//! Counts the places in a receiver's worker pool, and keeps some for the paths that a backlog would crowd out.
//!
//! A *guest* is a path without a backlog of its own, beside one that has a backlog. Whether the two compete for
//! the same places is found out by trial (`trials.rs`).

use std::time::Duration;

use super::handover::OFFER_TIME;
use super::target_feedback::Signal;
use crate::bugs::{self, Bug};

/// The number of places is forgotten after this long without a rejection.
const MEMORY: Duration = Duration::from_secs(600);
/// An endpoint's node makes room for other nodes for this long, and then finds out whether that is still needed. Each time that it is, the
/// period grows by the factor, up to the maximum.
const ROOM_TIME: Duration = Duration::from_secs(30);
const ROOM_TIME_FACTOR: u32 = 4;
const ROOM_TIME_MAX: Duration = Duration::from_secs(480);
/// An endpoint replaces each rejected delivery at once, so a full pool rejects at least this many in a row.
const RUN_LENGTH: u32 = 3;

/// Tells an endpoint that has met a full pool from one with stray errors.
#[derive(Debug, Default)]
pub(super) struct RejectionRuns {
    length: u32,
    remembered_until: Duration,
}

impl RejectionRuns {
    pub fn record(&mut self, signal: Signal, now: Duration) {
        if !signal.is_rejection() {
            self.length = 0;
            return;
        }

        self.length = self.length.saturating_add(1);
        if self.length >= RUN_LENGTH {
            self.remembered_until = now + MEMORY;
        }
    }

    pub fn suggest_full_pool(&self, now: Duration) -> bool {
        now < self.remembered_until
    }
}

/// The places at one origin. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Places {
    count: u32,
    known_until: Duration,
    /// The deliveries of guests that have been admitted to a place and are still in flight.
    guests: u32,
    /// When their number last rose from zero.
    guests_since: Duration,
    /// The places that have just become free and are kept for waiting guests.
    reserved: u32,
    reserved_until: Duration,
    /// The length and the end of the latest period with room for the guests of other nodes.
    room_time: Duration,
    room_until: Duration,
    /// When a guest was last admitted or turned away.
    last_guest: Duration,
}

impl Places {
    /// Returns how many of this node's requests the receiver serves at once, if it has rejected one lately.
    pub fn count(&self, now: Duration) -> Option<u32> {
        (now < self.known_until).then_some(self.count)
    }

    pub fn are_taken_by(&self, in_flight: usize, now: Duration) -> bool {
        self.count(now)
            .is_some_and(|count| in_flight >= count as usize)
    }

    /// Records the result of a delivery that has met this many others.
    pub fn record(&mut self, others: u32, signal: Signal, now: Duration) {
        if signal == Signal::Success {
            self.count = self.count.max(others + 1);
        } else if signal.is_rejection() && others > 0 {
            self.count = others;
            self.known_until = now + MEMORY;
        }
    }

    /// Leaves some places free, because the other nodes have no backlog that could hand any over.
    /// `guest_success` is when the path that needs them last succeeded.
    pub fn make_room_for_peers(&mut self, guest_success: Option<Duration>, now: Duration) {
        if self.count(now).is_none() || self.has_room_for_peers(now) {
            return;
        }

        // A path that has not succeeded even with room is probably broken.
        let was_room_made = !self.room_time.is_zero() && now < self.room_until + ROOM_TIME_MAX;
        let has_room_helped = guest_success >= Some(self.room_until - self.room_time);
        if was_room_made && !has_room_helped && !bugs::on(Bug::BrokenPathGetsRoom) {
            return;
        }

        let is_needed_again = (self.room_until..self.room_until + ROOM_TIME).contains(&now);
        self.room_time = if is_needed_again {
            (ROOM_TIME_FACTOR * self.room_time).clamp(ROOM_TIME, ROOM_TIME_MAX)
        } else {
            ROOM_TIME
        };

        self.room_until = now + self.room_time;
        self.last_guest = now;
    }

    /// The room ends early if no more guests come.
    pub fn has_room_for_peers(&self, now: Duration) -> bool {
        now < self.room_until.min(self.last_guest + ROOM_TIME)
    }

    /// Returns since when guests have been in flight without a break, if any are.
    pub fn guests_since(&self) -> Option<Duration> {
        (self.guests > 0).then_some(self.guests_since)
    }

    pub fn reserved(&self, now: Duration) -> u32 {
        if now < self.reserved_until {
            self.reserved
        } else {
            0
        }
    }

    /// Returns until when the places that are not taken by `in_flight` deliveries are all reserved.
    pub fn all_reserved_until(&self, in_flight: usize, now: Duration) -> Option<Duration> {
        let reserved = self.reserved(now) as usize;
        (reserved > 0 && self.are_taken_by(in_flight + reserved, now))
            .then_some(self.reserved_until)
    }

    pub fn reserve(&mut self, now: Duration) {
        self.reserved = self.reserved(now) + 1;
        self.reserved_until = now + OFFER_TIME;
    }

    pub fn on_guest_start(&mut self, now: Duration) {
        if self.guests == 0 {
            self.guests_since = now;
        }

        self.last_guest = now;
        self.guests += 1;
        self.reserved = self.reserved.saturating_sub(1);
    }

    pub fn on_guest_end(&mut self) {
        self.guests -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    #[test]
    fn count_falls_with_a_rejection_and_rises_with_a_success() {
        let mut places = Places::default();
        let mut count_after = |others, signal| {
            places.record(others, signal, START);
            places.count(START)
        };

        assert_eq!(count_after(20, Signal::Success), None);
        assert_eq!(count_after(0, Signal::Unavailable), None);
        assert_eq!(count_after(8, Signal::Unavailable), Some(8));
        assert_eq!(count_after(3, Signal::Success), Some(8));
        assert_eq!(count_after(9, Signal::Success), Some(10));
        assert_eq!(count_after(4, Signal::Error), Some(10));
        assert_eq!(count_after(4, Signal::RateLimited), Some(4));
    }

    #[test]
    fn count_is_forgotten_ten_minutes_after_the_last_rejection() {
        let mut places = Places::default();
        places.record(8, Signal::Unavailable, START);

        assert!(places.are_taken_by(8, Duration::from_secs(599)));
        assert!(!places.are_taken_by(8, Duration::from_secs(600)));
    }

    #[test]
    fn room_that_is_needed_again_lasts_up_to_eight_minutes_while_guests_come() {
        let mut places = Places::default();
        let mut renewals = Vec::new();

        for second in 0..1_200 {
            let now = Duration::from_secs(second);
            if !places.has_room_for_peers(now) {
                renewals.push(second);
                places.record(8, Signal::Unavailable, now);
                places.make_room_for_peers(Some(now), now);
            }
            places.on_guest_start(now);
        }

        assert_eq!(renewals, [0, 30, 150, 630, 1_110]);
        assert!(places.has_room_for_peers(Duration::from_secs(1_228)));
        assert!(!places.has_room_for_peers(Duration::from_secs(1_229)));
    }

    #[test]
    fn room_in_which_no_guest_succeeds_is_not_made_again_for_eight_minutes() {
        let mut places = Places::default();
        let mut makes_room_at = |second| {
            let now = Duration::from_secs(second);
            places.record(8, Signal::Unavailable, now);
            places.make_room_for_peers(None, now);
            places.has_room_for_peers(now)
        };

        assert!(makes_room_at(0));
        assert!(!makes_room_at(30));
        assert!(!makes_room_at(509));
        assert!(makes_room_at(510));
    }

    #[test]
    fn three_rejections_in_a_row_suggest_a_full_pool_for_ten_minutes() {
        use Signal::{Success, Unavailable};

        let mut runs = RejectionRuns::default();
        for signal in [Unavailable, Success, Unavailable, Unavailable] {
            runs.record(signal, START);
        }
        assert!(!runs.suggest_full_pool(START));

        runs.record(Unavailable, START);
        assert!(runs.suggest_full_pool(Duration::from_secs(599)));
        assert!(!runs.suggest_full_pool(Duration::from_secs(600)));
    }

    #[test]
    fn reservation_ends_when_it_is_taken_or_has_expired() {
        let mut places = Places::default();
        places.record(8, Signal::Unavailable, START);
        places.reserve(START);
        places.reserve(START);
        assert_eq!(places.all_reserved_until(6, START), Some(OFFER_TIME));
        assert_eq!(places.all_reserved_until(5, START), None);

        places.on_guest_start(START);
        assert_eq!(places.reserved(START), 1);

        assert_eq!(places.all_reserved_until(7, OFFER_TIME), None);
        places.reserve(OFFER_TIME);
        assert_eq!(places.reserved(OFFER_TIME), 1);
    }
}
