//! The server enforces every constraint that the OpenAPI document gives for a request.

use serde_json::{Value, json};

use crate::support::node_process::Node;

/// Returns a value that violates the `keyword` of a schema, if that is a constraint.
fn violation(keyword: &str, limit: &Value, valid: &Value) -> Option<Value> {
    let size = limit.as_f64().unwrap_or_default() as usize;
    Some(match keyword {
        "minimum" => json!(size as i64 - 1),
        "maximum" => json!(size + 1),
        "pattern" => json!("a b"),
        "maxLength" => json!(format!("{:a<1$}", valid.as_str().unwrap_or("a"), size + 1)),
        "maxItems" => (0..=size).map(|n| format!("{n} * * * *")).collect(),
        "maxProperties" => (0..=size).map(|n| (format!("x-{n}"), "a")).collect(),
        _ => return None,
    })
}

#[test]
fn documented_constraints_are_enforced() {
    let node = Node::single(&[]);
    let document = node.get("/openapi.json").json();
    let http = json!({ "http": { "url": "http://127.0.0.1:1/" } });
    let queue = json!({ "queue": "c-limits" });
    let task = json!({
        "app": "c-limits", "id": "a", "delay": "1h", "target": http, "retry": {},
        "on_success": { "target": queue, "delay": "1h" },
    });
    let schedule = json!({ "id": "c-limits.a", "at": "2100-01-01T00:00:00Z", "target": queue });
    let poll = json!({ "worker": "c-limits", "queues": ["c-limits"], "wait": "0s" });
    let mut checked = 0;
    for (schema, request, valid, pointer) in [
        ("Submission", "POST /v1/tasks", &task, ""),
        ("NextTask", "POST /v1/tasks", &task, "/on_success"),
        ("TargetDto", "POST /v1/tasks", &task, "/on_success/target"),
        ("HttpDto", "POST /v1/tasks", &task, "/target/http"),
        ("RetryDto", "POST /v1/tasks", &task, "/retry"),
        ("ScheduleDto", "POST /v1/schedules", &schedule, ""),
        ("ScheduleTarget", "POST /v1/schedules", &schedule, "/target"),
        ("FetchRequest", "POST /v1/leases", &poll, ""),
        (
            "PauseRequest",
            "POST /v1/apps/c-limits/pause",
            &json!({}),
            "",
        ),
        (
            "EndpointSettings",
            "PUT /v1/apps/c-limits/endpoints/a",
            &http["http"],
            "",
        ),
        (
            "NewSet",
            "PUT /v1/shards/c-limits",
            &json!({ "total": 1 }),
            "",
        ),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        assert!(node.send(method, path, &[], valid).is_ok(), "{schema}");
        let fields = &document["components"]["schemas"][schema]["properties"];
        for (field, keywords) in fields.as_object().unwrap() {
            for (keyword, limit) in keywords.as_object().unwrap() {
                let mut body = valid.clone();
                let value = &mut body.pointer_mut(pointer).unwrap()[field];
                let Some(invalid) = violation(keyword, limit, value) else {
                    continue;
                };
                *value = invalid;
                let response = node.send(method, path, &[], &body);
                assert_eq!(response.status, 422, "{schema}.{field} {keyword}");
                checked += 1;
            }
        }
    }
    assert!(checked > 30, "{checked}");
}
