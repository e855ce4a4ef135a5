//! Router tests without a cluster. Invalid input must be rejected before the cluster is contacted.

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use http_body_util::BodyExt;
use prometheus_client::registry::Registry;
use proptest::prelude::*;
use serde_json::Value;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tower::ServiceExt;

use super::legacy::envelope;
use super::types::{body, submission};
use super::{AccessLog, ApiSettings, Compat, CompatStatus, Credential, router, routes};
use crate::api::request::ApiState;
use crate::model::{Clock, Time};

struct FixedClock;

impl Clock for FixedClock {
    fn wall(&self) -> Time {
        Time(1_000)
    }
    fn wall_us(&self) -> u64 {
        1_000_000
    }
    fn steady(&self) -> Duration {
        Duration::ZERO
    }
}

fn api(settings: ApiSettings) -> ApiState {
    ApiState {
        cluster: Arc::new(OnceLock::new()),
        clock: Arc::new(FixedClock),
        settings,
        metrics: Arc::new(Registry::default()),
        check_target: Arc::new(|url| {
            if url.to_string().contains("169.254.") {
                Err("callbacks.allow does not name this address".into())
            } else {
                Ok(())
            }
        }),
        new_id: Arc::new(|| "0190".into()),
        targets: Arc::new(Vec::new),
        delivery_permits: 4_096,
        keyring: Arc::default(),
        shutdown: Default::default(),
        https: false,
        access_log: None,
        tracer: None,
    }
}

/// Builds a router that writes to the given access log.
pub fn router_with_access_log(log: AccessLog) -> Router {
    let mut api = api(ApiSettings::default());
    api.access_log = Some(log);
    router(api)
}

fn default_router() -> Router {
    router(api(ApiSettings::default()))
}

struct TestResponse {
    status: u16,
    headers: axum::http::HeaderMap,
    text: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or(Value::Null)
    }
}

async fn call(router: &Router, request: Request<Body>) -> TestResponse {
    let response = router.clone().oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    TestResponse {
        status: parts.status.as_u16(),
        headers: parts.headers,
        text: String::from_utf8_lossy(&bytes).into_owned(),
    }
}

async fn send(method: &str, path: &str, body: impl Into<Body>) -> TestResponse {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json")
        .body(body.into())
        .unwrap();
    call(&default_router(), request).await
}

const VALID_TASK: &str =
    r#"{"app":"shop","id":"order-17","delay":"5s","target":{"http":{"url":"http://a/"}}}"#;

