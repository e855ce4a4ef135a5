//! Lets a busy path hand its place in a full receiver to a path that it crowds out.
//!
//! A path with a backlog replaces each delivery as soon as that ends, so another path hardly ever finds a
//! free worker, or room in a listen queue. A path that has been turned away therefore waits briefly until
//! one of the origin's deliveries succeeds, and starts in its stead. The path may just as well have errors of
//! its own, so both its waits and the pauses of the busy path are strictly bounded.
//!
//! Where the places can be counted, they are shared out instead (`places.rs`).
//! Under a rate limit, the same claim gets a path turns instead of places (`turns.rs`).

use std::ops::Range;
use std::time::Duration;

use super::AttemptRef;
use super::key::{AttemptKind, ScopeId};
use super::target_feedback::{SLOW, Signal};
use crate::bugs::{self, Bug};
use crate::model::Time;

/// A flow waits this long for a place, which keeps it within the isolation guarantee.
pub(super) const PATIENCE: Duration = Duration::from_millis(900);
/// A rejection entitles its path to places for this long. It then finds out whether it still needs them.
pub(super) const CLAIM_TIME: Duration = Duration::from_secs(30);
/// While its tasks are later than that patience, it finds that out this often.
const TRIAL_INTERVAL: Duration = Duration::from_secs(5);
/// A path is shut out after this many rejections in a row.
const SHUT_OUT_REJECTIONS: u32 = 4;
/// After an error of its own, a path has to succeed in this many places before room is made for it.
const PROOF_SUCCESSES: u32 = 3;
/// A place that no flow has taken by then has probably been filled.
pub(super) const OFFER_TIME: Duration = Duration::from_millis(20);
/// Busy paths pause while a request is on its way to its place: for this fraction of the time that the
/// previous one took, up to the maximum.
const PAUSE_DIVISOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// They have run for at least this multiple of the pause since the previous one.
const RUN_FACTOR: u32 = 7;

/// What a busy path has handed over to a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grant {
    Place,
    /// A place in a pool whose size is known (`places.rs`).
    CountedPlace,
    Turn {
        follows_gap: bool,
    },
    /// Only a request that follows another path's or tenant's can have lost a token to it.
    Nothing {
        follows_other: bool,
    },
}

impl Grant {
    pub fn follows_own_request(self) -> bool {
        matches!(self, Grant::Nothing { follows_other } if !follows_other)
    }
}

impl Default for Grant {
    fn default() -> Grant {
        Grant::Nothing {
            follows_other: false,
        }
    }
}

/// Whether a path needs the places of others. Times are on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Claim {
    pub until: Duration,
    /// How many more places it must use well to show that it has no errors of its own.
    successes_needed: u32,
    next_trial: Duration,
    /// How many deliveries in a row have been turned away, of those that were not handed a place.
    rejections: u32,
    /// The time of the latest rejection, on both clocks.
    rejected_at: (Time, Duration),
}

impl Claim {
    pub fn is_active(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Returns what a success in a place says about the path's need, unless it has errors of its own or
    /// has never been turned away.
    pub fn need(&self, now: Duration) -> Option<Need> {
        (self.is_active(now) && self.successes_needed == 0).then_some(Need {
            at: now,
            rejected_at: self.rejected_at.1,
        })
    }

    /// Records the start of a delivery that has not been handed a place.
    pub fn on_unaided_start(&mut self, kind: AttemptKind, next: AttemptRef, now: Duration) {
        if self.is_active(now) && self.is_trial_due(kind, next, now) {
            self.next_trial = now + TRIAL_INTERVAL;
        }
    }

    /// Records the result of a delivery that has been handed a place.
    pub fn record_handed_over(
        &mut self,
        kind: AttemptKind,
        signal: Signal,
        (wall, now): (Time, Duration),
    ) {
        if signal == Signal::Success {
            self.successes_needed = self.successes_needed.saturating_sub(1);
            self.on_aided_success(kind, now);
        }

        // There was room for this request, so the path has errors of its own.
        if signal == Signal::Unavailable && !bugs::on(Bug::OwnErrorsTakenForCrowding) {
            self.successes_needed = PROOF_SUCCESSES;
            self.rejected_at = (wall, now);
        }
    }

    /// Keeps up the claim for tasks with a single attempt, since trying without help could kill one.
    pub fn on_aided_success(&mut self, kind: AttemptKind, now: Duration) {
        if kind == AttemptKind::Only && self.is_active(now) {
            self.until = now + CLAIM_TIME;
        }
    }

    /// Starts or prolongs the claim after a rejection.
    pub fn extend(&mut self, (wall, now): (Time, Duration)) {
        self.until = now + CLAIM_TIME;
        self.rejected_at = (wall, now);
    }

    /// Takes note that a delivery was turned away, which had not been handed a place.
    pub fn renew(&mut self, (wall, now): (Time, Duration)) {
        self.extend((wall, now));
        self.rejections = self.rejections.saturating_add(1);
    }

    pub fn is_shut_out(&self) -> bool {
        self.rejections >= SHUT_OUT_REJECTIONS
    }

    /// Ends the claim after a quick success or a trial. Another slow one shows little: the receiver may have
    /// filled up since, or the kernel may have got it in by sending its packets again.
    pub fn on_unaided_success(&mut self, took: Duration, now: Duration) {
        // The first requests of a batch may find the last free places. That does not help the rest.
        let has_preceded_rejection = self.rejections > 0 && now < self.rejected_at.1 + took;
        if has_preceded_rejection && !bugs::on(Bug::BatchEndsItsOwnClaim) {
            return;
        }

        self.rejections = 0;
        if took < SLOW || now < self.next_trial {
            self.until = now;
            self.next_trial = now;
        }
    }

    /// Returns whether an attempt should try without a place. The tasks of an ordered key wait one after
    /// another, so their waits would add up although each is brief.
    pub fn is_trial_due(&self, kind: AttemptKind, next: AttemptRef, now: Duration) -> bool {
        let (wall, steady) = self.rejected_at;
        let wall = wall.plus(now.saturating_sub(steady).into());

        !kind.is_retry()
            && wall.since(next.at).std() >= PATIENCE
            && now >= self.next_trial
            && !bugs::on(Bug::OrderedKeysAwaitPlaces)
    }
}

/// The latest success in a place that was handed to a path without errors of its own.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    pub at: Duration,
    /// When that path had last been rejected.
    pub rejected_at: Duration,
}

