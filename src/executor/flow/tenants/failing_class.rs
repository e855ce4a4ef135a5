//! How healthy URLs get past a path class that is failing, and when the class starts afresh.

use std::time::Duration;

use super::records::UrlRecord;
use crate::bugs::{self, Bug};
use crate::executor::flow::controller::Admission;
use crate::executor::flow::key::{AttemptKind, GateKind};
use crate::executor::flow::{Flow, FlowKey, Flows};

/// A class counts as failing after this many failures in a row, even if they are all retries.
const CLASS_FAILURES_MIN: u32 = 20;
/// A probe is chosen among this many of the oldest attempts of a class.
const PROBE_CANDIDATES_MAX: usize = 1_024;

impl Flows {
    pub(super) fn is_class_throttled(&self, key: &FlowKey, now: Duration) -> bool {
        let scope = self.gates.scopes.get(&key.class());
        scope.is_some_and(|scope| scope.controller.throttle.allowance(now).is_some())
    }

    /// Returns whether a throttle would hold an attempt of the flow if it joined its class.
    fn is_class_held(&self, key: &FlowKey, now: Duration) -> bool {
        let gates = self
            .gates
            .controller_gates(&key.for_class(), &self.limits, now);
        gates
            .iter()
            .any(|gate| gate.id.kind == GateKind::Throttle && gate.admission != Admission::Now)
    }

    pub(super) fn is_class_failing(&self, key: &FlowKey, now: Duration) -> bool {
        let (Some(scope), Some(class)) = (
            self.gates.scopes.get(&key.class()),
            self.tenants.classes.get(key.class()),
        ) else {
            return false;
        };

        // The failure rate outlasts the trouble if no further first attempts come.
        let failures = scope.controller.breaker.failures_in_a_row();
        let is_in_trouble = failures > 0 || scope.controller.throttle.allowance(now).is_some();
        failures >= CLASS_FAILURES_MIN || (is_in_trouble && class.mostly_fails())
    }

    /// Returns whether a healthy or untried URL may send an attempt past its failing class. The whole receiver may be
    /// down, so each URL sends one at a time, and none that its task cannot spare.
    pub(super) fn may_try_outside_class(&self, key: &FlowKey, now: Duration) -> bool {
        let has_attempts_left = matches!(key.kind, AttemptKind::First | AttemptKind::Retry);
        if !has_attempts_left || bugs::on(Bug::HealthyUrlStaysInClass) {
            return false;
        }

        let Some(class) = self.tenants.classes.get(key.class()) else {
            return false;
        };
        let is_failing = self.is_class_failing(key, now);
        let is_held_for_few = class.culprits.are_few_but_some() && self.is_class_held(key, now);
        if !is_failing && !is_held_for_few {
            return false;
        }

        let may_be_healthy = match self.tenants.urls.get(key.path()) {
            Some(record) if is_failing && !record.is_untried() => record.is_healthy(now),
            Some(record) if record.last_failure.is_some() => false,
            _ => class.admits_untried_url(now),
        };

        let scope = self.gates.scopes.get(&key.path());
        may_be_healthy
            && scope.is_none_or(|scope| scope.in_flight == 0)
            && !self.flows.contains_key(&key.hash)
    }

    /// Returns whether the flow is that of a URL that is only trying to bypass its failing class.
    pub(in crate::executor::flow) fn is_bypassing_class(&self, key: &FlowKey) -> bool {
        let record = key.own_url().and_then(|url| self.tenants.urls.get(url));
        record.is_some_and(|record| record.apart_until.is_none())
    }

    /// Returns the index of the first attempt in a class's queue whose URL has not failed, if there is one.
    pub(in crate::executor::flow) fn first_without_failure(&self, flow: &Flow) -> Option<usize> {
        if bugs::on(Bug::FailingUrlsTakeAllProbes) {
            return None;
        }

        let has_failed = |url| {
            self.tenants
                .urls
                .get(url)
                .is_some_and(UrlRecord::has_failed)
        };
        let mut candidates = flow.queue.iter().take(PROBE_CANDIDATES_MAX);
        candidates.position(|attempt| !attempt.url.is_some_and(has_failed))
    }

    /// Lets the class of a flow start afresh, if it has failed only for URLs that have been set apart since.
    pub(in crate::executor::flow) fn clear_class(&mut self, key: &FlowKey, now: Duration) {
        let is_innocent = self
            .tenants
            .classes
            .get(key.class())
            .is_some_and(|class| class.culprits.are_all(|url| self.is_apart(url, now)));
        if !is_innocent || bugs::on(Bug::ClassKeepsFailuresOfUrlsApart) {
            return;
        }

        let class = self.tenants.classes.entry(key.class(), |_| false);
        class.forget_failures();
        if let Some(scope) = self.gates.scopes.get_mut(&key.class()) {
            scope.controller.forget_failures();
            scope.slots.forget_hangs();
        }

        // Its flows may be in line at a wider gate, behind others to which that still applies.
        let class_key = key.for_class();
        for kind in AttemptKind::ALL {
            self.leave_line(class_key.with_kind(kind).hash);
        }
    }
}
