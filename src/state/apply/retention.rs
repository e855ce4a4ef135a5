//! Purges data whose retention period has passed: finished tasks, and completion marks (completions
//! whose task was never submitted).

use crate::model::limits::RETIRE_MAX;
use crate::model::{Outcome, Retire};
use crate::state::apply::State;
use crate::state::apply::purged_ids::PurgeCause;
use crate::state::record::{EntryContext, RetentionClass};
use crate::state::store::StoreFault;

impl State {
    /// Purges expired finished tasks, oldest first, and expired completion reports for tasks that
    /// were never submitted. Removes at most `event.max` each of done or cancelled tasks, dead
    /// tasks and reports.
    ///
    /// `purged_until` (the finish time up to which tasks are purged) advances only when no expired
    /// task of that kind remains, so every such task that finished by then has been purged.
    pub(super) fn purge(&mut self, entry: EntryContext, event: &Retire) -> Outcome {
        let max = event.max.min(RETIRE_MAX) as usize;
        // A purged task's history is archived unless it finished at or before `history_floor`.
        // Advance that cutoff before purging, so that history that has already expired is not
        // archived.
        let floor = self.core.history_floor.max(event.history_up_to);
        self.core.history_floor = floor;
        let mut purge_floor = self.memos.purge_floor();
        let mut count = 0;
        let mut more = false;
        for (class, until) in [
            (RetentionClass::Finished, event.finished_up_to),
            (RetentionClass::Dead, event.dead_up_to),
        ] {
            let (seqs, remaining) = self.table.finished(class, until, max);
            count += seqs.len();
            more |= remaining;
            for seq in seqs {
                self.remember_purged(entry, seq, PurgeCause::Retention, &mut purge_floor);
                self.table.purge(seq, floor, self.core.stamp);
            }
            if !remaining {
                let floor = &mut self.core.purged_until[class as usize];
                *floor = (*floor).max(until);
            }
        }
        let (marks, remaining) = self.table.old_marks(event.marks_up_to, max);
        for key in &marks {
            self.forget_mark(key, &mut purge_floor);
        }
        self.store_purge_floor(entry, purge_floor);
        Outcome::Counted {
            count: (count + marks.len()) as u32,
            more: more || remaining,
        }
    }

    /// Returns whether applying `event` would purge anything: a finished task, a completion report
    /// for a task that was never submitted, or archived task history.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub fn has_purgeable(&self, event: &Retire) -> Result<bool, StoreFault> {
        for (class, until) in [
            (RetentionClass::Finished, event.finished_up_to),
            (RetentionClass::Dead, event.dead_up_to),
        ] {
            if !self.table.finished(class, until, 1).0.is_empty()
                || self.table.may_have_purgeable(class, until)?
            {
                return Ok(true);
            }
        }
        let floor = self.core.history_floor;
        let first = self.table.first_archived_after(floor)?;
        Ok(first.is_some_and(|at| at <= event.history_up_to)
            || self.table.may_have_old_marks(event.marks_up_to)?)
    }
}
