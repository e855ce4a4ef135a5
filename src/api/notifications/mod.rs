//! Routes to create, read, test and delete notification rules.

mod secrets;
pub(crate) mod settings;
pub(crate) mod view;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::IntoResponse as _;
use std::sync::Arc;

use self::settings::{RuleSettings, SaveContext};
use self::view::{RuleList, RuleView};
use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::scope::Scope;
use crate::api::request::memo_write::{MemoWrite, OnConflict};
use crate::api::request::precondition::{Precondition, etag_header};
use crate::api::request::propose::{json, with_index_header};
use crate::api::types::body::Json;
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::api::types::task_view::TaskView;
use crate::executor::credentials::SecretCipher;
use crate::executor::rule_secrets::RuleSecrets;
use crate::model::limits::APP_RULES_MAX;
use crate::model::{
    By, Key, Level, NameKind, NotificationMessage, NotificationRule, RuleId, Spec, Submit, When,
};
use crate::raft::ProposalClass;
use crate::state::ActiveRule;

/// Lists notification rules with their alerts.
#[utoipa::path(get, path = "/v1/notification-rules", operation_id = "list_notification_rules", tag = "notifications",
    params(("app" = Option<String>, Query), ("read" = Option<String>, Query)),
    responses((status = 200, description = "The rules, sorted by application and name", body = RuleList)))]
pub async fn list(State(api): State<Arc<ApiState>>, scope: Scope, params: Params) -> ApiResult {
    let only = scope.select_app(params.get("app").map(str::to_owned))?;
    let is_wanted = |app: &str| scope.has_app(app) && only.as_ref().is_none_or(|only| only == app);
    let cluster = api.read_barrier(params.local_read()?).await?;
    let found = cluster
        .state()
        .read(|state| state.notification_rules(is_wanted));
    let rules = found.iter().map(|(id, active)| api.rule_view(id, active));
    Ok(json(&RuleList {
        rules: rules.collect::<Result<_, _>>()?,
    }))
}

/// Returns a notification rule and its alerts.
#[utoipa::path(get, path = "/v1/apps/{app}/notification-rules/{name}", operation_id = "read_notification_rule", tag = "notifications",
    responses((status = 200, description = "The rule; the ETag is its version", body = RuleView)))]
pub async fn read(
    State(api): State<Arc<ApiState>>,
    Path(path): Path<(String, String)>,
) -> ApiResult {
    let id = parse_id(&path)?;
    api.rule_response(
        &id,
        &api.find_rule(&id).await?.ok_or_else(|| not_found(&id))?,
    )
}

/// Creates a notification rule or replaces its settings. Alerts that are firing do not fire again.
/// A rule of the application `*` watches all applications.
#[utoipa::path(put, path = "/v1/apps/{app}/notification-rules/{name}", operation_id = "put_notification_rule", tag = "notifications",
    params(("if-match" = Option<String>, Header)), request_body = RuleSettings,
    responses((status = 200, description = "The rule", body = RuleView)))]
pub async fn put(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
    uri: Uri,
    headers: HeaderMap,
    Json(settings): Json<RuleSettings>,
) -> ApiResult {
    let id = parse_id(&path)?;
    let origin = request_origin(&uri, &headers, api.https);
    let change = |current: Option<&NotificationRule>| {
        api.require_level(settings.level(&id))?;
        api.check_target_url("url", &settings.url)?;
        let others = (api.cluster()?.state()).read(|s| s.notification_rules(|app| *app == *id.app));
        if current.is_none() && others.len() >= APP_RULES_MAX {
            return Err(Problem::invalid(format!(
                "limit of {APP_RULES_MAX} notification rules per application reached; delete an unused rule"
            )));
        }
        let context = SaveContext {
            origin: origin.as_deref(),
            now: api.clock.wall(),
            level: api.cluster()?.state().read(|state| state.level()),
            cipher: api.rule_cipher(&id),
        };
        settings.to_rule(&id, current, &context).map(Some)
    };
    api.update_rule(&id, &by, &headers, change).await
}

/// Deletes a notification rule. Its alerts end without a notification.
#[utoipa::path(delete, path = "/v1/apps/{app}/notification-rules/{name}", operation_id = "delete_notification_rule", tag = "notifications",
    params(("if-match" = Option<String>, Header)),
    responses((status = 200, description = "The deleted rule", body = RuleView)))]
pub async fn delete(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
) -> ApiResult {
    api.update_rule(&parse_id(&path)?, &by, &headers, |_| Ok(None))
        .await
}

/// Sends a test notification, with a single attempt.
#[utoipa::path(post, path = "/v1/apps/{app}/notification-rules/{name}/test", operation_id = "test_notification_rule", tag = "notifications",
    responses((status = 201, description = "The task that delivers it", body = TaskView)))]
