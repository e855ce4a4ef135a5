//! Routes to inspect, configure, pause and resume queues.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

use super::view::{BlockedBy, QueueView, Queues};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::precondition::{Precondition, etag_header};
use crate::api::request::propose::json;
use crate::api::types::body::{Json, JsonOrDefault};
use crate::api::types::lenient::OpenEnum;
use crate::api::types::params::Params;
use crate::api::types::params::Path;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::limits::QUEUES_LISTED_MAX;
use crate::model::limits::REASON_BYTES_MAX;
use crate::model::{Key, Level, MemoKind, Ticket, Time, check_queue};
use crate::queue::{OwnedQueueStatus, QueuePause, QueueSettings, memo_of, settings_of};
use crate::raft::{Busy, Cluster};
use crate::state::{FlowClass, QueueIndex, State as StateMachine, StoreFault};

/// Number of queues that a list describes before it releases the state lock.
const QUEUES_PER_READ: usize = 128;
/// The same for the queues that it only examines for a backlog.
const NAMES_PER_READ: usize = 1_024;

/// A request to pause or resume a queue, or only the tasks in it that have one fairness key (such
/// as a tenant).
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = HoldRequest)]
pub struct QueuePauseRequest {
    /// Pause or resume only the tasks with this fairness key.
    key: Option<String>,
    /// Resume automatically at this time.
    until: Option<Time>,
    /// A human-readable reason, up to 512 bytes.
    reason: Option<String>,
}

/// Lists the queues that have ready or leased tasks, settings, or polling workers.
#[utoipa::path(get, path = "/v1/queues", operation_id = "list_queues", tag = "queues",
    params(
        ("after" = Option<String>, Query, description = "Start after this name"),
        ("limit" = Option<u32>, Query, description = "At most 10,000, which is the default"),
    ),
    responses((status = 200, description = "The queues, sorted by name", body = Queues)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let limit = params.number("limit", 1, QUEUES_LISTED_MAX)?;
    let limit = limit.unwrap_or(QUEUES_LISTED_MAX);
    let after = params.get("after");
    let cluster = api.read_barrier(false).await?;
    let statuses = api.queue_statuses().await?;
    let is_listed = |name: &Arc<str>| Some(&**name) > after && scope.has_queue(name);
    let mut names = backlogged_queues(cluster, after, limit + 1, is_listed).await?;
    let others = cluster.state().read(offering_or_configured_queues);
    names.extend(
        others
            .into_iter()
            .chain(statuses.keys().cloned())
            .filter(is_listed),
    );
    let has_more = names.len() > limit;
    let names = Vec::from_iter(names.into_iter().take(limit));
    Ok(json(&Queues {
        queues: api.queue_views(&names, &statuses, &scope).await?,
        next: names
            .last()
            .filter(|_| has_more)
            .map(|name| name.to_string()),
    }))
}

/// Returns a queue. A queue that has never been used is reported as empty.
#[utoipa::path(get, path = "/v1/queues/{queue}", operation_id = "read_queue", tag = "queues",
    responses((status = 200, description = "The queue; the ETag is the version of its settings", body = QueueView)))]
pub async fn read(
    State(api): State<Arc<ApiState>>,
    scope: Scope,
    Path(queue): Path<String>,
) -> ApiResult {
    validate_queue_name(&queue)?;
    api.read_barrier(false).await?;
    api.queue_response(&queue, &scope).await
}

