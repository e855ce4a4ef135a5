//! Workers: who is there, extending their leases, saying goodbye.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::fetch::check_worker;
use super::lease::{Lease, NO_LEASE, lost, queue_of};
use super::settle::progress_of;
use crate::api::base::body::Json;
use crate::api::base::params::Path;
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::base::schema::AnyJson;
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::json;
use crate::model::limits::FETCH_MAX;
use crate::model::{Outcome, Task, Time};
use crate::queue::{self, Extended, Kept, Seen};
use crate::raft::Class;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Extension {
    lease: String,
    /// How far the worker has come: any JSON up to 4 KiB. People see it with the task, and the next attempt
    /// gets it.
    #[schema(value_type = Option<AnyJson>)]
    progress: Option<Box<RawValue>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtendRequest {
    worker: String,
    leases: Vec<Extension>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct ExtendedLease {
    lease: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    until: Option<Time>,
    /// Why the worker has it no more, and should stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<&'static str>,
    /// What to mend; the lease is as it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct ExtendedLeases {
    /// In the order of the request.
    leases: Vec<ExtendedLease>,
}

/// Says that a worker lives, and how far it has come.
#[utoipa::path(post, path = "/v1/leases/extend", operation_id = "extend_leases", tag = "queues", responses(
    (status = 200, description = "Until when each lasts", body = ExtendedLeases)))]
pub async fn extend(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(asked): Json<ExtendRequest>,
) -> Answer {
    check_worker(&asked.worker)?;
    if asked.leases.len() > FETCH_MAX {
        let detail = format!("at most {FETCH_MAX} leases are extended at once");
        return Err(Problem::invalid(detail));
    }
    let (apps, worker): (_, Arc<str>) = (api.apps_of(&by)?, asked.worker.as_str().into());
    let leases = asked.leases.iter().map(|one| one.lease.parse().ok());
    let leases: Vec<Option<Lease>> = leases.collect();
    let tasks = api.leased(&leases).await?;
    let cluster = api.cluster()?;
    let mut extended = Vec::new();
    let (mut positions, mut requests) = (Vec::new(), Vec::new());
    for ((one, lease), task) in asked.leases.into_iter().zip(leases).zip(tasks) {
        let covered = |task: &Task| apps.is_empty() || apps.contains(&task.key.app);
        let task = task.filter(covered);
        let mut answer = ExtendedLease {
            lease: one.lease,
            until: None,
            lost: match lease {
                Some(lease) => lost(task.as_ref(), lease.fence),
                None => Some(NO_LEASE),
            },
            error: None,
        };
        let progress = match progress_of(one.progress.as_deref()) {
            Ok(progress) => progress,
            Err(why) => {
                answer.error = Some(why);
                extended.push(answer);
                continue;
            }
        };
        let queue = task.as_ref().and_then(queue_of);
        if let (None, Some(lease), Some(queue)) = (answer.lost, lease, queue) {
            positions.push(extended.len());
            requests.push(Extended {
                queue,
                seq: lease.seq,
                fence: lease.fence,
                progress,
            });
        } else if answer.lost.is_none() {
            answer.lost = Some("no worker fetches this task any more");
        }
        extended.push(answer);
    }
    let deadlines = queue::extend(cluster, worker, requests).await;
    let deadlines = deadlines.map_err(|error| Problem {
        retry_after: Some(1),
        ..Problem::new(Kind::NotReady, error.to_string())
    })?;
    for (position, until) in positions.into_iter().zip(deadlines) {
        extended[position].until = until;
        if until.is_none() {
            extended[position].lost = Some("this attempt has ended");
        }
    }
    Ok(json(&ExtendedLeases { leases: extended }))
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Farewell {
    /// Tasks that others may have now.
    released: u32,
}

/// Says goodbye for a worker: what it has is given back, and it gets nothing more.
#[utoipa::path(delete, path = "/v1/workers/{worker}", operation_id = "end_worker", tag = "queues",
    responses((status = 200, description = "It has gone", body = Farewell)))]
pub async fn leave(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Path(worker): Path<String>,
) -> Answer {
    check_worker(&worker)?;
    let apps = api.apps_of(&by)?;
    let cluster = api.cluster()?;
    let worker: Arc<str> = worker.as_str().into();
    let mut attempts = Vec::new();
    for node in cluster.picture().live {
        // What a node that cannot be asked has handed out ends by itself.
        let leases = queue::leave(cluster, node.node, worker.clone(), apps.clone()).await;
        attempts.extend(leases.unwrap_or_default());
    }
    let mut released = 0;
    if !attempts.is_empty() {
        let again = queue::release_event(attempts);
        // Some may have ended a moment ago.
        if let (_, Outcome::Counted { count, .. }) = api.decide(Class::Cancel, again).await? {
            released = count;
        }
    }
    Ok(json(&Farewell { released }))
}

/// A worker that has asked for tasks lately.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Worker)]
pub struct WorkerView {
    worker: String,
    queues: Vec<String>,
    /// When it was last heard.
    seen_at: Time,
    /// Tasks that it has.
    leased: u32,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Workers {
    workers: Vec<WorkerView>,
}

/// Lists the workers that have asked for tasks within the last two minutes.
#[utoipa::path(get, path = "/v1/workers", operation_id = "list_workers", tag = "queues",
    responses((status = 200, description = "The workers, by name", body = Workers)))]
pub async fn list(State(api): State<Arc<Api>>) -> Answer {
    let (seen, _) = api.look_at_keepers().await?;
    let mut workers: BTreeMap<Arc<str>, WorkerView> = BTreeMap::new();
    for Seen {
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
    let workers = workers.into_values().collect();
    Ok(json(&Workers { workers }))
}

impl Api {
    /// What every keeper knows that can be asked.
    pub(super) async fn look_at_keepers(&self) -> Result<(Vec<Seen>, Vec<Kept>), Problem> {
        let cluster = self.cluster()?;
        let nodes = cluster.picture().live.into_iter().map(|node| node.node);
        let looks = nodes.map(|node| queue::look(cluster, node));
        let looked = futures::future::join_all(looks).await;
        let (workers, queues): (Vec<_>, Vec<_>) = looked.into_iter().flatten().unzip();
        Ok((workers.concat(), queues.concat()))
    }
}