#[tokio::test]
async fn valid_requests_reach_the_cluster() {
    // There is no cluster, so a 503 means that the request passed validation.
    for (method, path, body) in [
        ("POST", "/v1/tasks", VALID_TASK),
        ("GET", "/v1/tasks?app=shop&limit=5", ""),
        ("GET", "/v1/tasks/shop/order-17", ""),
        ("GET", "/v1/tasks/shop/order-17?read=local", ""),
        ("DELETE", "/v1/tasks/shop/order-17", ""),
        ("PATCH", "/v1/tasks/shop/order-17", r#"{"delay":"1s"}"#),
        ("POST", "/v1/tasks/shop/order-17/run?wait=10s", ""),
        ("POST", "/v1/tasks/shop/order-17/done", ""),
        ("GET", "/v1/tasks/shop/order-17/events", ""),
        ("GET", "/v1/tasks/shop/order-17/attempts", ""),
        ("GET", "/v1/tasks/shop/order-17/explain", ""),
        (
            "POST",
            "/v1/tasks/bulk",
            r#"{"filter":{"app":"shop"},"action":"change","change":{"delay":"1s"},"dry_run":true}"#,
        ),
        ("GET", "/v1/stats", ""),
        ("GET", "/v1/cluster", ""),
        ("POST", "/v1/cluster/nodes", r#"{"id":4,"peer":"a:1"}"#),
        ("DELETE", "/v1/cluster/nodes/4", ""),
        (
            "POST",
            "/v1/cluster/nodes/3/replace",
            r#"{"id":4,"peer":"a:1"}"#,
        ),
        ("POST", "/v1/cluster/lead", r#"{"node":2}"#),
        ("POST", "/v1/cluster/lead", "{}"),
        ("PUT", "/v1/cluster/timing", r#"{"timing":"balanced"}"#),
        ("POST", "/v1/cluster/drain", r#"{"node":2,"drain":false}"#),
        ("POST", "/submit", r#"{"appId":"shop","url":"http://a/"}"#),
        (
            "POST",
            "/inner/submit",
            r#"{"appId":"shop","url":"http://a/"}"#,
        ),
        ("POST", "/api/task/done", r#"{"appId":"shop","uuid":"u"}"#),
        ("POST", "/done", r#"{"appId":"shop","uuid":"u"}"#),
        ("POST", "/execute", r#"{"appId":"shop","uuid":"u"}"#),
        ("GET", "/v1/shards", ""),
        ("GET", "/v1/shards/eu?app=shop&id=order-17", ""),
        ("PUT", "/v1/shards/eu", r#"{"total":12}"#),
        ("DELETE", "/v1/shards/eu", ""),
        ("POST", "/v1/shards/eu/fill", r#"{"window":"1m"}"#),
        ("POST", "/v1/shards/eu/pop?shard=3&limit=5", ""),
        ("POST", "/shard/create", r#"{"k":"eu","total":12}"#),
        ("POST", "/shard/fill", "{}"),
        ("GET", "/shard/pop?id=eu&shard=3&limit=5", ""),
        ("GET", "/readyz", ""),
    ] {
        let response = send(method, path, body).await;
        assert_eq!(response.status, 503, "{method} {path}: {}", response.text);
        assert_eq!(response.headers["retry-after"], "1", "{method} {path}");
    }
}

#[tokio::test]
async fn invalid_input_returns_problem_json() {
    let deep = format!(r#"{{"app":{}1{}}}"#, "[".repeat(9_000), "]".repeat(9_000));
    let long = format!(
        r#"{{"app":"a","id":"{}","target":{{"http":{{"url":"http://a"}}}}}}"#,
        "x".repeat(129)
    );
    let url = |url: &str| format!(r#"{{"app":"a","target":{{"http":{{"url":"{url}"}}}}}}"#);
    for (method, path, body, status) in [
        ("POST", "/v1/tasks", "{", 400),
        ("POST", "/v1/tasks", "", 400),
        ("POST", "/v1/tasks", "{}", 422),
        ("POST", "/v1/tasks", &deep, 422),
        ("POST", "/v1/tasks", &long, 422),
        ("POST", "/v1/tasks", &url("ftp://a"), 422),
        ("POST", "/v1/tasks", &url("http://169.254.169.254/"), 422),
        ("POST", "/v1/tasks?dry=1", VALID_TASK, 422),
        ("GET", "/v1/tasks?cursor=x", "", 422),
        ("GET", "/v1/tasks?limit=0", "", 422),
        ("GET", "/v1/tasks?limit=1001", "", 422),
        ("GET", "/v1/tasks?colour=red", "", 422),
        ("GET", "/v1/tasks/a/%20", "", 422),
        ("GET", "/v1/tasks/a/%FF", "", 400),
        ("GET", "/v1/tasks/a/b?read=maybe", "", 422),
        ("POST", "/v1/tasks/a/b/run?wait=2h", "", 422),
        ("POST", "/v1/tasks/a/b/run", r#"{"agian":true}"#, 422),
        ("POST", "/v1/tasks/a/b/done", r#"{"ok":"yes"}"#, 422),
        ("PATCH", "/v1/tasks/a/b", r#"{"due_at":0,"delay":1}"#, 422),
        ("GET", "/nowhere", "", 404),
        ("GET", "/v1/tasks/a/b/c/d", "", 404),
        ("PUT", "/v1/tasks/a/b", "", 405),
    ] {
        let response = send(method, path, body.to_owned()).await;
        assert_eq!(
            response.status, status,
            "{method} {path} {:.80}: {}",
            body, response.text
        );
        assert_eq!(response.headers["content-type"], "application/problem+json");
        assert_eq!(response.json()["status"], status);
    }
}

#[tokio::test]
async fn rejects_invalid_utf8() {
    let response = send("POST", "/v1/tasks", b"{\"app\":\"\xff\"}".to_vec()).await;
    assert_eq!(response.status, 400, "{}", response.text);
}

#[tokio::test]
async fn wrong_method_returns_allow_header() {
    let response = send("PUT", "/v1/tasks/a/b", "").await;
    let allow = response.headers["allow"].to_str().unwrap();
    for method in ["GET", "DELETE", "PATCH"] {
        assert!(allow.contains(method), "{allow}");
    }
}

#[tokio::test]
async fn rejects_unsupported_content_type() {
    for path in ["/v1/tasks", "/v1/tasks/batch", "/submit"] {
        let request = Request::post(path).header("content-type", "text/plain");
        let response = call(
            &default_router(),
            request.body(Body::from(VALID_TASK)).unwrap(),
        )
        .await;
        assert_eq!(response.status, 415, "{path}");
    }
}

#[tokio::test]
async fn oversized_body_returns_413() {
    let response = send("POST", "/v1/tasks", vec![b' '; (1 << 20) + 1]).await;
    assert_eq!(response.status, 413);
}

#[tokio::test]
async fn legacy_routes_use_envelope() {
    let response = send("GET", "/uuid", "").await;
    assert_eq!(
        (response.status, response.json()["code"].as_u64()),
        (200, Some(0))
    );
    assert_eq!(response.json()["data"]["uuid"], "0190");
    for (method, path, body, status) in [
        ("POST", "/submit", "{", 400),
        ("POST", "/submit", "{}", 422),
        ("GET", "/submit", "", 405),
        ("POST", "/done", r#"{"appId":"a"}"#, 422),
    ] {
        let response = send(method, path, body).await;
        let json = response.json();
        assert_eq!(response.status, status, "{path} {body}");
        assert_eq!(
            (&json["code"], &json["success"]),
            (&status.into(), &false.into())
        );
        assert!(json["message"].is_string());
    }
}

#[tokio::test]
async fn legacy_status_and_field_names_are_configurable() {
    let settings = ApiSettings {
        compat: Compat {
            status: CompatStatus::Always200,
            fields: [("code".to_owned(), "errno".to_owned())].into(),
            ..Compat::default()
        },
        ..ApiSettings::default()
    };
    let request = Request::post("/submit").body(Body::from("{}")).unwrap();
    let response = call(&router(api(settings)), request).await;
    assert_eq!(
        (response.status, response.json()["errno"].as_u64()),
        (200, Some(422))
    );
}

#[tokio::test]
async fn batch_returns_one_result_per_line() {
    let body = format!("{VALID_TASK}\nnonsense\n\n{{}}\n{VALID_TASK}");
    let request = Request::post("/v1/tasks/batch").header("content-type", "application/x-ndjson");
    let response = call(&default_router(), request.body(Body::from(body)).unwrap()).await;
    assert_eq!(response.status, 200);
    let lines: Vec<Value> = response
        .text
        .lines()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect();
    let statuses: Vec<_> = lines
        .iter()
        .map(|line| line["status"].as_u64().unwrap())
        .collect();
    assert_eq!(statuses, [503, 400, 422, 503]);
    assert_eq!(lines[0]["id"], "order-17");
}

#[tokio::test]
async fn requires_token_when_configured() {
    let settings = ApiSettings {
        token: Some(Credential::new("t")),
        ..ApiSettings::default()
    };
    let router = router(api(settings));
    let get = |path: &str, token: &str| {
        let request = Request::get(path).header("authorization", format!("Bearer {token}"));
        request.body(Body::empty()).unwrap()
    };
    assert_eq!(call(&router, get("/livez", "")).await.status, 200);
    assert_eq!(call(&router, get("/openapi.json", "t")).await.status, 200);
    let rejected = call(&router, get("/metrics", "x")).await;
    assert_eq!(rejected.status, 401);
    assert_eq!(rejected.headers["www-authenticate"], "Bearer");
    assert_eq!(call(&router, get("/nowhere", "x")).await.status, 401);
    assert_eq!(call(&router, get("/uuid", "x")).await.json()["code"], 401);
}

#[tokio::test]
async fn rejects_cross_site_writes() {
    let request = Request::post("/v1/tasks/a/b/run").header("sec-fetch-site", "cross-site");
    let response = call(&default_router(), request.body(Body::empty()).unwrap()).await;
    assert_eq!(response.status, 403);
    // `GET /shard/pop` changes state (it hands the next partition of the tasks to a consumer), so a
    // cross-site request for it must be rejected. Otherwise an image tag on another site could
    // consume tasks.
    let request = Request::get("/shard/pop?id=a").header("sec-fetch-site", "cross-site");
    let response = call(&default_router(), request.body(Body::empty()).unwrap()).await;
    assert_eq!(response.status, 403);
}

#[tokio::test]
async fn rejects_dns_rebinding_host() {
    let status_for = async |settings: ApiSettings, path: &str, token: &str| {
        let request = Request::get(path).header("host", "evil.example:7400");
        let request = request.header("authorization", format!("Bearer {token}"));
        let request = request.body(Body::empty()).unwrap();
        call(&router(api(settings)), request).await.status
    };
    let defaults = ApiSettings::default;
    let listed = ApiSettings {
        hosts: vec!["evil.example".into()],
        ..defaults()
    };
    let with_token = ApiSettings {
        token: Some(Credential::new("t")),
        ..defaults()
    };
    assert_eq!(status_for(defaults(), "/openapi.json", "").await, 403);
    assert_eq!(status_for(defaults(), "/livez", "").await, 200);
    assert_eq!(status_for(listed, "/openapi.json", "").await, 200);
    assert_eq!(status_for(with_token, "/openapi.json", "t").await, 200);
}

/// Operation IDs must be unique, because client generators derive function names from them.
#[test]
fn operation_ids_are_unique() {
    let (_, document) = routes::routes_with_openapi();
    let document: Value = serde_json::from_str(&document.to_json().unwrap()).unwrap();
    let items = document["paths"].as_object().unwrap().values();
    let operations = items.flat_map(|item| item.as_object().unwrap().values());
    let mut seen = std::collections::BTreeSet::new();
    for operation in operations {
        let id = operation["operationId"].as_str().unwrap();
        assert!(seen.insert(id.to_owned()), "duplicate operation ID {id}");
    }
}

/// Returns the (method, path) of every operation in the OpenAPI document.
fn operations() -> Vec<(String, String)> {
    let (_, document) = routes::routes_with_openapi();
    let document: Value = serde_json::from_str(&document.to_json().unwrap()).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let mut operations = Vec::new();
    for (path, item) in paths {
        for method in item.as_object().unwrap().keys() {
            operations.push((method.to_uppercase(), path.clone()));
        }
    }
    operations
}

#[tokio::test]
async fn every_documented_operation_is_routed() {
    let operations = operations();
    assert_eq!(operations.len(), 117);
    for (method, path) in operations {
        let path = path.replace("{app}", "a").replace("{id}", "b");
        let path = path.replace("{name}", "c");
        let path = path.replace("{duty}", "load");
        let response = send(&method, &path, "").await;
        assert!(
            ![404, 405].contains(&response.status),
            "{method} {path}: {}",
            response.status
        );
    }
}

#[test]
fn every_route_is_documented() {
    // Scan `routes.rs` for the router methods that would register a route without adding it to the
    // OpenAPI document.
    let source = include_str!("routes.rs");
    assert!(!source.contains(".route(") && !source.contains(".nest("));
    let described = operations();
    for path in envelope::LEGACY_ROUTES {
        assert!(described.iter().any(|(_, known)| known == path), "{path}");
    }
}

#[tokio::test]
async fn openapi_references_resolve() {
    let response = send("GET", "/openapi.json", "").await;
    let document = response.json();
    let mut pending = vec![&document];
    while let Some(value) = pending.pop() {
        if let Some(reference) = value.get("$ref").and_then(Value::as_str) {
            let pointer = reference.trim_start_matches('#');
            assert!(document.pointer(pointer).is_some(), "{reference}");
        }
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.values()),
            _ => {}
        }
    }
}

#[test]
fn parses_documented_examples() {
    for text in [
        VALID_TASK,
        r#"{"app":"a","due_at":"2026-01-01T00:00:00Z","target":{"http":{"url":"http://a","body":null}}}"#,
        r#"{"app":"a","due_at":1767225600000,"target":{"http":{"url":"http://a","body":[1,{"b":2}]}},
            "retry":{"backoff":{"list":["1s","1m","1h"]}},"labels":{}}"#,
    ] {
        let submission: submission::Submission = body::parse(text.as_bytes()).unwrap();
        let (_, spec) = submission.split().unwrap();
        assert_eq!(spec.check(), Ok(()));
    }
}

/// Generates random concatenations of JSON fragments and garbage.
fn fragment() -> impl Strategy<Value = String> {
    let known = prop::sample::select(vec![
        "{",
        "}",
        "[",
        "]",
        ":",
        ",",
        "\"",
        "null",
        "true",
        "1e999",
        "-1",
        "\"app\"",
        "\"id\"",
        "\"target\":{\"http\":{\"url\":\"http://a\"}}",
        "\"delay\":\"1s\"",
        "\\u0000",
        "\u{feff}",
        "{\"app\":\"a\",",
        "\"labels\":{}",
        "}\n",
    ]);
    let fragments = prop_oneof![3 => known.prop_map(str::to_owned), 1 => ".{0,12}"];
    prop::collection::vec(fragments, 0..12).prop_map(|fragments| fragments.concat())
}

fn path() -> impl Strategy<Value = String> {
    let known = prop::sample::select(vec![
        "v1", "tasks", "batch", "run", "done", "events", "stats", "cluster", "nodes", "submit",
        "inner", "execute", "a", "%2e%2e", "%00", "%ff", "%", "~", "", "livez",
    ]);
    let query = prop::sample::select(vec![
        "",
        "?",
        "?limit=",
        "?limit=99999999999999999999",
        "?app=%ff",
        "?cursor=====",
        "?a=1&a=2",
        "?wait=1s",
        "?due_from=x",
        "?label.=1",
        "?read=local",
    ]);
    (prop::collection::vec(known, 0..6), query)
        .prop_map(|(parts, query)| format!("/{}{query}", parts.join("/")))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn random_requests_never_cause_server_errors(
        method in prop::sample::select(vec!["GET", "POST", "PATCH", "DELETE", "PUT", "OPTIONS"]),
        path in path(),
        body in fragment(),
    ) {
        static ROUTER: OnceLock<Router> = OnceLock::new();
        let router = ROUTER.get_or_init(default_router);
        let Ok(request) = Request::builder().method(method).uri(&path).body(Body::from(body)) else {
            return Ok(());
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let response = runtime.block_on(call(router, request));
        // 503 comes from the missing cluster; any other 5xx is a bug.
        let is_expected = response.status < 500 || response.status == StatusCode::SERVICE_UNAVAILABLE;
        prop_assert!(is_expected, "{} {}: {} {}", method, path, response.status, response.text);
        if (400..500).contains(&response.status) {
            let json = response.json();
            prop_assert!(json["status"] == response.status || json["code"] == response.status, "{}", response.text);
        }
    }
}
