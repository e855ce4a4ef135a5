//! The legacy routes for shard sets, which split tasks into partitions for external consumers. The
//! API calls these partitions "shards".
//!
//! A *fill* starts a new round, in which each partition of the upcoming tasks is handed to one
//! consumer. A *pop* hands out the next partition.

use axum::extract::{Request, State};
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use utoipa::ToSchema;

use super::envelope::Envelope;
use super::tasks::Json;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::shard_sets::ShardPopRequest;
use crate::api::tasks::list::to_cursor;
use crate::api::types::body::read_json_bytes;
use crate::api::types::params::Params;
use crate::api::types::problem::ApiResult;
use crate::model::{ShardSet, Task};

/// A shard set to create or resize.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = OldSet)]
pub struct LegacyShardSet {
    /// The name of the shard set.
    #[schema(example = "orders")]
    k: String,
    total: u16,
}

/// A request to start a new round of handing shards (task partitions) to consumers. `id` names the
/// shard set; if it is omitted, a round starts in every set.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = OldFill)]
pub struct LegacyFillRequest {
    id: Option<String>,
}

/// Creates a shard set, or changes its number of shards (partitions of the tasks).
#[utoipa::path(post, path = "/shard/create", operation_id = "old_create_shards", tag = "old paths",
    responses((status = 200, body = Envelope)))]
pub async fn create(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(LegacyShardSet { k, total }): Json<LegacyShardSet>,
) -> ApiResult {
    let (index, set) = api.put_set(&k, Some(total), by).await?;
    let data = vec![("k", k.into()), ("total", set.total.into())];
    Ok(api.success_envelope(index, data))
}

/// Fills one shard set, or all of them: starts a new round in which each shard (a partition of the
/// upcoming tasks) is handed to one consumer.
#[utoipa::path(post, path = "/shard/fill", operation_id = "old_fill_shards", tag = "old paths", request_body = LegacyFillRequest,
    responses((status = 200, body = Envelope)))]
pub async fn fill(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    request: Request,
) -> ApiResult {
    let bytes = read_json_bytes(request).await?;
    let LegacyFillRequest { id } = if bytes.is_empty() {
        LegacyFillRequest::default()
    } else {
        api.settings.compat.parse(&bytes)?
    };
    let index = api.fill_sets(id.as_deref(), None, by).await?;
    Ok(api.success_envelope(index, Vec::new()))
}

/// Returns the tasks of one shard (a partition of the tasks): the given shard, or else the next one
/// that no consumer has taken since the last `/shard/fill` request.
#[utoipa::path(get, path = "/shard/pop", operation_id = "old_pop_shard", tag = "old paths", params(
    ("id" = Option<String>, Query, description = "The shard set; `default` if omitted"),
    ("shard" = Option<u16>, Query, description = "Return this shard, even if it has already been popped"),
    ("limit" = Option<u32>, Query),
    ("cursor" = Option<String>, Query, description = "The `next` value of the previous response; requires `shard`"),
), responses((status = 200, body = Envelope)))]
pub async fn pop(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    params: Params,
) -> ApiResult {
    let name = params.get("id").unwrap_or(ShardSet::DEFAULT).to_owned();
    let popped = api
        .pop_shard(ShardPopRequest::from_params(name, &params)?, by)
        .await?;
    let current = popped.shard.map_or(Value::Null, Value::from);
    let shard = [("total", popped.fill.total.into()), ("current", current)];
    let tasks = popped.tasks.iter().map(|task| api.legacy_shard_task(task));
    let next = popped.next.as_ref().map(to_cursor);
    let data = vec![
        ("shard", api.legacy_object(shard)),
        ("tasks", tasks.collect()),
        ("next", next.map_or(Value::Null, Value::from)),
    ];
    Ok(api.success_envelope(popped.index, data))
}

impl ApiState {
    fn legacy_shard_task(&self, task: &Task) -> Value {
        let (number, name) = self.settings.compat.stage(task.stage);
        self.legacy_object([
            ("appId", task.key.app.to_string().into()),
            ("uuid", task.key.id.to_string().into()),
            ("expireTime", task.due.0.into()),
            ("stage", number.into()),
            ("stageName", name.into()),
        ])
    }
}
