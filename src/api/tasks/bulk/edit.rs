//! What a bulk request does to each task: validates the action and builds its events.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::BulkExample;
use super::url_rewrite::UrlRewrite;
use crate::api::request::ApiState;
use crate::api::tasks::patch::TaskPatch;
use crate::api::types::body;
use crate::api::types::problem::Problem;
use crate::api::types::secret_headers::same_origin;
use crate::api::types::submission::check_expiry;
use crate::api::types::task_view::decode_spec;
use crate::model::{
    By, Cancel, ChangeTask, Complete, IfMatch, Level, LogEvent, PurgeTask, Run, Span, Spec, Stage,
    Task, When, is_secret,
};
use crate::raft::ProposalClass;

const SPREAD_NEEDS_TIME: &str = "`spread` requires `due_at` or `delay` in `change`";
const SUCCESSOR_KEPT: &str =
    "A successor keeps the old URL. Repeat the rewrite once it has replaced its task.";
const FOLLOW_UP_KEPT: &str = "A follow-up keeps the old URL, because it has a secret header. Repeat the rewrite once it has started.";

/// An action with its arguments.
pub(super) struct BulkEdit {
    pub action: TaskAction,
    pub patch: Option<Box<RawValue>>,
    pub rewrite_url: Option<UrlRewrite>,
    pub current_definition: bool,
    pub spread: Span,
    pub by: By,
}

/// Why an action leaves out a task that is in a suitable stage.
pub(super) enum Skip {
    /// `rewrite_url` does not apply to the task's target.
    Unmatched,
    /// `rewrite_url` would drop a secret header.
    Secrets,
    Invalid(Problem),
}

impl<T: Into<Problem>> From<T> for Skip {
    fn from(problem: T) -> Skip {
        Skip::Invalid(problem.into())
    }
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
        if self.current_definition
            && (self.action != TaskAction::Retry || self.rewrite_url.is_some())
        {
            return Err(Problem::invalid(
                "`current_definition` is only allowed with the action \"retry\", and without `rewrite_url`",
            ));
        }
        if let Some(rewrite) = &self.rewrite_url {
            if !matches!(self.action, TaskAction::Change | TaskAction::Retry) {
                return Err(Problem::invalid(
                    "`rewrite_url` is only allowed with the actions \"change\" and \"retry\"",
                ));
            }
            rewrite.validate()?;
            self.patch_at(0)?.0.with_url(&rewrite.to)?;
        }
        match (&self.patch, self.action) {
            (Some(raw), TaskAction::Change | TaskAction::Retry) => {
                let when = parse_patch(raw)?.when()?;
                if when.is_none() && self.spread > Span::ZERO {
                    return Err(Problem::invalid(SPREAD_NEEDS_TIME));
                }
            }
            (None, TaskAction::Change) if self.rewrite_url.is_none() => {
                return Err(Problem::invalid("`change` is required"));
            }
            (Some(_), _) => {
                return Err(Problem::invalid(
                    "`change` is only allowed with the actions \"change\" and \"retry\"",
                ));
            }
            (None, TaskAction::Change | TaskAction::Retry | TaskAction::Purge)
                if self.spread > Span::ZERO =>
            {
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

    /// Applies `rewrite_url`. Returns the task with its follow-ups corrected, and the patch with the
    /// task's own new URL.
    fn rewrite(
        &self,
        api: &ApiState,
        task: &Task,
        patch: TaskPatch,
        warnings: &mut Vec<String>,
    ) -> Result<(Task, TaskPatch), Skip> {
        let mut task = task.clone();
        let Some(rewrite) = &self.rewrite_url else {
            return Ok((task, patch));
        };
        let mut spec = decode_spec(&task)?;
        let follow_ups = rewrite.apply_to_follow_ups(&mut spec);
        if follow_ups.corrected > 0 {
            task.spec = spec.encode();
        }
        if follow_ups.kept > 0 {
            warnings.push(FOLLOW_UP_KEPT.into());
        }
        let stored = api
            .cluster()?
            .read(|state| state.task_with_successor(&task.key))?;
        let successor_url = stored.and_then(|(_, successor)| url_in(&successor?.submit.spec));
        if successor_url.is_some_and(|url| rewrite.apply(&url).is_some()) {
            warnings.push(SUCCESSOR_KEPT.into());
        }
        let http = spec.target.http();
        let Some((http, url)) = http.zip(http.and_then(|http| rewrite.apply(&http.url))) else {
            // A retry or a patch is meant for the tasks that call the old URL themselves.
            let only_rewrites = self.action == TaskAction::Change && self.patch.is_none();
            return if only_rewrites && follow_ups.corrected > 0 {
                Ok((task, patch))
            } else {
                Err(Skip::Unmatched)
            };
        };
        let is_dropped = |name: &String| is_secret(name) && !patch.names_header(name);
        if !same_origin(&http.url, &url) && http.headers.keys().any(is_dropped) {
            return Err(Skip::Secrets);
        }
        let app = &task.key.app;
        let endpoints = api
            .cluster()?
            .state()
            .read(|state| [&http.url, &url].map(|url| state.endpoint_for_url(app, url).cloned()));
        if let [Some(old), None] = endpoints {
            warnings.push(format!(
                "No endpoint covers the new URL, so tasks lose the limits and credentials of {app}/{}.",
                old.name
            ));
        }
        Ok((task, patch.with_url(&url)?))
    }

    /// Builds the event that applies the action to this version of the task, and adds to `warnings`
    /// what the caller may not expect of it.
    pub fn event(
        &self,
        api: &ApiState,
        task: &Task,
        position: usize,
        warnings: &mut Vec<String>,
    ) -> Result<LogEvent, Skip> {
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
                let (task, patch) = self.rewrite(api, task, patch, warnings)?;
                if let Some(when) = when.filter(|_| !patch.touches_spec()) {
                    check_expiry(decode_spec(&task)?.expires_at, when)?;
                }
                LogEvent::from(ChangeTask {
                    key,
                    if_match,
                    withdrawn: None,
                    when,
                    spec: if patch.touches_spec() || self.rewrite_url.is_some() {
                        Some(api.patched_spec(&task, patch)?)
                    } else {
                        None
                    },
                    by,
                })
            }
            TaskAction::Retry => {
                let (patch, when) = self.patch_at(position)?;
                let (task, patch) = self.rewrite(api, task, patch, warnings)?;
                (api.retry_event(&task, self.current_definition, patch, when, by)?).into()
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

impl BulkExample {
    pub(super) fn new(task: &Task, event: &LogEvent) -> BulkExample {
        let new_spec = match event {
            LogEvent::Change(change) => change.spec.as_deref(),
            LogEvent::RetryDead(retry) => retry.spec.as_deref(),
            _ => None,
        };
        let url = url_in(&task.spec);
        BulkExample {
            app: task.key.app.to_string(),
            id: task.key.id.to_string(),
            new_url: (new_spec.and_then(url_in)).filter(|new| Some(new) != url.as_ref()),
            url,
        }
    }
}

fn url_in(spec: &[u8]) -> Option<String> {
    Some(Spec::decode(spec).ok()?.target.http()?.url.clone())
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
