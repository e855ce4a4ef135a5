//! Routes to create, list and revoke API tokens, which are stored in the replicated state.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::Principal;
use crate::api::request::auth::permissions::{Role, TOKEN_PREFIX, Token, token_memo_name};
use crate::api::request::memo_write::MemoWrite;
use crate::api::request::propose::json;
use crate::api::types::body::Json;
use crate::api::types::lenient::OpenEnum;
use crate::api::types::params::{Params, Path};
use crate::api::types::problem::{ApiResult, Kind, Problem};
use crate::model::{Level, NameKind, Time, check_queue};
use crate::raft::Busy;

/// Number of random bytes in a token.
const SECRET_BYTES: usize = 24;

/// A request to create a token.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The token's name. Its requests are attributed to the principal `token:NAME`.
    name: String,
    role: Role,
    /// Restricts writes to these applications. Empty means all applications.
    #[serde(default)]
    apps: Vec<String>,
    /// Also restricts reads and the use of queues to `apps`.
    #[serde(default)]
    isolated: bool,
    /// The queues that an isolated token may use besides those named like its applications. A final
    /// `*` matches any suffix.
    #[serde(default)]
    queues: Vec<String>,
}

impl NewToken {
    fn validate(&self) -> Result<(), Problem> {
        NameKind::Token.check(&self.name)?;
        for app in &self.apps {
            NameKind::App.check(app)?;
        }
        for pattern in &self.queues {
            check_queue(
                &pattern
                    .strip_suffix('*')
                    .map_or(pattern.clone(), |prefix| format!("{prefix}x")),
            )
            .map_err(|reason| Problem::invalid(format!("`queues`: {reason}")))?;
        }
        let detail = match (self.role, self.apps.is_empty(), self.isolated) {
            (_, true, true) => "`isolated` requires `apps`",
            (_, _, false) if !self.queues.is_empty() => "`queues` requires `isolated`",
            (Role::Operate, false, _) | (Role::Read, false, false) => {
                "`apps` requires the role manage, or the role read with `isolated`"
            }
            _ => return Ok(()),
        };
        Err(Problem::invalid(detail))
    }
}

/// A new token, including its secret.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = MadeToken)]
pub struct CreatedToken {
    #[serde(flatten)]
    #[schema(value_type = Token)]
    pub about: TokenView,
    /// The secret to send in `Authorization: Bearer`. It is only returned in this response.
    pub token: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Tokens {
    #[schema(value_type = Vec<Token>)]
    pub tokens: Vec<TokenView>,
}

/// An API token's metadata in a response. Like `Token`, but a client can still parse it if a
/// newer server sends a role that the client does not know.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TokenView {
    pub name: String,
    pub role: OpenEnum<Role>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<String>,
    pub made: Time,
    pub by: String,
}

impl From<Token> for TokenView {
    fn from(token: Token) -> TokenView {
        TokenView {
            name: token.name,
            role: token.role.into(),
            apps: token.apps,
            isolated: token.isolated,
            queues: token.queues,
            made: token.made,
            by: token.by,
        }
    }
}

/// The authenticated caller.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Me)]
pub struct CallerView {
    /// The name that the caller's requests are attributed to.
    pub principal: String,
    #[schema(value_type = Role)]
    pub role: OpenEnum<Role>,
    /// The applications that the caller may write to. Empty means all applications.
    pub apps: Vec<String>,
    /// Whether the caller may only read `apps`. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
    /// The queues that an isolated caller may use besides those named like `apps`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queues: Vec<String>,
}

/// Returns the caller's identity and permissions.
#[utoipa::path(get, path = "/v1/me", operation_id = "who_am_i", tag = "tokens", params(("read" = Option<String>, Query)),
    responses((status = 200, description = "The authenticated caller", body = CallerView)))]
