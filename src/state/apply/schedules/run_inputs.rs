//! Manual runs with parameters of their own.
//!
//! A run that waits for an earlier one has no task yet, and `Queued` has no field for its input. The
//! input is therefore kept in a memo, which exists exactly as long as the run is queued.

use std::sync::Arc;

use crate::bugs::{self, Bug};
use crate::model::{Cause, MemoKind, Outcome, Refusal, RunWithInput};
use crate::state::apply::State;
use crate::state::record::{EntryContext, Memo};

impl State {
    pub(in crate::state) fn run_with_input(
        &mut self,
        entry: EntryContext,
        event: RunWithInput,
    ) -> Outcome {
        let RunWithInput {
            run,
            version,
            input,
        } = event;
        let is_repeat = match self.live_schedule(&run.id, None) {
            Ok(schedule) => schedule
                .fires
                .iter()
                .any(|fire| fire.tag.as_ref() == Some(&run.tag)),
            Err(refusal) => return Outcome::Refused(refusal),
        };
        let name = memo_name(&run.id, &run.tag);
        if is_repeat || self.memo(&name).is_some() {
            return self.manual_run_outcome(&run.id, &run.tag, false);
        }
        if let Err(refusal) = self.live_schedule(&run.id, Some(version)) {
            return Outcome::Refused(refusal);
        }
        if !self.memo_fits(&name, &input) {
            return Outcome::Refused(Refusal::MemosFull);
        }
        let memo = Memo {
            version: entry.index,
            text: input,
        };
        self.memos.insert(name.as_str().into(), memo);
        let outcome = self.run_schedule(entry, &run);
        let is_queued = self.table.schedule(&run.id).is_some_and(|schedule| {
            schedule
                .queue
                .iter()
                .any(|queued| queued.tag.as_ref() == Some(&run.tag))
        });
        if !is_queued || bugs::on(Bug::RunParamsLost) {
            self.memos.remove(&name);
        }
        outcome
    }

    pub(super) fn has_run_input(&self, id: &str, cause: Cause, tag: Option<&str>) -> bool {
        cause == Cause::Manual && tag.is_some_and(|tag| self.memo(&memo_name(id, tag)).is_some())
    }

    /// Removes and returns the input of a run, if it has one.
    pub(super) fn take_run_input(
        &mut self,
        id: &str,
        cause: Cause,
        tag: Option<&str>,
    ) -> Option<Arc<str>> {
        let name = memo_name(id, tag.filter(|_| cause == Cause::Manual)?);
        let input = self.memo(&name)?.text.clone();
        self.memos.remove(&name);
        Some(input)
    }
}

fn memo_name(schedule: &str, tag: &str) -> String {
    format!("{}{schedule}/{tag}", MemoKind::RunInput.prefix())
}