pub async fn send_test(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Path(path): Path<(String, String)>,
) -> ApiResult {
    let id = parse_id(&path)?;
    api.authorize_app(&by, &id.app)?;
    let active = api.find_rule(&id).await?.ok_or_else(|| not_found(&id))?;
    if api
        .cluster()?
        .state()
        .read(|state| state.are_rules_held(&id.app))
    {
        let detail = format!("the rule {id} is paused by a restore; see `horolog backup resume`");
        return Err(Problem::invalid(detail));
    }
    let spec = NotificationMessage::test(&id, api.clock.wall()).to_spec(&id, &active.rule);
    let mut spec = spec.map_err(|error| Problem::invalid_field("body", error))?;
    spec.retry.get_or_insert_default().attempts = Some(1);
    let key = Key::new(
        id.sender_app(),
        &format!("notification-{}-{}", id.name, (api.new_id)()),
    )?;
    let spec = spec.encode();
    let when = When::Now;
    let submit = Submit {
        key: key.clone(),
        when,
        digest: Spec::digest(&spec, when),
        spec,
        by,
    };
    let written = api
        .propose_for_task(ProposalClass::Submit, submit, &key)
        .await?;
    api.write_response(StatusCode::CREATED, &written)
}

fn parse_id((app, name): &(String, String)) -> Result<RuleId, Problem> {
    Ok(RuleId {
        app: match app.as_str() {
            RuleId::ALL_APPS => RuleId::ALL_APPS.into(),
            app => NameKind::App.parse(app)?,
        },
        name: NameKind::NotificationRule.parse(name)?,
    })
}

fn not_found(RuleId { app, name }: &RuleId) -> Problem {
    let detail =
        format!("{app} has no notification rule {name:?}; see `horolog notification list`");
    Problem::new(Kind::UnknownRule, detail)
}

/// Returns the scheme and authority to which the client sent the request.
fn request_origin(uri: &Uri, headers: &HeaderMap, serves_https: bool) -> Option<String> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let host = text("host").or(uri.authority().map(|authority| authority.as_str()))?;
    let is_https = serves_https || text("x-forwarded-proto") == Some("https");
    Some(format!(
        "{}://{host}",
        if is_https { "https" } else { "http" }
    ))
}

impl ApiState {
    fn rule_cipher(&self, id: &RuleId) -> SecretCipher {
        RuleSecrets::cipher(self.keyring.seal(), id.sender_app(), &id.sender_name())
    }

    async fn find_rule(&self, id: &RuleId) -> Result<Option<ActiveRule>, Problem> {
        let cluster = self.read_barrier(false).await?;
        Ok(cluster
            .state()
            .read(|state| state.notification_rule(id).cloned()))
    }

    /// Replaces a rule by compare-and-swap, retrying on conflict. `None` means that there is none.
    async fn update_rule(
        &self,
        id: &RuleId,
        by: &By,
        headers: &HeaderMap,
        change: impl Fn(Option<&NotificationRule>) -> Result<Option<NotificationRule>, Problem>,
    ) -> ApiResult {
        let prepare = || async {
            let current = self.find_rule(id).await?;
            self.authorize_app(by, &id.app)?;
            self.require_level(Level::NOTIFICATIONS)?;
            let version = current.as_ref().map_or(0, |current| current.version);
            let detail = || format!("the notification rule {id} has changed; read it again");
            Precondition::parse(headers)?.check(version, Kind::RuleChanged, detail)?;
            let old = current.as_ref().map(|current| &*current.rule);
            let new = change(old)?;
            if new.as_ref() == old {
                return Ok((None, (current.ok_or_else(|| not_found(id))?, None)));
            }
            let text = new.as_ref().map(|rule| serde_json::json!(rule).to_string());
            let write = MemoWrite::new(id.rule_memo(), version, text);
            Ok((Some(write), (current.unwrap_or_default(), new)))
        };
        let on_conflict = OnConflict::RetryAs("rule");
        let (index, (mut shown, new)) = self.update_memo(on_conflict, prepare).await?;
        if let Some(rule) = new {
            // The write has succeeded either way. If this read fails, only the status is stale.
            shown = self.find_rule(id).await.ok().flatten().unwrap_or(shown);
            shown.version = index;
            shown.rule = Arc::new(rule);
        }
        Ok(with_index_header(index, self.rule_response(id, &shown)?))
    }

    fn rule_response(&self, id: &RuleId, active: &ActiveRule) -> ApiResult {
        let body = json(&self.rule_view(id, active)?);
        Ok((etag_header(active.version), body).into_response())
    }
}
