//! Queues: how they stand, and their limits.

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::base::body::{Json, OrDefault};
use crate::api::base::params::Path;
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::{json, keep_memo};
use crate::model::limits::REASON_BYTES_MAX;
use crate::model::{Key, Level, Target, Time, check_queue};
use crate::queue::{Hold, Kept, QueueSettings, memo_of, settings_of};
use crate::raft::Busy;
use crate::state::{InQueue, State as Folded};

/// Settings that change all the time are changed by somebody else: then the caller may ask again.
const TRIES: usize = 5;

/// What holds tasks back that are ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HeldBy {
    Pause,
    Concurrency,
    Rate,
    /// The limits, or pauses, of all keys that have something ready.
    Keys,
    /// No worker asks for them.
    Worker,
}

/// A queue as it stands.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Queue)]
pub struct QueueView {
    queue: String,
    /// Tasks that workers may have now, and those that they have.
    ready: usize,
    leased: usize,
    /// Since when the oldest of them is ready.
    oldest_at: Option<Time>,
    /// Keys that have something ready or leased.
    keys: usize,
    /// Workers that wait for something.
    waiting_workers: u32,
    held_by: Option<HeldBy>,
    settings: QueueSettings,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Queues {
    queues: Vec<QueueView>,
}

/// A queue, or a key in it, is held back.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HoldRequest {
    /// Only this key.
    key: Option<String>,
    /// It ends by itself then.
    until: Option<Time>,
    /// For people, up to 512 bytes.
    reason: Option<String>,
}

/// Lists queues in which something is ready or leased, that have settings, or that workers ask.
#[utoipa::path(get, path = "/v1/queues", operation_id = "list_queues", tag = "queues",
    responses((status = 200, description = "The queues, by name", body = Queues)))]
pub async fn list(State(api): State<Arc<Api>>) -> Answer {
    api.reading(false).await?;
    Ok(json(&Queues {
        queues: api.queues(None).await?,
    }))
}

/// Reads a queue. One that nobody has used is empty.
#[utoipa::path(get, path = "/v1/queues/{queue}", operation_id = "read_queue", tag = "queues",
    responses((status = 200, description = "The queue; its ETag is that of the settings", body = QueueView)))]
pub async fn read(State(api): State<Arc<Api>>, Path(queue): Path<String>) -> Answer {
    check(&queue)?;
    api.reading(false).await?;
    api.one(&queue).await
}

/// Sets the limits of a queue; what is left out has its default.
#[utoipa::path(put, path = "/v1/queues/{queue}", operation_id = "put_queue", tag = "queues",
    params(("if-match" = Option<String>, Header)), responses(
    (status = 200, description = "The queue", body = QueueView),
    (status = 412, description = "Somebody has changed the settings since"),
))]
pub async fn put(
    State(api): State<Arc<Api>>,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(asked): Json<QueueSettings>,
) -> Answer {
    if asked.paused.is_some() || !asked.paused_keys.is_empty() {
        let detail = "a queue is paused by POST /v1/queues/{queue}/pause; leave that out here";
        return Err(Problem::invalid(detail));
    }
    let given = headers
        .get(header::IF_MATCH)
        .map(|tag| tag.to_str().unwrap_or_default());
    let given = given.filter(|tag| *tag != "*").map(str::to_owned);
    let change = |settings: &mut QueueSettings| {
        let (paused, paused_keys) = (settings.paused.take(), settings.paused_keys.clone());
        *settings = QueueSettings {
            paused,
            paused_keys,
            ..asked.clone()
        };
        Ok(())
    };
    api.change_queue(&queue, given, change).await
}

/// Pauses a queue, or one key of it: what is ready keeps its place; what workers have goes on.
#[utoipa::path(post, path = "/v1/queues/{queue}/pause", operation_id = "pause_queue", tag = "queues",
    request_body = Option<HoldRequest>,
    responses((status = 200, description = "The queue", body = QueueView)))]
