//! Workload: pauses an application, submits tasks that fall due during the pause, and resumes it.

use serde_json::json;

use super::recording_http_client::Request;
use super::{OpResult, WorkloadClient, task};
use crate::support::now_ms;

pub const APP: &str = "held";

pub fn run(client: &mut WorkloadClient) {
    pause_or_resume(client, "pause", APP);
    for _ in 0..client.rng.between(2, 6) {
        let id = client.shared.unique_id("w");
        let due = now_ms() + client.rng.below(900);
        let url = client.shared.sink.url("ok");
        client.submit(&task(APP, &id, due, &url));
    }
    let paused_ms = client.rng.between(200, 1_500);
    client.shared.sleep(paused_ms);
    pause_or_resume(client, "resume", APP);
    let rest = client.rng.between(500, 1_500);
    client.shared.sleep(rest);
}

/// Pauses or resumes `app`; `f` is `pause` or `resume`.
pub fn pause_or_resume(client: &mut WorkloadClient, f: &'static str, app: &str) -> OpResult {
    let (node, endpoint) = client.random_endpoint();
    let request = Request::new("POST", format!("/v1/apps/{app}/{f}")).json(&json!({}));
    client.perform_at(node, endpoint, f, (Some(app), None), json!({}), request)
}
