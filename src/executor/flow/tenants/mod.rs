//! Decides which URLs are *set apart* from their path class, and then count as paths of their own.
//!
//! An id in a URL may name a tenant, whose failures and backlog must not hold up the others. But URLs that
//! share a receiver's workers are best controlled together, and most are used too rarely to learn anything
//! about them. So a URL stays in its class until it differs from the rest in one of three ways:
//!
//! * It *dominates* the class: it has a large share of the attempts.
//! * It keeps failing while the others succeed, or is one of a few that fail and has never succeeded.
//! * It succeeds while the others keep failing, or has done so since before their 429s throttled the class.
//!
//! If all URLs that have failed within a class are apart, the class forgets their failures.

mod culprits;
mod failing_class;
mod names;
mod recently_used;
mod records;

use std::time::Duration;

use super::key::{AttemptKind, ScopeId};
use super::target_feedback::Signal;
use super::{FlowKey, Flows, TargetFeedback};
use crate::bugs::{self, Bug};
use crate::model::Seq;
use recently_used::RecentlyUsed;
use records::{ClassRecord, UrlRecord};

/// A mailing that is sorted by tenant would otherwise set them all apart, one after another.
const DOMINANT_URLS_MAX: usize = 8;
/// A URL stays apart for this long after it has last stood out or failed, and then until its trouble has ended.
const APART_FOR: Duration = Duration::from_secs(60);
/// A rejection beside this many other deliveries suggests that they have taken all workers.
const BUSY_DELIVERIES_MIN: usize = 3;
/// How long the workers then count as taken.
const BUSY_FOR: Duration = Duration::from_secs(10);

/// What a node remembers about the URLs that have ids, and about their classes.
#[derive(Default)]
pub(super) struct Tenants {
    urls: RecentlyUsed<UrlRecord>,
    classes: RecentlyUsed<ClassRecord>,
}

impl Tenants {
    pub fn has_last_succeeded(&self, url: ScopeId) -> bool {
        self.urls
            .get(url)
            .is_some_and(|record| !record.is_untried() && !record.has_failed())
    }

    fn records_mut(&mut self, url: ScopeId, class: ScopeId) -> (&mut UrlRecord, &mut ClassRecord) {
        let url = self.urls.entry(url, UrlRecord::is_notable);
        (url, self.classes.entry(class, |_| false))
    }
}

impl Flows {
    /// Counts a due attempt, given the flow of its URL. This comes before [`Flows::route_due`].
    pub fn count_due(&mut self, key: &FlowKey, now: Duration) {
        if let Some(url) = key.own_url() {
            let (record, class) = self.tenants.records_mut(url, key.class());
            class.count_due(url, record, key.kind, now);
        }
    }

    /// Sets the URL of a due attempt apart if it stands out. Returns the flow of its class, if the attempt
    /// joins that instead of the flow of its URL.
    pub fn route_due(&mut self, key: &FlowKey, now: Duration) -> Option<FlowKey> {
        let url = key.own_url()?;
        let class_key = key.for_class();
        let class_flow = self.flows.get(&class_key.hash);
        let queued = class_flow.map_or(0, |flow| flow.queue.len() as u32);
        let class_scope = self.gates.scopes.get(&key.class());
        let limited_since =
            class_scope.and_then(|scope| scope.controller.throttle.rate_limited_since(now));

        let (record, class) = self.tenants.records_mut(url, key.class());
        let is_hopeless = record.is_hopeless(class, now) && !bugs::on(Bug::HopelessUrlStaysInClass);
        let fails_alone =
            (record.fails_alone() || is_hopeless) && !bugs::on(Bug::FailingUrlStaysInClass);
        let dominates = !key.kind.is_retry() && class.is_dominated_by(record, queued, now);
        let is_only_url = class.has_only(url);
        let is_bystander = limited_since.is_some_and(|since| record.is_flawless_since(since))
            && !bugs::on(Bug::HealthyUrlSharesRateLimit);

        if fails_alone || is_bystander || (dominates && self.admit_dominant(key, now)) {
            self.set_apart(key, now);
        } else if !self.is_apart(url, now) {
            // The only URL of a class stays apart if it is in trouble when a second one appears.
            let (record, _) = self.tenants.records_mut(url, key.class());
            record.apart_until = is_only_url.then_some(now);
        }

        if !self.has_own_flow(key, now) {
            return Some(class_key);
        }

        let is_class_failing = self.is_class_failing(key, now);
        let (record, class) = self.tenants.records_mut(url, key.class());
        if record.apart_until.is_none() && (record.is_untried() || !is_class_failing) {
            class.count_untried_url(now);
        }
        None
    }

