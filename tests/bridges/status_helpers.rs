//! Test helpers that query the API for task counts and for the status of bridges (connectors to
//! Kafka, Redis or SQL).

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::http_client::Client;
use crate::support::node_process::{CliOutput, cli};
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

/// Waits until a bridge reports an error, and returns it.
#[track_caller]
pub fn wait_error(client: &mut Client, name: &str) -> String {
    wait_for(&format!("bridge {name} to fail"), || {
        Some(bridge(client, name)?["error"].as_str()?.to_owned())
    })
}

/// Waits until the cluster has at least `expected` tasks, and asserts that it has no more.
#[track_caller]
pub fn wait_tasks(client: &mut Client, expected: u64) {
    let total = wait_for(&format!("{expected} tasks"), || {
        let stats = client.get("/v1/stats").ok()?.json();
        let total: u64 = stats["tasks"]
            .as_object()?
            .values()
            .filter_map(Value::as_u64)
            .sum();
        (total >= expected).then_some(total)
    });
    assert_eq!(total, expected);
}

/// Returns a one-node cluster, not yet started, whose settings file is `settings`.
pub fn with_settings(settings: &str) -> Cluster {
    let mut cluster = Cluster::new(1).set("HOROLOG_FEED_KEEP", "1d");
    let file = cluster.root().join("horolog.toml");
    std::fs::write(&file, settings).unwrap();
    cluster.nodes[0].args = vec!["--config".into(), file.display().to_string()];
    cluster
}

/// Runs `horolog bridge VERB` on a settings file.
pub fn bridge_command(verb: &str, settings: &str) -> CliOutput {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, settings).unwrap();
    cli(&["bridge", verb, file.path().to_str().unwrap()], &[])
}

/// Returns a task without an id that is not due during a test.
pub fn future_task(payload: impl serde::Serialize) -> Value {
    serde_json::json!({ "app": "shop", "due_at": "2040-01-01T00:00:00Z", "target": { "queue": "later", "payload": payload } })
}
