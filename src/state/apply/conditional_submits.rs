//! Handles submits with a precondition: an `If-Match`, or that a repeat must not take effect twice.
//!
//! A node repeats a forwarded submit if the leader's response is lost. The state normally recognises
//! the repeat, by its content or its idempotency key. But a purge or many later upserts erase that
//! evidence, so a repeat is accepted only if the state shows whether the first try took effect.

use crate::bugs::{self, Bug};
use crate::model::{Outcome, Refusal, SubmitCondition, SubmitIf, Task, Upsert};
use crate::state::apply::State;
use crate::state::record::EntryContext;
use crate::state::record::upsert::REQUESTS_KEPT;

impl State {
    pub(super) fn submit_if(&mut self, entry: EntryContext, event: SubmitIf) -> Outcome {
        let task = self.table.find(&event.submit.key);
        let is_met = match event.condition {
            _ if task.is_some_and(|task| self.remembers_request(task, event.request)) => true,
            SubmitCondition::Exists => task.is_some(),
            SubmitCondition::Version(seq, version) => {
                task.is_some_and(|task| (task.seq, task.version) == (seq, version))
            }
            SubmitCondition::Repeat { sent_after } => {
                self.is_safe_repeat(task, &event, sent_after) || bugs::on(Bug::RepeatUnchecked)
            }
        };
        if !is_met {
            return Outcome::Refused(Refusal::Changed);
        }
        let Some(mode) = event.replace else {
            return self.submit(entry, event.submit);
        };
        let upsert = Upsert {
            submit: event.submit,
            mode,
            request: event.request,
        };
        self.upsert(entry, upsert)
    }

    /// Returns whether the repeat changes nothing, or the first try has certainly had no effect. That
    /// try was sent after the log index `sent_after`.
    fn is_safe_repeat(&self, task: Option<&Task>, event: &SubmitIf, sent_after: u64) -> bool {
        let Some(task) = task else {
            return self.memos.purge_floor().index <= sent_after;
        };
        let is_older = task.submitted <= sent_after;
        if event.replace.is_none() {
            return is_older || self.has_same_content(task, &event.submit);
        }
        let state = self.table.upsert_state(task.seq);
        let has_all_requests = state.is_none_or(|state| state.requests.len() < REQUESTS_KEPT.get());
        task.index <= sent_after || (is_older && has_all_requests)
    }
}
