//! `GET /v1/mistakes`: groups failed tasks by target, error and the receiver's message.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::filter::TaskFilterDto;
use super::pagination::{ListOrder, list_page};
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::limits::PAGE_MAX;
use crate::model::{Mistake, RoutingDestination, RoutingFields, Stage, Time, mask_message};
use crate::state::{TaskFilter, message_group};

/// Maximum number of tasks examined per request.
const MAX_EXAMINED: usize = 10_000;
/// With a `limit`, this many times as many tasks may be read to find those of one application.
const READ_PER_MATCH_MAX: usize = 4;

/// An error group: failed tasks with the same application, target, error and receiver's message.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Mistake)]
pub struct ErrorGroupView {
    /// The error group's ID. To list the group's tasks, pass it as the task filter parameter
    /// `mistake`.
    pub id: String,
    #[schema(value_type = String)]
    pub app: Arc<str>,
    /// The target that the tasks share. IDs within it are replaced by `…`, so that similar targets
    /// are grouped together.
    pub target: String,
    /// The error message that the tasks share. IDs within it are replaced by `…`, so that similar
    /// errors are grouped together.
    pub error: String,
    /// The receiver's message that the tasks share, with numbers and IDs replaced by `…`.
    #[serde(default)]
    pub message: Option<String>,
    /// Whether `target` is a URL, and not a handler or a queue.
    #[serde(default)]
    pub is_url: bool,
    /// The schedule, if all of the tasks are its runs.
    #[serde(default)]
    pub schedule: Option<String>,
    /// The number of examined tasks in this group.
    pub tasks: usize,
    /// When the first of these tasks became dead, or is due for its retry.
    pub first: Time,
    /// The same for the last of them.
    pub last: Time,
    /// The ID of the most recent task in the group.
    pub example: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Mistakes)]
pub struct ErrorGroupList {
    /// The error groups, largest first.
    pub mistakes: Vec<ErrorGroupView>,
    /// The number of dead tasks examined, starting with the most recent.
    pub examined: usize,
    /// Whether all dead tasks were examined.
    pub complete: bool,
}

/// Groups dead tasks by error. To list the tasks of a group, pass its `id` as the `mistake` filter.
#[utoipa::path(get, path = "/v1/mistakes", operation_id = "list_mistakes", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("stage" = Option<String>, Query, description = "`dead` (the default) or `retrying`"),
    ("schedule" = Option<String>, Query, description = "Only the runs of the schedule with this ID"),
    ("limit" = Option<u32>, Query, description = "Stop after about this many tasks; the default and upper limit is 10,000"),
    ("read" = Option<String>, Query),
), responses((status = 200, description = "The error groups, largest first", body = ErrorGroupList)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let filter = scope.narrow(TaskFilterDto::from_params(&params)?)?;
    let stage = filter.stage.unwrap_or(Stage::Dead);
    if !matches!(stage, Stage::Dead | Stage::Retrying) {
        return Err(Problem::invalid("`stage` must be dead or retrying"));
    }
    let limit = params.number("limit", 1, MAX_EXAMINED)?;
    let filter = TaskFilter {
        stage: Some(stage),
        examined_max: limit.map(|limit| limit * READ_PER_MATCH_MAX),
        ..filter
    };
    let cluster = api.read_barrier(params.local_read()?).await?;
    let mut groups: BTreeMap<(Mistake, u64), ErrorGroupView> = BTreeMap::new();
    let mut examined = 0;
    let mut read = 0;
    let mut next = None;
    loop {
        let size = limit.map_or(PAGE_MAX, |limit| limit.min(PAGE_MAX));
        let listed = list_page(cluster, &filter, ListOrder::Time, next.as_ref(), size)?;
        examined += listed.tasks.len();
        read += listed.examined;
        // A task that was snoozed is retrying without having failed.
        let failed =
            (listed.tasks.iter()).filter(|task| stage == Stage::Dead || task.error.is_some());
        for task in failed {
            let error = task.error.as_deref().unwrap_or_default();
            let message = cluster.read(|state| state.message_of(task))?;
            let fields = RoutingFields::of(&task.spec);
            let schedule = fields.as_ref().and_then(|fields| fields.schedule);
            let key = (Mistake::of(task), message_group(message.as_deref(), error));
            let group = groups
                .entry(key)
                .or_insert_with_key(|(mistake, message_group)| ErrorGroupView {
                    id: format!("{:016x}{message_group:016x}", mistake.id()),
                    app: mistake.app.clone(),
                    target: mistake.target.clone(),
                    error: mistake.error.clone(),
                    message: message.map(|message| mask_message(&message, error)),
                    is_url: (fields.as_ref()).is_some_and(|fields| {
                        matches!(fields.destination, RoutingDestination::Url(_))
                    }),
                    schedule: schedule.map(str::to_owned),
                    tasks: 0,
                    first: task.at,
                    last: task.at,
                    example: task.key.id.to_string(),
                });
            group.tasks += 1;
            group.first = group.first.min(task.at);
            group.last = group.last.max(task.at);
            group.schedule.take_if(|id| Some(id.as_str()) != schedule);
        }
        next = listed.next;
        // Matching tasks can be rare among those of the stage, so a `limit` also bounds the reading.
        let is_enough = match limit {
            Some(limit) => examined.max(read) >= limit,
            None => examined >= MAX_EXAMINED,
        };
        if next.is_none() || is_enough {
            break;
        }
        tokio::task::yield_now().await;
    }
    let mut mistakes: Vec<ErrorGroupView> = groups.into_values().collect();
    mistakes.sort_by_key(|group| (Reverse(group.tasks), Reverse(group.last)));
    Ok(json(&ErrorGroupList {
        mistakes,
        examined,
        complete: next.is_none(),
    }))
}
