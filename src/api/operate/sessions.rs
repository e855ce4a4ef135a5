//! Sessions for browsers: made of a token.

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

use crate::api::base::problem::{Answer, Problem};
use crate::api::request::Api;
use crate::api::request::auth::bearer;
use crate::api::request::grant::Grant;
use crate::api::request::write::json;
use crate::model::Time;

/// What takes the place of a token for some hours.
#[derive(Debug, Serialize, ToSchema)]
pub struct Session {
    /// For `Authorization: Bearer`.
    session: String,
    until: Time,
}

/// Gives a session for the token that the request comes with. It may do what the token may, and nobody can
/// read the token from it. A session that is created with another session expires when that one does.
#[utoipa::path(post, path = "/v1/sessions", operation_id = "begin_session", tag = "tokens",
    responses((status = 201, description = "The session", body = Session)))]
pub async fn begin(
    State(api): State<Arc<Api>>,
    grant: Option<Extension<Arc<Grant>>>,
    headers: HeaderMap,
) -> Answer {
    // A session that was offered has been opened by now.
    let token = bearer(&headers).ok_or_else(|| {
        Problem::invalid("this node asks for no token, so there is nothing to begin a session with")
    })?;
    let expires = grant.and_then(|grant| grant.expires);
    let (session, until) = api.seal(token, expires).await?;
    Ok((StatusCode::CREATED, json(&Session { session, until })).into_response())
}
