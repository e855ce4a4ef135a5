//! Recognises a key or path that has used up a quota of its own, so that its 429s do not slow the others.

use std::time::Duration;

use super::Gates;
use crate::bugs::{self, Bug};
use crate::executor::flow::FlowKey;
use crate::executor::flow::controller::{Allowance, Controller};
use crate::executor::flow::key::ScopeId;

/// It takes a 429 that completes this many failures in a row. Fewer are common under a limit that is shared.
const FAILURES_MIN: u32 = 8;
/// The others must get this many requests a second. At lower rates, they do better by leaving the shared throttle
/// once it is exhausted (`throttle/own_limits.rs`).
const OTHERS_RATE_MIN: u32 = 10;

impl Gates {
    /// Returns whether the narrowest scope has had so many failures in a row that a shared limit hardly explains them.
    pub fn keeps_failing(&self, key: &FlowKey) -> bool {
        let narrowest = self.scopes.get(&key.scopes()[0]);
        narrowest.is_some_and(|scope| scope.controller.breaker.failures_in_a_row() >= FAILURES_MIN)
    }

    /// Returns whether a 429 shows that only the narrowest scope has no quota left. This comes before its controller
    /// has seen that result.
    pub fn is_out_of_quota(&self, key: &FlowKey, now: Duration) -> bool {
        let controller_of = |id: &ScopeId| self.scopes.get(id).map(|scope| &scope.controller);
        let (Some(narrowest), Some(sender)) = (
            controller_of(&key.scopes()[0]),
            controller_of(&key.sender()),
        ) else {
            return false;
        };

        let is_slow = |controller: &Controller| {
            let allowance = controller.throttle.allowance(now);
            matches!(allowance, Some(Allowance::PerSecond(rate)) if rate < f64::from(OTHERS_RATE_MIN))
        };
        let mut wider = key.scopes()[1..].iter().filter_map(controller_of);

        narrowest.breaker.failures_in_a_row() + 1 >= FAILURES_MIN
            && sender.throttle.successes_per_second(now) >= OTHERS_RATE_MIN
            && !wider.any(is_slow)
            && !bugs::on(Bug::EmptyQuotaDrainsSharedRate)
    }
}
