//! Workers ask for tasks.

use axum::Extension;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json as value};
use std::sync::Arc;
use utoipa::ToSchema;

use super::lease::Lease;
use super::settle::{Settled, Settlement};
use crate::api::base::body::Json;
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::base::schema::AnyJson;
use crate::api::base::view::{GroupView, raw};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::grant::Grant;
use crate::api::request::read::stalled;
use crate::api::request::write::json;
use crate::model::limits::{FETCH_MAX, WORKER_BYTES_MAX};
use crate::model::{Argument, Invoke, RunOf, Span, Spec, Time, check_queue};
use crate::queue::{self, Fetch, Given, Gone, settings_of};
use crate::raft::Busy;

/// A worker waits for so long at most.
const WAIT_MAX: Span = Span::seconds(30);
/// It asks so many queues at most.
const QUEUES_MAX: usize = 100;

/// A worker asks for tasks.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FetchRequest {
    /// A name of its own for each process, such as a UUID.
    #[schema(example = "w-1")]
    worker: String,
    queues: Vec<String>,
    /// How many at most; 1 by default.
    max: Option<usize>,
    /// How long to wait for one, at most 30 s; by default not at all.
    wait: Option<Span>,
    /// The same request again has the same tasks, if the answer was lost.
    request: Option<String>,
    /// How earlier tasks have ended.
    #[serde(default)]
    settle: Vec<Settlement>,
}

#[derive(Serialize, ToSchema)]
pub struct Fetched {
    /// In the order of `settle`.
    settled: Vec<Settled>,
    tasks: Vec<LeasedTask>,
}

/// A task that a worker has from now on.
#[derive(Serialize, ToSchema)]
pub struct LeasedTask {
    lease: String,
    #[schema(value_type = String)]
    app: Arc<str>,
    #[schema(value_type = String)]
    id: Arc<str>,
    queue: String,
    key: Option<String>,
    priority: u8,
    attempt: u32,
    /// Rises with every attempt of a task.
    fence: String,
    due_at: Time,
    #[schema(value_type = Option<AnyJson>)]
    payload: Option<Box<RawValue>>,
    /// What is to be called, with typed arguments; then the payload is what goes with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    invoke: Option<InvokeView>,
    /// What the attempt before this one last said of how far it had come.
    #[schema(value_type = Option<AnyJson>)]
    progress: Option<Box<RawValue>>,
    /// Extend it before.
    until: Time,
    /// How long the attempt may take in all.
    timeout: Span,
    /// The occurrence of a schedule that it is the run of.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    run_of: Option<RunOf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<GroupView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
}

/// `demoTask.run("a", 2L)`, taken apart.
#[derive(Serialize, ToSchema)]
#[schema(as = Invocation)]
pub struct InvokeView {
    #[schema(example = "demoTask.run")]
    name: String,
    /// `{"type": "long", "value": "2"}`: text, bool, int, long or double. A long is written as text, because
    /// JavaScript has no number for it.
    #[schema(value_type = Vec<Object>)]
    arguments: Vec<Value>,
}

impl InvokeView {
    fn of(invoke: &str) -> Option<InvokeView> {
        let invoke: Invoke = invoke.parse().ok()?;
        let argument = |argument: &Argument| match argument {
            Argument::Text(text) => value!({ "type": "text", "value": text }),
            Argument::Bool(is) => value!({ "type": "bool", "value": is }),
            Argument::Int(n) => value!({ "type": "int", "value": n }),
            Argument::Long(n) => value!({ "type": "long", "value": n.to_string() }),
            Argument::Double(n) => value!({ "type": "double", "value": n }),
        };
        Some(InvokeView {
            name: invoke.name().to_owned(),
            arguments: invoke.arguments().iter().map(argument).collect(),
        })
    }
}

