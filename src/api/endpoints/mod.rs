//! Routes to create, read, pause and delete endpoints: delivery policies for the tasks under a URL
//! prefix.

pub(crate) mod credentials;
pub(crate) mod settings;
pub(crate) mod url;
pub(crate) mod view;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use std::sync::Arc;

use self::credentials::CredentialWriter;
use self::settings::EndpointSettings;
use self::view::{EndpointPage, EndpointView};
use super::types::pause::PauseRequest;
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::precondition::{Precondition, etag_header};
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::body::{Json, JsonOrDefault};
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::executor::credentials::{Credentials, SecretCipher};
use crate::model::limits::MEMO_BYTES_MAX;
use crate::model::{By, Endpoint, EndpointPause, Level, NameKind, NormalizedUrl};
use crate::state::ActiveEndpoint;

/// Maximum size of a stored endpoint without its pause. The rest of its memo is left for that, so
/// that an endpoint can always be paused.
const ENDPOINT_BYTES_MAX: usize = MEMO_BYTES_MAX - (4 << 10);

/// Lists the endpoints of an application.
#[utoipa::path(get, path = "/v1/apps/{app}/endpoints", operation_id = "list_endpoints", tag = "endpoints",
    params(("limit" = Option<usize>, Query), ("cursor" = Option<String>, Query)),
    responses((status = 200, description = "A page of endpoints, sorted by name", body = EndpointPage)))]
pub async fn list(
    State(api): State<Arc<ApiState>>,
    Path(app): Path<String>,
    params: Params,
) -> ApiResult {
    let app = NameKind::App.parse(&app)?;
    let limit = params.limit()?;
    let after = params.get("cursor");
    if after.is_some_and(|name| NameKind::Endpoint.check(name).is_err()) {
        let detail = "invalid `cursor`; pass the `next` value of the previous page unchanged";
        return Err(Problem::invalid(detail));
    }
    let cluster = api.read_barrier(false).await?;
    let found: Vec<Arc<ActiveEndpoint>> = cluster.state().read(|state| {
        let rest = (state.endpoints_of(&app)).skip_while(|e| Some(&*e.name) <= after);
        rest.take(limit + 1).cloned().collect()
    });
    Ok(json(&EndpointPage {
        endpoints: (api.endpoint_views(&app, &found[..found.len().min(limit)])).await?,
        next: (found.len() > limit).then(|| found[limit - 1].name.to_string()),
    }))
}

/// Returns an endpoint and its backlog. Secrets are shown as `***`.
#[utoipa::path(get, path = "/v1/apps/{app}/endpoints/{name}", operation_id = "read_endpoint", tag = "endpoints",
    responses((status = 200, description = "The endpoint; the ETag is its version", body = EndpointView)))]
pub async fn read(
    State(api): State<Arc<ApiState>>,
    Path(path): Path<(String, String)>,
) -> ApiResult {
    let id = EndpointId::parse(&path)?;
    let cluster = api.read_barrier(false).await?;
    let found = (cluster.state()).read(|state| state.endpoint(&id.app, &id.name).cloned());
    api.endpoint_response(&id, &found.ok_or_else(|| id.not_found())?)
        .await
}

/// Creates an endpoint or replaces its settings. Omitted fields revert to their defaults, except
/// that credentials and a pause are kept. The policy also applies to tasks that already exist.
#[utoipa::path(put, path = "/v1/apps/{app}/endpoints/{name}", operation_id = "put_endpoint", tag = "endpoints",
    params(("if-match" = Option<String>, Header)), request_body = EndpointSettings, responses(
    (status = 200, description = "The endpoint", body = EndpointView),
    (status = 409, description = "Another endpoint of the application has this URL"),
))]
pub async fn put(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
    Json(settings): Json<EndpointSettings>,
) -> ApiResult {
    let id = EndpointId::parse(&path)?;
    let change = |current: Option<&Endpoint>| api.build_endpoint(&id, &settings, current).map(Some);
    api.update_endpoint(&id, &by, &headers, change).await
}

/// Deletes an endpoint. Its tasks remain, and are delivered without its limits, pause and
/// credentials.
#[utoipa::path(delete, path = "/v1/apps/{app}/endpoints/{name}", operation_id = "delete_endpoint", tag = "endpoints",
    params(("if-match" = Option<String>, Header)),
    responses((status = 200, description = "The deleted endpoint", body = EndpointView)))]
