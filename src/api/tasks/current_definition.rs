//! Gives a dead run the current definition of its schedule, so that a retry benefits from a fix.

use crate::api::request::ApiState;
use crate::api::types::problem::{Kind, Problem};
use crate::api::types::task_view::decode_spec;
use crate::model::{Cause, RunOf, Spec, Task, Version};

impl ApiState {
    /// Returns `task` as its schedule would create it now. A manual run keeps parameters of its own.
    pub(super) fn with_current_definition(&self, task: &Task) -> Result<Task, Problem> {
        let old = decode_spec(task)?.target;
        let invalid = |reason: &str| Problem::invalid(format!("`current_definition`: {reason}"));
        let run = old.run();
        let run = run.ok_or_else(|| invalid("the task is not a run of a schedule"))?;
        let schedule = (self.cluster()?).read(|state| state.schedule(&run.schedule))?;
        let schedule = schedule.filter(|schedule| schedule.deleted.is_none());
        let current = schedule.as_ref().and_then(|schedule| schedule.version());
        let current = current.ok_or_else(|| invalid("the run's schedule has been deleted"))?;
        let decode = |version: &Version| {
            let fault = |_| Problem::new(Kind::Fault, "cannot decode the stored schedule");
            Spec::decode(&version.definition.task).map_err(fault)
        };
        let mut spec = decode(current)?;
        let original = (schedule.as_ref()).and_then(|schedule| schedule.version_of(run.version));
        let original = original.map(decode).transpose()?;
        let is_own = |input: &&str| {
            run.cause == Cause::Manual
                && original.is_none_or(|spec| spec.target.input() != Some(input))
        };
        if let Some(input) = old.input().filter(is_own) {
            spec.target.set_input(input);
        }
        spec.target.set_run(RunOf {
            version: current.number,
            ..run
        });
        Ok(Task {
            spec: spec.encode(),
            ..task.clone()
        })
    }
}
