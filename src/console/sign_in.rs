//! Console sign-in and sign-out, using a session cookie.

use axum::extract::{Form, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use std::sync::Arc;

use super::client::{ConsoleClient, SESSION_COOKIE, parse_response};
use super::form_fields::FormFields;
use super::layout::{asset_url, bare_page, error_page};
use super::posted_form::{check_origin, return_path};
use super::state::ConsoleState;
use crate::api::response_types::Session;
use crate::model::Span;

/// Shows the sign-in form.
pub async fn sign_in_page(Query(query): Query<FormFields>) -> Response {
    let to = query.get("to").map(String::as_str).unwrap_or("/ui");
    bare_page("Sign in", sign_in_form(to, None))
}

fn sign_in_form(to: &str, error: Option<&str>) -> Markup {
    html! {
        form.sign-in method="post" action="/ui/sign-in" {
            h1 { img src=(asset_url("icon.svg")) alt="" width="28" height="28"; "horolog" }
            @if let Some(error) = error { p.problem role="alert" { (error) } }
            label for="token" { "Token" }
            input #token type="password" name="token" autocomplete="current-password" required autofocus;
            input type="hidden" name="back" value=(to);
            button.main { "Sign in" }
            p.hint { "Enter the value of " code { "api.token" } ", or a token created with " code { "horolog token create" } "." }
        }
    }
}

/// Exchanges the token for a session, and stores the session in an `HttpOnly` cookie.
pub async fn sign_in(
    State(site): State<Arc<ConsoleState>>,
    parts: Parts,
    Form(fields): Form<FormFields>,
) -> Response {
    if let Err(failure) = check_origin(&site, &parts) {
        return error_page(&failure);
    }
    let token = fields.get("token").map_or("", |token| token.trim());
    let client = ConsoleClient::new(&site, &parts, Some(token));
    let created = client.request(Method::POST, "/v1/sessions", None).await;
    let created = match created.and_then(|body| parse_response::<Session>(&body)) {
        Ok(created) => created,
        Err(failure) => {
            let mut response = bare_page(
                "Sign in",
                sign_in_form(return_path(&fields), Some(&failure.detail)),
            );
            *response.status_mut() = failure.status;
            return response;
        }
    };
    let lifetime = created.until.since(site.clock.wall());
    redirect_with_cookie(
        &site,
        &parts.headers,
        return_path(&fields),
        (&created.session, lifetime),
    )
}

/// Clears the session cookie.
pub async fn sign_out(State(site): State<Arc<ConsoleState>>, parts: Parts) -> Response {
    match check_origin(&site, &parts) {
        Ok(()) => redirect_with_cookie(&site, &parts.headers, "/ui/sign-in", ("", Span::ZERO)),
        Err(failure) => error_page(&failure),
    }
}

fn redirect_with_cookie(
    site: &ConsoleState,
    headers: &HeaderMap,
    to: &str,
    (session, lifetime): (&str, Span),
) -> Response {
    // A proxy may terminate TLS for this node, so also check the scheme of `Origin`.
    let origin = headers
        .get(header::ORIGIN)
        .and_then(|origin| origin.to_str().ok());
    let https = site.https || origin.is_some_and(|origin| origin.starts_with("https://"));
    let secure = if https { "; Secure" } else { "" };
    let seconds = lifetime.0 / 1_000;
    // Without `Path`, the cookie applies to the directory of this request as the browser sees it:
    // `/ui`, below any prefix that a proxy adds.
    let cookie =
        format!("{SESSION_COOKIE}={session}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    let mut response = Redirect::to(to).into_response();
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}