pub async fn pause(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Path(queue): Path<String>,
    OrDefault(asked): OrDefault<HoldRequest>,
) -> Answer {
    if asked
        .reason
        .as_ref()
        .is_some_and(|reason| reason.len() > REASON_BYTES_MAX)
    {
        let detail = format!("`reason` is longer than {REASON_BYTES_MAX} bytes");
        return Err(Problem::invalid(detail));
    }
    let hold = Hold {
        since: api.clock.wall(),
        until: asked.until,
        reason: asked.reason,
        by: by.to_string(),
    };
    let change = |settings: &mut QueueSettings| {
        match &asked.key {
            Some(key) => drop(settings.paused_keys.insert(key.clone(), hold.clone())),
            None => settings.paused = Some(hold.clone()),
        }
        Ok(())
    };
    api.change_queue(&queue, None, change).await
}

/// Resumes a queue, or one key of it.
#[utoipa::path(post, path = "/v1/queues/{queue}/resume", operation_id = "resume_queue", tag = "queues",
    request_body = Option<HoldRequest>,
    responses((status = 200, description = "The queue", body = QueueView)))]
pub async fn resume(
    State(api): State<Arc<Api>>,
    Path(queue): Path<String>,
    OrDefault(asked): OrDefault<HoldRequest>,
) -> Answer {
    let change = |settings: &mut QueueSettings| {
        match &asked.key {
            Some(key) => drop(settings.paused_keys.remove(key)),
            None => settings.paused = None,
        }
        Ok(())
    };
    api.change_queue(&queue, None, change).await
}

fn check(queue: &str) -> Result<(), Problem> {
    check_queue(queue).map_err(|why| Problem::invalid(format!("`queue`: {why}")))
}

fn etag(version: u64) -> String {
    format!("\"{version}\"")
}

impl Api {
    /// Writes settings over those that were read; a version that is given must be theirs.
    async fn change_queue(
        &self,
        queue: &str,
        given: Option<String>,
        change: impl Fn(&mut QueueSettings) -> Result<(), Problem>,
    ) -> Answer {
        check(queue)?;
        self.knows_queues()?;
        for _ in 0..TRIES {
            let cluster = self.reading(false).await?;
            let (mut settings, version) = cluster.state().read(|state| settings_of(state, queue));
            if given.as_ref().is_some_and(|given| *given != etag(version)) {
                let detail = format!("the settings of {queue} have changed since; read them again");
                return Err(Problem::new(Kind::Changed, detail));
            }
            change(&mut settings)?;
            settings.check().map_err(Problem::invalid)?;
            let text = (settings != QueueSettings::default())
                .then(|| serde_json::to_string(&settings).unwrap_or_default());
            if text.is_some() || version > 0 {
                match keep_memo(cluster, memo_of(queue), version, text).await {
                    Err(problem) if problem.kind == Kind::Contended => continue,
                    kept => drop(kept?),
                }
            }
            self.reading(false).await?;
            return self.one(queue).await;
        }
        let detail = "others keep changing this queue; try again later";
        Err(Problem::new(Kind::Contended, detail))
    }

    /// A queue with the tag of its settings.
    async fn one(&self, queue: &str) -> Answer {
        let version = self
            .cluster()?
            .state()
            .read(|state| settings_of(state, queue).1);
        let view = self.queues(Some(queue)).await?.pop();
        Ok(([(header::ETAG, etag(version))], json(&view)).into_response())
    }

    /// The queues that there are, or one.
    async fn queues(&self, only: Option<&str>) -> Result<Vec<QueueView>, Problem> {
        let (_, kept) = self.look_at_keepers().await?;
        let kept: BTreeMap<Arc<str>, Kept> = kept
            .into_iter()
            .map(|kept| (kept.queue.clone(), kept))
            .collect();
        let now = self.clock.wall();
        Ok(self.cluster()?.state().read(|state| {
            let mut names: BTreeSet<Arc<str>> = kept.keys().cloned().collect();
            names.extend(state.queues().map(|(name, _)| name.clone()));
            let memos = state
                .memos()
                .filter_map(|(name, _)| name.strip_prefix("queue."));
            names.extend(memos.map(Arc::from));
            if let Some(only) = only {
                names = [only.into()].into();
            }
            let view = |queue: Arc<str>| view(state, &queue, kept.get(&queue), now);
            names.into_iter().map(view).collect()
        }))
    }