    /// Returns the flow that a new attempt would join, given that of its URL.
    pub fn current_flow(&self, key: FlowKey, now: Duration) -> FlowKey {
        let key = self.flow_of_named_url(&key).unwrap_or(key);
        if key.own_url().is_none() || self.has_own_flow(&key, now) {
            key
        } else {
            key.for_class()
        }
    }

    /// Like [`Flows::current_flow`], but first searches the queues for an attempt of task `seq`.
    pub fn locate(&self, key: FlowKey, seq: Seq, now: Duration) -> FlowKey {
        let key = self.flow_of_named_url(&key).unwrap_or(key);
        if key.own_url().is_none() {
            return key;
        }

        let is_queued_in = |key: &FlowKey| {
            let flow = self.flows.get(&key.hash);
            flow.is_some_and(|flow| flow.queue.iter().any(|attempt| attempt.id.0 == seq))
        };

        let class = key.for_class();
        if is_queued_in(&key) {
            key
        } else if is_queued_in(&class) {
            class
        } else {
            self.current_flow(key, now)
        }
    }

    /// Records the result of a delivery to `url`, in the flow of that URL or of its class.
    pub(super) fn on_url_result(
        &mut self,
        key: &FlowKey,
        url: ScopeId,
        feedback: &TargetFeedback,
        now: Duration,
    ) {
        let signal = feedback.signal();
        if matches!(signal, Signal::Unsent | Signal::Inconclusive) {
            return;
        }

        let is_outside_class = key.own_url().is_some();
        let is_throttled = signal != Signal::Success && self.is_class_throttled(key, now);

        let (record, class) = self.tenants.records_mut(url, key.class());
        record.took = feedback.took;
        if signal != Signal::Success && (!is_outside_class || record.last_failure.is_none()) {
            class.culprits.record(url, is_throttled, now);
        }
        if signal != Signal::Success && record.is_untried() && !is_outside_class {
            class.count_untried_failure(now);
        }
        class.record_result(record, key.kind, signal == Signal::Success, now);

        // The rejected delivery still counts as in flight.
        if signal == Signal::Unavailable
            && let Some(scope) = self.gates.scopes.get(&key.path())
            && scope.in_flight > BUSY_DELIVERIES_MIN
        {
            class.busy_until = now + BUSY_FOR;
        }

        if signal == Signal::Success && is_outside_class && self.is_class_failing(key, now) {
            self.set_apart(key, now);
        }
    }

    /// Returns whether a delivery was sent within its class, although its URL has been set apart since.
    pub(super) fn has_left_class(
        &self,
        key: &FlowKey,
        url: Option<ScopeId>,
        now: Duration,
    ) -> bool {
        key.own_url().is_none() && url.is_some_and(|url| self.is_apart(url, now))
    }

    /// Returns whether the flow is that of one URL, and its path class may have filled the workers that they share.
    pub(super) fn are_workers_taken(&self, key: &FlowKey, now: Duration) -> bool {
        let class = self.tenants.classes.get(key.class());
        key.own_url().is_some()
            && class.is_some_and(|class| now < class.busy_until)
            && !bugs::on(Bug::BusyTenantTakenForDown)
    }

    /// Returns whether a new attempt joins the flow of its URL.
    fn has_own_flow(&self, key: &FlowKey, now: Duration) -> bool {
        // A URL such as a chat's webhook would otherwise lose its history whenever it got busy.
        let class = self.tenants.classes.get(key.class());
        let is_only_url = class.is_some_and(|class| class.has_only(key.path()))
            && !bugs::on(Bug::OnlyUrlChangesScope);

        is_only_url || self.is_apart(key.path(), now) || self.may_try_outside_class(key, now)
    }

