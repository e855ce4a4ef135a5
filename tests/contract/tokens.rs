//! API tokens: roles, application scopes and the `horolog token` commands.

use serde_json::{Value, json};

use super::task_helpers::{task, with};
use crate::support::http_client::{HttpResponse, send};
use crate::support::node_process::Node;
use crate::support::ports::closed_url;

const OPERATOR: &str = "t0ken";

fn request(node: &Node, method: &str, path: &str, token: &str, body: &Value) -> HttpResponse {
    let bearer = format!("Bearer {token}");
    let headers = [
        ("content-type", "application/json"),
        ("authorization", bearer.as_str()),
    ];
    let body = match body {
        Value::Null => String::new(),
        body => body.to_string(),
    };
    send(node.http, method, path, &headers, body.as_bytes())
}

fn create_token(node: &Node, definition: &Value) -> String {
    let created = request(node, "POST", "/v1/tokens", OPERATOR, definition);
    let created = created.expect(201).json();
    created["token"].as_str().unwrap().to_owned()
}

fn node() -> Node {
    Node::single(&[
        ("HOROLOG_API_TOKEN", OPERATOR),
        ("HOROLOG_CALLBACKS_PRIVATE", "true"),
    ])
}

fn due_later(id: &str, app: &str) -> Value {
    with(task(app, id, closed_url()), json!({ "delay": "1h" }))
}

#[test]
fn roles_limit_access() {
    let node = node();
    let [reader, manager, operator] = ["read", "manage", "operate"]
        .map(|role| create_token(&node, &json!({ "name": role, "role": role })));
    for (method, path, body, min_role) in [
        ("GET", "/v1/tasks", Value::Null, 0),
        ("GET", "/metrics", Value::Null, 0),
        ("POST", "/v1/tasks", due_later("a", "shop"), 1),
        ("POST", "/v1/apps/shop/pause", json!({}), 1),
        ("POST", "/v1/lifecycle/checkpoint", Value::Null, 2),
        ("GET", "/v1/tokens", Value::Null, 2),
    ] {
        for (role, token) in [&reader, &manager, &operator].into_iter().enumerate() {
            let response = request(&node, method, path, token, &body);
            if role >= min_role {
                assert!(
                    response.status < 300,
                    "{method} {path}: {}",
                    response.text()
                )
            } else {
                let detail = response.problem(403);
                assert!(detail.contains("has the role"), "{detail}");
            }
        }
    }
    // No role gives access to the internal routes.
    request(&node, "POST", "/done", &operator, &json!({})).expect(401);
}

#[test]
fn scoped_token_cannot_change_other_apps() {
    let node = node();
    let token = create_token(
        &node,
        &json!({ "name": "ci", "role": "manage", "apps": ["shop"] }),
    );
    let others = due_later("b", "bank");
    request(&node, "POST", "/v1/tasks", OPERATOR, &others).expect(201);
    let request =
        |method: &str, path: &str, body: &Value| request(&node, method, path, &token, body);
    let submitted = request("POST", "/v1/tasks", &due_later("a", "shop"));
    submitted.expect(201);
    let events = request("GET", "/v1/tasks/shop/a/events", &Value::Null);
    assert!(events.text().contains("token:ci"), "{}", events.text());

    let follows = with(
        due_later("c", "shop"),
        json!({ "on_success": { "app": "bank", "target": { "http": { "url": closed_url() } } } }),
    );
    let schedule = |id: &str| json!({ "id": id, "every": "1h", "target": { "http": { "url": closed_url() } } });
    for (method, path, body) in [
        ("POST", "/v1/tasks", due_later("b2", "bank")),
        ("POST", "/v1/tasks", follows),
        ("DELETE", "/v1/tasks/bank/b", Value::Null),
        ("POST", "/v1/tasks/bank/b/run", json!({})),
        ("POST", "/v1/apps/bank/pause", json!({})),
        ("POST", "/v1/schedules", schedule("bank.nightly")),
        ("PUT", "/v1/shards/eu", json!({ "total": 2 })),
    ] {
        let detail = request(method, path, &body).problem(403);
        assert!(detail.contains("is for shop only"), "{path}: {detail}");
    }

    let bulk = json!({ "filter": {}, "action": "cancel" });
    let report = request("POST", "/v1/tasks/bulk", &bulk).expect(200).json();
    assert_eq!(report["changed"], 1, "{report}");
    assert_eq!(report["skipped"]["forbidden"], 1, "{report}");
    // Only after the tasks were counted: just before the hour, the schedule adds one.
    request("POST", "/v1/schedules", &schedule("shop.nightly")).expect(201);
    let lines = format!("{}\n{}\n", due_later("d", "shop"), due_later("d", "bank"));
    let bearer = format!("Bearer {token}");
    let headers = [
        ("content-type", "application/x-ndjson"),
        ("authorization", bearer.as_str()),
    ];
    let response = send(
        node.http,
        "POST",
        "/v1/tasks/batch",
        &headers,
        lines.as_bytes(),
    );
    let results: Vec<Value> = response
        .text()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        [&results[0]["status"], &results[1]["status"]],
        [&json!(201), &json!(403)]
    );
}

#[test]
fn cli_creates_lists_and_removes_tokens() {
    let node = node();
    let run = |args: &[&str]| {
        let args = [&["token"], args, &["--token", OPERATOR]].concat();
        let output = node.cli(&args);
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        output.stdout
    };
    let created = run(&["make", "ci", "--role", "manage", "--apps", "shop,bank"]);
    let token = created.trim();
    assert!(token.starts_with("horolog_"), "{created}");
    request(&node, "GET", "/v1/tasks", token, &Value::Null).expect(200);
    let listed = run(&["list"]);
    assert!(listed.contains("ci") && !listed.contains(token), "{listed}");

    for (definition, status) in [
        (json!({ "name": "ci", "role": "read" }), 409),
        (json!({ "name": "a", "role": "read", "apps": ["x"] }), 422),
        (json!({ "name": "a\nb", "role": "read" }), 422),
        (json!({ "name": "a", "role": "admin" }), 422),
    ] {
        request(&node, "POST", "/v1/tokens", OPERATOR, &definition).problem(status);
    }
    run(&["remove", "ci"]);
    request(&node, "GET", "/v1/tasks", token, &Value::Null).problem(401);
    request(&node, "DELETE", "/v1/tokens/ci", OPERATOR, &Value::Null).problem(404);
}
