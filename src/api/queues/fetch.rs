//! `POST /v1/leases`: a worker leases due tasks, optionally with a long poll.

use axum::Extension;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use super::lease_id::LeaseId;
use super::settle::{SettleResult, Settlement};
use super::view::{InvokeView, LeasedTask, RunOfView};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::revocation::Grant;
use crate::api::request::propose::json;
use crate::api::request::read::stalled;
use crate::api::types::body::Json;
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::task_view::{GroupView, raw_json};
use crate::model::limits::{FETCH_MAX, WORKER_BYTES_MAX};
use crate::model::{Span, Spec, check_queue};
use crate::queue::{self, Fetch, GrantedTask, WorkerDeregistered, settings_of};
use crate::raft::Busy;

/// Maximum duration of a long poll.
const WAIT_MAX: Span = Span::seconds(30);
/// Maximum number of queues in one fetch.
const QUEUES_MAX: usize = 100;

/// A worker's request to lease tasks.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FetchRequest {
    /// A name that is unique to the worker process, such as a UUID.
    #[schema(example = "w-1")]
    worker: String,
    queues: Vec<String>,
    /// The maximum number of tasks to lease; 1 by default.
    max: Option<usize>,
    /// How long to wait for a task (long poll), at most 30 s. By default the request returns
    /// immediately.
    wait: Option<Span>,
    /// An idempotency key. Repeating a request after a lost response returns the same tasks.
    request: Option<String>,
    /// Outcomes of previously leased tasks, to report in the same request.
    #[serde(default)]
    settle: Vec<Settlement>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Fetched)]
pub struct FetchResponse {
    /// The result of recording each task outcome that the worker reported in the request's `settle`
    /// list, in the same order.
    pub settled: Vec<SettleResult>,
    pub tasks: Vec<LeasedTask>,
}

/// Leases due tasks to a worker, optionally waiting for them (long poll).
#[utoipa::path(post, path = "/v1/leases", operation_id = "fetch_tasks", tag = "queues", responses(
    (status = 200, description = "The leased tasks; empty if none became due in time", body = FetchResponse),
    (status = 410, description = "The worker has deregistered"),
))]
pub async fn fetch(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    grant: Option<Extension<Arc<Grant>>>,
    Json(request): Json<FetchRequest>,
) -> ApiResult {
    let max = request.max.unwrap_or(1);
    check_worker(&request.worker)?;
    if !(1..=FETCH_MAX).contains(&max) {
        let detail = format!("`max` must be between 1 and {FETCH_MAX}");
        return Err(Problem::invalid(detail));
    }
    if !(1..=QUEUES_MAX).contains(&request.queues.len()) {
        let detail = format!("`queues` must list between 1 and {QUEUES_MAX} queues");
        return Err(Problem::invalid(detail));
    }
    for queue in &request.queues {
        check_queue(queue).map_err(|reason| Problem::invalid(format!("`queues`: {reason}")))?;
    }
    let wait = request.wait.unwrap_or_default();
    if wait > WAIT_MAX {
        return Err(Problem::invalid(format!(
            "`wait` must be at most {WAIT_MAX}; repeat the request to wait longer"
        )));
    }
    let apps = api.allowed_apps(&by)?;
    if !apps.is_empty() {
        let scope = api.scope(&by)?;
        (request.queues.iter()).try_for_each(|queue| scope.check_queue(queue))?;
    }
    let queues = request.queues.iter().map(|queue| queue.as_str().into());
    let fetch = Fetch {
        worker: request.worker.as_str().into(),
        queues: api.shuffle_by_weight(queues.collect())?,
        apps: apps.clone(),
        max: max as u32,
        wait,
        request: request.request.as_deref().map(Into::into),
    };
    let cluster = api.cluster()?;
    let fetched = Box::pin(queue::fetch(cluster, &*api.clock, fetch, &api.shutdown));
    let settled = Box::pin(api.settle(request.settle, &apps));
    // Fail if this node cannot apply the Raft log. Each queue is managed by one node, and without a
    // current state this node does not know which.
    let fetched = async {
        cluster
            .unless_blocked(fetched)
            .await
            .ok_or_else(|| stalled(cluster))
    };
    let (settled, fetched) = match wait {
        // The request does not wait for tasks. Record the outcomes that the worker reported first,
        // because that frees concurrency slots for the new tasks.
        Span::ZERO => (settled.await?, fetched.await?),
        // The request is a long poll. Record the worker's reported outcomes and wait for tasks
        // concurrently, because recording can make tasks available, and both can then share a Raft
        // log entry. An error from recording ends the wait immediately.
        _ => tokio::try_join!(settled, fetched)?,
    };
    let claimed = fetched.map_err(|WorkerDeregistered| {
        let detail = "this worker has deregistered; use a new worker name";
        Problem::new(Kind::WorkerGone, detail)
    })?;
    // The node that leased the tasks may be ahead of this one and already know that the caller's
    // token was revoked. Check the token again before returning tasks.
    let has_tasks = claimed.tasks().next().is_some();
    if let Some(grant) = grant.filter(|_| has_tasks) {
        grant
            .confirm()
            .await
            .map_err(|problem| match problem.kind {
                Kind::Unauthorized => problem,
                // Leasing failed, but the outcomes that the worker reported in this request may
                // have been recorded. Respond with "outcome unknown", because a 503 would promise
                // that the request had no effect.
                _ => Busy::Unknown.into(),
            })?;
    }
    let task = |granted| api.leased_task(granted);
    let tasks = claimed
        .tasks()
        .cloned()
        .map(task)
        .collect::<Result<_, _>>()?;
    claimed.deliver();
    Ok(json(&FetchResponse { settled, tasks }))
}

