//! The recent attempts and results of a URL, and of the path class that it is compared with.

use std::time::Duration;

use super::culprits::Culprits;
use super::names::Names;
use crate::bugs::{self, Bug};
use crate::executor::flow::key::{AttemptKind, ScopeId};
use crate::executor::flow::recent::Recent;
use crate::executor::flow::target_feedback::SLOW;

/// First attempts are counted as they fall due, over one to two such periods.
const DUE_PERIOD: Duration = Duration::from_secs(10);
/// A URL dominates its class with this many of those attempts, if they are this fraction of all.
const DOMINANT_ATTEMPTS: u32 = 16;
const DOMINANT_DIVISOR: u32 = 4;

/// A URL fails alone once its run of failed first attempts is less likely than this by chance.
const CHANCE_MAX: f64 = 1e-5;
/// The failure rate of a class is taken to be at least this, so that takes five failures or more.
const FAILURE_RATE_MIN: f64 = 0.09;
/// About this many first attempts make up that rate.
const RATE_SAMPLES: f64 = 16.0;
/// From this rate, a class mostly fails.
const FAILURE_RATE_HIGH: f64 = 0.7;

/// There, chance explains any run of failures. But an overloaded receiver serves each URL now and then, so a
/// URL also fails alone after this many in a row, over this time, if another has succeeded as recently.
const LASTING_FAILURES: u32 = 20;
const LASTING_TIME: Duration = Duration::from_secs(10);

/// While few URLs of a class fail, one that has never succeeded is *hopeless* after this many failures, of at least this
/// many first attempts, over this time. The rest of the class need not have sent anything yet.
const HOPELESS_FAILURES: u32 = 5;
const HOPELESS_FIRST_ATTEMPTS: u32 = 2;
const HOPELESS_TIME: Duration = Duration::from_secs(1);

/// A success shows for this long that its URL is healthy, unless a failure follows.
const HEALTHY_FOR: Duration = Duration::from_secs(600);
/// While a URL that is apart has succeeded within [`LASTING_TIME`], this many untried ones may pass a failing
/// class in one to two [`DUE_PERIOD`]s.
const UNTRIED_URLS_MAX: u32 = 64;
/// Otherwise the failures may be those of a few tenants, until this many untried URLs have failed or passed
/// the class in that time. The probes of a receiver that is down reach more.
const UNTRIED_FAILURES_MAX: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct UrlRecord {
    pub apart_until: Option<Duration>,
    due: Recent,
    /// How many attempts have succeeded, up to a few.
    successes: u8,
    first_success: Option<Duration>,
    last_result: Option<LastResult>,
    pub last_failure: Option<Duration>,
    /// How long the latest attempt took.
    pub took: Duration,
}

#[derive(Clone, Copy, Debug)]
enum LastResult {
    Success(Duration),
    Failure(FailureRun),
}

/// The failures of a URL since its last success.
#[derive(Clone, Copy, Debug)]
struct FailureRun {
    since: Duration,
    length: u32,
    first_attempts: u32,
    /// How likely they would be if the URL were like the rest of its class.
    chance: f64,
    /// When the latest one that has lowered that chance ended.
    weighed_at: Duration,
    is_alone: bool,
}

impl FailureRun {
    fn new(now: Duration) -> FailureRun {
        FailureRun {
            since: now,
            length: 0,
            first_attempts: 0,
            chance: 1.0,
            weighed_at: Duration::ZERO,
            is_alone: false,
        }
    }

    fn extend(&mut self, class: &ClassRecord, kind: AttemptKind, now: Duration) {
        self.length = self.length.saturating_add(1);
        self.first_attempts = self
            .first_attempts
            .saturating_add((!kind.is_retry()).into());

        // A retry may fail through its task's own fault, and failures that come together have one cause.
        if !kind.is_retry() && class.last_success > Some(self.weighed_at) {
            self.chance *= class.failure_rate.max(FAILURE_RATE_MIN);
            self.weighed_at = now;
        }

        let is_lasting = self.length >= LASTING_FAILURES
            && now >= self.since + LASTING_TIME
            && class.last_success_of_any > Some(now - LASTING_TIME)
            && !bugs::on(Bug::ManyFailingUrlsStayInClass);
        self.is_alone |= self.chance < CHANCE_MAX || is_lasting;
    }
}

impl UrlRecord {
    pub fn is_healthy(&self, now: Duration) -> bool {
        matches!(self.last_result, Some(LastResult::Success(at)) if now < at + HEALTHY_FOR)
    }

    pub fn is_untried(&self) -> bool {
        self.last_result.is_none()
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.last_result, Some(LastResult::Failure(_)))
    }

    /// Returns whether the URL had succeeded before `time`, and has never failed.
    pub fn is_flawless_since(&self, time: Duration) -> bool {
        self.last_failure.is_none() && self.first_success.is_some_and(|at| at < time)
    }

    pub fn fails_alone(&self) -> bool {
        matches!(self.last_result, Some(LastResult::Failure(run)) if run.is_alone)
    }

    pub fn failures_in_a_row(&self) -> u32 {
        match self.last_result {
            Some(LastResult::Failure(run)) => run.length,
            Some(LastResult::Success(_)) | None => 0,
        }
    }

    pub fn is_hopeless(&self, class: &ClassRecord, now: Duration) -> bool {
        let Some(LastResult::Failure(run)) = self.last_result else {
            return false;
        };

        // A few tenants that fill their workers can keep each other out for a while.
        let may_be_crowded_out = now < class.busy_until && self.took < SLOW;
        class.culprits.are_few()
            && !may_be_crowded_out
            && self.first_success.is_none()
            && run.length >= HOPELESS_FAILURES
            && run.first_attempts >= HOPELESS_FIRST_ATTEMPTS
            && now >= run.since + HOPELESS_TIME
    }

    /// Returns whether the record should outlast a flood of URLs that are used only once.
    pub fn is_notable(&self) -> bool {
        self.apart_until.is_some() || self.successes > 1
    }
}

