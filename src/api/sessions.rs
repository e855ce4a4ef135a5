//! `POST /v1/sessions`: exchanges a token for a temporary browser session.

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::request::ApiState;
use crate::api::request::auth::bearer;
use crate::api::request::auth::revocation::Grant;
use crate::api::request::propose::json;
use crate::api::types::problem::{ApiResult, Problem};
use crate::model::Time;

/// A temporary credential that stands in for a token.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// The value to send in `Authorization: Bearer`.
    pub session: String,
    pub until: Time,
}

/// Creates a browser session: a temporary credential that stands in for the request's API token.
///
/// The session has the token's permissions, and the token cannot be recovered from it. If the
/// request itself is authenticated with a session, the new session expires at the same time as that
/// one.
#[utoipa::path(post, path = "/v1/sessions", operation_id = "begin_session", tag = "tokens",
    responses((status = 201, description = "The session", body = Session)))]
pub async fn create(
    State(api): State<Arc<ApiState>>,
    grant: Option<Extension<Arc<Grant>>>,
    headers: HeaderMap,
) -> ApiResult {
    // If the request used a session, authentication has already replaced the session in this header
    // with the underlying token.
    let token = bearer(&headers).ok_or_else(|| {
        Problem::invalid("cannot create a session: this node does not require a token")
    })?;
    let expires = grant.and_then(|grant| grant.expires);
    let (session, until) = api.create_session(token, expires).await?;
    Ok((StatusCode::CREATED, json(&Session { session, until })).into_response())
}
