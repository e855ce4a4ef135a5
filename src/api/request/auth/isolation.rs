//! Decides which routes an isolated token may call.
//!
//! Routes are denied by default, so a new one cannot reveal another application's data. A route is
//! allowed if its path has an `{app}` or `{queue}` that the token covers, or if it is listed here.

use axum::extract::{MatchedPath, Request};
use axum::http::Method;
use percent_encoding::percent_decode_str;

use super::permissions::Token;
use crate::api::types::problem::{Kind, Problem};

const ALLOWED_ROUTES: &[&str] = &[
    // These return no application's data.
    "GET /openapi.json",
    "GET /uuid",
    "GET /v1/me",
    "POST /v1/sessions",
    "GET /v1/calendars/{name}/history",
    // These read nothing before their event has been authorised.
    "POST /submit",
    "POST /api/task/done",
    "POST /v1/tasks",
    "POST /v1/tasks/batch",
    "POST /v1/tasks/submits",
    // These are limited to the token's applications for every token that has any.
    "POST /v1/leases/extend",
    "POST /v1/leases/settle",
    "DELETE /v1/workers/{worker}",
    // These filter by `Scope`.
    "GET /v1/apps",
    "GET /v1/calendars",
    "GET /v1/calendars/{name}",
    "GET /v1/explain",
    "GET /v1/feed",
    "GET /v1/late",
    "POST /v1/leases",
    "GET /v1/mistakes",
    "GET /v1/notification-rules",
    "GET /v1/queues",
    "GET /v1/schedules",
    "POST /v1/schedules/bulk",
    "GET /v1/stats",
    "GET /v1/tasks",
    "POST /v1/tasks/bulk",
    "GET /v1/workers",
    // These address one schedule, and resolving its id checks the scope.
    "GET /v1/audit",
    "GET /v1/runs",
    "POST /v1/schedules",
    "GET /v1/schedules/{id}",
    "PUT /v1/schedules/{id}",
    "PATCH /v1/schedules/{id}",
    "DELETE /v1/schedules/{id}",
    "POST /v1/schedules/{id}/backfill",
    "GET /v1/schedules/{id}/fires",
    "GET /v1/schedules/{id}/history",
    "GET /v1/schedules/{id}/next",
    "POST /v1/schedules/{id}/pause",
    "POST /v1/schedules/{id}/resume",
    "POST /v1/schedules/{id}/revert",
    "POST /v1/schedules/{id}/run",
];

/// Fails with 403 if `token` is isolated and may not send `request`.
pub fn check(token: &Token, request: &Request) -> Result<(), Problem> {
    match request.extensions().get::<MatchedPath>() {
        Some(route) if token.isolated => check_route(
            token,
            request.method(),
            route.as_str(),
            request.uri().path(),
        ),
        // A request that matches no route gets 404.
        _ => Ok(()),
    }
}

fn check_route(token: &Token, method: &Method, route: &str, path: &str) -> Result<(), Problem> {
    let parameter = |name: &str| {
        let mut segments = route.rsplit('/').zip(path.rsplit('/'));
        let (_, value) = segments.find(|(pattern, _)| *pattern == name)?;
        Some(percent_decode_str(value).decode_utf8_lossy())
    };
    if let Some(app) = parameter("{app}") {
        return token.check_app(&app);
    }
    if let Some(queue) = parameter("{queue}") {
        return token.check_queue(&queue);
    }
    let method = match *method {
        Method::HEAD => "GET",
        _ => method.as_str(),
    };
    if (ALLOWED_ROUTES.iter()).any(|allowed| allowed.split_once(' ') == Some((method, route))) {
        return Ok(());
    }
    let scope = token.describe_scope();
    let detail = format!("{scope}, but this request concerns the whole cluster");
    Err(Problem::new(Kind::Forbidden, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_routes_are_denied() {
        let token = r#"{"name":"t","role":"read","apps":["shop"],"isolated":true,
            "queues":["mail","eu-*"],"made":0,"by":"token"}"#;
        let token: Token = serde_json::from_str(token).unwrap();
        for (method, route, path, is_allowed) in [
            ("GET", "/v1/tasks", "/v1/tasks", true),
            ("HEAD", "/v1/tasks", "/v1/tasks", true),
            ("DELETE", "/v1/tasks", "/v1/tasks", false),
            ("GET", "/v1/later", "/v1/later", false),
            ("GET", "/v1/later/{id}", "/v1/later/shop", false),
            ("GET", "/v1/tasks/{app}/{id}", "/v1/tasks/sh%6Fp/bank", true),
            ("GET", "/v1/tasks/{app}/{id}", "/v1/tasks/bank/shop", false),
            ("GET", "/v1/tasks/{app}/{id}", "/v1/tasks/shop.eu/1", false),
            ("GET", "/v1/queues/{queue}", "/v1/queues/shop", true),
            ("GET", "/v1/queues/{queue}", "/v1/queues/mail", true),
            ("GET", "/v1/queues/{queue}", "/v1/queues/eu-1", true),
            ("GET", "/v1/queues/{queue}", "/v1/queues/mail-2", false),
        ] {
            let result = check_route(&token, &method.parse().unwrap(), route, path);
            assert_eq!(result.is_ok(), is_allowed, "{method} {path}");
        }
    }
}
