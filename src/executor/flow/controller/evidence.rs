//! The signs of overload that a scope has seen, by the kind of member that met them.

use std::ops::Range;
use std::time::Duration;

use super::{Members, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::recent::Recent;
use crate::executor::flow::target_feedback::Signal;

/// With this excess, the narrowest scope counts as overloaded in the wider ones.
pub(super) const MEMBER_EXCESS: u32 = 3;
/// Unlike a 429, a 502 or 503 is often the fault of its task. It slows first attempts only if they have
/// had this many within about ten seconds, and if over 80 % of them fail. Slowing down would not help a
/// receiver that has lost some of its backends.
const UNAVAILABLE_TOLERATED: u32 = 110;
/// The weight of such an error against a success, which balances them at 80 %.
const TOLERATED_WEIGHT: f64 = 0.25;
/// The weighted excess of errors that chance does not explain.
const ERRORS_EXCESS: f64 = 12.0;
/// What is left of that excess after a few lucky successes.
const ERRORS_EXCESS_LASTING: f64 = 9.0;
/// The errors of new members speak for the retries only if they outlast a spike, and only for a while.
const SPIKE_MAX: Duration = Duration::from_secs(4);
const NEW_ERRORS_BELIEVED_FOR: Duration = Duration::from_secs(120);
/// It takes this many successes in a row, each after a failure of the others, to leave their limit.
const RECOVERY_SUCCESSES: u32 = 4;
/// A successful retry shows for this long, or for as long as it took, that retries do not fail by their own fault.
const RETRIES_TRUSTED_FOR: Duration = Duration::from_secs(3);
/// Signs of overload are forgotten after this long without another.
pub(super) const MEMORY: Duration = Duration::from_secs(60);
/// Two such periods are the "about ten seconds" above.
const COUNT_PERIOD: Duration = Duration::from_secs(5);

/// The kinds of member. A limit covers new ones only once many of them have met overload, and never
/// holds a healthy one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    New,
    Healthy,
    Overloaded,
}

/// How one class has fared.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// By how many the signs of overload have lately outnumbered the successes.
    pub excess: u32,
    /// When that number last rose to [`MEMBER_EXCESS`] or more.
    pub overloaded_at: Option<Duration>,
    pub recovery: Recovery,
    /// The weighted excess of the errors that count against the tolerance.
    errors_excess: f64,
}

/// Recognises deliveries that keep succeeding while others under the same limit keep failing. They
/// do not share the others' bottleneck.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recovery {
    pub successes: u32,
    last_success: Option<Duration>,
}

impl Recovery {
    /// Records a success, and returns whether there have been enough.
    pub fn on_success(&mut self, others_overloaded_at: Option<Duration>, now: Duration) -> bool {
        self.successes += u32::from(others_overloaded_at > self.last_success);
        self.last_success = Some(now);
        self.successes >= RECOVERY_SUCCESSES && !bugs::on(Bug::RecoveredMemberStaysThrottled)
    }
}

#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub by_class: [Tally; 3],
    /// The excess among the first attempts of overloaded members.
    pub first_attempts_excess: f64,
    /// The weighted excess of errors among retries.
    retries_excess: f64,
    retries_trusted_until: Duration,
    /// The period over which the new members have built up their excess of errors.
    new_errors: Range<Duration>,
    members: Members,
    /// How often first attempts, or members that were not overloaded, have found the receiver unavailable.
    unavailable: Recent,
    is_past_tolerance: bool,
    pub last_seen: Duration,
    /// Whether the latest sign was a 429.
    pub is_rate_limited: bool,
    /// That of this scope, as a member of a wider one.
    pub recovery: Recovery,
}

