//! `POST /v1/schedules/bulk`: one action for every schedule that a filter names.
//!
//! As with tasks, a request does a bounded part and answers how far it came; the same body with the
//! answer's `next` as `cursor` goes on from there. Each schedule is its own event.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::view::{labels, standing};
use crate::api::base::body::Json;
use crate::api::base::dto::PauseRequest;
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::write::{at_index, json};
use crate::model::limits::PAGE_MAX;
use crate::model::{By, DeleteSchedule, Event, Outcome, PauseSchedule, Refusal, Schedule};
use crate::model::{Span, Time, split_schedule_id};
use crate::raft::{Busy, Class, Decided};

/// Schedules whose events go to the log together.
const PIECE: usize = 100;
/// Refusals that an answer spells out.
const REFUSED_TOLD: usize = 10;

/// What to do with which schedules.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleBulk {
    /// `{}` means every schedule.
    filter: ScheduleFilter,
    action: Action,
    /// For `pause`.
    #[serde(default)]
    reason: Option<String>,
    /// For `change`: merged into each definition, as by `PATCH`.
    #[serde(default)]
    #[schema(value_type = Option<Object>)]
    change: Option<Box<RawValue>>,
    /// Says what would happen, and does nothing.
    #[serde(default)]
    dry_run: bool,
    /// `next` of the answer before.
    #[serde(default)]
    cursor: Option<String>,
}

/// Which schedules; all that is said must hold.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ScheduleFilter {
    pub group: Option<String>,
    /// `active`, `paused`, `finished` or `deleted`; all but the deleted ones by default.
    pub state: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// Part of the id.
    pub id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Action {
    Pause,
    Resume,
    Run,
    Change,
    Delete,
}

/// How far one request came.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct ScheduleProgress {
    /// Those that the filter names.
    matched: usize,
    /// Those that the action took effect on, or would.
    changed: usize,
    /// The others by reason: `same`, `running`, `changed` meanwhile, `deleted`, `refused`.
    skipped: BTreeMap<&'static str, usize>,
    /// Why the first of those were refused, by id.
    refused: BTreeMap<String, String>,
    /// Send the same with this as `cursor`; null: that was all.
    next: Option<String>,
    dry_run: bool,
}

impl ScheduleFilter {
    /// The schedules that are meant, of those behind a cursor; or that one of them cannot be read.
    pub fn among<'a>(
        &'a self,
        all: &'a [Arc<Schedule>],
        cursor: Option<&'a str>,
        now: Time,
    ) -> impl Iterator<Item = Result<&'a Arc<Schedule>, Problem>> {
        let behind = all
            .iter()
            .filter(move |s| &*s.id > cursor.unwrap_or_default());
        behind.filter_map(move |s| {
            let takes = self.takes(s, now);
            takes.map(|takes| takes.then_some(s)).transpose()
        })
    }

    fn takes(&self, s: &Schedule, now: Time) -> Result<bool, Problem> {
        let (group, _) = split_schedule_id(&s.id);
        if self.group.as_deref().is_some_and(|wanted| wanted != group) {
            return Ok(false);
        }
        if self.id.as_deref().is_some_and(|part| !s.id.contains(part)) {
            return Ok(false);
        }
        if !self.labels.is_empty() {
            let has = labels(s)?;
            if !self
                .labels
                .iter()
                .all(|(key, value)| has.get(key) == Some(value))
            {
                return Ok(false);
            }
        }
        Ok(match &self.state {
            Some(state) => standing(s, now).state == state,
            None => s.deleted.is_none(),
        })
    }
}

/// Does one thing to every schedule that a filter names.
#[utoipa::path(post, path = "/v1/schedules/bulk", operation_id = "bulk_schedules", tag = "schedules", responses(
    (status = 200, description = "How far it came", body = ScheduleProgress),
    (status = 504, description = "The outcome is unknown; send the same again"),
))]
pub async fn bulk(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(request): Json<ScheduleBulk>,
) -> Answer {
    let reason = request.reason.clone();
    PauseRequest { reason }.checked()?;
    if request.change.is_some() != (request.action == Action::Change) {
        let reason = "`change` belongs to the action \"change\", which needs it";
        return Err(Problem::invalid(reason));
    }
    let (progress, index) = walk(&api, &request, &by).await?;
    Ok(at_index(index, json(&progress)))
}

