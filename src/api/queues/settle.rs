//! How a worker's tasks end.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::sync::Arc;
use utoipa::ToSchema;

use super::lease::{Lease, NO_LEASE, lost, queue_of};
use crate::api::base::body::Json;
use crate::api::base::problem::{Answer, Problem};
use crate::api::base::schema::AnyJson;
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::{accepted, json};
use crate::api::tasks::actions::{cut, text_of};
use crate::model::limits::{ANSWER_KEPT_BYTES, ERROR_BYTES_MAX, FETCH_MAX, PROGRESS_BYTES_MAX};
use crate::model::{
    AttemptEnd, Done, Event, Failed, Outcome, Progress, Span, Stage, Task, Time, Verdict,
};
use crate::queue;
use crate::raft::{Busy, Class};

/// What a worker says of a task that it has. Only the lease: it is done.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Settlement {
    lease: String,
    /// True unless it is said otherwise.
    ok: Option<bool>,
    /// Its first KiB is kept.
    #[schema(value_type = Option<AnyJson>)]
    result: Option<Box<RawValue>>,
    /// Why it failed.
    error: Option<String>,
    /// It is not tried again sooner.
    retry_after: Option<Span>,
    /// It is of no use to try again.
    #[serde(default, rename = "final")]
    last: bool,
    /// It is given back: somebody else may have it at once, and no attempt is counted.
    #[serde(default)]
    release: bool,
    /// How far it has come, for the next attempt: any JSON up to 4 KiB.
    #[schema(value_type = Option<AnyJson>)]
    progress: Option<Box<RawValue>>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SettleRequest {
    leases: Vec<Settlement>,
}

/// What came of it.
#[derive(Debug, Serialize, ToSchema)]
pub struct Settled {
    lease: String,
    /// Of the task, from now on.
    #[serde(skip_serializing_if = "Option::is_none")]
    stage: Option<&'static str>,
    /// Why this counts no more.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<&'static str>,
    /// What to mend: nothing was done.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct AllSettled {
    /// In the order of the request.
    leases: Vec<Settled>,
}

/// Says how a worker's tasks have ended.
#[utoipa::path(post, path = "/v1/leases/settle", operation_id = "settle_tasks", tag = "queues", responses(
    (status = 200, description = "What came of each; one that is lost fails no other", body = AllSettled)))]
pub async fn settle(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(asked): Json<SettleRequest>,
) -> Answer {
    let apps = api.apps_of(&by)?;
    let leases = api.settle(asked.leases, &apps).await?;
    Ok(json(&AllSettled { leases }))
}

/// How far a worker has come, if it fits.
pub fn progress_of(given: Option<&RawValue>) -> Result<Option<Arc<str>>, String> {
    let text = given.map(|given| given.get().trim());
    match text.map_or(0, str::len) {
        0..=PROGRESS_BYTES_MAX => Ok(text.map(Into::into)),
        n => Err(format!(
            "`progress` has {n} bytes, at most {PROGRESS_BYTES_MAX}"
        )),
    }
}

impl Settlement {
    /// The event that it comes to.
    fn event(self, lease: Lease, task: &Task, now: Time, node: u64) -> Event {
        let Lease {
            seq,
            fence,
            started,
        } = lease;
        if self.release {
            return queue::release_event(vec![(seq, fence)]);
        }
        let ok = self.ok.unwrap_or(!self.last && self.error.is_none());
        let end = AttemptEnd {
            started,
            ended: now.max(started),
            queued: started.since(task.due),
            // As a handler's outcome is told.
            status: match (ok, self.last) {
                (true, _) => 200,
                (_, true) => 410,
                _ => 500,
            },
            error: (!ok).then(|| {
                let error = self.error.as_deref().unwrap_or("failed");
                cut(error, ERROR_BYTES_MAX).into()
            }),
            answer: self
                .result
                .map(|raw| cut(&text_of(&raw), ANSWER_KEPT_BYTES).into()),
            ..AttemptEnd::default()
        };
        let not_before = self.retry_after.unwrap_or_default();
        let verdict = match self.last {
            true => Verdict::Final,
            false => Verdict::Retry { not_before },
        };
        match ok {
            true => Done {
                seq,
                fence,
                node,
                end,
            }
            .into(),
            false => Failed {
                seq,
                fence,
                node,
                verdict,
                end,
            }
            .into(),
        }
    }
}