impl Evidence {
    /// Records a sign of overload. Returns the excess of its class, unless the evidence is of a kind
    /// that cannot justify a limit.
    pub fn add(&mut self, class: Class, seen: &Observation, overtaken: u32) -> Option<u32> {
        let now = seen.now;
        if now > self.last_seen + MEMORY + seen.took {
            for tally in &mut self.by_class {
                tally.excess = 0;
            }
            self.members = Members::default();
            self.renew_tolerance();
        }
        self.last_seen = now;
        self.is_rate_limited = seen.signal == Signal::RateLimited;
        self.members.insert(seen.member);
        self.recovery = Recovery::default();

        // Other members count once, so that a few of them cannot incriminate their whole class.
        let tally = &mut self.by_class[class as usize];
        tally.recovery = Recovery::default();
        if class == Class::Overloaded || !seen.standing.has_failed {
            tally.excess = tally.excess.saturating_add(1);
        }
        if tally.excess >= MEMBER_EXCESS {
            tally.overloaded_at = Some(now);
        }

        let is_first_attempt = !seen.standing.kind.is_retry();
        let is_tolerated = seen.signal == Signal::Unavailable
            && (is_first_attempt || class != Class::Overloaded)
            && self.tolerate_unavailable(class, seen, overtaken);
        if class == Class::Overloaded && is_first_attempt {
            self.first_attempts_excess += if is_tolerated { TOLERATED_WEIGHT } else { 1.0 };
        }
        if class == Class::Overloaded && !is_first_attempt {
            let most = ERRORS_EXCESS + f64::from(overtaken);
            self.retries_excess = most.min(self.retries_excess + TOLERATED_WEIGHT);
        }

        let can_justify_limit = !is_tolerated && self.has_enough_members();
        can_justify_limit.then_some(self.by_class[class as usize].excess)
    }

    /// Returns whether so many members have met overload that none of them explains it.
    pub fn has_enough_members(&self) -> bool {
        self.members.len() >= Members::ENOUGH
    }

    /// Offsets the errors that have counted against the tolerance.
    pub fn add_success(&mut self, class: Class, seen: &Observation) {
        if !seen.standing.kind.is_retry() || class != Class::Overloaded {
            let excess = &mut self.by_class[class as usize].errors_excess;
            *excess = (*excess - 1.0).max(0.0);
        }
        if seen.standing.kind.is_retry() && class == Class::Overloaded {
            self.retries_excess = (self.retries_excess - 1.0).max(0.0);
            self.retries_trusted_until = seen.now + RETRIES_TRUSTED_FOR.max(seen.took);
        }
    }

    /// Returns whether a retry has succeeded lately.
    pub fn do_retries_succeed(&self, now: Duration) -> bool {
        now < self.retries_trusted_until && !bugs::on(Bug::QuickTasksReleaseSlowRetries)
    }

    /// Returns whether over 80 % of the latest attempts of new members have failed with errors.
    pub fn do_new_members_mostly_fail(&self, now: Duration) -> bool {
        let is_believed = self.has_lasting_errors(now) || bugs::on(Bug::BriefErrorsRemembered);

        is_believed && self.by_class[Class::New as usize].errors_excess >= ERRORS_EXCESS_LASTING
    }

    fn has_lasting_errors(&self, now: Duration) -> bool {
        let Range { start, end } = self.new_errors;
        end >= start + SPIKE_MAX && now < end + NEW_ERRORS_BELIEVED_FOR
    }

    /// Returns whether over 80 % of the retries fail, if the `overtaken` deliveries succeed.
    pub fn do_retries_mostly_fail(&self, overtaken: u32) -> bool {
        self.retries_excess >= ERRORS_EXCESS + f64::from(overtaken)
            || bugs::on(Bug::BrokenBackendsHoldRetries)
    }

    /// Forgets the errors that have counted against the tolerance.
    pub fn renew_tolerance(&mut self) {
        for tally in &mut self.by_class {
            tally.errors_excess = 0.0;
        }
        self.first_attempts_excess = 0.0;
        self.retries_excess = 0.0;
        self.is_past_tolerance = false;
    }

