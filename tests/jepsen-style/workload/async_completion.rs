//! Workload: tasks that the receiver accepts with 202, and that a client then completes through the
//! API, in time or too late.

use serde_json::{Value, json};

use super::{OpResult, WorkloadClient, task};
use crate::support::now_ms;

const APP: &str = "outside";

pub fn run(client: &mut WorkloadClient) {
    let id = client.shared.unique_id("o");
    let due = now_ms() + client.rng.below(400);
    let body = task(APP, &id, due, &client.shared.sink.url("later"));
    if let OpResult::Fail = client.submit(&body) {
        return client.shared.sleep(200);
    }
    // Complete the task before, during or after its delivery, or never, in which case it is
    // delivered again.
    let wait = client.rng.between(50, 1_200);
    client.shared.sleep(wait);
    let completion = match client.rng.below(10) {
        0 => None,
        1 => Some(json!({ "ok": false, "error": "it did not work" })),
        2 => stale_completion(client, &id),
        _ => Some(json!({})),
    };
    if let Some(completion) = completion {
        let result = client.complete(APP, &id, completion.clone());
        let repeat_percent = if result.is_ok() { 15 } else { 60 };
        if client.rng.percent(repeat_percent) {
            client.complete(APP, &id, completion);
        }
    }
    let pause = client.rng.between(100, 300);
    client.shared.sleep(pause);
}

/// Returns a completion with a stale fencing token, which must be rejected and change nothing.
fn stale_completion(client: &mut WorkloadClient, id: &str) -> Option<Value> {
    client
        .read(APP, id, false)
        .is_ok()
        .then(|| json!({ "fence": 1 }))
}
