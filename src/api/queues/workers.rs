//! Routes for workers: extend leases, deregister, and list active workers.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::fetch::check_worker;
use super::lease_id::{INVALID_LEASE, LeaseId, loss_reason, queue_of};
use super::settle::parse_progress;
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::json;
use crate::api::types::body::Json;
use crate::api::types::params::Path;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::schemas::AnyJson;
use crate::model::limits::FETCH_MAX;
use crate::model::{Outcome, Time};
use crate::queue::{self, ExtensionRequest, OwnedQueueStatus, RecentWorker};
use crate::raft::ProposalClass;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Extension)]
pub struct LeaseExtension {
    lease: String,
    /// The worker's progress: any JSON up to 4 KiB. It is shown with the task and passed to the
    /// next attempt.
    #[schema(value_type = Option<AnyJson>)]
    progress: Option<Box<RawValue>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtendRequest {
    worker: String,
    leases: Vec<LeaseExtension>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ExtendedLease {
    pub lease: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub until: Option<Time>,
    /// If the lease was lost, the reason. The worker should stop processing the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Cow<'static, str>>,
    /// Set if the lease is lost but still counts against the queue's concurrency limits. The worker
    /// should release it once it has stopped processing the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoked: Option<bool>,
    /// Set if the request to extend this lease was invalid, with the reason. The lease is then
    /// unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ExtendedLeases {
    /// One result per lease, in request order.
    pub leases: Vec<ExtendedLease>,
}

/// Extends a worker's leases (heartbeat) and records its progress.
#[utoipa::path(post, path = "/v1/leases/extend", operation_id = "extend_leases", tag = "queues", responses(
    (status = 200, description = "The new expiry of each lease", body = ExtendedLeases)))]
pub async fn extend(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(request): Json<ExtendRequest>,
) -> ApiResult {
    check_worker(&request.worker)?;
    if request.leases.len() > FETCH_MAX {
        let detail = format!("at most {FETCH_MAX} leases can be extended per request");
        return Err(Problem::invalid(detail));
    }
    let apps = api.allowed_apps(&by)?;
    let worker: Arc<str> = request.worker.as_str().into();
    let leases = request
        .leases
        .iter()
        .map(|extension| extension.lease.parse().ok());
    let leases: Vec<Option<LeaseId>> = leases.collect();
    let tasks = api.leased_tasks(&leases).await?;
    let cluster = api.cluster()?;
    let is_allowed = |app: &Arc<str>| apps.is_empty() || apps.contains(app);
    let mut extended = Vec::new();
    let mut positions = Vec::new();
    let mut requests = Vec::new();
    for ((extension, lease), task) in request.leases.into_iter().zip(&leases).zip(tasks) {
        let task = task.filter(|task| is_allowed(&task.key.app));
        let mut result = ExtendedLease {
            lease: extension.lease,
            until: None,
            lost: match lease {
                Some(lease) => loss_reason(task.as_ref(), lease.fence).map(Cow::Borrowed),
                None => Some(INVALID_LEASE.into()),
            },
            revoked: None,
            error: None,
        };
        let progress = match parse_progress(extension.progress.as_deref()) {
            Ok(progress) => progress,
            Err(error) => {
                result.error = Some(error.to_string());
                extended.push(result);
                continue;
            }
        };
        let queue = task.as_ref().and_then(queue_of);
        if let (None, Some(lease), Some(queue)) = (&result.lost, lease, queue) {
            positions.push(extended.len());
            requests.push(ExtensionRequest {
                queue,
                seq: lease.seq,
                fence: lease.fence,
                progress,
            });
        } else if result.lost.is_none() {
            result.lost = Some("no worker fetches this task any more".into());
        }
        extended.push(result);
    }
    let deadlines = queue::extend(cluster, worker, requests).await;
    let deadlines = deadlines.map_err(|error| Problem {
        retry_after: Some(1),
        ..Problem::new(Kind::NotReady, error.to_string())
    })?;
    if deadlines.contains(&None) {
        // The queue's owner has applied an event that this node has not. If catching up fails, a
        // revoked lease goes unreported and keeps its slot until it expires.
        let _ = api.read_barrier(false).await;
    }
    for (position, until) in positions.into_iter().zip(deadlines) {
        extended[position].until = until;
        if until.is_none() {
            extended[position].lost = Some("this attempt has ended".into());
        }
    }
    for (result, lease) in extended.iter_mut().zip(leases) {
        if let (Some(_), Some(lease)) = (&result.lost, lease) {
            let app = cluster
                .state()
                .read(|state| state.revoked_lease_app(lease.seq, lease.fence));
            result.revoked = app.filter(is_allowed).map(|_| true);
        }
    }
    Ok(json(&ExtendedLeases { leases: extended }))
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Farewell)]
pub struct Deregistration {
    /// The number of leased tasks that were released to other workers.
    pub released: u32,
}

