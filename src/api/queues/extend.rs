//! `POST /v1/leases/extend`: a worker extends its leases and reports progress.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::sync::Arc;
use utoipa::ToSchema;

use super::fetch::check_worker;
use super::lease_id::{INVALID_LEASE, LeaseId, loss_reason, queue_of};
use super::settle::parse_progress;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::propose::json;
use crate::api::types::body::Json;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::schemas::AnyJson;
use crate::model::Time;
use crate::model::limits::FETCH_MAX;
use crate::queue;
use crate::queue::ExtensionRequest;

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
    State(api): State<Arc<ApiState>>,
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