/// Goes through the schedules, a piece at a time. What was done before an error is told; the next
/// request begins behind it.
async fn walk(
    api: &Api,
    request: &ScheduleBulk,
    by: &By,
) -> Result<(ScheduleProgress, u64), Problem> {
    let now = api.clock.wall();
    let all: Vec<Arc<Schedule>> = api
        .reading(false)
        .await?
        .state()
        .read(|state| state.schedules().cloned().collect());
    let meant = request.filter.among(&all, request.cursor.as_deref(), now);
    // One more than a request does tells that there are more.
    let meant: Vec<_> = meant.take(PAGE_MAX + 1).collect::<Result<_, _>>()?;
    let mut progress = ScheduleProgress {
        dry_run: request.dry_run,
        ..ScheduleProgress::default()
    };
    let (mut index, mut last) = (0, request.cursor.clone());
    for piece in meant.chunks(PIECE) {
        if progress.matched >= PAGE_MAX {
            progress.next = last;
            break;
        }
        let before = progress.clone();
        match act(api, request, by, piece, &mut progress).await {
            Ok(at) => index = index.max(at),
            Err(problem) if before.matched == 0 => return Err(problem),
            Err(_) => {
                progress = before;
                progress.next = last;
                break;
            }
        }
        progress.matched += piece.len();
        last = piece.last().map(|s| s.id.to_string());
    }
    Ok((progress, index))
}

/// Acts on some schedules together; the highest log index decided.
async fn act(
    api: &Api,
    request: &ScheduleBulk,
    by: &By,
    piece: &[&Arc<Schedule>],
    told: &mut ScheduleProgress,
) -> Result<u64, Problem> {
    let (mut events, mut of) = (Vec::new(), Vec::new());
    for schedule in piece {
        let event = event(api, request, by, schedule);
        let permitted = |event: Option<Event>| match &event {
            Some(wanted) => api.may(wanted).map(|()| event),
            None => Ok(None),
        };
        match event.and_then(permitted) {
            Ok(Some(event)) => {
                events.push(event);
                of.push(&schedule.id);
            }
            Ok(None) => told.skip("same"),
            Err(problem) => told.refuse(&schedule.id, problem.detail),
        }
    }
    let mut index = 0;
    if request.dry_run {
        told.changed += events.len();
    } else if !events.is_empty() {
        let answers = api.cluster()?.decide(Class::Cancel, events).await;
        for (decided, id) in all_decided(answers)?.into_iter().zip(of) {
            index = index.max(decided.index);
            match decided.outcome {
                Outcome::Refused(Refusal::ScheduleChanged { .. }) => told.skip("changed"),
                Outcome::Refused(Refusal::ScheduleRuns) => told.skip("running"),
                Outcome::Refused(Refusal::NoSchedule) => told.skip("deleted"),
                Outcome::Refused(refusal) => told.refuse(id, refusal.to_string()),
                Outcome::Schedule { new: false, .. } => told.skip("same"),
                _ => told.changed += 1,
            }
        }
    }
    Ok(index)
}

/// What was decided, if all of it was. A refusal would promise that nothing happened, so it is only
/// handed on when that is so.
fn all_decided(answers: Vec<Result<Decided, Busy>>) -> Result<Vec<Decided>, Problem> {
    let (mut decided, mut failed) = (Vec::new(), None);
    for answer in answers {
        match answer.map_err(Problem::from) {
            Ok(one) => decided.push(one),
            Err(problem) if failed.is_none() || problem.kind == Kind::Outcome => {
                failed = Some(problem);
            }
            Err(_) => {}
        }
    }
    match failed {
        None => Ok(decided),
        Some(problem) if decided.is_empty() => Err(problem),
        Some(_) => Err(Busy::Unknown.into()),
    }
}

/// The event that the action comes to for a schedule as it is; `None`: it is so already.
fn event(
    api: &Api,
    request: &ScheduleBulk,
    by: &By,
    schedule: &Schedule,
) -> Result<Option<Event>, Problem> {
    let (id, by) = (schedule.id.clone(), by.clone());
    let if_version = schedule.version().map(|version| version.number);
    Ok(match request.action {
        Action::Pause | Action::Resume => {
            let paused = request.action == Action::Pause;
            let event = PauseSchedule {
                id,
                paused,
                reason: request.reason.as_deref().map(Into::into),
                by,
            };
            let changes = match &schedule.paused {
                Some(pause) => !paused || *pause.by == *crate::state::State::RESTORE_ACTOR,
                None => paused,
            };
            changes.then(|| event.into())
        }
        Action::Run => Some(api.run_event(id, Vec::new(), Span::ZERO, by).into()),
        Action::Delete => Some(DeleteSchedule { id, if_version, by }.into()),
        Action::Change => {
            let change = request.change.as_ref();
            let change =
                change.ok_or_else(|| Problem::invalid("`change` is missing; say what changes"))?;
            let event = api.patched_schedule(schedule, change, by)?;
            let same = schedule.version().map(|v| v.digest) == Some(event.definition.digest());
            (!same).then(|| event.into())
        }
    })
}

impl ScheduleProgress {
    fn skip(&mut self, reason: &'static str) {
        *self.skipped.entry(reason).or_default() += 1;
    }

    fn refuse(&mut self, id: &str, why: String) {
        self.skip("refused");
        if self.refused.len() < REFUSED_TOLD {
            self.refused.insert(id.to_owned(), why);
        }
    }
}
