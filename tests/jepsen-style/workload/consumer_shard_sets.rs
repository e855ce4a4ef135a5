//! Workload for consumer shard sets, which split tasks into partitions for external consumers.
//! Clients request partitions while others resize or remove the sets, or restart the handing out of
//! partitions.

use serde_json::{Value, json};

use super::WorkloadClient;
use super::recording_http_client::{Request, checked_fields, classify};
use crate::history_recorder::{Completion, OpInfo};

/// Names of the consumer shard sets (groups of task partitions) that the workload uses. There are
/// only two, so that clients contend for them.
const SETS: [&str; 2] = ["mail", "reports"];
const SHARDS_MAX: u64 = 12;

pub fn run(client: &mut WorkloadClient) {
    let set = *client.rng.pick(&SETS);
    let path = format!("/v1/shards/{set}");
    match client.rng.below(20) {
        0 => perform(client, "remove", set, Request::new("DELETE", path)),
        1..4 => {
            let total = client.rng.between(1, SHARDS_MAX);
            let request = Request::new("PUT", path).json(&json!({ "total": total }));
            perform(client, "make", set, request);
        }
        4..7 => perform(client, "fill", set, Request::new("POST", path + "/fill")),
        _ => perform(client, "pop", set, Request::new("POST", path + "/pop")),
    }
    let pause = client.rng.between(50, 250);
    client.shared.sleep(pause);
}

fn perform(client: &mut WorkloadClient, action: &str, set: &str, request: Request) {
    let (node, endpoint) = client.random_endpoint();
    let op = OpInfo {
        process: client.process,
        node,
        f: "shards",
        app: None,
        id: None,
    };
    let shared = client.shared.clone();
    let number = shared
        .history
        .invoke(&op, &json!({ "do": action, "set": set }));
    let received = client.exchange(endpoint, &request);
    let body = received
        .as_ref()
        .map(|response| response.json())
        .unwrap_or_default();
    let (end, mut value, _) = classify(received);
    if end == Completion::Ok {
        let tasks = body["tasks"].as_array().into_iter().flatten();
        value["tasks"] = Value::Array(tasks.map(checked_fields).collect());
        value["total"] = body["total"].clone();
        value["shard"] = body["shard"].clone();
    }
    shared.history.end(number, &op, end, &value);
    if end == Completion::Unknown {
        client.next_process();
    }
}