pub async fn me(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    params: Params,
) -> ApiResult {
    api.read_barrier(params.local_read()?).await?;
    let (role, apps, isolated, queues) = match api.token_of(&by)?.map(Arc::unwrap_or_clone) {
        Some(token) => (token.role, token.apps, token.isolated, token.queues),
        None => (Role::Operate, Vec::new(), false, Vec::new()),
    };
    let principal = by.to_string();
    Ok(json(&CallerView {
        principal,
        role: role.into(),
        apps,
        isolated,
        queues,
    }))
}

/// Lists the tokens of the cluster.
#[utoipa::path(get, path = "/v1/tokens", operation_id = "list_tokens", tag = "tokens",
    responses((status = 200, description = "The tokens, sorted by name", body = Tokens)))]
pub async fn list(State(api): State<Arc<ApiState>>) -> ApiResult {
    api.read_barrier(false).await?;
    let tokens = api.tokens()?.into_iter().map(|(.., token)| token.into());
    let mut tokens: Vec<TokenView> = tokens.collect();
    tokens.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(json(&Tokens { tokens }))
}

/// Creates a token.
#[utoipa::path(post, path = "/v1/tokens", operation_id = "make_token", tag = "tokens", responses(
    (status = 201, description = "The token; its secret is only returned in this response", body = CreatedToken),
    (status = 409, description = "A token with this name already exists"),
))]
pub async fn create(
    State(api): State<Arc<ApiState>>,
    Principal(by): Principal,
    Json(request): Json<NewToken>,
) -> ApiResult {
    request.validate()?;
    let cluster = api.read_barrier(false).await?;
    if request.isolated {
        // An older node would ignore the restriction.
        api.require_level(Level::OPERATIONS)?;
    }
    if !api.tokens_named(&request.name)?.is_empty() {
        return Err(name_taken(&request.name));
    }
    let mut secret = [0; SECRET_BYTES];
    getrandom::fill(&mut secret).map_err(|error| Problem::new(Kind::Fault, error.to_string()))?;
    let token = format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(secret));
    let about = Token {
        name: request.name,
        role: request.role,
        apps: request.apps,
        isolated: request.isolated,
        queues: request.queues,
        made: api.clock.wall(),
        by: by.to_string(),
    };
    let text = serde_json::to_string(&about).unwrap_or_default();
    let memo = token_memo_name(&token);
    let version = MemoWrite::new(&memo, 0, Some(text)).commit(cluster).await?;
    // Permissions are looked up by token name, so the name must be unique. If concurrent requests
    // created the same name, only the oldest token survives.
    cluster.barrier().await.map_err(|_| Busy::Unknown)?;
    let named = api.tokens_named(&about.name)?;
    if named.first().is_some_and(|(oldest, ..)| *oldest != memo) {
        MemoWrite::new(memo, version, None).commit(cluster).await?;
        return Err(name_taken(&about.name));
    }
    let about = about.into();
    Ok((StatusCode::CREATED, json(&CreatedToken { about, token })).into_response())
}

fn name_taken(name: &str) -> Problem {
    let detail = format!("a token named {name:?} already exists; delete it or choose another name");
    Problem::new(Kind::TokenExists, detail)
}

/// Revokes an API token. Browser sessions created from it stop working, and requests and streams
/// that use it are aborted.
#[utoipa::path(delete, path = "/v1/tokens/{name}", operation_id = "remove_token", tag = "tokens",
    responses((status = 200, description = "The revoked token", body = Token)))]
pub async fn revoke(State(api): State<Arc<ApiState>>, Path(name): Path<String>) -> ApiResult {
    let cluster = api.read_barrier(false).await?;
    let named = api.tokens_named(&name)?;
    let (.., token) = named.first().ok_or_else(|| {
        let detail = format!("no token named {name:?}; see `horolog token list` or GET /v1/tokens");
        Problem::new(Kind::NoToken, detail)
    })?;
    for (memo, version, _) in named.iter().rev() {
        MemoWrite::new(memo, *version, None).commit(cluster).await?;
    }
    Ok(json(token))
}