/// The places that change hands at one origin.
#[derive(Debug, Default)]
pub(super) struct Handover {
    offers: u32,
    offered_until: Duration,
    /// The latest pause for a place that was offered.
    pause: Range<Duration>,
    /// The end of the latest pause for the other nodes.
    yielding_until: Duration,
    /// The deliveries in flight that have taken an offer.
    taken: u32,
    pub need: Need,
    /// The path of the latest delivery to start, or its key if that takes turns on its own.
    pub latest_claimant: ScopeId,
    /// Until when a path is shut out. A busy path that stays within its limits may cause that without any
    /// sign of crowding.
    pub shuts_out_until: Duration,
    /// Until when connections are probably waiting for room in the listen queue.
    pub ignores_until: Duration,
}

impl Handover {
    pub fn has_offer(&self, now: Duration) -> bool {
        self.offers > 0 && now < self.offered_until
    }

    /// Offers the place of a delivery that has taken this long.
    pub fn offer(&mut self, took: Duration, now: Duration) {
        if !self.has_offer(now) {
            self.offers = 0;
        }
        self.offers += 1;
        self.offered_until = now + OFFER_TIME;

        let mut pause = pause_after(took);
        if !bugs::on(Bug::PausesFollowEachOther) {
            pause = pause.min(now.saturating_sub(self.pause.end) / RUN_FACTOR);
        }
        if !pause.is_zero() && !bugs::on(Bug::BusyPathRetakesPlace) {
            self.pause = now..now + pause;
        }
    }

    /// Leaves a place in a full listen queue open for a moment. Otherwise one node could keep them all, and
    /// the others would have none to hand over. This never extends a pause, so a busy path keeps moving.
    pub fn yield_to_peers(&mut self, took: Duration, now: Duration) {
        if now < self.ignores_until
            && now >= self.yielding_until
            && !bugs::on(Bug::OneNodeKeepsListenQueue)
        {
            self.yielding_until = now + pause_after(took) / 2;
        }
    }

    /// Returns until when busy paths pause.
    pub fn paused_until(&self) -> Duration {
        self.pause.end.max(self.yielding_until)
    }

    pub fn take_offer(&mut self) {
        self.offers -= 1;
        self.taken += 1;
    }

    /// Records the end of a delivery that has taken an offer.
    pub fn give_back(&mut self, now: Duration) {
        self.taken -= 1;
        if self.taken == 0 && !bugs::on(Bug::PauseOutlastsHandover) {
            self.pause.end = self.pause.end.min(now).max(self.pause.start);
        }
    }
}

fn pause_after(took: Duration) -> Duration {
    PAUSE_MAX.min(took / PAUSE_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_yields_to_its_peers_only_while_connections_are_ignored() {
        let millis = Duration::from_millis;
        let mut handover = Handover {
            ignores_until: millis(2_000),
            ..Handover::default()
        };

        handover.yield_to_peers(millis(80), millis(1_000));
        assert_eq!(handover.paused_until(), millis(1_010));

        // Neither a success during the pause nor one after that time extends it.
        handover.yield_to_peers(millis(80), millis(1_005));
        handover.yield_to_peers(millis(80), millis(2_000));
        assert_eq!(handover.paused_until(), millis(1_010));
    }
}
