//! Recognises that a scope is down, and spaces out the deliveries that probe it.
//!
//! A long streak of failures opens the breaker, however far apart they are. Any success ends the
//! streak and makes the breaker half-open, and a few more close it.

use std::time::Duration;

use super::takeover::Takeover;
use super::unanswered::Unanswered;
use super::{Admission, Members, Observation, PROBE_PATIENCE, Standing};
use crate::bugs::{self, Bug};
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::recent::Recent;
use crate::executor::flow::target_feedback::Signal;

/// After this many failures in a row, the narrowest scope counts as failing in the wider ones.
const FAILING_AFTER: u32 = 5;
/// It takes this many times the evidence to hold a member whose own last delivery has succeeded.
const HEALTHY_FACTOR: u32 = 10;
/// A success among failing first attempts shows that the rest are worth trying. This many times as
/// many may then fail, up to the maximum, before they count. Each further success takes off a quarter.
const TOLERANCE_FACTOR: u32 = 10;
const TOLERANCE_MAX: u32 = 1_000;
const MOMENT: Duration = Duration::from_millis(300);
/// 429 responses can open the breaker only after this long without a success, because many quotas
/// are per minute.
const RATE_LIMITED_FOR: Duration = Duration::from_secs(120);
/// For this long, an outage is not probed with a task's last retry while others can probe it.
const LAST_RETRY_SPARED_FOR: Duration = Duration::from_secs(3_600);
/// Probes that seem to be long jobs may hang instead, so they leave some of the usual slots to later ones.
const LONG_PROBES_MAX: u32 = 45;

/// Circuit breaker thresholds and timings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BreakerSettings {
    /// Failure rate within the window, in percent, at which the breaker opens. 0 disables the
    /// breaker.
    pub percent: u32,
    /// Minimum number of failures in a row before the breaker can open.
    pub least: u32,
    pub window: Duration,
    /// The period in which an open breaker allows `probes` first attempts. The period for retries
    /// grows from this to `open_max` as the outage lasts.
    pub open: Duration,
    pub open_max: Duration,
    /// Number of probes per period, of concurrent probes, and of successes needed to close.
    pub probes: u32,
}

impl Default for BreakerSettings {
    fn default() -> BreakerSettings {
        BreakerSettings {
            percent: 50,
            least: 20,
            window: Duration::from_secs(10),
            open: Duration::from_secs(1),
            open_max: Duration::from_secs(15),
            probes: 3,
        }
    }
}

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BreakerState {
    Closed,
    Open {
        /// When the next retry may probe, on the monotonic clock.
        until: Duration,
    },
    HalfOpen,
}

impl BreakerState {
    /// Returns the state's name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            BreakerState::Closed => "closed",
            BreakerState::Open { .. } => "open",
            BreakerState::HalfOpen => "half_open",
        }
    }
}

/// The failures since the last success.
#[derive(Debug, Default)]
struct Streak {
    since: Duration,
    failures: u32,
    rate_limited: u32,
    members: Members,
    /// How many members have begun to fail, among those that have never succeeded and those that have.
    new_members: u32,
    healthy_members: u32,
    unanswered: Unanswered,
    /// Whether a delivery has both started and failed within the streak.
    has_fresh_failure: bool,
    outage: Option<Outage>,
}

impl Streak {
    /// Updates the time that probes must outlast to be taken for long jobs.
    fn time_failure(&mut self, seen: &Observation) {
        if self.unanswered.outlasts(seen) {
            return;
        }

        // The earlier failures may be long jobs that were already running when the fault began.
        if !self.has_fresh_failure && seen.started() >= self.since {
            self.has_fresh_failure = true;
            self.unanswered = Unanswered::default();
        }

        // How long a job had run when it was killed says nothing about the next failure.
        let was_killed = seen.started() < self.since
            && seen.signal == Signal::Unavailable
            && !bugs::on(Bug::KilledJobsDelayProbes);
        let took = if was_killed {
            Duration::ZERO
        } else {
            seen.took
        };
        self.unanswered.on_failure(took);
    }
}