    fn is_apart(&self, url: ScopeId, now: Duration) -> bool {
        let Some(record) = self.tenants.urls.get(url) else {
            return false;
        };
        let Some(mut until) = record.apart_until else {
            return false;
        };

        // Its retries may be waiting on disk, and would meet a class that knows nothing about them.
        if let Some(failure) = record.last_failure
            && !bugs::on(Bug::UrlRejoinsBeforeItsRetries)
        {
            until = until.max(failure + APART_FOR);
        }

        let is_in_trouble = || {
            self.gates.scopes.get(&url).is_some_and(|scope| {
                let (breaker, throttle) = (&scope.controller.breaker, &scope.controller.throttle);
                breaker.failures_in_a_row() > 0
                    || throttle.backlogs() > 0
                    || throttle.allowance(now).is_some()
            })
        };
        now < until || (is_in_trouble() && !bugs::on(Bug::TroubledUrlRejoinsClass))
    }

    /// Returns whether the flow's URL is among the few that may be apart because they dominate their class.
    fn admit_dominant(&mut self, key: &FlowKey, now: Duration) -> bool {
        let url = key.path();
        let Some(class) = self.tenants.classes.get(key.class()) else {
            return false;
        };
        if class.dominant.contains(&url) {
            return true;
        }

        // A URL whose last delivery has failed may stay apart for good, but gives up its place.
        let needs_place = |other: &ScopeId| {
            let record = self.tenants.urls.get(*other);
            let scope = self.gates.scopes.get(other);
            record.is_some_and(|record| record.apart_until > Some(now))
                || scope.is_some_and(|scope| scope.controller.throttle.backlogs() > 0)
        };
        let mut dominant = class.dominant.clone();
        dominant.retain(needs_place);
        if dominant.len() >= DOMINANT_URLS_MAX && !bugs::on(Bug::EveryBusyUrlSetApart) {
            return false;
        }

        dominant.push(url);
        self.tenants.records_mut(url, key.class()).1.dominant = dominant;
        true
    }

    /// Sets the URL of a flow apart, or keeps it so.
    fn set_apart(&mut self, key: &FlowKey, now: Duration) {
        let was_apart = self.is_apart(key.path(), now);
        let (record, class) = self.tenants.records_mut(key.path(), key.class());
        record.apart_until = Some(now + APART_FOR);
        let has_failed = record.has_failed();
        let took = record.took;

        // Nothing shows that the receiver of a hopeless URL is up, so the wider breakers must hold it at once.
        let failures = if record.is_hopeless(class, now) {
            record.failures_in_a_row()
        } else {
            u32::from(record.fails_alone())
        };

        if was_apart || bugs::on(Bug::UrlLeavesAttemptsBehind) {
            return;
        }
        if failures > 0 && !bugs::on(Bug::FailingUrlStartsAfresh) {
            self.gates.inherit_failures(key, failures, took, now);
        }
        for kind in AttemptKind::ALL {
            self.move_from_class(&key.with_kind(kind));
        }

        // The rejections that have throttled the class may have been those of this URL.
        if has_failed && let Some(class) = self.gates.scopes.get_mut(&key.class()) {
            class.controller.throttle.forget_rate(now);
        }
        self.clear_class(key, now);
    }

    /// Moves the attempts for a flow's URL there from the flow of its class.
    fn move_from_class(&mut self, key: &FlowKey) {
        let Some(class) = self.flows.get_mut(&key.for_class().hash) else {
            return;
        };

        let mut moved = Vec::new();
        class.queue.retain(|attempt| {
            let is_moved = attempt.url == key.own_url();
            if is_moved {
                moved.push(*attempt);
            }
            !is_moved
        });

        self.count_dequeued(&key.app, moved.len());
        for attempt in moved {
            self.flow(key).queue.push_back(attempt);
            self.on_queued(key, attempt);
        }
    }
}
