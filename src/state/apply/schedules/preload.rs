//! Loads into memory the schedule and the tasks that a schedule event may touch, before the event is
//! applied.

use crate::model::{
    Cause, Key, PutSchedule, RunSchedule, Schedule, Stretch, Time, split_schedule_id,
};
use crate::state::apply::State;
use crate::state::store::StoreFault;

impl State {
    /// Also loads the flows of the new definition, which a later event of the batch may run.
    pub(in crate::state) fn prefetch_definition(
        &mut self,
        event: &PutSchedule,
    ) -> Result<(), StoreFault> {
        self.table.prefetch_schedule(&event.id)?;
        let (app, name) = split_schedule_id(&event.id);
        let key = Key {
            app: app.into(),
            id: name.into(),
        };
        self.prefetch_spec(&key, &event.definition.task)
    }

    pub(in crate::state) fn prefetch_stretch(
        &mut self,
        stretch: &Stretch,
    ) -> Result<(), StoreFault> {
        self.table.prefetch_schedule(&stretch.id)?;
        let Some(s) = self.table.schedule(&stretch.id).cloned() else {
            return Ok(());
        };
        let planned = stretch
            .occurrences
            .iter()
            .map(|(at, _)| (stretch.version, *at));
        let held = s.held.iter().copied();
        for (version, planned) in planned.chain(held) {
            self.prefetch_occurrence(&s, version, &s.key(version, planned, Cause::Planned, None))?;
        }
        self.prefetch_open_runs(&s)
    }

    pub(in crate::state) fn prefetch_manual_run(
        &mut self,
        event: &RunSchedule,
    ) -> Result<(), StoreFault> {
        self.table.prefetch_schedule(&event.id)?;
        let Some(s) = self.table.schedule(&event.id).cloned() else {
            return Ok(());
        };
        let tag = Some(&*event.tag);
        let number = s.version().map_or(0, |v| v.number);
        for planned in &event.planned {
            self.prefetch_occurrence(&s, number, &s.key(number, *planned, Cause::Backfill, tag))?;
        }
        self.prefetch_occurrence(&s, number, &s.key(number, Time(0), Cause::Manual, tag))?;
        self.prefetch_open_runs(&s)
    }

    /// Loads into memory the task for a schedule occurrence, and its follow-up tasks. The
    /// follow-ups are needed because the task finishes immediately if its id was reported as
    /// complete before it existed.
    fn prefetch_occurrence(
        &mut self,
        s: &Schedule,
        version: u32,
        key: &Key,
    ) -> Result<(), StoreFault> {
        self.table.prefetch_key(key)?;
        let version = s.version_of(version).or(s.version());
        let task = version.map(|version| &version.definition.task);
        task.map_or(Ok(()), |task| self.prefetch_spec(key, task))
    }

    fn prefetch_open_runs(&mut self, s: &Schedule) -> Result<(), StoreFault> {
        for queued in &s.queue {
            let key = s.key(
                queued.version,
                queued.planned,
                queued.cause,
                queued.tag.as_deref(),
            );
            self.prefetch_occurrence(s, queued.version, &key)?;
        }
        let mut running = s.running.iter();
        running.try_for_each(|run| self.table.prefetch_seq(run.seq))
    }

    /// Loads into memory a schedule and its unfinished runs, because deleting or stopping it
    /// may cancel them.
    pub(in crate::state) fn prefetch_runs(&mut self, id: &str) -> Result<(), StoreFault> {
        self.table.prefetch_schedule(id)?;
        let running = self.table.schedule(id).map(|s| s.running.clone());
        let mut running = running.into_iter().flatten();
        running.try_for_each(|run| self.prefetch_task_by_seq(run.seq))
    }
}
