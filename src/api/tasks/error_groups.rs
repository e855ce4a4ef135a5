//! `GET /v1/mistakes`: groups dead (permanently failed) tasks by target and error.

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
use crate::api::types::problem::ApiResult;
use crate::model::limits::PAGE_MAX;
use crate::model::{Mistake, Stage, Time};
use crate::state::TaskFilter;

/// Maximum number of dead tasks examined per request, newest first. Takes about 100 ms.
const MAX_EXAMINED: usize = 10_000;

/// An error group: dead tasks with the same application, target and error.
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
    /// The number of examined tasks in this group.
    pub tasks: usize,
    /// When the first of these tasks became dead.
    pub first: Time,
    /// When the most recent of these tasks became dead.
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
    ("app" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "The error groups, largest first", body = ErrorGroupList)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let filter = TaskFilter {
        stage: Some(Stage::Dead),
        ..scope.narrow(TaskFilterDto::from_params(&params)?)?
    };
    let cluster = api.read_barrier(params.local_read()?).await?;
    let mut groups: BTreeMap<Mistake, ErrorGroupView> = BTreeMap::new();
    let mut examined = 0;
    let mut next = None;
    loop {
        let listed = list_page(cluster, &filter, ListOrder::Time, next.as_ref(), PAGE_MAX)?;
        examined += listed.tasks.len();
        for task in &listed.tasks {
            // Tasks are listed newest first, so the first task seen in each error group is its most
            // recent one.
            let group = groups
                .entry(Mistake::of(task))
                .or_insert_with_key(|mistake| ErrorGroupView {
                    id: format!("{:016x}", mistake.id()),
                    app: mistake.app.clone(),
                    target: mistake.target.clone(),
                    error: mistake.error.clone(),
                    tasks: 0,
                    first: task.at,
                    last: task.at,
                    example: task.key.id.to_string(),
                });
            group.tasks += 1;
            group.first = task.at;
        }
        next = listed.next;
        if next.is_none() || examined >= MAX_EXAMINED {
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
