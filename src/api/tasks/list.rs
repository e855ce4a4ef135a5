//! The route that lists tasks, and the cursor for a listing by key.

use axum::extract::State;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::filter::{TaskFilterDto, select_endpoint};
use super::pagination::{ListCursor, ListOrder, ListPage, list_page};
use crate::api::request::ApiState;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, INDEX_HEADER, Problem};
use crate::api::types::task_view::{TaskPage, TaskView};
use crate::model::Key;
use crate::model::limits::{PAGE_EXAMINED_MAX, SEARCHED_APPS_MAX};

/// Lists tasks, sorted by application and ID, or by time.
#[utoipa::path(get, path = "/v1/tasks", operation_id = "list_tasks", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("stage" = Option<String>, Query, description = "Only tasks in this stage"),
    ("label.KEY" = Option<String>, Query),
    ("due_from" = Option<String>, Query, description = "Only tasks due at or after this time"),
    ("due_to" = Option<String>, Query, description = "Only tasks due before this time"),
    ("mistake" = Option<String>, Query, description = "Only dead tasks in this error group: an `id` from `GET /v1/mistakes`"),
    ("queue" = Option<String>, Query, description = "Only tasks whose target is this worker queue"),
    ("endpoint" = Option<String>, Query, description = "Only tasks that this endpoint covers; requires `app`"),
    ("id" = Option<String>, Query, description = "Only tasks whose ID starts with this prefix; returns at most one page"),
    ("search" = Option<String>, Query, description = "Only tasks with this text, in either case, in their ID, a label's value, their \
         error or their receiver's message."),
    ("examine" = Option<u32>, Query, description = "Look at about this many tasks for the page, which can therefore be empty without being \
         the last. The default and upper limit is 20,000"),
    ("schedule" = Option<String>, Query, description = "Only the runs of the schedule with this ID"),
    ("order" = Option<String>, Query, description = "`name` (the default) or `time`. `time` requires `stage`, and lists waiting tasks by \
         earliest due time and finished tasks by latest finish time"),
    ("limit" = Option<u32>, Query), ("cursor" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = TaskPage)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let mut filter = scope.narrow(TaskFilterDto::from_params(&params)?)?;
    let limit = params.limit()?;
    let order = match params.get("order") {
        None | Some("name") => ListOrder::Name,
        Some("time") => ListOrder::Time,
        Some(other) => {
            let detail = format!("`order`: {other:?} is neither name nor time");
            return Err(Problem::invalid(detail));
        }
    };
    let after = params
        .get("cursor")
        .map(|text| ListCursor::decode(order, text));
    let after = after.transpose()?;
    filter.examined_max = params.number("examine", 1, PAGE_EXAMINED_MAX)?;
    let cluster = api.read_barrier(params.local_read()?).await?;
    select_endpoint(cluster, &mut filter, params.get("endpoint"))?;
    // Read the applied log index before listing the tasks, so that a client that then follows the
    // change feed from that index misses no change.
    let (index, shards) = cluster.read(|state| Ok((state.applied(), state.shard_total())))?;
    let page = match params.get("id") {
        Some(prefix) => ListPage {
            tasks: (cluster.read(|state| state.find_by_id_prefix(&filter, prefix, limit))?)
                .ok_or_else(|| {
                    Problem::invalid(format!(
                        "a search by `id` needs `app` if more than {SEARCHED_APPS_MAX} applications have tasks"
                    ))
                })?,
            examined: 0,
            next: None,
        },
        None => list_page(cluster, &filter, order, after.as_ref(), limit)?,
    };
    let tasks: Result<_, _> = page
        .tasks
        .iter()
        .map(|task| TaskView::new(task, shards))
        .collect();
    let mut messages = BTreeMap::new();
    for task in page.tasks.iter().filter(|task| task.error.is_some()) {
        let message = cluster.read(|state| state.message_of(task))?;
        messages.extend(message.map(|message| (task.key.to_string(), message)));
    }
    let page = TaskPage {
        messages,
        examined: filter.search.as_ref().map(|_| page.examined),
        tasks: tasks?,
        next: page.next.as_ref().map(ListCursor::encode),
    };
    let mut response = json(&page);
    response.headers_mut().insert(INDEX_HEADER, index.into());
    Ok(response)
}

/// Encodes a task key as a cursor. Neither part of a key can contain a slash, so that is the
/// separator.
pub fn to_cursor(key: &Key) -> String {
    ListCursor::Name(key.clone()).encode()
}

pub fn from_cursor(text: &str) -> Result<Key, Problem> {
    match ListCursor::decode(ListOrder::Name, text)? {
        ListCursor::Name(key) => Ok(key),
        ListCursor::Time(_) | ListCursor::Replay(..) => Err(Problem::invalid(
            "`cursor` belongs to a different sort order",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_round_trips() {
        let key = Key::new("shop", "order:17~x").unwrap();
        assert_eq!(from_cursor(&to_cursor(&key)).unwrap(), key);
        for bad in ["", "!", "AAAA", "c2hvcA"] {
            assert_eq!(
                from_cursor(bad).unwrap_err().status().as_u16(),
                422,
                "{bad}"
            );
        }
    }
}