    /// Counts an error against the tolerance, and returns whether that still holds. The `overtaken`
    /// deliveries are presumed to succeed.
    fn tolerate_unavailable(&mut self, class: Class, seen: &Observation, overtaken: u32) -> bool {
        let needed = ERRORS_EXCESS + f64::from(overtaken);
        let excess = &mut self.by_class[class as usize].errors_excess;
        *excess = needed.min(*excess + TOLERATED_WEIGHT);
        let excess = *excess;

        if class == Class::New {
            let is_new_spike =
                seen.now > self.new_errors.end + SPIKE_MAX && !self.has_lasting_errors(seen.now);
            if excess <= TOLERATED_WEIGHT || is_new_spike {
                self.new_errors.start = seen.now;
            }
            self.new_errors.end = seen.now;
        }

        // For a task with a single attempt, waiting is better than the risk.
        let is_severe = excess >= needed
            || seen.standing.kind == AttemptKind::Only
            || bugs::on(Bug::BrokenBackendsThrottle);

        self.unavailable.increment(COUNT_PERIOD, seen.now);
        let are_many = self.unavailable.sum(COUNT_PERIOD, seen.now) > UNAVAILABLE_TOLERATED;
        self.is_past_tolerance |= are_many && is_severe;
        !self.is_past_tolerance && !bugs::on(Bug::FewErrorsThrottle)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Standing;
    use super::super::full_queue::tests::result;
    use super::*;

    #[test]
    fn separate_spikes_are_not_lasting_errors() {
        let are_lasting = |seconds: &[u64]| {
            let mut evidence = Evidence::default();
            for second in seconds {
                let seen = Observation {
                    member: *second,
                    standing: Standing::of_task(AttemptKind::First),
                    signal: Signal::Unavailable,
                    has_neighbours: false,
                    has_peers: false,
                    waiting: 0,
                    is_explained: false,
                    is_ordered: false,
                    took: Duration::ZERO,
                    now: Duration::from_secs(*second),
                    wall: crate::model::Time(0),
                };
                evidence.add(Class::New, &seen, 0);
            }
            evidence.has_lasting_errors(evidence.last_seen)
        };

        assert!(are_lasting(&[0, 3, 6]));
        assert!(!are_lasting(&[0, 5, 6]));
    }

    #[test]
    fn successful_retry_is_remembered_for_three_seconds_or_as_long_as_it_took() {
        let is_remembered = |took, age| {
            let seen = Observation {
                standing: Standing::of_task(AttemptKind::Retry),
                ..result(Signal::Success, took, 10_000)
            };

            let mut evidence = Evidence::default();
            evidence.add_success(Class::Overloaded, &seen);
            evidence.do_retries_succeed(seen.now + Duration::from_millis(age))
        };

        assert!(is_remembered(20, 2_999));
        assert!(is_remembered(5_000, 4_999));

        assert!(!is_remembered(20, 3_000));
        assert!(!is_remembered(5_000, 5_000));
    }

    #[test]
    fn errors_of_new_members_are_believed_for_two_minutes_if_they_last_four_seconds() {
        let is_believed = |lasted: u64, age: u64| {
            let mut evidence = Evidence {
                new_errors: Duration::ZERO..Duration::from_secs(lasted),
                ..Evidence::default()
            };
            evidence.by_class[Class::New as usize].errors_excess = ERRORS_EXCESS;
            evidence.do_new_members_mostly_fail(Duration::from_secs(lasted + age))
        };

        assert!(!is_believed(3, 0));
        assert!(is_believed(4, 119));
        assert!(!is_believed(4, 120));
    }

    #[test]
    fn member_recovers_only_by_succeeding_between_the_failures_of_others() {
        let has_recovered = |others_fail_until: u32| {
            let mut recovery = Recovery::default();
            (1..=2 * RECOVERY_SUCCESSES).any(|second| {
                let overloaded_at =
                    Duration::from_millis(1_000 * u64::from(second.min(others_fail_until)) - 1);
                recovery.on_success(Some(overloaded_at), Duration::from_secs(second.into()))
            })
        };

        assert!(has_recovered(RECOVERY_SUCCESSES));
        assert!(!has_recovered(RECOVERY_SUCCESSES - 1));
    }
}
