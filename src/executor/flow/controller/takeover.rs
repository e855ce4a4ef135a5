//! Spares the last retries that a node inherits in a restart or failover.
//!
//! The breaker that held them is gone, and a new one would kill dozens of tasks before it opens.

use std::time::Duration;

use super::unanswered::Unanswered;
use super::{Admission, Observation};
use crate::bugs::{self, Bug};
use crate::executor::flow::AttemptRef;
use crate::executor::flow::key::AttemptKind;
use crate::executor::flow::target_feedback::Signal;
use crate::model::Span;

/// The bounds of the time between two inherited last retries. Within them, it doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Probes without a response may be long jobs, so their rate doubles every second, for this long.
const RAMP_UP: Duration = Duration::from_secs(6);
/// A receiver that keeps failing may hang now, so the rate rises only until this many are at stake.
const RISKED_MAX: u32 = 30;
/// Fewer failures than this may be the fault of their tasks.
const FAILURES_MIN: u32 = 3;
/// A request that has not been refused by then has probably connected, so last retries stop waiting for it.
const REFUSED_WITHIN: Duration = Duration::from_millis(500);
/// A retry that is this overdue when it is queued has been held elsewhere.
const INHERITED_FROM: Span = Span(1_000);
/// For this long, any attempt that fails to connect stands in for a probe. Without a limit, a steady
/// stream of new tasks would keep the last retries from ever ending.
const OTHERS_PROBE_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(in crate::executor::flow) enum Takeover {
    /// None of the scope's deliveries has ended, so a retry has had its earlier attempts elsewhere.
    #[default]
    Possible,
    Probing(Box<Probes>),
    /// After this many more failures in a row, the receiver may be down, and overdue last retries are probes too.
    AfterFailures(u32),
}

impl Takeover {
    pub fn is_probing(&self) -> bool {
        matches!(self, Takeover::Probing(_))
    }

    /// Returns when a last retry may start, or `None` if they are not held.
    pub fn admission(&self, is_narrowest: bool, now: Duration) -> Option<Admission> {
        let Takeover::Probing(probes) = self else {
            return None;
        };

        if !is_narrowest
            && let Some(started) = probes.unanswered.since
            && !bugs::on(Bug::TakeoverProbeHoldsOrigin)
        {
            let until = started + REFUSED_WITHIN;
            return (now < until).then(|| Admission::from_time(until, now));
        }

        let has_ramped_up = probes
            .ramp_start()
            .is_some_and(|start| now >= start + RAMP_UP);
        (!has_ramped_up).then(|| Admission::from_time(probes.next_start(), now))
    }

    /// Takes note of a queued last retry, and returns whether it is the first that the scope has inherited.
    pub fn on_queued(&mut self, retry: &AttemptRef, is_origin: bool, now: Duration) -> bool {
        let is_inherited = match self {
            Takeover::Possible => true,
            Takeover::AfterFailures(0) => retry.released_at.since(retry.at) >= INHERITED_FROM,
            Takeover::AfterFailures(_) | Takeover::Probing(_) => false,
        };
        if !is_inherited {
            return false;
        }

        // An attempt with less at stake may be about to stand in for the first probe.
        let first_start = if is_origin && !bugs::on(Bug::LastRetryProbesFirst) {
            now + REFUSED_WITHIN
        } else {
            now
        };
        *self = Takeover::Probing(Box::new(Probes {
            first_start,
            last_start: None,
            unanswered: Unanswered::default(),
            risked: 0,
            failures: 0,
        }));
        true
    }

    pub fn on_last_retry(&mut self, now: Duration) {
        if let Takeover::Probing(probes) = self {
            if probes.last_start.is_none() {
                probes.first_start = now;
            }
            probes.last_start = Some(now);
            probes.unanswered.on_start(now);
            probes.risked += u32::from(probes.unanswered.follows_failure());
        }
    }

    /// A last retry kills its task whichever scope is to blame, so every failure counts in the
    /// narrowest scope. Only a failure to connect says something about the other paths and keys.
    pub fn on_end(&mut self, seen: &Observation, is_narrowest: bool) {
        let is_failure = match seen.signal {
            Signal::Unsent => return,
            Signal::Success | Signal::Inconclusive => false,
            Signal::Unreachable if !bugs::on(Bug::TakeoverProbesNotShared) => true,
            _ => is_narrowest,
        };

        match self {
            _ if !is_failure => *self = Takeover::AfterFailures(FAILURES_MIN),
            Takeover::Possible => *self = Takeover::AfterFailures(0),
            Takeover::Probing(probes) => probes.on_failure(seen, is_narrowest),
            Takeover::AfterFailures(count) => *count = count.saturating_sub(1),
        }
    }
}

#[derive(Clone, Debug)]
pub(in crate::executor::flow) struct Probes {
    /// The start of the first probe, or the earliest time for it.
    first_start: Duration,
    /// The start of the latest probe, or of an attempt that has stood in for one.
    last_start: Option<Duration>,
    unanswered: Unanswered,
    /// How many have started since the first failure.
    risked: u32,
    failures: u32,
}

impl Probes {
    /// Returns the time from which the rate of the probes rises.
    fn ramp_start(&self) -> Option<Duration> {
        let may_risk_more = self.failures < FAILURES_MIN
            || self.risked < RISKED_MAX
            || bugs::on(Bug::HungLastRetriesRampUp);
        self.unanswered.long_jobs_from().filter(|_| may_risk_more)
    }

    fn next_start(&self) -> Duration {
        let Some(last_start) = self.last_start else {
            return self.first_start;
        };

        let age = last_start.saturating_sub(self.first_start);
        let after_pause = last_start + age.clamp(PAUSE_MIN, PAUSE_MAX);
        let Some(ramp_start) = self.ramp_start() else {
            return after_pause;
        };

        match last_start.checked_sub(ramp_start) {
            Some(ramped) => last_start + PAUSE_MIN / (1 << ramped.min(RAMP_UP).as_secs()),
            None => after_pause.min(ramp_start),
        }
    }

    fn on_failure(&mut self, seen: &Observation, is_narrowest: bool) {
        // That another task of the path fails says nothing about the probes that are still running.
        let is_other_task = is_narrowest && seen.standing.kind != AttemptKind::LastRetry;
        let still_running = self.unanswered.since.filter(|_| is_other_task);
        self.unanswered.on_failure(seen.took);
        self.unanswered.since = still_running;
        self.failures = self.failures.saturating_add(1);

        let stands_in = !is_narrowest && seen.started() < self.first_start + OTHERS_PROBE_FOR;
        if stands_in && !bugs::on(Bug::OnlyLastRetriesProbeTakeover) {
            self.last_start = self.last_start.max(Some(seen.started()));
        }
    }
}
