//! Applies the repairs that the consistency check proposes.

use crate::model::{Outcome, Repair, Stage, Task};
use crate::state::apply::State;
use crate::state::record::EntryContext;

impl State {
    /// Returns whether a task is still waiting although all tasks due at its time should already
    /// have been triggered. With flows, that is normal.
    pub(crate) fn missed_trigger(&self, task: &Task) -> bool {
        !self.table.flows.enabled && task.stage.is_waiting() && task.at <= self.core.triggered_until
    }

    /// Applies each repair whose inconsistency still exists, so repeating a repair is harmless.
    pub(super) fn apply_repairs(&mut self, entry: EntryContext, repairs: &[Repair]) -> Outcome {
        let repaired = repairs
            .iter()
            .filter(|repair| self.apply_repair(entry, repair));
        Outcome::Counted {
            count: repaired.count() as u32,
            more: false,
        }
    }

    fn apply_repair(&mut self, entry: EntryContext, repair: &Repair) -> bool {
        match repair {
            Repair::Run { schedule, seq } => {
                let stage = self.stage(*seq).unwrap_or(Stage::Cancelled);
                stage.is_final() && self.end_run(entry, schedule, *seq, stage)
            }
            // Older versions propose this for an in-memory index that this one does not have.
            Repair::Stray { .. } => false,
            Repair::Line { schedule, line } => self.repair_queued_entry(entry, schedule, *line),
            Repair::Wake { seq } => {
                let missed = self
                    .table
                    .task(*seq)
                    .is_some_and(|task| self.missed_trigger(task));
                if missed {
                    self.trigger_if_due(entry, *seq);
                }
                missed
            }
        }
    }
}