#[derive(Debug, Default)]
pub(super) struct ClassRecord {
    /// The URLs that have been set apart because they dominated the class.
    pub dominant: Vec<ScopeId>,
    pub culprits: Culprits,
    pub names: Names,
    due: Recent,
    seen_urls: SeenUrls,
    last_success_of_any: Option<Duration>,
    /// The latest success of a URL that is apart and has succeeded before.
    last_success_apart: Option<Duration>,
    /// The attempts that untried URLs have sent past the class.
    untried_urls: Recent,
    /// The untried URLs that have failed within the class.
    untried_failures: Recent,
    /// Until when the workers that the URLs may share count as taken.
    pub busy_until: Duration,
    /// These two leave out the URLs that are apart. The rate is a moving average over first attempts.
    last_success: Option<Duration>,
    failure_rate: f64,
}

/// The URLs of a class that have had due attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SeenUrls {
    #[default]
    None,
    Once(ScopeId),
    Repeatedly(ScopeId),
    Several,
}

impl ClassRecord {
    pub fn count_due(
        &mut self,
        url: ScopeId,
        record: &mut UrlRecord,
        kind: AttemptKind,
        now: Duration,
    ) {
        self.seen_urls = match self.seen_urls {
            SeenUrls::None => SeenUrls::Once(url),
            SeenUrls::Once(same) | SeenUrls::Repeatedly(same) if same == url => {
                SeenUrls::Repeatedly(url)
            }
            _ => SeenUrls::Several,
        };

        // Under a throttle, the few retries that fall due would let chance decide.
        if !kind.is_retry() {
            self.due.increment(DUE_PERIOD, now);
            record.due.increment(DUE_PERIOD, now);
        }
    }

    /// Returns whether the URL has had several due attempts, and no other URL of the class has had any.
    pub fn has_only(&self, url: ScopeId) -> bool {
        self.seen_urls == SeenUrls::Repeatedly(url)
    }

    pub fn mostly_fails(&self) -> bool {
        self.failure_rate >= FAILURE_RATE_HIGH
    }

    pub fn forget_failures(&mut self) {
        self.failure_rate = 0.0;
    }

    /// Returns whether an untried URL may pass the class while that is failing.
    pub fn admits_untried_url(&self, now: Duration) -> bool {
        if bugs::on(Bug::NewUrlStaysInClass) {
            return false;
        }

        // The healthy URLs that have left would otherwise have kept its breaker closed.
        let passed = self.untried_urls.sum(DUE_PERIOD, now);
        if self
            .last_success_apart
            .is_some_and(|at| now < at + LASTING_TIME)
        {
            return passed < UNTRIED_URLS_MAX;
        }

        passed + self.untried_failures.sum(DUE_PERIOD, now) < UNTRIED_FAILURES_MAX
            && !bugs::on(Bug::FewFailingUrlsHoldNewOnes)
    }

    pub fn count_untried_url(&mut self, now: Duration) {
        self.untried_urls.increment(DUE_PERIOD, now);
    }

    pub fn count_untried_failure(&mut self, now: Duration) {
        self.untried_failures.increment(DUE_PERIOD, now);
    }

    /// Returns whether the URL has a large share of the recent first attempts. Those of a backlog arrive in
    /// runs of one URL, so they must also be a large share of the `queued` ones.
    pub fn is_dominated_by(&self, record: &UrlRecord, queued: u32, now: Duration) -> bool {
        let of_url = record.due.sum(DUE_PERIOD, now);
        let mut of_class = self.due.sum(DUE_PERIOD, now);
        if !bugs::on(Bug::BacklogSplitsClass) {
            of_class = of_class.max(queued);
        }

        let has_large_share =
            of_url >= of_class.div_ceil(DOMINANT_DIVISOR) || bugs::on(Bug::EveryBusyUrlSetApart);

        of_url >= DOMINANT_ATTEMPTS && has_large_share && !bugs::on(Bug::DominantUrlStaysInClass)
    }

    pub fn record_result(
        &mut self,
        record: &mut UrlRecord,
        kind: AttemptKind,
        is_success: bool,
        now: Duration,
    ) {
        if is_success {
            record.successes = record.successes.saturating_add(1);
            record.first_success.get_or_insert(now);
            record.last_result = Some(LastResult::Success(now));
            self.last_success_of_any = Some(now);
        } else {
            let mut run = match record.last_result {
                Some(LastResult::Failure(run)) => run,
                Some(LastResult::Success(_)) | None => FailureRun::new(now),
            };
            run.extend(self, kind, now);
            record.last_result = Some(LastResult::Failure(run));
            record.last_failure = Some(now);
        }

        if record.apart_until.is_some() {
            if is_success && record.successes > 1 {
                self.last_success_apart = Some(now);
            }
            return;
        }
        if is_success {
            self.last_success = Some(now);
        }
        if !kind.is_retry() {
            self.failure_rate += (f64::from(!is_success) - self.failure_rate) / RATE_SAMPLES;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_of_one_url_does_not_dominate_a_queue_that_is_over_four_times_as_long() {
        let (mut class, mut record) = (ClassRecord::default(), UrlRecord::default());
        for _ in 0..16 {
            class.count_due(ScopeId(1), &mut record, AttemptKind::First, DUE_PERIOD);
        }

        assert!(class.is_dominated_by(&record, 64, DUE_PERIOD));
        assert!(!class.is_dominated_by(&record, 65, DUE_PERIOD));
    }
}
