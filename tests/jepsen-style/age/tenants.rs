//! Workload: tenants that come and go. Each has an application, an endpoint and a schedule whose
//! names are never used again, so whatever the cluster keeps of them adds up.

use serde_json::json;

use super::LEADER;
use crate::support::schedule_workload::request;
use crate::support::{deadline, now_ms};
use crate::test_cluster::TestCluster;
use crate::workload::{Request, WorkloadClient, perform_schedule_op, task};

const SCHEDULE: &str = "report";
const TASKS: u64 = 4;
const LIFETIME_MS: u64 = 2_500;

/// Creates a tenant, lets it work, and deletes it.
pub fn run(client: &mut WorkloadClient) {
    let app = client.shared.unique_id("tenant");
    let url = client.shared.sink.url("ok");
    let endpoint = format!("/v1/apps/{app}/endpoints/hooks");
    let settings = json!({ "url": url, "rate": "20/s" });
    client.call(&Request::new("PUT", &endpoint).json(&settings));
    let id = format!("{app}.{SCHEDULE}");
    let schedule = json!({
        "id": id, "every": "1s", "overlap": "allow",
        "target": { "http": { "url": url, "timeout": "1500ms" } },
        "retry": { "attempts": 2, "backoff": { "fixed": "300ms" } },
    });
    perform_schedule_op(client, request("create", &id, Some(schedule)));
    for number in 0..TASKS {
        // The last task outlives its endpoint.
        let due = now_ms() + number * LIFETIME_MS / 2;
        client.submit(&task(&app, &format!("welcome-{number}"), due, &url));
    }
    client.shared.sleep(LIFETIME_MS);
    if !perform_schedule_op(client, request("delete", &id, None)).is_ok() {
        client.delete(&format!("/v1/schedules/{id}"));
    }
    client.delete(&endpoint);
}

/// Deletes the schedules that a delayed request created after their tenant had left. Returns
/// `Some` once there are none.
pub fn delete_schedules(cluster: &TestCluster) -> Option<()> {
    let listing = cluster.get(LEADER, "/v1/schedules?limit=1000")?.json();
    let schedules = listing["schedules"].as_array()?.iter();
    let ids = schedules.filter_map(|schedule| schedule["id"].as_str());
    let left: Vec<&str> = ids.filter(|id| id.ends_with(SCHEDULE)).collect();
    let mut client = cluster.access.client(cluster.nodes[0].http, deadline());
    for id in &left {
        client.delete(&format!("/v1/schedules/{id}")).ok()?;
    }
    left.is_empty().then_some(())
}
