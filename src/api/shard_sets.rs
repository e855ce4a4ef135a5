//! Routes for named shard sets. A shard set splits all tasks into partitions so that several
//! external consumers can divide them up. The API calls these partitions "shards", but only those
//! of the set `default` are the shards that the cluster assigns to nodes.
//!
//! A *fill* starts a new round, in which each partition of the upcoming tasks is handed to one
//! consumer. A *pop* hands out the next partition, with its tasks.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::{json, unexpected_outcome, with_index_header};
use crate::api::tasks::list::{from_cursor, to_cursor};
use crate::api::types::body::{Json, JsonOrDefault};
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Problem};
use crate::api::types::task_view::TaskView;
use crate::model::limits::{SHARD_FILL_WINDOW, SHARD_SET_TOTAL_MAX, SPAN_MAX};
use crate::model::{
    By, Fill, FillSets, Key, MakeSet, Outcome, PopShard, Refusal, Shard, ShardSet, Span, Task, Time,
};
use crate::raft::ProposalClass;
use crate::state::TaskFilter;

/// Maximum number of task list pages scanned to collect the tasks of one partition of a shard set.
/// At this limit, the response ends early with a cursor.
const PAGES_MAX: usize = 32;

/// The current state of a shard set: a named partitioning of all tasks, which external consumers
/// use to divide them up.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ShardSet)]
pub struct ShardSetView {
    pub name: String,
    /// The number of shards (partitions of the tasks). A change takes effect at the next fill,
    /// which starts a new round of handing each shard to one consumer.
    pub total: u16,
    pub fill: Option<FillView>,
    /// The shard (a partition of the tasks) that contains the task named by the `app` and `id`
    /// query parameters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
}

/// The most recent fill of a shard set. A fill starts a round in which each shard (a partition of
/// the upcoming tasks) is handed to one consumer.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ShardFill)]
pub struct FillView {
    /// The Raft log index at which this round of handing shards (partitions of the tasks) to
    /// consumers started.
    pub index: u64,
    /// The total number of shards (partitions of the tasks) to hand to consumers in this round. A
    /// round hands out each shard once.
    pub total: u16,
    /// Consumers receive only tasks that are due up to this time.
    pub until: Time,
    /// The next shard (a partition of the tasks) to hand to a consumer; equal to `total` once all
    /// have been handed out.
    pub next: u16,
}

/// All shard sets, starting with the built-in set `default`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ShardSets)]
pub struct ShardSetList {
    pub sets: Vec<ShardSetView>,
}

/// A request to create a shard set (a named partitioning of all tasks) or to change its number of
/// shards.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSet {
    /// The number of shards (partitions of the tasks), 1–4,096.
    #[schema(example = 12)]
    total: u16,
}

/// Options for a fill, which starts a new round in which each shard (a partition of the upcoming
/// tasks) is handed to one consumer.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewFill {
    /// Include tasks that are due within this duration; 2 min by default.
    window: Option<Span>,
}

/// A shard (task partition) that was handed to a consumer, and its tasks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = PoppedShard)]
pub struct PoppedView {
    pub set: String,
    pub total: u16,
    /// The number of the shard (a partition of the tasks); null if every shard has already been
    /// handed to a consumer since the last fill request.
    pub shard: Option<u16>,
    pub tasks: Vec<TaskView>,
    /// Set if the shard (a partition of the tasks) has more tasks than fit in this response. To get
    /// them, repeat the request with this value as `cursor` and with the same `shard`.
    pub next: Option<String>,
}

impl From<&ShardSet> for ShardSetView {
    fn from(set: &ShardSet) -> ShardSetView {
        let fill = |fill: Fill| FillView {
            index: fill.index,
            total: fill.total,
            until: fill.until,
            next: fill.next,
        };
        ShardSetView {
            name: set.name.to_string(),
            total: set.total,
            fill: set.fill.map(fill),
            shard: None,
        }
    }
}

/// The partition of a shard set that was handed to a consumer, with its tasks.
pub struct ShardPop {
    pub index: u64,
    pub fill: Fill,
    pub shard: Option<u16>,
    pub tasks: Vec<Task>,
    pub next: Option<Key>,
}

/// A consumer's request to take one partition of a shard set and list its tasks.
pub struct ShardPopRequest {
    pub name: String,
    /// The partition to read. `None` takes the next one that has not been handed to a consumer yet.
    pub shard: Option<u16>,
    pub limit: usize,
    pub after: Option<Key>,
}

impl ShardPopRequest {
    /// Parses the `shard`, `limit` and `cursor` query parameters.
    pub fn from_params(name: String, params: &Params) -> Result<ShardPopRequest, Problem> {
        let max_shard = usize::from(SHARD_SET_TOTAL_MAX);
        let request = ShardPopRequest {
            name,
            shard: params
                .number("shard", 0, max_shard)?
                .map(|shard| shard as u16),
            limit: params.limit()?,
            after: params.get("cursor").map(from_cursor).transpose()?,
        };
        if request.after.is_some() && request.shard.is_none() {
            Err(Problem::invalid("`cursor` requires `shard`"))
        } else {
            Ok(request)
        }
    }
}

