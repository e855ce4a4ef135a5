//! Routes to list and count tasks, and the task filter that other routes share.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::pagination::{ListCursor, ListOrder, ListPage, list_page};
use crate::api::request::Api;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::params::Params;
use crate::api::types::problem::{ApiResult, INDEX_HEADER, Problem};
use crate::api::types::task_view::{TaskPage, TaskView};
use crate::model::limits::{LABELS_MAX, PAGE_MAX};
use crate::model::{Key, NameKind, Stage, Time, check_label, check_queue};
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
    /// Only dead tasks in this error group: an `id` from `GET /v1/mistakes`.
    mistake: Option<String>,
    /// Only tasks whose target is this worker queue.
    queue: Option<String>,
    /// Only tasks that this endpoint covers. Requires `app`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) endpoint: Option<String>,
}

/// The number of tasks in each stage.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Stats)]
pub struct TaskStats {
    /// The log index at which the counts are exact.
    pub index: u64,
    pub tasks: BTreeMap<Cow<'static, str>, u64>,
    /// The total number of tasks ever submitted, across all applications. 0 for an isolated token.
    #[serde(default)]
    #[schema(required = true)]
    pub submitted: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apps: Option<Vec<AppStats>>,
}

/// The task counts of one application.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AppStats {
    #[schema(value_type = String)]
    pub app: Arc<str>,
    pub tasks: BTreeMap<Cow<'static, str>, u64>,
}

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
    ("order" = Option<String>, Query, description = "`name` (the default) or `time`. `time` requires `stage`, and lists waiting tasks by \
         earliest due time and finished tasks by latest finish time"),
    ("limit" = Option<u32>, Query), ("cursor" = Option<String>, Query), ("read" = Option<String>, Query),
), responses((status = 200, description = "One page", body = TaskPage)))]
pub async fn list(State(api): State<Arc<Api>>, scope: Scope, params: Params) -> ApiResult {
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
    let cluster = api.read_barrier(params.local_read()?).await?;
    select_endpoint(cluster, &mut filter, params.get("endpoint"))?;
    // Read the applied log index before listing the tasks, so that a client that then follows the
    // change feed from that index misses no change.
    let (index, shards) = cluster.read(|state| Ok((state.applied(), state.shard_total())))?;
    let page = match params.get("id") {
        Some(prefix) => ListPage {
            tasks: cluster.read(|state| state.find_by_id_prefix(&filter, prefix, limit))?,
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
    let page = TaskPage {
        tasks: tasks?,
        next: page.next.as_ref().map(ListCursor::encode),
    };
    let mut response = json(&page);
    response.headers_mut().insert(INDEX_HEADER, index.into());
    Ok(response)
}

/// Counts the tasks in each stage, for one application or for all.
#[utoipa::path(get, path = "/v1/stats", tag = "tasks", params(
    ("app" = Option<String>, Query),
    ("apps" = Option<u32>, Query, description = "Also return separate counts for this many applications, choosing those with the most \
         unfinished tasks"),
    ("read" = Option<String>, Query),
), responses((status = 200, description = "The counts", body = TaskStats)))]
pub async fn stats(State(api): State<Arc<Api>>, scope: Scope, params: Params) -> ApiResult {
    let filter = scope.narrow(TaskFilterDto::from_params(&params)?)?;
    let cluster = api.read_barrier(params.local_read()?).await?;
    let limit = params.number("apps", 1, PAGE_MAX)?;
    let stats = cluster.state().read(|state| {
        let counts = match (&filter.app, &filter.among_apps) {
            (None, Some(apps)) => apps.iter().fold([0; 8], |sum, app| {
                let counts = state.stats(Some(app));
                std::array::from_fn(|stage| sum[stage] + counts[stage])
            }),
            (app, _) => state.stats(app.as_deref()),
        };
        let visible = state.stats_by_app().filter(|(app, _)| scope.has_app(app));
        TaskStats {
            index: state.applied(),
            tasks: by_stage(&counts),
            submitted: if scope.is_isolated() {
                0
            } else {
                state.submitted()
            },
            apps: limit.map(|limit| busiest(visible, limit)),
        }
    });
    Ok(json(&stats))
}

fn by_stage(counts: &[u64; 8]) -> BTreeMap<Cow<'static, str>, u64> {
    let names = Stage::ALL.iter().map(|stage| stage.name().into());
    names.zip(counts.iter().copied()).collect()
}

/// Returns the `limit` applications with the most unfinished tasks, breaking ties by total tasks.
fn busiest<'a>(
    apps: impl Iterator<Item = (&'a Arc<str>, &'a [u64; 8])>,
    limit: usize,
) -> Vec<AppStats> {
    let rank = |counts: &[u64; 8]| {
        let stages = Stage::ALL.into_iter().zip(counts);
        let open = stages.filter(|(stage, _)| stage.is_open()).map(|(_, n)| n);
        Reverse((open.sum::<u64>(), counts.iter().sum::<u64>()))
    };
    let mut apps: Vec<_> = apps
        .map(|(app, counts)| (rank(counts), app, counts))
        .collect();
    apps.sort_unstable();
    let apps = apps.into_iter().take(limit);
    let to_stats = |(_, app, counts): (_, &Arc<str>, &[u64; 8])| AppStats {
        app: app.clone(),
        tasks: by_stage(counts),
    };
    apps.map(to_stats).collect()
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
        Ok(TaskFilter {
            app: self.app,
            // A filter by error group (`mistake`) implies the stage `Dead`, because only dead tasks
            // are grouped by error.
            stage: requested_stage.or(mistake.map(|_| Stage::Dead)),
            error_group: mistake,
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

fn parse_error_group_id(id: &str) -> Result<u64, Problem> {
    let invalid = |_| Problem::invalid("`mistake` must be an `id` from GET /v1/mistakes");
    u64::from_str_radix(id, 16).map_err(invalid)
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