/// Gives a worker tasks that are due, and waits for them if it likes.
#[utoipa::path(post, path = "/v1/leases", operation_id = "fetch_tasks", tag = "queues", responses(
    (status = 200, description = "The tasks; none, if nothing was due in time", body = Fetched),
    (status = 410, description = "The worker has said goodbye"),
))]
pub async fn fetch(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    grant: Option<Extension<Arc<Grant>>>,
    Json(asked): Json<FetchRequest>,
) -> Answer {
    let max = asked.max.unwrap_or(1);
    check_worker(&asked.worker)?;
    if !(1..=FETCH_MAX).contains(&max) {
        let detail = format!("`max` is a number from 1 to {FETCH_MAX}");
        return Err(Problem::invalid(detail));
    }
    if !(1..=QUEUES_MAX).contains(&asked.queues.len()) {
        let detail = format!("`queues` names 1 to {QUEUES_MAX} queues");
        return Err(Problem::invalid(detail));
    }
    for queue in &asked.queues {
        check_queue(queue).map_err(|why| Problem::invalid(format!("`queues`: {why}")))?;
    }
    let wait = asked.wait.unwrap_or_default();
    if wait > WAIT_MAX {
        return Err(Problem::invalid(format!(
            "`wait` is at most {WAIT_MAX}; ask again then"
        )));
    }
    let apps = api.apps_of(&by)?;
    let queues = asked.queues.iter().map(|queue| queue.as_str().into());
    let fetch = Fetch {
        worker: asked.worker.as_str().into(),
        queues: api.by_weight(queues.collect())?,
        apps: apps.clone(),
        max: max as u32,
        wait,
        request: asked.request.as_deref().map(Into::into),
    };
    let cluster = api.cluster()?;
    let fetched = Box::pin(queue::fetch(cluster, &*api.clock, fetch, &api.leaving));
    let settled = Box::pin(api.settle(asked.settle, &apps));
    // A node that cannot apply the log does not know who owns the queues.
    let fetched = async {
        cluster
            .unless_blocked(fetched)
            .await
            .ok_or_else(|| stalled(cluster))
    };
    let (settled, fetched) = match wait {
        // It may have the place of what it has just ended.
        Span::ZERO => (settled.await?, fetched.await?),
        // That wakes whoever waits; so both go to the log together. What is wrong with it is said at once.
        _ => tokio::try_join!(settled, fetched)?,
    };
    let claimed = fetched.map_err(|Gone| {
        let detail = "this worker has said goodbye; begin again under another name";
        Problem::new(Kind::WorkerGone, detail)
    })?;
    // The queue's owner may be ahead of this node, and past the removal of the token.
    let has_tasks = claimed.tasks().next().is_some();
    if let Some(grant) = grant.filter(|_| has_tasks) {
        grant
            .confirm()
            .await
            .map_err(|problem| match problem.kind {
                Kind::Unauthorized => problem,
                // A 503 would promise that nothing was settled.
                _ => Busy::Unknown.into(),
            })?;
    }
    let task = |given| api.leased_task(given);
    let tasks = claimed
        .tasks()
        .cloned()
        .map(task)
        .collect::<Result<_, _>>()?;
    claimed.deliver();
    Ok(json(&Fetched { settled, tasks }))
}

/// Whether a worker may be called so.
pub fn check_worker(name: &str) -> Result<(), Problem> {
    match name.len() {
        1..=WORKER_BYTES_MAX => Ok(()),
        _ => {
            let detail = format!("`worker` is a name of 1 to {WORKER_BYTES_MAX} bytes");
            Err(Problem::invalid(detail))
        }
    }
}

impl Api {
    /// The queues in the order in which they are asked: each is the first as often as its weight says.
    fn by_weight(&self, queues: Vec<Arc<str>>) -> Result<Vec<Arc<str>>, Problem> {
        if queues.len() < 2 {
            return Ok(queues);
        }
        let weight = |queue: &Arc<str>| {
            let state = self.cluster().ok()?.state();
            Some(state.read(|state| settings_of(state, queue).0.weight))
        };
        let mut left: Vec<(u32, Arc<str>)> = queues
            .into_iter()
            .map(|queue| (weight(&queue).unwrap_or(1), queue))
            .collect();
        let mut drawn = Vec::with_capacity(left.len());
        while !left.is_empty() {
            let sum: u32 = left.iter().map(|(weight, _)| weight).sum();
            let mut at = crate::raft::draw(sum as usize) as u32;
            let place = left.iter().position(|(weight, _)| {
                let here = at < *weight;
                at = at.saturating_sub(*weight);
                here
            });
            drawn.push(left.remove(place.unwrap_or(0)).1);
        }
        Ok(drawn)
    }

    fn leased_task(&self, given: Given) -> Result<LeasedTask, Problem> {
        let unreadable = |_| Problem::new(Kind::Fault, "the stored task cannot be read");
        let spec = Spec::decode(&given.spec).map_err(unreadable)?;
        let timeout = spec.timeout();
        let work = spec.target.work().cloned().unwrap_or_default();
        let progress = match given.fence.attempt {
            0 | 1 => None,
            _ => self.cluster()?.read(|state| state.reported(given.seq))?,
        };
        let lease = Lease {
            seq: given.seq,
            fence: given.fence,
            started: given.started,
        };
        Ok(LeasedTask {
            lease: lease.to_string(),
            app: given.key.app,
            id: given.key.id,
            queue: work.queue,
            key: work.key,
            priority: work.priority,
            attempt: given.fence.attempt,
            fence: given.fence.number().to_string(),
            due_at: given.due,
            payload: work.payload.map(raw).transpose()?,
            invoke: work.invoke.as_deref().and_then(InvokeView::of),
            progress: progress.map(|text| raw(text.to_string())).transpose()?,
            until: given.until,
            timeout,
            run_of: work.run_of,
            group: given.group.map(GroupView::from),
            traceparent: work.trace,
        })
    }
}
