//! Resolves the schedule id in a request to the stored id.
//!
//! An id has the form `group.name`, where the group is an application. Application names may
//! contain dots, so `com.acme.nightly` is ambiguous:
//!
//! * schedule `acme.nightly` of application `com`, or
//! * schedule `nightly` of application `com.acme`, stored as `com.acme@nightly`.
//!
//! The first dot ends the group, unless an existing schedule or the applications of the caller's
//! token indicate otherwise.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use std::cmp::Reverse;
use std::sync::Arc;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::Problem;
use crate::model::{By, GROUP_SEPARATOR, Level, schedule_id, split_schedule_id};

/// Extractor that resolves the `{id}` path parameter to the stored schedule id.
pub struct ScheduleId(pub Arc<str>);

impl FromRequestParts<Arc<ApiState>> for ScheduleId {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        api: &Arc<ApiState>,
    ) -> Result<ScheduleId, Problem> {
        let Path(text) = Path::<String>::from_request_parts(parts, api).await?;
        let Principal(by) = Principal::from_request_parts(parts, api).await?;
        // Borrow the query parameters. Using the `Params` extractor would remove them, and the
        // handler still needs them.
        let params = parts.extensions.get::<Params>();
        let local = params.map_or(Ok(false), Params::local_read)?;
        api.find_schedule_id(&text, &by, local)
            .await
            .map(ScheduleId)
    }
}

/// Returns every stored schedule id that `text` could refer to, shortest group first. An id has the
/// form `group.name` and a group may itself contain dots, so there is one candidate per way of
/// splitting `text`. Never empty.
pub fn candidate_ids(text: &str) -> Result<Vec<Arc<str>>, Problem> {
    let mut ids = vec![schedule_id(text)?];
    if !text.contains(GROUP_SEPARATOR) {
        ids.extend(text.match_indices('.').skip(1).filter_map(|(at, _)| {
            let group = &text[..at];
            let name = &text[at + 1..];
            schedule_id(&format!("{group}{GROUP_SEPARATOR}{name}")).ok()
        }));
    }
    Ok(ids)
}

/// Warns that the `@` in the id `text` selects its application, if that looks unintended: the id ends
/// like an email address, or the application is new.
pub(super) fn separator_note(text: &str, is_new_app: bool) -> Option<String> {
    let (app, name) = text.split_once(GROUP_SEPARATOR)?;
    (is_new_app || name.contains('.')).then(|| {
        format!(
            "the {GROUP_SEPARATOR} in the id makes this the schedule {name} of the application {app}; \
             if it is part of an email address, replace it with another character"
        )
    })
}

/// What is known about one schedule that an ambiguous id could refer to. Used to choose among
/// several such schedules.
struct Candidate {
    /// Whether the caller may change schedules in this id's application.
    in_scope: bool,
    /// Whether a schedule with this id exists. A deleted schedule counts too.
    exists: bool,
    live: bool,
}

impl ApiState {
    /// Returns the id under which to store a new schedule that the client named `text`. Repeating
    /// the request yields the same id.
    pub(super) async fn new_schedule_id(&self, text: &str, by: &By) -> Result<Arc<str>, Problem> {
        let rank = |c: Candidate| (c.in_scope, c.live);
        let id = self.best_candidate(text, by, false, rank).await?;
        if id.contains(GROUP_SEPARATOR) {
            // An id of the form `group@name` requires all nodes to be upgraded. Older releases do
            // not understand it, and would put the schedule's runs into the wrong application.
            self.require_level(Level::SAFETY)?;
        }
        Ok(id)
    }

    /// Like [`separator_note`], for a schedule that is about to be created.
    pub(super) fn new_id_note(&self, text: &str) -> Result<Option<String>, Problem> {
        if !text.contains(GROUP_SEPARATOR) {
            return Ok(None);
        }
        let (app, _) = split_schedule_id(text);
        let is_new_app = self.cluster()?.read(|state| {
            Ok(state.schedule_stats().of_app(app) == 0 && state.stats(Some(app))? == [0; 8])
        })?;
        Ok(separator_note(text, is_new_app))
    }

    /// Resolves the `schedule` query parameter to a stored schedule id.
    pub(super) async fn schedule_filter(
        &self,
        params: &Params,
        by: &By,
    ) -> Result<Option<Arc<str>>, Problem> {
        let Some(text) = params.get("schedule") else {
            return self.scope(by)?.require_parameter("schedule").map(|()| None);
        };
        let id = self.find_schedule_id(text, by, params.local_read()?);
        id.await.map(Some)
    }

    async fn find_schedule_id(
        &self,
        text: &str,
        by: &By,
        local: bool,
    ) -> Result<Arc<str>, Problem> {
        let rank = |c: Candidate| (c.exists, c.in_scope, c.live);
        self.best_candidate(text, by, local, rank).await
    }

    /// The schedule id `text` can be split into group and name at any of its dots. Returns the
    /// stored id for the split that `rank` scores highest. Ties go to the shortest group.
    async fn best_candidate<R: Ord>(
        &self,
        text: &str,
        by: &By,
        local: bool,
        rank: impl Fn(Candidate) -> R,
    ) -> Result<Arc<str>, Problem> {
        let mut ids = candidate_ids(text)?;
        // The response to an isolated token must not depend on other applications' schedules.
        let scope = self.scope(by)?;
        if !ids.iter().any(|id| scope.has_schedule(id)) {
            scope.check_app(split_schedule_id(&ids[0]).0)?;
        }
        ids.retain(|id| scope.has_schedule(id));
        if ids.len() > 1 {
            let cluster = self.read_barrier(local).await?;
            let apps = self.allowed_apps(by)?;
            let mut ranked = Vec::new();
            for id in ids {
                let (group, _) = split_schedule_id(&id);
                let schedule = cluster.read(|state| state.schedule(&id))?;
                let candidate = Candidate {
                    in_scope: apps.is_empty() || apps.iter().any(|app| &**app == group),
                    exists: schedule.is_some(),
                    live: schedule.is_some_and(|schedule| schedule.deleted.is_none()),
                };
                ranked.push((Reverse(rank(candidate)), id));
            }
            ranked.sort_by(|a, b| a.0.cmp(&b.0));
            ids = ranked.into_iter().map(|(_, id)| id).collect();
        }
        Ok(ids.swap_remove(0))
    }
}