impl ApiState {
    /// Creates a shard set with `total` partitions, or changes its partition count. Deletes the set
    /// if `total` is `None`.
    pub(crate) async fn put_set(
        &self,
        name: &str,
        total: Option<u16>,
        by: By,
    ) -> Result<(u64, ShardSet), Problem> {
        ShardSet::check(name, total.unwrap_or(1)).map_err(Problem::invalid)?;
        let name = name.into();
        match self
            .propose(ProposalClass::Submit, MakeSet { name, total, by })
            .await?
        {
            (index, Outcome::Set { set, .. }) => Ok((index, *set)),
            _ => Err(unexpected_outcome()),
        }
    }

    /// Starts a new round, in which each partition of the upcoming tasks is handed to one consumer.
    /// Applies to the named shard set, or to all sets if `name` is `None`. Returns the log index of
    /// the event.
    pub(crate) async fn fill_sets(
        &self,
        name: Option<&str>,
        window: Option<Span>,
        by: By,
    ) -> Result<u64, Problem> {
        name.map_or(Ok(()), ShardSet::check_name)
            .map_err(Problem::invalid)?;
        let window = window.unwrap_or(SHARD_FILL_WINDOW);
        if window > SPAN_MAX {
            return Err(Problem::invalid(format!(
                "`window`: {window} is longer than {SPAN_MAX}"
            )));
        }
        let name = name.map(Into::into);
        match self
            .propose(ProposalClass::Submit, FillSets { name, window, by })
            .await?
        {
            (index, Outcome::Counted { .. }) => Ok(index),
            _ => Err(unexpected_outcome()),
        }
    }

    /// Hands a consumer the next partition of a shard set, or reads the one that `request` names.
    /// Lists its unfinished tasks that are due within the time window of the latest `fill_sets`
    /// call.
    pub(crate) async fn pop_shard(
        &self,
        request: ShardPopRequest,
        by: By,
    ) -> Result<ShardPop, Problem> {
        ShardSet::check_name(&request.name).map_err(Problem::invalid)?;
        let (index, fill, shard) = match request.shard {
            Some(shard) => {
                let (index, set) = self.shard_set(&request.name).await?;
                let unfilled = || Problem::from_refusal(&Refusal::NotFilled, index);
                let fill = set.fill.ok_or_else(unfilled)?;
                if shard >= fill.total {
                    let detail = format!(
                        "`shard`: {shard} must be less than the set's total of {}",
                        fill.total
                    );
                    return Err(Problem::invalid(detail));
                }
                (0, fill, Some(shard))
            }
            None => {
                let name = request.name.as_str().into();
                match self
                    .propose(ProposalClass::Submit, PopShard { name, by })
                    .await?
                {
                    (index, Outcome::Set { set, popped }) => {
                        (index, set.fill.ok_or_else(unexpected_outcome)?, popped)
                    }
                    _ => return Err(unexpected_outcome()),
                }
            }
        };
        let mut tasks = Vec::new();
        let mut next = request.after;
        if let Some(shard) = shard {
            let filter = TaskFilter {
                shard: Some((Shard(shard), fill.total)),
                unfinished_only: true,
                due_to: Some(fill.until.plus(Span(1))),
                ..TaskFilter::default()
            };
            let cluster = self.read_barrier(false).await?;
            for _ in 0..PAGES_MAX {
                let remaining = request.limit - tasks.len();
                let page = cluster.list(&filter, next.as_ref(), remaining)?;
                tasks.extend(page.tasks);
                next = page.next;
                if next.is_none() || tasks.len() == request.limit {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(ShardPop {
            index,
            fill,
            shard,
            tasks,
            next,
        })
    }

    /// Returns the applied log index and the shard set, using a linearizable read.
    async fn shard_set(&self, name: &str) -> Result<(u64, ShardSet), Problem> {
        let state = self.read_barrier(false).await?.state();
        let (index, set) = state.read(|state| (state.applied(), state.set(name)));
        let set = set.ok_or_else(|| Problem::from_refusal(&Refusal::NoSet, index))?;
        Ok((index, set))
    }
}

/// Lists the shard sets.
#[utoipa::path(get, path = "/v1/shards", operation_id = "sets", tag = "shards",
    responses((status = 200, description = "All shard sets", body = ShardSetList)))]
pub async fn list(State(api): State<Arc<ApiState>>) -> ApiResult {
    let cluster = api.read_barrier(false).await?;
    let sets = cluster.state().read(|state| state.sets());
    let sets = sets.iter().map(ShardSetView::from).collect();
    Ok(json(&ShardSetList { sets }))
}

/// Returns a shard set. If the query names a task by `app` and `id`, also returns the task's shard
/// (a partition of the tasks), which is a stable hash of (app, id) modulo the number of shards.
#[utoipa::path(get, path = "/v1/shards/{name}", operation_id = "set", tag = "shards", params(
    ("app" = Option<String>, Query, description = "With `id`: the task to locate, which need not exist"),
    ("id" = Option<String>, Query, description = "With `app`: the task to locate"),
), responses(
    (status = 200, description = "The shard set", body = ShardSetView),
    (status = 404, description = "Shard set not found"),
))]
pub async fn get(
    State(api): State<Arc<ApiState>>,
    Path(name): Path<String>,
    params: Params,
) -> ApiResult {
    ShardSet::check_name(&name).map_err(Problem::invalid)?;
    let key = match (params.get("app"), params.get("id")) {
        (Some(app), Some(id)) => Some(Key::new(app, id)?),
        (None, None) => None,
        _ => {
            return Err(Problem::invalid("`app` and `id` must be given together"));
        }
    };
    let (_, set) = api.shard_set(&name).await?;
    Ok(json(&ShardSetView {
        shard: key.map(|key| set.hit(key.hash()).0),
        ..ShardSetView::from(&set)
    }))
}

