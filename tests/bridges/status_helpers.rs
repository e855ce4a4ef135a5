//! Test helpers that query the API for task counts and for the status of bridges (connectors to
//! Kafka, Redis or SQL).

use serde_json::Value;

use crate::support::http_client::Client;
use crate::support::wait_for;

/// Returns a bridge's status from the API.
pub fn bridge(client: &mut Client, name: &str) -> Option<Value> {
    let bridges = client.get("/v1/bridges").ok()?.json();
    let mut bridges = bridges["bridges"].as_array()?.iter();
    bridges.find(|bridge| bridge["name"] == name).cloned()
}

/// Returns the number of tasks in a stage.
pub fn count(client: &mut Client, stage: &str) -> Option<u64> {
    let stats = client.get("/v1/stats").ok()?.json();
    stats["tasks"][stage].as_u64()
}

/// Waits until a bridge reports no error.
#[track_caller]
pub fn wait_healthy(client: &mut Client, name: &str) {
    wait_for(&format!("bridge {name} to recover"), || {
        bridge(client, name).filter(|status| status.get("error").is_none())
    });
}
