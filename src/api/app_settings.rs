//! Routes for the settings that apply to all tasks of an application.

use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::body::Json;
use crate::api::types::params::Path;
use crate::api::types::problem::ApiResult;
use crate::model::{Level, NameKind};
use crate::state::Dispatch;

/// An application's settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AppSettings {
    /// Whether a 202 response completes a task that sets no `accept_timeout`.
    pub done_on_202: bool,
}

/// Returns an application's settings.
#[utoipa::path(get, path = "/v1/apps/{app}/settings", operation_id = "get_app_settings", tag = "apps",
    responses((status = 200, description = "The settings", body = AppSettings)))]
pub async fn get(State(api): State<Arc<ApiState>>, Path(app): Path<String>) -> ApiResult {
    let name = Dispatch::done_on_202_memo(&NameKind::App.parse(&app)?);
    let cluster = api.read_barrier(false).await?;
    let done_on_202 = cluster.state().read(|state| state.memo(&name).is_some());
    Ok(json(&AppSettings { done_on_202 }))
}

/// Replaces an application's settings. They also apply to its waiting tasks.
#[utoipa::path(put, path = "/v1/apps/{app}/settings", operation_id = "put_app_settings", tag = "apps",
    request_body = AppSettings,
    responses((status = 200, description = "The settings", body = AppSettings)))]
pub async fn put(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(app): Path<String>,
    Json(settings): Json<AppSettings>,
) -> ApiResult {
    let app = NameKind::App.parse(&app)?;
    let name = Dispatch::done_on_202_memo(&app);
    let prepare = || async {
        let cluster = api.read_barrier(false).await?;
        api.authorize_app(&by, &app)?;
        api.require_level(Level::ISOLATION)?;

        let version = cluster
            .state()
            .read(|state| state.memo(&name).map_or(0, |memo| memo.version));
        let text = settings.done_on_202.then(|| "true".to_owned());
        Ok((Some(MemoWrite::new(&name, version, text)), ()))
    };

    let (index, ()) = api
        .update_memo(OnConflict::RetryAs("application"), prepare)
        .await?;
    Ok(with_index_header(index, json(&settings)))
}