/// Replaces the settings of a queue. Omitted fields revert to their defaults.
#[utoipa::path(put, path = "/v1/queues/{queue}", operation_id = "put_queue", tag = "queues",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The queue", body = QueueView),
    (status = 412, description = "The settings have changed since the given version"),
))]
pub async fn put(
    State(api): State<Arc<ApiState>>,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(request): Json<QueueSettings>,
) -> ApiResult {
    if request.paused.is_some() || !request.paused_keys.is_empty() {
        let detail = "pauses cannot be set here; use `horolog queue pause` or \
                      POST /v1/queues/{queue}/pause";
        return Err(Problem::invalid(detail));
    }
    if request.per_key.ordered {
        api.require_level(Level::FLOWS)?;
    }
    if request.per_key.block_on_dead {
        api.require_level(Level::WORK_ITEMS)?;
    }
    let change = |settings: &mut QueueSettings| {
        let paused = settings.paused.take();
        let paused_keys = settings.paused_keys.clone();
        *settings = QueueSettings {
            paused,
            paused_keys,
            ..request.clone()
        };
    };

    // Every queue exists: one without stored settings has the defaults, as version 0.
    let precondition = match Precondition::parse(&headers)? {
        Precondition::Exists => Precondition::Any,
        other => other,
    };
    api.update_queue(&queue, precondition, change).await
}

/// Pauses a queue, or only its tasks with one fairness key (such as a tenant). Waiting tasks keep
/// their order, and tasks that workers have already leased continue.
#[utoipa::path(post, path = "/v1/queues/{queue}/pause", operation_id = "pause_queue", tag = "queues",
    request_body = Option<QueuePauseRequest>,
    responses((status = 200, description = "The queue", body = QueueView)))]
pub async fn pause(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(queue): Path<String>,
    JsonOrDefault(request): JsonOrDefault<QueuePauseRequest>,
) -> ApiResult {
    if request
        .reason
        .as_ref()
        .is_some_and(|reason| reason.len() > REASON_BYTES_MAX)
    {
        let detail = format!("`reason` is longer than {REASON_BYTES_MAX} bytes");
        return Err(Problem::invalid(detail));
    }
    let hold = QueuePause {
        since: api.clock.wall(),
        until: request.until,
        reason: request.reason,
        by: by.to_string(),
    };
    let change = |settings: &mut QueueSettings| match &request.key {
        Some(key) => drop(settings.paused_keys.insert(key.clone(), hold.clone())),
        None => settings.paused = Some(hold.clone()),
    };
    api.update_queue(&queue, Precondition::Any, change).await
}

/// Resumes a paused queue, or a paused fairness key (such as a tenant) within it.
#[utoipa::path(post, path = "/v1/queues/{queue}/resume", operation_id = "resume_queue", tag = "queues",
    request_body = Option<QueuePauseRequest>,
    responses((status = 200, description = "The queue", body = QueueView)))]
pub async fn resume(
    State(api): State<Arc<ApiState>>,
    Path(queue): Path<String>,
    JsonOrDefault(request): JsonOrDefault<QueuePauseRequest>,
) -> ApiResult {
    let change = |settings: &mut QueueSettings| match &request.key {
        Some(key) => drop(settings.paused_keys.remove(key)),
        None => settings.paused = None,
    };
    api.update_queue(&queue, Precondition::Any, change).await
}

fn validate_queue_name(queue: &str) -> Result<(), Problem> {
    check_queue(queue).map_err(|reason| Problem::invalid(format!("`queue`: {reason}")))
}

impl ApiState {
    async fn update_queue(
        &self,
        queue: &str,
        precondition: Precondition,
        change: impl Fn(&mut QueueSettings),
    ) -> ApiResult {
        validate_queue_name(queue)?;
        self.require_queue_support()?;
        let prepare = || async {
            let cluster = self.read_barrier(false).await?;
            let (mut settings, version) = cluster.state().read(|state| settings_of(state, queue));
            let detail = || format!("the settings of {queue} have changed; read them again");
            precondition.check(version, Kind::Changed, detail)?;
            change(&mut settings);
            settings
                .check()
                .map_err(|e| Problem::invalid(e.to_string()))?;
            let text = (settings != QueueSettings::default())
                .then(|| serde_json::to_string(&settings).unwrap_or_default());
            let is_needed = text.is_some() || version > 0;
            let write = MemoWrite::new(memo_of(queue), version, text);
            Ok((is_needed.then_some(write), ()))
        };
        self.update_memo(OnConflict::RetryAs("queue"), prepare)
            .await?;
        self.read_barrier(false).await?;
        // Only operators change queues, and their tokens cannot be isolated.
        self.queue_response(queue, &Scope::default()).await
    }