pub async fn delete(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
) -> ApiResult {
    let id = EndpointId::parse(&path)?;
    api.update_endpoint(&id, &by, &headers, |_| Ok(None)).await
}

/// Pauses an endpoint. Its tasks wait without using attempts, and deliveries in flight continue.
/// Pausing again does not change `since`.
#[utoipa::path(post, path = "/v1/apps/{app}/endpoints/{name}/pause", operation_id = "pause_endpoint", tag = "endpoints",
    params(("if-match" = Option<String>, Header)), request_body = Option<PauseRequest>,
    responses((status = 200, description = "The endpoint", body = EndpointView)))]
pub async fn pause(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
    JsonOrDefault(request): JsonOrDefault<PauseRequest>,
) -> ApiResult {
    let id = EndpointId::parse(&path)?;
    let reason = request.into_reason()?.filter(|reason| !reason.is_empty());
    let change = |current: Option<&Endpoint>| {
        Ok(current.cloned().map(|mut endpoint| {
            let pause = endpoint.paused.get_or_insert_with(|| EndpointPause {
                since: api.clock.wall(),
                reason: None,
                by: by.to_string(),
            });
            if let Some(reason) = &reason {
                pause.reason = Some(reason.to_string());
            }
            endpoint
        }))
    };
    api.update_endpoint(&id, &by, &headers, change).await
}

/// Resumes a paused endpoint. Its backlog is delivered within its limits.
#[utoipa::path(post, path = "/v1/apps/{app}/endpoints/{name}/resume", operation_id = "resume_endpoint", tag = "endpoints",
    params(("if-match" = Option<String>, Header)),
    responses((status = 200, description = "The endpoint", body = EndpointView)))]
pub async fn resume(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
) -> ApiResult {
    let id = EndpointId::parse(&path)?;
    let change = |current: Option<&Endpoint>| {
        Ok(current.cloned().map(|endpoint| Endpoint {
            paused: None,
            ..endpoint
        }))
    };
    api.update_endpoint(&id, &by, &headers, change).await
}

struct EndpointId {
    app: Arc<str>,
    name: Arc<str>,
}

impl EndpointId {
    fn parse((app, name): &(String, String)) -> Result<EndpointId, Problem> {
        Ok(EndpointId {
            app: NameKind::App.parse(app)?,
            name: NameKind::Endpoint.parse(name)?,
        })
    }

    fn not_found(&self) -> Problem {
        let EndpointId { app, name } = self;
        let detail = format!(
            "{app} has no endpoint {name:?}; see `horolog endpoint list {app}` or GET \
             /v1/apps/{app}/endpoints"
        );
        Problem::new(Kind::UnknownEndpoint, detail)
    }
}

impl ApiState {
    /// Replaces an endpoint by compare-and-swap, retrying on conflict. `change` maps the current
    /// policy to the new one; `None` means that there is none.
    async fn update_endpoint(
        &self,
        id: &EndpointId,
        by: &By,
        headers: &HeaderMap,
        change: impl Fn(Option<&Endpoint>) -> Result<Option<Endpoint>, Problem>,
    ) -> ApiResult {
        let memo_name = Endpoint::memo_name(&id.app, &id.name);
        let prepare = || async {
            let cluster = self.read_barrier(false).await?;
            self.authorize_app(by, &id.app)?;
            self.require_level(Level::FLOWS)?;
            let (current, version) = cluster.state().read(|state| {
                let version = state.memo(&memo_name).map_or(0, |memo| memo.version);
                (state.endpoint(&id.app, &id.name).cloned(), version)
            });
            let detail = || format!("the endpoint {} has changed; read it again", id.name);
            Precondition::parse(headers)?.check(version, Kind::EndpointChanged, detail)?;
            let old = current.as_ref().map(|current| &current.policy);
            let new = change(old)?;
            if new.as_ref() == old {
                return Ok((None, (current, None)));
            }
            let text = new.as_ref().map(|p| serde_json::json!(p).to_string());
            let write = MemoWrite::new(&memo_name, version, text);
            Ok((Some(write), (current, new)))
        };
        let on_conflict = OnConflict::RetryAs("endpoint");
        let (index, (current, new)) = self.update_memo(on_conflict, prepare).await?;
        if index > 0 {
            // The write has succeeded either way. Without the barrier, only the backlog in the
            // response may be stale.
            let _ = self.read_barrier(false).await;
        }
        let written = new.map(|p| Arc::new(ActiveEndpoint::new(&id.name, index, p)));
        let shown = written.or(current).ok_or_else(|| id.not_found())?;
        let response = self.endpoint_response(id, &shown).await?;
        Ok(with_index_header(index, response))
    }