/// Validates a worker name.
pub fn check_worker(name: &str) -> Result<(), Problem> {
    match name.len() {
        1..=WORKER_BYTES_MAX => Ok(()),
        _ => {
            let detail = format!("`worker` must be 1 to {WORKER_BYTES_MAX} bytes long");
            Err(Problem::invalid(detail))
        }
    }
}

impl ApiState {
    /// Returns the queues in weighted random order: each comes first with a probability
    /// proportional to its weight.
    fn shuffle_by_weight(&self, queues: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, Problem> {
        if queues.len() < 2 {
            return Ok(queues);
        }
        let weight = |queue: &Arc<str>| {
            let state = self.cluster().ok()?.state();
            Some(state.read(|state| settings_of(state, queue).0.weight))
        };
        let mut remaining: Vec<(u32, Arc<str>)> = queues
            .into_iter()
            .map(|queue| (weight(&queue).unwrap_or(1), queue))
            .collect();
        let mut ordered = Vec::with_capacity(remaining.len());
        while !remaining.is_empty() {
            let sum: u32 = remaining.iter().map(|(weight, _)| weight).sum();
            let mut ticket = crate::raft::random_below(sum as usize) as u32;
            let position = remaining.iter().position(|(weight, _)| {
                let is_chosen = ticket < *weight;
                ticket = ticket.saturating_sub(*weight);
                is_chosen
            });
            ordered.push(remaining.remove(position.unwrap_or(0)).1);
        }
        Ok(ordered)
    }

    fn leased_task(&self, granted: GrantedTask) -> Result<LeasedTask, Problem> {
        let unreadable = |_| Problem::new(Kind::Fault, "the stored task cannot be read");
        let spec = Spec::decode(&granted.spec).map_err(unreadable)?;
        let timeout = spec.timeout();
        let work = spec.target.work().cloned().unwrap_or_default();
        let traceparent = match &self.tracer {
            Some(tracer) => tracer.traceparent(&granted, &work),
            None => work.trace.clone(),
        };
        let progress = match granted.fence.attempt {
            0 | 1 => None,
            _ => self
                .cluster()?
                .read(|state| state.last_progress(granted.seq))?,
        };
        let lease = LeaseId {
            seq: granted.seq,
            fence: granted.fence,
            started: granted.started,
        };
        Ok(LeasedTask {
            lease: lease.to_string(),
            app: granted.key.app,
            id: granted.key.id,
            queue: work.queue,
            key: work.key,
            priority: work.priority,
            attempt: granted.fence.attempt,
            fence: granted.fence.number().to_string(),
            due_at: granted.due,
            payload: work.payload.map(raw_json).transpose()?,
            invoke: work.invoke.as_deref().and_then(InvokeView::parse),
            progress: progress
                .map(|text| raw_json(text.to_string()))
                .transpose()?,
            until: granted.expires_at,
            timeout,
            run_of: work.run_of.map(RunOfView::from),
            group: granted.group.map(GroupView::from),
            traceparent,
        })
    }
}