    /// Builds the response for one queue, with the ETag of its settings.
    async fn queue_response(&self, queue: &str, scope: &Scope) -> ApiResult {
        let version = self
            .cluster()?
            .state()
            .read(|state| settings_of(state, queue).1);
        let statuses = self.queue_statuses().await?;
        let view = self
            .queue_views(&[queue.into()], &statuses, scope)
            .await?
            .pop();
        Ok((etag_header(version), json(&view)).into_response())
    }

    /// Returns what the owners know of their queues.
    async fn queue_statuses(&self) -> Result<BTreeMap<Arc<str>, OwnedQueueStatus>, Problem> {
        let (_, statuses) = self.query_queue_owners().await?;
        let statuses = statuses.into_iter();
        Ok(statuses
            .map(|status| (status.queue.clone(), status))
            .collect())
    }

    async fn queue_views(
        &self,
        names: &[Arc<str>],
        stats: &BTreeMap<Arc<str>, OwnedQueueStatus>,
        scope: &Scope,
    ) -> Result<Vec<QueueView>, Problem> {
        let now = self.clock.wall();
        let cluster = self.cluster()?;
        let mut views = Vec::with_capacity(names.len());
        for names in names.chunks(QUEUES_PER_READ) {
            views.append(&mut cluster.read(|state| {
                let view =
                    |queue: &Arc<str>| queue_view(state, queue, stats.get(queue), scope, now);
                names.iter().map(view).collect()
            })?);
            tokio::task::yield_now().await;
        }
        Ok(views)
    }

    /// Fails unless every node of the cluster runs a release that supports queues, as shown by the
    /// cluster's feature level.
    pub(crate) fn require_queue_support(&self) -> Result<(), Problem> {
        let needs = Level::QUEUES;
        if self.is_at(needs) {
            return Ok(());
        }
        let reached = self.cluster()?.state().read(StateMachine::level);
        Err(Busy::Level { needs, reached }.into())
    }

    /// Applies backpressure: rejects a task if its queue, or its fairness key (such as a tenant)
    /// within the queue, already has the maximum number of waiting tasks.
    pub(crate) fn check_queue_capacity(&self, key: &Key, work: &Ticket<'_>) -> Result<(), Problem> {
        let cluster = self.cluster()?;
        let settings = (cluster.published_memos()).get::<QueueSettings>(&memo_of(work.queue));
        let Some(settings) = settings.filter(|settings| settings.limits_backlog(work.key)) else {
            return Ok(());
        };
        let full = cluster.read(|state| {
            if let Some(max) = settings.waiting
                && state.queue_ready(work.queue)? >= max.max(1)
            {
                return Ok(Some(format!("queue {}", work.queue)));
            }
            let Some(max) = settings.key_limits(work.key).waiting else {
                return Ok(None);
            };
            let is_full = state.queue_key_ready(work.queue, &key.app, work.key)? >= max.max(1);
            Ok(is_full.then(|| match work.key {
                Some(key) => format!("key {key:?} of queue {}", work.queue),
                None => format!("queue {} (tasks without a key)", work.queue),
            }))
        })?;
        full.map_or(Ok(()), |subject| {
            let detail = format!("{subject} has reached its limit of waiting tasks");
            Err(Problem {
                retry_after: Some(1),
                ..Problem::new(Kind::Overloaded, detail)
            })
        })
    }
}