    /// Whether every member knows tasks that workers fetch.
    pub(crate) fn knows_queues(&self) -> Result<(), Problem> {
        let needs = Level::QUEUES;
        if self.is_at(needs) {
            return Ok(());
        }
        let reached = self.cluster()?.state().read(Folded::level);
        Err(Busy::Level { needs, reached }.into())
    }

    /// Refuses a task whose queue, or whose key in it, has as much waiting as it may have.
    pub(crate) fn has_room(&self, key: &Key, target: &Target) -> Result<(), Problem> {
        let Some(work) = target.work() else {
            return Ok(());
        };
        let full = self.cluster()?.state().read(|state| {
            let inside = state.queue(&work.queue)?;
            let (settings, _) = settings_of(state, &work.queue);
            let lane = (key.app.clone(), work.key.as_deref().map(Arc::from));
            let (ready, _) = inside.in_lane(&lane);
            let of_key = settings.of_key(work.key.as_deref()).waiting;
            let over = |limit: Option<u64>, ready: usize| limit.is_some_and(|n| ready as u64 >= n);
            match (over(settings.waiting, inside.ready()), over(of_key, ready)) {
                (true, _) => Some(format!("the queue {}", work.queue)),
                (_, true) => Some(format!("the key {:?} of the queue {}", lane.1, work.queue)),
                _ => None,
            }
        });
        full.map_or(Ok(()), |what| {
            let detail = format!("{what} has as many tasks waiting as it may have");
            Err(Problem {
                retry_after: Some(1),
                ..Problem::new(Kind::Overloaded, detail)
            })
        })
    }
}

fn view(state: &Folded, queue: &Arc<str>, kept: Option<&Kept>, now: Time) -> QueueView {
    let (settings, _) = settings_of(state, queue);
    let inside = state.queue(queue);
    let ready = inside.map_or(0, InQueue::ready);
    let held_by = inside.filter(|_| ready > 0);
    QueueView {
        queue: queue.to_string(),
        ready,
        leased: inside.map_or(0, InQueue::slots_used),
        oldest_at: inside.and_then(|inside| inside.next(None)),
        keys: inside.map_or(0, |inside| inside.lanes().count()),
        waiting_workers: kept.map_or(0, |kept| kept.waiting),
        held_by: held_by.and_then(|inside| held(state, inside, (&settings, kept), now)),
        settings: settings.with_defaults(),
    }
}

fn held(
    state: &Folded,
    inside: &InQueue,
    (settings, kept): (&QueueSettings, Option<&Kept>),
    now: Time,
) -> Option<HeldBy> {
    let full = |limit: Option<u32>, leased: usize| limit.is_some_and(|n| leased >= n as usize);
    if settings.held_back(None, now).is_some() {
        return Some(HeldBy::Pause);
    }
    if full(settings.concurrency, inside.slots_used()) {
        return Some(HeldBy::Concurrency);
    }
    if kept.is_some_and(|kept| kept.by_rate) {
        return Some(HeldBy::Rate);
    }
    let mut lanes = inside.lanes().filter(|(_, ready, _)| *ready > 0);
    let all_held = lanes.all(|((app, key), _, leased)| {
        let key = key.as_deref();
        state.paused(app).is_some()
            || settings.held_back(key, now).is_some()
            || full(settings.of_key(key).concurrency, leased)
    });
    if all_held {
        return Some(HeldBy::Keys);
    }
    kept.is_none_or(|kept| kept.waiting == 0)
        .then_some(HeldBy::Worker)
}
