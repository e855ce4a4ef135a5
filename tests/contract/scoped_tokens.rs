//! What a token that is restricted to some applications may do on each route.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::task_helpers::with;
use super::token_client::{Caller, SETTINGS, queue_task};
use crate::support::node_process::Node;
use crate::support::ports::closed_url;
use crate::support::wait_for;

/// How a route responds when a `manage` token that is scoped to the application `shop` addresses
/// objects of the application `bank`.
enum Decision {
    /// The request is allowed, because a token's application scope does not restrict reads.
    Read,
    /// 401: the route is for nodes only, and rejects all API tokens.
    Internal,
    /// 403: the route needs the role `operate`, which a token that is restricted to some
    /// applications cannot have.
    Operator,
    /// A request with this body gets 403, because the object that it addresses belongs to another
    /// application, or to none.
    Denied(Value),
    /// A request with this JSON body gets 200, but skips the objects of other applications. The
    /// string is text that the response must contain.
    Filtered(Value, &'static str),
}

#[rustfmt::skip]
const READS: &[&str] = &[
    "GET /livez", "GET /readyz", "GET /metrics", "GET /openapi.json", "GET /uuid", "GET /v1/me", "POST /v1/sessions",
    "GET /v1/apps", "GET /v1/apps/{app}/keys", "GET /v1/audit", "GET /v1/bridges", "GET /v1/cluster",
    "GET /v1/apps/{app}/settings", "GET /v1/apps/{app}/endpoints", "GET /v1/apps/{app}/endpoints/{name}",
    "GET /v1/notification-rules", "GET /v1/apps/{app}/notification-rules/{name}",
    "GET /v1/cluster/schedule-limits",
    "GET /v1/calendars", "GET /v1/calendars/{name}", "GET /v1/calendars/{name}/history",
    "GET /v1/explain?at=2026-01-01T00:00:00Z", "GET /v1/feed?follow=false", "GET /v1/forecast", "GET /v1/late",
    "GET /v1/lateness", "GET /v1/mistakes", "GET /v1/runs", "GET /v1/stats", "GET /v1/targets",
    "GET /v1/queues", "GET /v1/queues/{queue}", "GET /v1/workers", "GET /v1/shards", "GET /v1/shards/{name}",
    "GET /v1/schedules", "GET /v1/schedules/forecast", "GET /v1/schedules/{id}", "GET /v1/schedules/{id}/fires",
    "GET /v1/schedules/{id}/history", "GET /v1/schedules/{id}/next",
    "GET /v1/tasks", "GET /v1/tasks/{app}/{id}", "GET /v1/tasks/{app}/{id}/attempts",
    "GET /v1/tasks/{app}/{id}/events", "GET /v1/tasks/{app}/{id}/explain",
];

#[rustfmt::skip]
const INTERNAL: &[&str] = &[
    "POST /done", "POST /execute", "POST /inner/submit", "POST /shard/create", "POST /shard/fill", "GET /shard/pop",
];

#[rustfmt::skip]
const OPERATOR: &[&str] = &[
    "GET /v1/backup", "GET /v1/tokens", "POST /v1/tokens", "DELETE /v1/tokens/{name}", "POST /v1/lifecycle/{duty}",
    "DELETE /v1/bridges/{name}", "POST /v1/bridges/{name}/from", "POST /v1/bridges/{name}/pause",
    "POST /v1/bridges/{name}/resume", "POST /v1/cluster/check", "POST /v1/cluster/drain", "POST /v1/cluster/lead",
    "POST /v1/cluster/nodes", "DELETE /v1/cluster/nodes/{id}", "POST /v1/cluster/nodes/{id}/replace",
    "PUT /v1/cluster/timing", "PATCH /v1/cluster/schedule-limits",
    "PUT /v1/queues/{queue}", "POST /v1/queues/{queue}/pause", "POST /v1/queues/{queue}/resume",
];

fn schedule(id: &str) -> Value {
    json!({ "id": id, "crons": ["0 0 1 1 *"], "target": { "queue": "runs" } })
}

#[rustfmt::skip]
fn decisions(lease: &Value, url: &str) -> Vec<(&'static str, Decision)> {
    use Decision::{Denied, Filtered};
    let none = || Denied(Value::Null);
    let own = |more| with(queue_task("shop", "new", "q"), more);
    let chain = json!({ "on_failure": { "app": "bank", "target": { "queue": "q" } } });
    let nested = json!({ "on_success": with(json!({ "target": { "queue": "q" } }), chain.clone()) });
    let leases = json!([{ "lease": lease }]);
    let mut table = vec![
        ("POST /submit", Denied(json!({ "appId": "bank", "delay": "1h", "url": url }))),
        ("POST /api/task/done", Denied(json!({ "appId": "bank", "uuid": "bank.x" }))),
        ("POST /api/task/done", Denied(json!({ "appId": "bank", "uuid": "not-yet-submitted" }))),
        ("POST /v1/tasks", Denied(queue_task("bank", "new", "q"))),
        ("POST /v1/tasks", Denied(queue_task("shop.eu", "new", "q"))),
        ("POST /v1/tasks", Denied(own(json!({ "app": "bank", "replace": "final" })))),
        ("POST /v1/tasks", Denied(own(json!({ "app": "bank", "id": "u", "replace": "always" })))),
        ("POST /v1/tasks", Denied(own(chain.clone()))),
        ("POST /v1/tasks", Denied(own(nested.clone()))),
        ("POST /v1/tasks/batch", Filtered(own(nested.clone()), r#""status":403"#)),
        ("POST /v1/tasks/submits", Filtered(json!({ "submits": [{ "task": own(nested.clone()) }] }), r#""status":403"#)),
        // `part_of` names a task group within the submitted task's own application, so `bank.x`
        // cannot reach a group of the application `bank`.
        ("POST /v1/tasks/batch", Filtered(own(json!({ "part_of": "bank.x" })), "is waiting for group members")),
        ("DELETE /v1/tasks/{app}/{id}", none()),
        ("PATCH /v1/tasks/{app}/{id}", Denied(json!({ "delay": "2h" }))),
        ("POST /v1/tasks/{app}/{id}/done", none()),
        ("POST /v1/tasks/{app}/{id}/run", none()),
        ("POST /v1/tasks/{app}/{id}/retry", none()),
        ("POST /v1/tasks/{app}/{id}/purge", none()),
        ("POST /v1/apps/{app}/keys", none()),
        ("DELETE /v1/apps/{app}/keys/{key}", none()),
        ("PUT /v1/apps/{app}/endpoints/{name}", Denied(json!({ "url": url }))),
        ("DELETE /v1/apps/{app}/endpoints/{name}", none()),
        ("POST /v1/apps/{app}/endpoints/{name}/pause", none()),
        ("POST /v1/apps/{app}/endpoints/{name}/resume", none()),
        ("PUT /v1/apps/{app}/notification-rules/{name}", Denied(json!({ "url": url, "failures": 1 }))),
        ("DELETE /v1/apps/{app}/notification-rules/{name}", none()),
        ("POST /v1/apps/{app}/notification-rules/{name}/test", none()),
        ("PUT /v1/apps/{app}/settings", Denied(json!({ "done_on_202": true }))),
        ("POST /v1/apps/{app}/pause", none()),
        ("POST /v1/apps/{app}/resume", none()),
        ("POST /v1/schedules", Denied(schedule("bank.new"))),
        ("POST /v1/schedules", Denied(schedule("shop"))),
        ("POST /v1/schedules", Denied(with(schedule("shop.new"), nested))),
        ("PUT /v1/schedules/{id}", Denied(schedule("bank.x"))),
        ("PATCH /v1/schedules/{id}", Denied(json!({ "overlap": "skip" }))),
        ("DELETE /v1/schedules/{id}", none()),
        ("POST /v1/schedules/{id}/backfill", Denied(json!({ "from": "2020-01-01T00:00:00Z", "to": "2022-01-01T00:00:00Z" }))),
        ("POST /v1/schedules/{id}/pause", none()),
        ("POST /v1/schedules/{id}/resume", none()),
        ("POST /v1/schedules/{id}/revert", Denied(json!({ "version": 1 }))),
        ("POST /v1/schedules/{id}/run", none()),
        ("POST /v1/schedules/bulk", Filtered(json!({ "filter": {}, "action": "change", "change": chain }), r#""refused":2"#)),
        ("POST /v1/tasks/bulk", Filtered(json!({ "filter": {}, "action": "change", "change": { "delay": "2h" } }), "forbidden")),
        ("PUT /v1/calendars/{name}", Denied(json!({ "weekdays": ["SAT"] }))),
        ("DELETE /v1/calendars/{name}", none()),
        ("POST /v1/calendars/{name}/revert", Denied(json!({ "version": 1 }))),
        ("PUT /v1/shards/{name}", Denied(json!({ "total": 3 }))),
        ("DELETE /v1/shards/{name}", none()),
        ("POST /v1/shards/{name}/fill", none()),
        ("POST /v1/shards/{name}/pop", none()),
        ("POST /v1/leases", Filtered(json!({ "worker": "x", "queues": ["x"], "request": "r", "settle": leases }), r#""tasks":[]"#)),
        ("POST /v1/leases/extend", Filtered(json!({ "worker": "x", "leases": leases }), r#""lost":""#)),
        ("POST /v1/leases/settle", Filtered(json!({ "leases": leases }), r#""lost":""#)),
        ("DELETE /v1/workers/{worker}", Filtered(Value::Null, r#""released":0"#)),
    ];
    for action in ["cancel", "run", "done"] {
        table.push(("POST /v1/tasks/bulk", Filtered(json!({ "filter": {}, "action": action }), "forbidden")));
    }
    for action in ["pause", "run", "delete"] {
        let body = json!({ "filter": { "group": "bank" }, "action": action });
        table.push(("POST /v1/schedules/bulk", Filtered(body, r#""refused":1"#)));
    }
    table.extend(READS.iter().map(|route| (*route, Decision::Read)));
    table.extend(INTERNAL.iter().map(|route| (*route, Decision::Internal)));
    table.extend(OPERATOR.iter().map(|route| (*route, Decision::Operator)));
    table
}

/// Replaces the placeholders in a route's path with the ids of the objects that [`create_objects`]
/// creates.
fn instantiate(route: &str) -> String {
    let segments = route.split('/').map(|segment| match segment {
        "{app}" => "bank",
        "{id}" => "bank.x",
        _ if segment.starts_with('{') => "x",
        _ => segment,
    });
    segments.collect::<Vec<_>>().join("/")
}

/// Creates one API object of each kind for the tests to address. Returns a worker lease on a task
/// of the application `bank`.
fn create_objects(admin: &Caller) -> Value {
    let group = with(
        queue_task("bank", "bank.x", "x"),
        json!({ "delay": "1h", "waits_for": 1 }),
    );
    for (route, body) in [
        ("PUT /v1/queues/x", json!({ "lease": "10m" })),
        ("POST /v1/tasks", group),
        ("POST /v1/tasks", queue_task("bank", "leased", "x")),
        ("POST /v1/tasks", queue_task("bank", "ready", "x")),
        ("POST /v1/schedules", schedule("bank.x")),
        ("POST /v1/schedules", schedule("shop.x")),
        ("PUT /v1/calendars/x", json!({ "weekdays": ["SUN"] })),
        (
            "PUT /v1/apps/bank/notification-rules/x",
            json!({ "url": closed_url(), "failures": 100 }),
        ),
        (
            "PUT /v1/apps/bank/endpoints/x",
            json!({ "url": closed_url() }),
        ),
        ("PUT /v1/shards/x", json!({ "total": 2 })),
    ] {
        let response = admin.send(route, &body);
        assert!(response.is_ok(), "{route}: {}", response.text());
    }
    wait_for("two ready tasks", || {
        (admin.call("GET /v1/queues/x").json()["ready"] == 2).then_some(())
    });
    let poll = json!({ "worker": "x", "queues": ["x"], "wait": "30s", "request": "r" });
    admin.send("POST /v1/leases", &poll).expect(200).json()["tasks"][0]["lease"].clone()
}

#[test]
fn every_route_has_a_scope_decision() {
    let document = crate::support::node_process::shared()
        .get("/openapi.json")
        .json();
    let mut routes = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().keys();
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let table = decisions(&Value::Null, "");
    let decided = table
        .iter()
        .map(|(route, _)| route.split('?').next().unwrap().to_owned())
        .collect();
    let unmatched: Vec<_> = routes.symmetric_difference(&decided).collect();
    assert!(unmatched.is_empty(), "update `decisions` for {unmatched:?}");
}

#[test]
fn every_route_enforces_its_decision() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let shop = admin.create_token("shop", "manage", &["shop"]);
    let session = shop.create_session();
    let reader = admin.create_token("reader", "read", &[]);
    let removed = admin.create_token("removed", "operate", &[]);
    admin.call("DELETE /v1/tokens/removed").expect(200);
    let lease = create_objects(&admin);
    let state = || {
        [
            "GET /v1/tasks",
            "GET /v1/schedules/bank.x/history",
            "GET /v1/apps",
        ]
        .map(|route| admin.call(route).json())
    };
    let before = state();

    let mut failures = Vec::new();
    for (route, decision) in decisions(&lease, &node.url()) {
        let route = instantiate(route);
        let (body, status, text, reader_status) = match decision {
            Decision::Read if route.starts_with("POST") => (Value::Null, 201, "", 201),
            Decision::Read => (Value::Null, 200, "", 200),
            Decision::Internal => (Value::Null, 401, "", 401),
            Decision::Operator => (Value::Null, 403, "requires operate", 403),
            Decision::Denied(body) => (body, 403, "is for shop only", 403),
            Decision::Filtered(body, text) => (body, 200, text, 403),
        };
        let is_public = route == "GET /livez" || route == "GET /readyz";
        for (name, caller, status, text) in [
            ("scoped token", &shop, status, text),
            ("its session", &session, status, text),
            ("read token", &reader, reader_status, ""),
            (
                "removed token",
                &removed,
                if is_public { 200 } else { 401 },
                "",
            ),
        ] {
            let response = caller.send(&route, &body);
            if response.status != status || !response.text().contains(text) {
                failures.push(format!(
                    "{name}, {route} {body}: {} {}",
                    response.status,
                    response.text()
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(state(), before);
}

#[test]
fn application_with_dots_owns_its_schedules() {
    let mut node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let acme = admin.create_token("acme", "manage", &["com.acme"]);
    let com = admin.create_token("com", "manage", &["com"]);
    let nightly = schedule("com.acme.nightly");
    let path = "/v1/schedules/com.acme.nightly";
    for (caller, status) in [(&acme, 201), (&acme, 200), (&admin, 200)] {
        let created = caller.send("POST /v1/schedules", &nightly).expect(status);
        assert_eq!(created.json()["id"], "com.acme@nightly");
    }
    node.crash_and_restart();
    acme.send(&format!("PUT {path}"), &nightly).expect(200);
    acme.send(&format!("PATCH {path}"), &json!({ "overlap": "skip" }))
        .expect(200);
    acme.call(&format!("POST {path}/run")).expect(200);
    let poll = json!({ "worker": "w", "queues": ["runs"], "wait": "30s" });
    assert_eq!(
        acme.send("POST /v1/leases", &poll).json()["tasks"][0]["app"],
        "com.acme"
    );
    acme.call("POST /v1/apps/com.acme/pause").expect(200);
    let feed = "GET /v1/feed?from=oldest&follow=false&app=com.acme";
    for (route, text) in [
        ("GET /v1/schedules?group=com.acme", "com.acme@nightly"),
        ("GET /v1/runs?schedule=com.acme.nightly", "com.acme@nightly"),
        ("GET /ui/schedules/com.acme.nightly", "/pause"),
        (feed, "schedule.created"),
        (feed, "app.paused"),
    ] {
        assert!(acme.call(route).text().contains(text), "{route}: no {text}");
    }
    let shown = node.cli(&[
        "schedule",
        "get",
        "com.acme@nightly",
        "--json",
        "--token",
        &acme.token,
    ]);
    assert_eq!(shown.json()["id"], "com.acme@nightly");

    com.call(&format!("DELETE {path}")).problem(403);
    com.send("POST /v1/schedules", &schedule("com.acme@other"))
        .problem(403);
    acme.send("POST /v1/schedules", &schedule("com.acmeinc.x"))
        .problem(403);
    // A token scoped to `com`, or an admin token, can still create schedules named `com.acme.…`,
    // and their ids stay unchanged: the part before the first dot, `com`, is the schedule's group.
    for (caller, id) in [(&com, "com.acme.nightly"), (&admin, "com.acme.weekly")] {
        assert_eq!(
            caller
                .send("POST /v1/schedules", &schedule(id))
                .expect(201)
                .json()["id"],
            id
        );
    }
    acme.call("DELETE /v1/schedules/com.acme.weekly")
        .problem(403);
    assert_eq!(
        acme.call(&format!("DELETE {path}")).json()["id"],
        "com.acme@nightly"
    );
}

#[test]
fn group_with_dots_needs_feature_level_8() {
    let node = Node::single(&[("HOROLOG_CLUSTER_FEATURE_LEVEL", "7")]);
    let response = node.post("/v1/schedules", &schedule("com.acme@nightly"));
    assert!(
        !response.is_ok() && response.text().contains("level"),
        "{}",
        response.text()
    );
    let plain = node
        .post("/v1/schedules", &schedule("shop@nightly"))
        .expect(201);
    assert_eq!(plain.json()["id"], "shop.nightly");
}

#[test]
fn console_distinguishes_an_application_named_all() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    admin.create_token("wide", "manage", &[]);
    admin.create_token("narrow", "manage", &["all"]);
    let page = admin.call("GET /ui/tokens").expect(200).text();
    for cell in ["<em>unrestricted</em>", "only <code>all</code>"] {
        assert_eq!(page.matches(cell).count(), 1, "{cell}");
    }
    assert!(!page.contains("placeholder=\"all"));
}

#[test]
fn isolated_token_sees_only_its_own_keys_of_a_shared_queue() {
    let node = Node::single(&SETTINGS);
    let admin = Caller::admin(&node);
    let limits = json!({ "per_key": { "overrides": { "bank-key": { "concurrency": 1 } } } });
    admin.send("PUT /v1/queues/mail", &limits).expect(200);
    for app in ["bank", "shop"] {
        let pause = json!({ "key": format!("{app}-key"), "reason": format!("{app}-reason") });
        admin.send("POST /v1/queues/mail/pause", &pause).expect(200);
        let target = json!({ "queue": "mail", "key": pause["key"] });
        let task = json!({ "app": app, "id": "a", "target": target });
        admin.send("POST /v1/tasks", &task).expect(201);
    }
    wait_for("both tasks to be ready", || {
        (admin.call("GET /v1/queues/mail").json()["ready"] == 2).then_some(())
    });
    let token = json!({
        "name": "shop", "role": "read", "apps": ["shop"], "isolated": true, "queues": ["mail"],
    });
    let created = admin.send("POST /v1/tokens", &token).expect(201).json();
    let shop = Caller::new(&node, created["token"].as_str().unwrap());
    for route in ["GET /v1/queues", "GET /v1/queues/mail"] {
        let text = shop.call(route).expect(200).text();
        assert!(
            text.contains("shop-reason") && !text.contains("bank"),
            "{text}"
        );
        assert!(admin.call(route).text().contains("bank-reason"));
    }
}
