//! The task filter that listings, counts and bulk actions share.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

use crate::api::types::params::Params;
use crate::api::types::problem::Problem;
use crate::model::limits::LABELS_MAX;
use crate::model::{
    NameKind, Stage, Time, check_label, check_queue, schedule_id, split_schedule_id,
};
use crate::raft::Cluster;
use crate::state::TaskFilter;

/// A task filter. All given criteria must match.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = BulkFilter)]
pub struct TaskFilterDto {
    app: Option<String>,
    #[schema(value_type = Option<String>)]
    stage: Option<String>,
    labels: BTreeMap<String, String>,
    /// The earliest due time (inclusive).
    due_from: Option<Time>,
    /// The latest due time (exclusive).
    due_to: Option<Time>,
    /// Only tasks whose next attempt is due before this time. Unlike `due_to`, this uses the retry
    /// time of a retrying task.
    next_attempt_to: Option<Time>,
    /// Only tasks in this error group: an `id` from `GET /v1/mistakes`. They are dead, unless `stage`
    /// is `retrying`.
    mistake: Option<String>,
    /// Only tasks whose target is this worker queue.
    queue: Option<String>,
    /// Only tasks that this endpoint covers. Requires `app`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) endpoint: Option<String>,
    /// Only tasks with this text, in either case, in their ID, a label's value, their error or their
    /// receiver's message.
    #[serde(skip_serializing_if = "Option::is_none")]
    search: Option<String>,
    /// Only the runs of the schedule with this ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<String>,
}

impl TaskFilterDto {
    /// Builds a validated filter from query parameters.
    pub fn from_params(params: &Params) -> Result<TaskFilter, Problem> {
        let text = |name| params.get(name).map(str::to_owned);
        let filter = TaskFilterDto {
            app: text("app"),
            stage: text("stage"),
            labels: params.labels(),
            due_from: params.time("due_from")?,
            due_to: params.time("due_to")?,
            next_attempt_to: None,
            mistake: text("mistake"),
            queue: text("queue"),
            endpoint: None,
            search: text("search"),
            schedule: text("schedule"),
        };
        filter.validate()
    }

    /// Validates the filter and converts it into the state's filter type.
    pub fn validate(self) -> Result<TaskFilter, Problem> {
        if let Some(app) = &self.app {
            NameKind::App.check(app)?;
        }
        if let Some(queue) = &self.queue {
            check_queue(queue).map_err(|reason| Problem::invalid(format!("`queue`: {reason}")))?;
        }
        let invalid = |reason: String| Problem::invalid(format!("invalid label filter: {reason}"));
        if self.labels.len() > LABELS_MAX {
            return Err(invalid(format!("at most {LABELS_MAX} are allowed")));
        }
        for (key, value) in &self.labels {
            check_label(key, value).map_err(invalid)?;
        }
        let requested_stage = self.stage.as_deref().map(parse_stage).transpose()?;
        let mistake = self
            .mistake
            .as_deref()
            .map(parse_error_group_id)
            .transpose()?;
        if self
            .search
            .as_ref()
            .is_some_and(|text| text.trim().is_empty())
        {
            return Err(Problem::invalid(
                "`search` is empty; give a value or leave it out",
            ));
        }
        let schedule = self.schedule.as_deref().map(schedule_id).transpose();
        let schedule =
            schedule.map_err(|error| Problem::invalid(format!("`schedule`: {error}")))?;
        let group = schedule.as_deref().map(|id| split_schedule_id(id).0);
        Ok(TaskFilter {
            app: self.app.or(group.map(str::to_owned)),
            stage: requested_stage.or(mistake.map(|_| Stage::Dead)),
            error_group: mistake.map(|(error, _)| error),
            message_group: mistake.and_then(|(_, message)| message),
            search: self.search.map(|text| text.to_lowercase()),
            schedule: schedule.as_deref().map(str::to_owned),
            queue: self.queue,
            labels: self.labels.into_iter().collect(),
            due_from: self.due_from,
            due_to: self.due_to,
            next_attempt_to: self.next_attempt_to,
            ..TaskFilter::default()
        })
    }
}

/// Limits `filter` to the tasks of its application's endpoint `name`, if that is given.
pub(super) fn select_endpoint(
    cluster: &Cluster,
    filter: &mut TaskFilter,
    name: Option<&str>,
) -> Result<(), Problem> {
    let Some(name) = name else { return Ok(()) };
    let app = filter.app.as_deref();
    let app = app.ok_or_else(|| Problem::invalid("`endpoint` requires `app`"))?;
    let found = cluster
        .state()
        .read(|state| state.endpoint_filter(app, name));
    let unknown = || Problem::invalid(format!("`endpoint`: {app} has no endpoint {name:?}"));
    filter.endpoint = Some(found.ok_or_else(unknown)?);
    Ok(())
}

/// Returns the parts of an error group's id. One from an earlier release has no part for the
/// receiver's message.
fn parse_error_group_id(id: &str) -> Result<(u64, Option<u64>), Problem> {
    let invalid = |_| Problem::invalid("`mistake` must be an `id` from GET /v1/mistakes");
    let number = u128::from_str_radix(id, 16).map_err(invalid)?;
    Ok(if id.len() > 16 {
        ((number >> 64) as u64, Some(number as u64))
    } else {
        (number as u64, None)
    })
}

fn parse_stage(name: &str) -> Result<Stage, Problem> {
    Stage::parse(name).ok_or_else(|| {
        let names: Vec<_> = Stage::ALL.iter().map(|stage| stage.name()).collect();
        Problem::invalid(format!(
            "`stage`: {name:?} is not one of {}",
            names.join(", ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<TaskFilter, Problem> {
        let allowed = ["app", "stage", "label.", "due_from", "due_to"];
        let uri = format!("/?{query}").parse().unwrap();
        TaskFilterDto::from_params(&Params::read(&uri, &allowed)?)
    }

    #[test]
    fn parses_filter_parameters() {
        let filter =
            read("app=shop&stage=dead&label.order=17&due_from=0&due_to=1893456000000").unwrap();
        assert_eq!(filter.app.as_deref(), Some("shop"));
        assert_eq!(filter.stage, Some(Stage::Dead));
        assert_eq!(filter.labels, [("order".into(), "17".into())]);
        assert_eq!(
            (filter.due_from, filter.due_to),
            (Some(Time(0)), Some(Time(1_893_456_000_000)))
        );
        for bad in [
            "stage=asleep",
            "app=%20",
            "label.=x",
            "due_to=later",
            "due_from=1893456000",
        ] {
            assert_eq!(read(bad).unwrap_err().status().as_u16(), 422, "{bad}");
        }
    }
}
