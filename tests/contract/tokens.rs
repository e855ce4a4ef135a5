//! Tokens of the cluster: who may do what with them, as users meet it.

use serde_json::{Value, json};

use super::task::{task, with};
use crate::support::http::{Answer, send};
use crate::support::node::Node;
use crate::support::ports::closed_url;

const OPERATOR: &str = "t0ken";

fn ask(node: &Node, method: &str, path: &str, token: &str, body: &Value) -> Answer {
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

fn make(node: &Node, asked: &Value) -> String {
    let made = ask(node, "POST", "/v1/tokens", OPERATOR, asked);
    let made = made.expect(201).json();
    made["token"].as_str().unwrap().to_owned()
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
fn a_token_reads_manages_or_operates() {
    let node = node();
    let [reads, manages, operates] = ["read", "manage", "operate"]
        .map(|role| make(&node, &json!({ "name": role, "role": role })));
    for (method, path, body, needs) in [
        ("GET", "/v1/tasks", Value::Null, 0),
        ("GET", "/metrics", Value::Null, 0),
        ("POST", "/v1/tasks", due_later("a", "shop"), 1),
        ("POST", "/v1/apps/shop/pause", json!({}), 1),
        ("POST", "/v1/lifecycle/checkpoint", Value::Null, 2),
        ("GET", "/v1/tokens", Value::Null, 2),
    ] {
        for (role, token) in [&reads, &manages, &operates].into_iter().enumerate() {
            let answer = ask(&node, method, path, token, &body);
            match role >= needs {
                true => assert!(answer.status < 300, "{method} {path}: {}", answer.text()),
                false => {
                    let detail = answer.problem(403);
                    assert!(detail.contains("has the role"), "{detail}");
                }
            }
        }
    }
    // The internal paths are for the other services, whatever the role.
    ask(&node, "POST", "/done", &operates, &json!({})).expect(401);
}

#[test]
fn a_token_for_one_application_changes_nothing_of_others() {
    let node = node();
    let token = make(
        &node,
        &json!({ "name": "ci", "role": "manage", "apps": ["shop"] }),
    );
    let others = due_later("b", "bank");
    ask(&node, "POST", "/v1/tasks", OPERATOR, &others).expect(201);
    let ask = |method: &str, path: &str, body: &Value| ask(&node, method, path, &token, body);
    let submitted = ask("POST", "/v1/tasks", &due_later("a", "shop"));
    submitted.expect(201);
    let events = ask("GET", "/v1/tasks/shop/a/events", &Value::Null);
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
        let detail = ask(method, path, &body).problem(403);
        assert!(detail.contains("is for shop only"), "{path}: {detail}");
    }
    ask("POST", "/v1/schedules", &schedule("shop.nightly")).expect(201);

    let bulk = json!({ "filter": {}, "action": "cancel" });
    let told = ask("POST", "/v1/tasks/bulk", &bulk).expect(200).json();
    assert_eq!(told["changed"], 1, "{told}");
    assert_eq!(told["skipped"]["forbidden"], 1, "{told}");
    let lines = format!("{}\n{}\n", due_later("d", "shop"), due_later("d", "bank"));
    let bearer = format!("Bearer {token}");
    let headers = [
        ("content-type", "application/x-ndjson"),
        ("authorization", bearer.as_str()),
    ];
    let answer = send(
        node.http,
        "POST",
        "/v1/tasks/batch",
        &headers,
        lines.as_bytes(),
    );
    let answers: Vec<Value> = answer
        .text()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        [&answers[0]["status"], &answers[1]["status"]],
        [&json!(201), &json!(403)]
    );
}

#[test]
fn a_token_is_made_listed_and_removed_by_command_line() {
    let node = node();
    let run = |words: &[&str]| {
        let words = [&["token"], words, &["--token", OPERATOR]].concat();
        let ran = node.cli(&words);
        assert_eq!(ran.code, Some(0), "{}", ran.err);
        ran.out
    };
    let made = run(&["make", "ci", "--role", "manage", "--apps", "shop,bank"]);
    let token = made.trim();
    assert!(token.starts_with("horolog_"), "{made}");
    ask(&node, "GET", "/v1/tasks", token, &Value::Null).expect(200);
    let listed = run(&["list"]);
    assert!(listed.contains("ci") && !listed.contains(token), "{listed}");

    for (asked, status) in [
        (json!({ "name": "ci", "role": "read" }), 409),
        (json!({ "name": "a", "role": "read", "apps": ["x"] }), 422),
        (json!({ "name": "a\nb", "role": "read" }), 422),
        (json!({ "name": "a", "role": "admin" }), 422),
    ] {
        ask(&node, "POST", "/v1/tokens", OPERATOR, &asked).problem(status);
    }
    run(&["remove", "ci"]);
    ask(&node, "GET", "/v1/tasks", token, &Value::Null).problem(401);
    ask(&node, "DELETE", "/v1/tokens/ci", OPERATOR, &Value::Null).problem(404);
}