    /// Validates `settings` and returns the policy that replaces `current`.
    fn build_endpoint(
        &self,
        id: &EndpointId,
        settings: &EndpointSettings,
        current: Option<&Endpoint>,
    ) -> Result<Endpoint, Problem> {
        let mut endpoint = settings.to_policy()?;
        self.check_target_url("url", &endpoint.url)?;
        let prefix = NormalizedUrl::parse(&endpoint.url);
        let is_new_url = current.is_none_or(|old| NormalizedUrl::parse(&old.url) != prefix);
        if is_new_url {
            self.check_url_unused(id, &prefix)?;
        }

        let stored = current.map(Credentials::of).transpose();
        let stored = stored.map_err(|error| Problem::new(Kind::Fault, error.to_string()))?;
        let cipher = SecretCipher::new(self.keyring.seal(), &id.app, &id.name);
        let stored = stored.unwrap_or_default();
        let had_oauth2 = stored.oauth2.is_some();
        let writer = CredentialWriter::new(cipher, stored, is_new_url, self.clock.wall());
        let credentials = writer.apply(&settings.credentials)?;
        if let Some(oauth2) = &credentials.oauth2 {
            self.check_target_url("credentials.oauth2.token_url", &oauth2.token_url)?;
            let given = settings.credentials.clone().flatten();
            let given = given.and_then(|given| given.oauth2.flatten()?.single_token);
            let kept = current.filter(|_| had_oauth2).map(|old| old.single_token);
            endpoint.single_token = given
                .or(kept)
                .unwrap_or_else(|| self.is_at(Level::WORK_ITEMS));
        }
        if endpoint.single_token
            || endpoint
                .per_key
                .as_ref()
                .is_some_and(|key| key.block_on_dead)
        {
            self.require_level(Level::WORK_ITEMS)?;
        }
        if credentials.client_certificate.is_some() && !prefix.origin().starts_with("https:") {
            let detail = "`credentials.client_certificate` needs a `url` that starts with https://";
            return Err(Problem::invalid(detail));
        }
        endpoint.credentials = credentials.to_stored();

        let size = serde_json::json!(endpoint).to_string().len();
        if size > ENDPOINT_BYTES_MAX {
            return Err(Problem::invalid(format!(
                "the endpoint takes {size} bytes when stored, at most {ENDPOINT_BYTES_MAX} are allowed"
            )));
        }
        if !credentials.secrets().all(|secret| secret.is_encrypted()) {
            tracing::warn!(
                endpoint = format!("{}/{}", id.app, id.name),
                "storing credentials unencrypted, because callbacks.master_key is not set"
            );
        }
        endpoint.paused = current.and_then(|current| current.paused.clone());
        Ok(endpoint)
    }

    fn check_url_unused(&self, id: &EndpointId, prefix: &NormalizedUrl) -> Result<(), Problem> {
        let state = self.cluster()?.state();
        let covering = state.read(|s| s.endpoint_for_url(&id.app, prefix.as_str()).cloned());
        let Some(other) = covering.filter(|other| other.prefix == *prefix) else {
            return Ok(());
        };
        let name = &other.name;
        let url = &other.policy.url;
        let detail = format!("the endpoint {name:?} already covers {url}; update or delete it");
        Err(Problem::new(Kind::EndpointUrl, detail))
    }

    async fn endpoint_response(
        &self,
        id: &EndpointId,
        endpoint: &Arc<ActiveEndpoint>,
    ) -> ApiResult {
        let mut view = self
            .endpoint_views(&id.app, std::slice::from_ref(endpoint))
            .await?
            .pop();
        if let Some(view) = &mut view {
            let shared = self.shared_client_warning(&id.app, endpoint)?;
            view.warning = shared.or(view.warning.take());
        }
        Ok((etag_header(endpoint.version), json(&view)).into_response())
    }
}