impl Api {
    /// Has the log end attempts; one answer each, in order.
    pub(super) async fn settle(
        &self,
        asked: Vec<Settlement>,
        apps: &[Arc<str>],
    ) -> Result<Vec<Settled>, Problem> {
        if asked.len() > FETCH_MAX {
            return Err(Problem::invalid(format!(
                "at most {FETCH_MAX} leases end at once"
            )));
        }
        let leases: Vec<Option<Lease>> = asked.iter().map(|one| one.lease.parse().ok()).collect();
        let tasks = self.leased(&leases).await?;
        let (cluster, now) = (self.cluster()?, self.clock.wall());
        let (mut events, mut settled) = (Vec::new(), Vec::new());
        // Which of the events each of them came to.
        let mut places = Vec::new();
        // Attempts that may have a successor, which needs the progress sent with earlier extensions.
        let mut unfinished = Vec::new();
        for ((one, lease), task) in asked.into_iter().zip(&leases).zip(&tasks) {
            let mut answer = Settled {
                lease: one.lease.clone(),
                stage: None,
                lost: None,
                error: None,
            };
            let progress = match progress_of(one.progress.as_deref()) {
                Ok(progress) => progress,
                Err(why) => {
                    answer.error = Some(why);
                    settled.push(answer);
                    continue;
                }
            };
            let covered = |app: &Arc<str>| apps.is_empty() || apps.contains(app);
            let task = task.as_ref().filter(|task| covered(&task.key.app));
            match (lease, task.zip(task.and_then(queue_of))) {
                (None, _) => answer.lost = Some(NO_LEASE),
                (Some(Lease { seq, fence, .. }), None) => {
                    // A cancelled task may have been replaced while its lease still holds a slot.
                    let app = cluster
                        .state()
                        .read(|state| state.revoked_lease_app(*seq, *fence));
                    if app.as_ref().is_some_and(covered) {
                        events.push(queue::release_event(vec![(*seq, *fence)]));
                    }
                    answer.lost = lost(None, *fence);
                }
                (Some(lease), Some((task, queue))) => {
                    let has_progress = progress.is_some();
                    if let Some(progress) = progress {
                        let (seq, fence) = (lease.seq, lease.fence);
                        events.push(
                            Progress {
                                seq,
                                fence,
                                progress,
                            }
                            .into(),
                        );
                    }
                    let event = one.event(*lease, task, now, cluster.node());
                    if !has_progress && !matches!(event, Event::Done(_)) {
                        unfinished.push((queue, (lease.seq, lease.fence)));
                    }
                    places.push((settled.len(), events.len(), *lease));
                    events.push(event);
                }
            }
            settled.push(answer);
        }
        if events.is_empty() {
            return Ok(settled);
        }
        if !unfinished.is_empty() {
            queue::save_progress(cluster, unfinished).await;
        }
        let ends: Vec<bool> = events.iter().map(|e| matches!(e, Event::Done(_))).collect();
        // Not among the outcomes that nobody waits for, which rest for a moment.
        let mut decided = cluster.decide(Class::Cancel, events).await;
        let (mut unsure, mut last) = (Vec::new(), 0);
        for (place, event, lease) in places {
            let answer = std::mem::replace(&mut decided[event], Err(Busy::Unknown));
            let (index, outcome) = accepted(answer)?;
            let counts = matches!(
                outcome,
                Outcome::Folded | Outcome::Counted { count: 1.., .. }
            );
            match counts && ends[event] {
                true => settled[place].stage = Some(Stage::Done.name()),
                false => unsure.push((place, counts, lease)),
            }
            last = last.max(index);
        }
        if unsure.is_empty() {
            return Ok(settled);
        }
        let applied = cluster.unless_blocked(cluster.folded(last)).await;
        applied.ok_or(Busy::Unknown)?;
        let asked: Vec<_> = unsure.iter().map(|(.., lease)| Some(*lease)).collect();
        for ((place, counts, lease), task) in unsure.into_iter().zip(self.leased(&asked).await?) {
            let answer = &mut settled[place];
            // It may have been said before, and the answer was lost.
            let ended = |task: &Task| matches!(task.stage, Stage::Done | Stage::Dead);
            let same = |task: &&Task| task.fence == lease.fence && ended(task);
            match task.as_ref().filter(|task| counts || same(task)) {
                Some(task) => answer.stage = Some(task.stage.name()),
                None => answer.lost = lost(task.as_ref(), lease.fence),
            }
        }
        Ok(settled)
    }
}
