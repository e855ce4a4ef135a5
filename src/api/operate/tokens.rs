//! Tokens of the cluster: made, listed and removed while it runs.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::base::body::Json;
use crate::api::base::params::{Params, Path};
use crate::api::base::problem::{Answer, Kind, Problem};
use crate::api::request::Api;
use crate::api::request::auth::Principal;
use crate::api::request::rights::{Role, Token, memo_of};
use crate::api::request::write::{json, keep_memo};
use crate::model::Key;
use crate::raft::Busy;

/// What every token begins with, so that scanners for secrets find one that got lost.
const MARK: &str = "horolog_";
/// Random bytes of a token.
const SECRET_BYTES: usize = 24;

/// A token that is to be made.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// How the log names whoever has it: `token:NAME`.
    name: String,
    role: Role,
    /// It changes what belongs to these applications only; none: to any.
    #[serde(default)]
    apps: Vec<String>,
}

/// A new token, and what it is proven with.
#[derive(Debug, Serialize, ToSchema)]
pub struct MadeToken {
    #[serde(flatten)]
    about: Token,
    /// For `Authorization: Bearer`. It is shown only here.
    token: String,
}

#[derive(Debug, Serialize, ToSchema)]
pub struct Tokens {
    tokens: Vec<Token>,
}

/// Whoever asks.
#[derive(Debug, Serialize, ToSchema)]
pub struct Me {
    /// As the log names it.
    principal: String,
    role: Role,
    /// It changes what belongs to these applications only; none: to any.
    apps: Vec<String>,
}

/// Says who asks, and what it may do.
#[utoipa::path(get, path = "/v1/me", operation_id = "who_am_i", tag = "tokens", params(("read" = Option<String>, Query)),
    responses((status = 200, description = "Whoever asks", body = Me)))]
pub async fn me(State(api): State<Arc<Api>>, Principal(by): Principal, params: Params) -> Answer {
    api.reading(params.local_read()?).await?;
    let (role, apps) = match api.token_of(&by)? {
        Some(token) => (token.role, token.apps),
        None => (Role::Operate, Vec::new()),
    };
    let principal = by.to_string();
    Ok(json(&Me {
        principal,
        role,
        apps,
    }))
}

/// Lists the tokens of the cluster.
#[utoipa::path(get, path = "/v1/tokens", operation_id = "list_tokens", tag = "tokens",
    responses((status = 200, description = "Those that were made, by name", body = Tokens)))]
pub async fn list(State(api): State<Arc<Api>>) -> Answer {
    api.reading(false).await?;
    let tokens = api.tokens()?.into_iter().map(|(.., token)| token);
    let mut tokens: Vec<Token> = tokens.collect();
    tokens.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(json(&Tokens { tokens }))
}

/// Makes a token.
#[utoipa::path(post, path = "/v1/tokens", operation_id = "make_token", tag = "tokens", responses(
    (status = 201, description = "The token; it is shown only here", body = MadeToken),
    (status = 409, description = "There is one with this name"),
))]
pub async fn make(
    State(api): State<Arc<Api>>,
    Principal(by): Principal,
    Json(asked): Json<NewToken>,
) -> Answer {
    // Names are as those of tasks are.
    Key::new("any", &asked.name)?;
    for app in &asked.apps {
        Key::new(app, "any")?;
    }
    if !asked.apps.is_empty() && asked.role != Role::Manage {
        let detail = "`apps` belongs to the role manage: the others are for the whole cluster";
        return Err(Problem::invalid(detail));
    }
    let cluster = api.reading(false).await?;
    if !api.tokens_named(&asked.name)?.is_empty() {
        return Err(name_taken(&asked.name));
    }
    let mut secret = [0; SECRET_BYTES];
    getrandom::fill(&mut secret).map_err(|error| Problem::new(Kind::Fault, error.to_string()))?;
    let token = format!("{MARK}{}", URL_SAFE_NO_PAD.encode(secret));
    let about = Token {
        name: asked.name,
        role: asked.role,
        apps: asked.apps,
        made: api.clock.wall(),
        by: by.to_string(),
    };
    let text = serde_json::to_string(&about).unwrap_or_default();
    let memo = memo_of(&token);
    let version = keep_memo(cluster, memo.clone(), 0, Some(text)).await?;
    // Scopes are looked up by name, so only one of several concurrent requests may hand out its secret.
    cluster.barrier().await.map_err(|_| Busy::Unknown)?;
    let named = api.tokens_named(&about.name)?;
    if named.first().is_some_and(|(oldest, ..)| *oldest != memo) {
        keep_memo(cluster, memo, version, None).await?;
        return Err(name_taken(&about.name));
    }
    Ok((StatusCode::CREATED, json(&MadeToken { about, token })).into_response())
}

fn name_taken(name: &str) -> Problem {
    let detail = format!("there is a token {name:?}; remove it, or choose another name");
    Problem::new(Kind::TokenExists, detail)
}

/// Removes a token, and ends its sessions, running requests and open streams.
#[utoipa::path(delete, path = "/v1/tokens/{name}", operation_id = "remove_token", tag = "tokens",
    responses((status = 200, description = "The token as it was", body = Token)))]
pub async fn remove(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer {
    let cluster = api.reading(false).await?;
    let named = api.tokens_named(&name)?;
    let (.., token) = named.first().ok_or_else(|| {
        let detail = format!("there is no token {name:?}; GET /v1/tokens has those that are there");
        Problem::new(Kind::NoToken, detail)
    })?;
    for (memo, version, _) in named.iter().rev() {
        keep_memo(cluster, memo.clone(), *version, None).await?;
    }
    Ok(json(token))
}