/// Creates a shard set (a named partitioning of all tasks), or changes its number of shards. Shards
/// are handed to consumers in rounds, and a change takes effect when the next round starts.
///
/// The built-in set `default` cannot be resized, because the cluster uses it to assign tasks to
/// nodes.
#[utoipa::path(put, path = "/v1/shards/{name}", operation_id = "make", tag = "shards", responses(
    (status = 200, description = "The shard set", body = ShardSetView),
    (status = 409, description = "The set is `default`, or the limit on shard sets has been reached"),
))]
pub async fn put(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    Json(NewSet { total }): Json<NewSet>,
) -> ApiResult {
    let (index, set) = api.put_set(&name, Some(total), by).await?;
    Ok(with_index_header(index, json(&ShardSetView::from(&set))))
}

/// Deletes a shard set. Its tasks are not affected.
#[utoipa::path(delete, path = "/v1/shards/{name}", operation_id = "remove_shard_set", tag = "shards", responses(
    (status = 200, description = "The shard set before deletion", body = ShardSetView),
    (status = 404, description = "Shard set not found"),
    (status = 409, description = "The `default` set cannot be deleted"),
))]
pub async fn remove(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
) -> ApiResult {
    let (index, set) = api.put_set(&name, None, by).await?;
    Ok(with_index_header(index, json(&ShardSetView::from(&set))))
}

/// Fills a shard set: starts a new round in which each shard (a partition of the upcoming tasks) is
/// handed to one consumer.
#[utoipa::path(post, path = "/v1/shards/{name}/fill", operation_id = "fill_shard_set", tag = "shards",
    request_body = Option<NewFill>, responses(
    (status = 200, description = "The shard set", body = ShardSetView),
    (status = 404, description = "Shard set not found"),
))]
pub async fn fill(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    JsonOrDefault(NewFill { window }): JsonOrDefault<NewFill>,
) -> ApiResult {
    let index = api.fill_sets(Some(&name), window, by).await?;
    let (_, set) = api.shard_set(&name).await?;
    Ok(with_index_header(index, json(&ShardSetView::from(&set))))
}

/// Hands the caller the next shard (a partition of the tasks), or reads a given shard, and returns
/// its tasks. A fill request starts a round, in which each shard is handed out once.
#[utoipa::path(post, path = "/v1/shards/{name}/pop", operation_id = "pop_shard_set", tag = "shards", params(
    ("shard" = Option<u16>, Query, description = "Return this shard, even if it has already been popped"),
    ("limit" = Option<u32>, Query), ("cursor" = Option<String>, Query),
), responses(
    (status = 200, description = "The shard", body = PoppedView),
    (status = 404, description = "Shard set not found"),
    (status = 409, description = "The shard set has never been filled"),
    (status = 504, description = "A shard may have been popped: check the set's `fill.next`, and request the shard by \
         number"),
))]
pub async fn pop(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(name): Path<String>,
    params: Params,
) -> ApiResult {
    let request = ShardPopRequest::from_params(name.clone(), &params)?;
    let popped = api.pop_shard(request, by).await?;
    let shards = api.cluster()?.state().read(|state| state.shard_total());
    let tasks = popped.tasks.iter().map(|task| TaskView::new(task, shards));
    let view = PoppedView {
        set: name,
        total: popped.fill.total,
        shard: popped.shard,
        tasks: tasks.collect::<Result<_, _>>()?,
        next: popped.next.as_ref().map(to_cursor),
    };
    Ok(with_index_header(popped.index, json(&view)))
}