/// Returns the first queues after `after` that have a backlog and are listed: at least `count`, if
/// there are so many.
async fn backlogged_queues(
    cluster: &Cluster,
    after: Option<&str>,
    count: usize,
    is_listed: impl Fn(&Arc<str>) -> bool,
) -> Result<BTreeSet<Arc<str>>, Busy> {
    let mut names = BTreeSet::new();
    let mut after = after.map(Arc::from);
    loop {
        let page =
            cluster.read(|state| state.backlogged_queues(after.as_deref(), NAMES_PER_READ))?;
        names.extend(page.items.into_iter().filter(&is_listed));
        after = page.next;
        if after.is_none() || names.len() >= count {
            return Ok(names);
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the queues that have offered or leased tasks, or settings.
fn offering_or_configured_queues(state: &StateMachine) -> Vec<Arc<str>> {
    let mut names: Vec<_> = state.queues().map(|(name, _)| name.clone()).collect();
    let prefix = MemoKind::Queue.prefix();
    let memos = state.memos_of(MemoKind::Queue);
    names.extend(memos.filter_map(|(name, _)| name.strip_prefix(prefix).map(Arc::from)));
    names
}

fn queue_view(
    state: &StateMachine,
    queue: &Arc<str>,
    stats: Option<&OwnedQueueStatus>,
    scope: &Scope,
    now: Time,
) -> Result<QueueView, StoreFault> {
    let (mut settings, _) = settings_of(state, queue);
    let empty = QueueIndex::default();
    let contents = state.queue(queue).unwrap_or(&empty);
    let ready = state.queue_ready(queue)? as usize;
    let held_by = (ready > 0).then(|| blocked_by(state, contents, (&settings, stats), now));
    if let Some(apps) = scope.apps() {
        // Keys have no owner, so an isolated token sees those that its own tasks use.
        let mut used = BTreeSet::new();
        for key in (settings.paused_keys.keys()).chain(settings.per_key.overrides.keys()) {
            for app in apps {
                let group = (
                    Arc::<str>::from(app.as_str()),
                    Some(Arc::from(key.as_str())),
                );
                let (_, leased) = contents.fairness_group_counts(&group);
                if leased > 0 || state.queue_key_ready(queue, &group.0, Some(key))? > 0 {
                    used.insert(key.clone());
                }
            }
        }
        settings.paused_keys.retain(|key, _| used.contains(key));
        settings
            .per_key
            .overrides
            .retain(|key, _| used.contains(key));
    }
    Ok(QueueView {
        queue: queue.to_string(),
        ready,
        leased: contents.slots_used(),
        oldest_at: state.queue_oldest(queue)?,
        keys: contents.fairness_groups().count(),
        waiting_workers: stats.map_or(0, |stats| stats.waiting),
        held_by: held_by.flatten().map(OpenEnum::Known),
        first_lease: Some(settings.first_lease()),
        settings: settings.with_defaults(),
    })
}

fn blocked_by(
    state: &StateMachine,
    contents: &QueueIndex,
    (settings, stats): (&QueueSettings, Option<&OwnedQueueStatus>),
    now: Time,
) -> Option<BlockedBy> {
    let full = |limit: Option<u32>, leased: usize| limit.is_some_and(|n| leased >= n as usize);
    if settings.active_pause(None, now).is_some() {
        return Some(BlockedBy::Pause);
    }
    if full(settings.concurrency, contents.slots_used()) {
        return Some(BlockedBy::Concurrency);
    }
    if stats.is_some_and(|stats| stats.rate_limited) {
        return Some(BlockedBy::Rate);
    }
    let has_idle_workers = stats.is_some_and(|stats| stats.waiting > 0);
    let mut lanes = contents
        .fairness_groups()
        .filter(|(_, ready, _)| *ready > 0);
    let all_blocked = lanes.all(|((app, key), _, leased)| {
        let key = key.as_deref();
        let limits = settings.key_limits(key);
        // Only the queue's owner has the key's token bucket, but an idle worker shows that it is
        // empty.
        let is_rate_limited = limits.rate.is_some() && has_idle_workers;
        state.paused(app).is_some()
            || settings.active_pause(key, now).is_some()
            || full(limits.concurrency, leased)
            || is_rate_limited
    });
    // A queue that offers nothing may be waiting for a worker to poll it.
    if all_blocked && (contents.ready() > 0 || !state.is_crowded(FlowClass::Queue)) {
        return Some(BlockedBy::Keys);
    }
    (!has_idle_workers).then_some(BlockedBy::Worker)
}
