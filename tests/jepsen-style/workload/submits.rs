//! Workload: plain submits that are due soon, overdue or far ahead, and repeated submits
//! that test idempotency.

use serde_json::json;

use super::{OpResult, WorkloadClient, task};
use crate::support::now_ms;

const APP: &str = "plain";

pub fn run(client: &mut WorkloadClient) {
    let id = client.shared.unique_id("p");
    let due = match client.rng.below(20) {
        0 => now_ms() + client.shared.horizon_ms,
        // Already overdue.
        1 | 2 => now_ms() - client.rng.below(2_000),
        _ => now_ms() + client.rng.below(4_000),
    };
    let script = *client.rng.pick(&["ok", "ok", "ok", "slow/200"]);
    let mut body = task(APP, &id, due, &client.shared.sink.url(script));
    if client.rng.percent(20) {
        // Use a delay, so that the leader's clock determines the due time.
        body.as_object_mut().expect("an object").remove("due_at");
        body["delay"] = json!(client.rng.below(3_000));
    }
    let result = client.submit(&body);
    // After an unknown outcome a client usually repeats the submit, as the API documentation
    // advises.
    let repeat_percent = match result {
        OpResult::Unknown => 70,
        OpResult::Ok(_) | OpResult::Fail => 15,
    };
    if client.rng.percent(repeat_percent) {
        client.submit(&body);
    }
    if client.rng.percent(5) {
        // Resubmit the same task id with different content, which should be a conflict.
        body["labels"] = json!({ "other": "yes" });
        client.submit(&body);
    }
    let pause = client.rng.between(60, 200);
    client.shared.sleep(pause);
}