/// Deregisters a worker. Its leases are released, and it receives no further tasks.
#[utoipa::path(delete, path = "/v1/workers/{worker}", operation_id = "end_worker", tag = "queues",
    responses((status = 200, description = "The worker was deregistered", body = Deregistration)))]
pub async fn deregister(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Path(worker): Path<String>,
) -> ApiResult {
    check_worker(&worker)?;
    let apps = api.allowed_apps(&by)?;
    let cluster = api.cluster()?;
    let worker: Arc<str> = worker.as_str().into();
    let mut attempts = Vec::new();
    for node in cluster.live_nodes().live {
        // Deregister the worker on each node, and collect the leases that the node granted to it.
        // Ignore errors, because the leases of an unreachable node expire on their own.
        let leases = queue::deregister(cluster, node.node, worker.clone(), apps.clone()).await;
        attempts.extend(leases.unwrap_or_default());
    }
    let mut released = 0;
    if !attempts.is_empty() {
        let release = queue::release_event(attempts);
        // Report the number of leases that the state machine actually released. It can be lower
        // than requested, because some attempts may have just finished.
        if let (_, Outcome::Counted { count, .. }) =
            api.propose(ProposalClass::Cancel, release).await?
        {
            released = count;
        }
    }
    Ok(json(&Deregistration { released }))
}

/// A worker that has recently polled for tasks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Worker)]
pub struct WorkerView {
    pub worker: String,
    pub queues: Vec<String>,
    /// When the worker was last seen.
    pub seen_at: Time,
    /// The number of tasks that the worker has leased.
    pub leased: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Workers {
    pub workers: Vec<WorkerView>,
}

/// Lists the workers that have polled for tasks within the last two minutes.
#[utoipa::path(get, path = "/v1/workers", operation_id = "list_workers", tag = "queues",
    responses((status = 200, description = "The workers, sorted by name", body = Workers)))]
pub async fn list(State(api): State<Arc<Api>>, scope: Scope) -> ApiResult {
    let (seen, _) = api.query_queue_owners().await?;
    let mut workers: BTreeMap<Arc<str>, WorkerView> = BTreeMap::new();
    for RecentWorker {
        worker,
        queues,
        at,
        leased,
    } in seen
    {
        let view = workers.entry(worker.clone()).or_insert_with(|| WorkerView {
            worker: worker.to_string(),
            queues: Vec::new(),
            seen_at: at,
            leased: 0,
        });
        view.queues.extend(queues.iter().map(ToString::to_string));
        view.queues.sort_unstable();
        view.queues.dedup();
        view.seen_at = view.seen_at.max(at);
        view.leased += leased;
    }
    let is_visible = |view: &WorkerView| {
        let mut queues = view.queues.iter();
        !scope.is_isolated() || (queues.len() > 0 && queues.all(|queue| scope.has_queue(queue)))
    };
    let workers = workers.into_values().filter(is_visible).collect();
    Ok(json(&Workers { workers }))
}

impl Api {
    /// Collects worker and queue statistics from every reachable node that manages queues.
    pub(super) async fn query_queue_owners(
        &self,
    ) -> Result<(Vec<RecentWorker>, Vec<OwnedQueueStatus>), Problem> {
        let cluster = self.cluster()?;
        let nodes = cluster.live_nodes().live.into_iter().map(|node| node.node);
        let queries = nodes.map(|node| queue::owner_status(cluster, node));
        let responses = futures::future::join_all(queries).await;
        let (workers, queues): (Vec<_>, Vec<_>) = responses.into_iter().flatten().unzip();
        Ok((workers.concat(), queues.concat()))
    }
}
