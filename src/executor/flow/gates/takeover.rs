//! Tells the scopes about last retries that they may have inherited (`controller/takeover.rs`).

use std::time::Duration;

use super::Gates;
use crate::bugs::{self, Bug};
use crate::executor::flow::key::{AttemptKind, ScopeId};
use crate::executor::flow::{AttemptRef, FlowKey, Flows};

impl Flows {
    /// Takes note of a flow's next attempt, before its gates are checked.
    pub(in crate::executor::flow) fn watch_takeover(
        &mut self,
        key: &FlowKey,
        next: &AttemptRef,
        now: Duration,
    ) {
        if key.kind != AttemptKind::LastRetry
            || self.limits.breaker.percent == 0
            || bugs::on(Bug::InheritedRetriesRush)
        {
            return;
        }

        let was_paused = self.resumed.get(&key.app) >= Some(&next.at);
        for id in key.scopes() {
            let controller = &mut self.gates.scope_mut(key, *id).controller;

            // A pause makes the node's own retries overdue too. A restore begins with one, but then nothing has succeeded.
            if !was_paused || controller.first_success.is_none() {
                controller.on_queued_last_retry(next, *id == key.origin(), now);
            }
        }
    }
}

impl Gates {
    /// Returns whether the flow has last retries whose failures the scope has not seen.
    pub(super) fn is_taking_over(&self, key: &FlowKey, scope: ScopeId) -> bool {
        let scope = self.scopes.get(&scope);
        key.kind == AttemptKind::LastRetry
            && scope.is_some_and(|scope| scope.controller.breaker.is_taking_over())
    }
}
