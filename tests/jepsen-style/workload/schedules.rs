//! Workload: creates schedules, then changes, pauses, runs, deletes and recreates them while they
//! fire.

use serde_json::Value;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use super::recording_http_client::Request;
use super::{OpResult, WorkloadClient};
use crate::support::now_ms;
use crate::support::schedule_workload::{self, ScheduleRequest};

pub fn run(client: &mut WorkloadClient) {
    let sink = client.shared.sink.clone();
    let url = |script: &str| sink.url(script);
    if !client
        .shared
        .schedules_created
        .swap(true, Ordering::Relaxed)
    {
        let rng = &mut client.rng;
        let operation = schedule_workload::freeze(&mut |n| rng.below(n), now_ms());
        perform_schedule_op(client, operation);
        for id in schedule_workload::ids() {
            let rng = &mut client.rng;
            let operation = schedule_workload::create(&mut |n| rng.below(n), &id, &url, now_ms());
            perform_schedule_op(client, operation);
        }
    }
    let wait = client.rng.between(400, 2_500);
    client.shared.sleep(wait);
    let rng = &mut client.rng;
    let operation = schedule_workload::random_request(&mut |n| rng.below(n), &url, now_ms());
    perform_schedule_op(client, operation);
}

pub fn perform_schedule_op(client: &mut WorkloadClient, operation: ScheduleRequest) -> OpResult {
    let (node, endpoint) = client.random_endpoint();
    let request = Request::new(operation.method, operation.path);
    let request = match &operation.body {
        Some(body) => request.json(body),
        None => request,
    };
    client.perform_at(
        node,
        endpoint,
        "schedule",
        (None, None),
        operation.operation,
        request,
    )
}

/// Fetches the run histories of all schedules and the audit result from one node. Returns `None` if
/// any request fails.
pub fn fetch_schedule_report(client: &mut WorkloadClient, endpoint: SocketAddr) -> Option<Value> {
    let mut get = |path: String| {
        let response = client.exchange(endpoint, &Request::new("GET", path)).ok()?;
        Some((response.status, response.json()))
    };
    let mut all = serde_json::json!({});
    for id in schedule_workload::ids() {
        let mut pages: Vec<Value> = Vec::new();
        loop {
            let next = pages.last().map(|page| &page["next"]);
            match get(schedule_workload::fires_path(&id, next))? {
                (200, page) => pages.push(page),
                (404, _) => break,
                _ => return None,
            }
            if pages.last().is_none_or(|page| page["next"].is_null()) {
                break;
            }
        }
        if !pages.is_empty() {
            all[&id] = schedule_workload::merge_run_history(&id, &pages);
        }
    }
    let (_, audit) = get("/v1/audit".into()).filter(|(status, _)| *status == 200)?;
    Some(serde_json::json!({ "schedules": all, "audit": audit, "t": crate::support::now_us() }))
}
