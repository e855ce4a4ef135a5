//! Routes to pause and resume an application's deliveries, and to list paused applications.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use super::types::pause::PauseRequest;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::propose::{json, unexpected_outcome, with_index_header};
use crate::api::types::body::JsonOrDefault;
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::{LogEvent, NameKind, Outcome, PauseApp, Paused, ResumeApp, RuleId, Time};
use crate::raft::ProposalClass;

/// An application and whether its deliveries are paused.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = App)]
pub struct AppView {
    pub app: String,
    pub paused: bool,
    /// When the application was paused. Only present while it is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub since: Option<Time>,
    /// The authenticated caller that paused the application. Only present while it is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The reason given for the pause. Only present while the application is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The log index of the pause. Only present while the application is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Apps {
    pub apps: Vec<AppView>,
}

impl AppView {
    fn new(app: &str, paused: Option<&Paused>) -> AppView {
        AppView {
            app: app.to_owned(),
            paused: paused.is_some(),
            since: paused.map(|paused| paused.at),
            by: paused.map(|paused| paused.by.to_string()),
            reason: paused.and_then(|paused| Some(paused.reason.as_ref()?.to_string())),
            index: paused.map(|paused| paused.index),
        }
    }
}

/// Pauses delivery of an application's tasks.
///
/// Tasks are still accepted, become due and can be cancelled, and deliveries in flight continue.
/// Pausing again does not change `since`.
#[utoipa::path(post, path = "/v1/apps/{app}/pause", operation_id = "pause_app", tag = "apps",
    request_body = Option<PauseRequest>,
    responses((status = 200, description = "The application is paused", body = AppView)))]
pub async fn pause(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(app): Path<String>,
    JsonOrDefault(request): JsonOrDefault<PauseRequest>,
) -> ApiResult {
    let app = NameKind::App.parse(&app)?;
    let event = PauseApp {
        app: app.clone(),
        reason: request.into_reason()?.filter(|reason| !reason.is_empty()),
        by,
    };
    let response = api.propose_app_event(&app, event.into()).await?;

    // The operator's pause may have replaced the last one that a restore has made.
    api.resume_rules_for_all_apps().await?;
    Ok(response)
}

/// Resumes a paused application. Tasks that became due during the pause are delivered immediately,
/// in order.
#[utoipa::path(post, path = "/v1/apps/{app}/resume", operation_id = "resume_app", tag = "apps",
    responses((status = 200, description = "The application is not paused", body = AppView)))]
pub async fn resume(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(app): Path<String>,
) -> ApiResult {
    let app = api.parse_app_to_resume(&app).await?;
    let event = ResumeApp {
        app: app.clone(),
        by,
    };
    let response = api.propose_app_event(&app, event.into()).await?;

    api.resume_rules_for_all_apps().await?;
    Ok(response)
}

/// Lists the paused applications by name.
#[utoipa::path(get, path = "/v1/apps", operation_id = "list_apps", tag = "apps",
    params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The paused applications", body = Apps)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let cluster = api.read_barrier(params.local_read()?).await?;
    let apps = cluster.state().read(|state| {
        let view = |(app, paused): (&Arc<str>, &Paused)| AppView::new(app, Some(paused));
        let visible = state.paused_apps().filter(|(app, _)| scope.has_app(app));
        visible.map(view).collect()
    });
    Ok(json(&Apps { apps }))
}

impl ApiState {
    /// Also accepts `*` while it is paused. A restore by 0.2.0 took the `*` of a notification rule
    /// for an application.
    async fn parse_app_to_resume(&self, app: &str) -> Result<Arc<str>, Problem> {
        if app == RuleId::ALL_APPS {
            let cluster = self.read_barrier(false).await?;
            if cluster.state().read(|state| state.paused(app).is_some()) {
                return Ok(app.into());
            }
        }
        Ok(NameKind::App.parse(app)?)
    }

    /// Once a restore pauses no real application any more, lifts its pauses of the names that rules
    /// for all applications use. An operator who resumes applications by name does not know them.
    async fn resume_rules_for_all_apps(&self) -> Result<(), Problem> {
        let is_internal =
            |app: &Arc<str>| [RuleId::ALL_APPS, RuleId::ALL_APPS_SENDER].contains(&&**app);
        let is_pending = self
            .cluster()?
            .state()
            .read(|state| state.restore_pauses().any(is_internal));
        if !is_pending {
            return Ok(());
        }

        let cluster = self.read_barrier(false).await?;
        let remaining: Vec<Arc<str>> = cluster.state().read(|state| {
            if state.restore_pauses().all(is_internal) {
                state.restore_pauses().cloned().collect()
            } else {
                Vec::new()
            }
        });

        for app in remaining {
            // The caller's token may be limited to its own application.
            let by = crate::state::State::RESTORE_ACTOR.into();
            self.propose(ProposalClass::Cancel, LogEvent::from(ResumeApp { app, by }))
                .await?;
        }
        Ok(())
    }

    async fn propose_app_event(&self, app: &str, event: LogEvent) -> ApiResult {
        let (index, outcome) = self.propose(ProposalClass::Cancel, event).await?;
        let Outcome::App(paused) = outcome else {
            return Err(unexpected_outcome());
        };
        let view = AppView::new(app, paused.as_deref());
        Ok(with_index_header(index, json(&view)))
    }
}
