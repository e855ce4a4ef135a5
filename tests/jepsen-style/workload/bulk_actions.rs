//! Workload: bulk operations on labelled groups of tasks, while some of them fall due.

use serde_json::{Value, json};

use super::recording_http_client::Request;
use super::{OpResult, WorkloadClient, task};
use crate::support::now_ms;

const APP: &str = "bulk";
/// Maximum number of requests for one paginated bulk operation.
const REQUESTS_MAX: usize = 20;

pub fn run(client: &mut WorkloadClient) {
    let group = client.shared.unique_id("group");
    for _ in 0..client.rng.between(3, 10) {
        let id = client.shared.unique_id("b");
        let due = now_ms() + client.rng.between(200, 2_500);
        let mut body = task(APP, &id, due, &client.shared.sink.url("ok"));
        body["labels"] = json!({ "group": group });
        client.submit(&body);
    }
    client.shared.remember_group(&group);
    let filter = json!({ "app": APP, "labels": { "group": group } });
    let mut body = json!({ "filter": filter });
    let action = *client.rng.pick(&["cancel", "run", "change", "done"]);
    body["action"] = json!(action);
    if action == "change" {
        body["change"] = json!({ "due_at": now_ms() + client.rng.between(100, 2_000) });
    }
    if client.rng.percent(15) {
        body["dry_run"] = json!(true);
    }
    send_bulk(client, body);
    let pause = client.rng.between(400, 1_000);
    client.shared.sleep(pause);
}

/// Performs a paginated bulk action, sending requests until the response's `next` cursor is null.
/// Each request is recorded as a separate operation in the history.
fn send_bulk(client: &mut WorkloadClient, mut body: Value) {
    for _ in 0..REQUESTS_MAX {
        let (node, endpoint) = client.random_endpoint();
        let request = Request::new("POST", "/v1/tasks/bulk").json(&body);
        let result = client.perform_at(
            node,
            endpoint,
            "bulk",
            (Some(APP), None),
            body.clone(),
            request,
        );
        match result {
            OpResult::Ok(response) if response.json()["next"].is_string() => {
                body["cursor"] = response.json()["next"].clone();
            }
            _ => return,
        }
    }
}