#[derive(Debug)]
struct Outage {
    since: Duration,
    /// `None` until the first probe.
    next_first_attempt: Option<Duration>,
    next_retry: Duration,
    next_last_retry: Duration,
}

#[derive(Debug, Default)]
pub(in crate::executor::flow) struct Breaker {
    streak: Option<Box<Streak>>,
    /// While the breaker is half-open, the number of further successes that close it.
    successes_needed: u32,
    probes_in_flight: u32,
    /// Until when the probes in flight can keep another from starting.
    patient_until: Duration,
    /// See [`TOLERANCE_FACTOR`].
    tolerated: u32,
    pub takeover: Takeover,
    calls: Recent,
    failed: Recent,
}

impl Breaker {
    pub fn state(&self) -> BreakerState {
        match self.outage() {
            Some(outage) => BreakerState::Open {
                until: outage.next_retry,
            },
            None if self.successes_needed > 0 => BreakerState::HalfOpen,
            None => BreakerState::Closed,
        }
    }

    fn outage(&self) -> Option<&Outage> {
        self.streak.as_ref()?.outage.as_ref()
    }

    pub fn open_for(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.outage()?.since))
    }

    /// Returns whether everything has failed for a moment at least, as it does during a restart.
    pub(super) fn has_been_down(&self, now: Duration) -> bool {
        self.streak
            .as_ref()
            .is_some_and(|streak| streak.failures >= FAILING_AFTER && now >= streak.since + MOMENT)
    }

    /// Returns whether most of the failures in a row are 429s.
    pub(super) fn is_rate_limited(&self) -> bool {
        self.streak
            .as_ref()
            .is_some_and(|streak| streak.rate_limited > streak.failures / 2)
    }

    /// Begins a streak with this many failures that another scope has seen, unless there is one.
    pub fn inherit_failures(&mut self, failures: u32, now: Duration) {
        self.streak.get_or_insert_with(|| {
            Box::new(Streak {
                since: now,
                failures,
                new_members: failures - 1,
                ..Streak::default()
            })
        });
    }

    pub(super) fn close(&mut self) {
        self.streak = None;
        self.successes_needed = 0;
    }

    pub fn failures_in_a_row(&self) -> u32 {
        self.streak.as_ref().map_or(0, |streak| streak.failures)
    }

    /// Returns the numbers of deliveries and of failures in the window.
    pub fn window_counts(&self, settings: &BreakerSettings, now: Duration) -> (u32, u32) {
        let half = settings.window / 2;
        (self.calls.sum(half, now), self.failed.sum(half, now))
    }

    /// Returns how many members with this standing have begun to fail in the streak.
    fn peers_failed(&self, standing: Standing) -> u32 {
        match &self.streak {
            Some(streak)
                if standing.has_succeeded()
                    && !standing.has_failed
                    && !bugs::on(Bug::HealthyHeldWithFew) =>
            {
                streak.healthy_members / HEALTHY_FACTOR
            }
            Some(streak) if standing.has_succeeded() => streak.healthy_members,
            Some(streak)
                if standing.kind == AttemptKind::First && !bugs::on(Bug::RareSuccessesIgnored) =>
            {
                streak.new_members.saturating_sub(self.tolerated)
            }
            Some(streak) => streak.new_members,
            None => 0,
        }
    }

    pub(super) fn expects_failure(&self, standing: Standing, settings: &BreakerSettings) -> bool {
        if !standing.is_task {
            self.peers_failed(standing) >= settings.least.max(1)
        } else if standing.is_failing {
            self.failures_in_a_row() >= FAILING_AFTER
        } else {
            self.peers_failed(standing) >= FAILING_AFTER
        }
    }

    #[inline]
    pub(super) fn admits_all(&self) -> bool {
        self.outage().is_none() && self.successes_needed == 0 && !self.takeover.is_probing()
    }

    /// Returns whether last retries are held only because of failures that this node has not seen.
    pub fn is_taking_over(&self) -> bool {
        self.takeover.is_probing() && self.outage().is_none()
    }

    /// Returns the time from which the probes in flight no longer keep others from starting.
    fn long_jobs_from(&self) -> Option<Duration> {
        let from = self.streak.as_ref()?.unanswered.long_jobs_from();
        from.filter(|_| self.probes_in_flight < LONG_PROBES_MAX)
    }

    /// Returns whether the probes in flight have outlasted the failures.
    pub fn awaits_long_jobs(&self, now: Duration) -> bool {
        let from = self
            .streak
            .as_ref()
            .and_then(|streak| streak.unanswered.long_jobs_from());
        self.probes_in_flight > 0 && from.is_some_and(|from| from <= now)
    }

    /// Returns when a delivery may start as a probe, or `None` if the breaker does not hold it.
    pub fn admission(
        &self,
        standing: Standing,
        settings: &BreakerSettings,
        now: Duration,
    ) -> Option<Admission> {
        if standing.kind == AttemptKind::LastRetry && self.is_taking_over() {
            return self.takeover.admission(standing.is_task, now);
        }

        // Probes that hang must not keep out those that are likely to succeed.
        let probes = settings
            .probes
            .saturating_mul(1 + u32::from(standing.is_bystander()));
        let concurrency = Admission::below_limit(self.probes_in_flight, probes).at_the_latest(
            self.long_jobs_from()
                .map_or(self.patient_until, |from| from.min(self.patient_until)),
            standing,
            now,
        );
        let Some(outage) = self.outage() else {
            return (self.successes_needed > 0 && standing.is_failing).then_some(concurrency);
        };
        if !standing.is_failing && self.peers_failed(standing) < settings.least.max(1) {
            return None;
        }
        if concurrency != Admission::Now {
            return Some(concurrency);
        }

        let time = match (standing.kind, outage.next_first_attempt) {
            (AttemptKind::First | AttemptKind::Only, None) => now,
            (AttemptKind::First, Some(next)) if !bugs::on(Bug::FirstAttemptsProbeRarely) => next,
            (AttemptKind::LastRetry, _) if !bugs::on(Bug::LastRetryProbes) => {
                outage.next_retry.max(outage.next_last_retry)
            }
            _ => outage.next_retry,
        };
        Some(Admission::from_time(time, now))
    }

    /// Records the start of a delivery, and returns whether it is a probe.
    pub(super) fn on_start(
        &mut self,
        standing: Standing,
        settings: &BreakerSettings,
        now: Duration,
    ) -> bool {
        let is_probe = self.admission(standing, settings, now).is_some();
        if is_probe {
            if let Some(streak) = &mut self.streak {
                // Earlier probes may have ended without a verdict.
                streak
                    .unanswered
                    .since
                    .take_if(|_| self.probes_in_flight == 0);
                streak.unanswered.on_start(now);
            }
            self.probes_in_flight += 1;
            self.patient_until = now + PROBE_PATIENCE;
        }

        if standing.kind == AttemptKind::LastRetry {
            self.takeover.on_last_retry(now);
        }

        let Some(outage) = self
            .streak
            .as_mut()
            .and_then(|streak| streak.outage.as_mut())
        else {
            return is_probe;
        };

        let age = now.saturating_sub(outage.since);
        let probes = settings.probes.max(1);
        if is_probe && !standing.kind.is_retry() {
            outage.next_first_attempt = Some(now + settings.open / probes);
        }
        if is_probe && standing.kind != AttemptKind::First {
            let period = age.min(settings.open_max).max(settings.open);
            outage.next_retry = outage.next_retry.max(now + period / probes);
        }

        // Last retries must probe in the end, or tasks would wait forever once only they are left.
        let pause = match standing.kind {
            AttemptKind::LastRetry if bugs::on(Bug::LastRetriesProbeOften) => Duration::ZERO,
            AttemptKind::LastRetry => age.min(settings.open_max),
            _ => age / 2,
        };
        outage.next_last_retry = (now + pause).min(outage.since + LAST_RETRY_SPARED_FOR);
        is_probe
    }

    /// Adds a delivery to the window.
    pub(super) fn count(&mut self, seen: &Observation, settings: &BreakerSettings) {
        if seen.signal == Signal::Unsent {
            return;
        }
        self.calls.increment(settings.window / 2, seen.now);
        if !matches!(seen.signal, Signal::Success | Signal::Inconclusive) {
            self.failed.increment(settings.window / 2, seen.now);
        }
    }

    pub(super) fn on_end(
        &mut self,
        was_probe: bool,
        seen: &Observation,
        settings: &BreakerSettings,
    ) {
        self.probes_in_flight -= u32::from(was_probe);
        match seen.signal {
            Signal::Inconclusive => {}
            // A queue of cancelled attempts must not use up the probes.
            Signal::Unsent if was_probe => self.refund_probe(seen),
            Signal::Unsent => {}
            Signal::Success => {
                let failed = self.streak.take().map_or(0, |streak| streak.new_members);
                self.tolerated = failed
                    .saturating_mul(TOLERANCE_FACTOR)
                    .clamp(self.tolerated * 3 / 4, TOLERANCE_MAX);
                self.successes_needed = self.successes_needed.saturating_sub(1);
                self.patient_until = seen.now;
            }
            _ => self.on_failure(seen, settings),
        }
    }

    fn refund_probe(&mut self, seen: &Observation) {
        let Some(outage) = self
            .streak
            .as_mut()
            .and_then(|streak| streak.outage.as_mut())
        else {
            return;
        };
        if seen.standing.kind == AttemptKind::First {
            outage.next_first_attempt = Some(seen.now);
        } else {
            outage.next_retry = seen.now;
        }
    }

    fn on_failure(&mut self, seen: &Observation, settings: &BreakerSettings) {
        let now = seen.now;
        let (calls, failed) = self.window_counts(settings, now);
        let threshold = settings.least.max(1);
        let streak = self.streak.get_or_insert_with(|| {
            Box::new(Streak {
                since: now,
                ..Streak::default()
            })
        });

        streak.failures = streak.failures.saturating_add(1);
        streak.members.insert(seen.member);
        streak.time_failure(seen);
        if seen.signal == Signal::RateLimited {
            streak.rate_limited = streak.rate_limited.saturating_add(1);
        }

        // Without a connection, any member would have failed.
        let concerns_all = seen.signal == Signal::Unreachable;
        let is_news = !seen.standing.has_failed;
        if concerns_all || (is_news && seen.standing.has_succeeded()) {
            let weight = if concerns_all { HEALTHY_FACTOR } else { 1 };
            streak.healthy_members = streak.healthy_members.saturating_add(weight);
        }
        if concerns_all || (is_news && !seen.standing.has_succeeded()) {
            streak.new_members = streak.new_members.saturating_add(1);
        }

        let age = now.saturating_sub(streak.since);
        let excused = if age < RATE_LIMITED_FOR {
            streak.rate_limited
        } else {
            0
        };

        // A busy receiver's earlier successes would keep the rate low until as many tasks had died.
        let is_killing_tasks = seen.standing.kind == AttemptKind::Only
            && matches!(seen.signal, Signal::Unreachable | Signal::Unavailable)
            && !bugs::on(Bug::RestartKillsSingleAttempts);
        let is_rate_high =
            u64::from(failed) * 100 >= u64::from(settings.percent) * u64::from(calls);

        let is_down = streak.failures - excused >= threshold
            && (streak.members.len() > 1 || threshold == 1)
            && settings.percent > 0
            && (is_rate_high || is_killing_tasks);
        if is_down && streak.outage.is_none() && !bugs::on(Bug::BreakerNeverOpens) {
            self.successes_needed = settings.probes;
            streak.outage = Some(Outage {
                since: now,
                next_first_attempt: None,
                next_retry: now + settings.open,
                next_last_retry: now,
            });
        }
    }
}
