//! Workload: changes, cancels and manually runs tasks that are due in a day. These operations
//! cannot race with a delivery, so they succeed even on a slow machine.

use serde_json::json;

use super::{WorkloadClient, task};
use crate::support::now_ms;

const APP: &str = "distant";
const DELAY_MS: u64 = 86_400_000;

pub fn run(client: &mut WorkloadClient) {
    let id = client.shared.unique_id("d");
    let due = now_ms() + DELAY_MS;
    let body = task(APP, &id, due, &client.shared.sink.url("ok"));
    client.submit(&body);
    client.change(APP, &id, json!({ "due_at": due + 1_000 }));
    client.cancel(APP, &id);
    client.run(APP, &id, false);
    client.shared.sleep(1_500);
}
