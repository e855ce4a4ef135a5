//! What a bulk request does to each task: validates the action and builds its events.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::api::request::ApiState;
use crate::api::tasks::patch::TaskPatch;
use crate::api::types::body;
use crate::api::types::problem::Problem;
use crate::api::types::submission::check_expiry;
use crate::api::types::task_view::decode_spec;
use crate::model::{
    By, Cancel, ChangeTask, Complete, IfMatch, Level, LogEvent, PurgeTask, Run, Span, Stage, Task,
    When,
};
use crate::raft::ProposalClass;

const SPREAD_NEEDS_TIME: &str = "`spread` requires `due_at` or `delay` in `change`";

/// An action with its arguments.
pub(super) struct BulkEdit {
    pub action: TaskAction,
    pub patch: Option<Box<RawValue>>,
    pub spread: Span,
    pub by: By,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TaskAction {
    Cancel,
    Run,
    Change,
    Done,
    Retry,
    Purge,
}

impl TaskAction {
    pub fn class(self) -> ProposalClass {
        match self {
            TaskAction::Cancel | TaskAction::Change | TaskAction::Purge => ProposalClass::Cancel,
            TaskAction::Run | TaskAction::Retry => ProposalClass::Submit,
            TaskAction::Done => ProposalClass::Outcome,
        }
    }

    /// Returns the stage's name if the action is not allowed, or has no effect, in that stage.
    pub fn blocking_stage(self, stage: Stage) -> Option<&'static str> {
        use Stage::{Accepted, Cancelled, Dead, Done, Running};
        let is_blocked = match self {
            TaskAction::Cancel | TaskAction::Change => {
                matches!(stage, Running | Accepted | Done | Dead | Cancelled)
            }
            TaskAction::Run => matches!(stage, Running | Accepted | Done),
            TaskAction::Done => stage.is_final(),
            TaskAction::Retry => stage != Dead,
            TaskAction::Purge => !stage.is_final(),
        };
        is_blocked.then(|| stage.name())
    }
}

impl BulkEdit {
    /// Checks that the arguments suit the action, and that the cluster supports it.
    pub fn validate(&self, api: &ApiState) -> Result<(), Problem> {
        match (&self.patch, self.action) {
            (Some(raw), TaskAction::Change | TaskAction::Retry) => {
                let when = parse_patch(raw)?.when()?;
                if when.is_none() && self.spread > Span::ZERO {
                    return Err(Problem::invalid(SPREAD_NEEDS_TIME));
                }
            }
            (None, TaskAction::Change) => {
                return Err(Problem::invalid("`change` is required"));
            }
            (Some(_), _) => {
                return Err(Problem::invalid(
                    "`change` is only allowed with the actions \"change\" and \"retry\"",
                ));
            }
            (None, TaskAction::Retry | TaskAction::Purge) if self.spread > Span::ZERO => {
                return Err(Problem::invalid(SPREAD_NEEDS_TIME));
            }
            (None, _) => {}
        }
        if matches!(self.action, TaskAction::Retry | TaskAction::Purge) {
            api.require_level(Level::OPERATIONS)?;
        }
        Ok(())
    }

    /// Returns the request's patch, and its due time for the match at `position`.
    fn patch_at(&self, position: usize) -> Result<(TaskPatch, Option<When>), Problem> {
        let patch = match &self.patch {
            Some(raw) => parse_patch(raw)?,
            None => TaskPatch::default(),
        };
        let later = Span(self.spread.0.saturating_mul(position as u64));
        let when = patch.when()?.map(|when| match when {
            When::At(at) => When::At(at.plus(later)),
            When::After(delay) => When::After(Span(delay.0.saturating_add(later.0))),
            When::Now => When::After(later),
        });
        Ok((patch, when))
    }

    /// Builds the event that applies the action to this version of the task.
    pub fn event(&self, api: &ApiState, task: &Task, position: usize) -> Result<LogEvent, Problem> {
        let key = task.key.clone();
        let by = self.by.clone();
        let if_match: IfMatch = Some((task.seq, task.version));
        Ok(match self.action {
            TaskAction::Cancel => LogEvent::from(Cancel {
                key,
                if_match,
                withdrawn: None,
                by,
            }),
            TaskAction::Run => LogEvent::from(Run {
                key,
                if_match,
                again: false,
                by,
            }),
            TaskAction::Change => {
                let (patch, when) = self.patch_at(position)?;
                if let Some(when) = when.filter(|_| !patch.touches_spec()) {
                    check_expiry(decode_spec(task)?.expires_at, when)?;
                }
                LogEvent::from(ChangeTask {
                    key,
                    if_match,
                    withdrawn: None,
                    when,
                    spec: if patch.touches_spec() {
                        Some(api.patched_spec(task, patch)?)
                    } else {
                        None
                    },
                    by,
                })
            }
            TaskAction::Retry => {
                let (patch, when) = self.patch_at(position)?;
                api.retry_event(task, patch, when, by)?.into()
            }
            TaskAction::Purge => PurgeTask { key, if_match, by }.into(),
            TaskAction::Done => LogEvent::from(Complete {
                key,
                fence: None,
                asked: None,
                ok: true,
                error: None,
                result: None,
                mark: false,
                by,
            }),
        })
    }
}

fn parse_patch(raw: &RawValue) -> Result<TaskPatch, Problem> {
    body::parse(raw.get().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_blocking_stages_per_action() {
        use TaskAction::{Cancel, Done, Run};
        let names = |action: TaskAction| {
            let blocked = Stage::ALL
                .iter()
                .filter_map(|stage| action.blocking_stage(*stage));
            blocked.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(Cancel), "running accepted done dead cancelled");
        assert_eq!(names(Run), "running accepted done");
        assert_eq!(names(Done), "done dead cancelled");
    }
}
