//! Workload: one application that floods the cluster while the `greedy` fault is active. Its
//! receiver is slow, so its deliveries pile up too.

use serde_json::Value;
use std::sync::atomic::Ordering;

use super::{STOP_POLL_INTERVAL, WorkloadClient, bursts, task};
use crate::support::now_ms;

const APP: &str = "greedy";
/// Tasks per batch, which is more than all other clients together submit in a second.
const BATCH_SIZE: u64 = 150;

pub fn run(client: &mut WorkloadClient) {
    if !client.shared.load.is_greedy() {
        client.shared.sleep(STOP_POLL_INTERVAL.as_millis() as u64);
        return;
    }
    let due = now_ms() + client.rng.below(500);
    let url = client.shared.sink.url("slow/50");
    let ids: Vec<String> = (0..BATCH_SIZE)
        .map(|_| client.shared.unique_id("y"))
        .collect();
    let bodies: Vec<Value> = ids.iter().map(|id| task(APP, id, due, &url)).collect();
    let (accepted, rejected) = bursts::submit_batch(client, APP, &ids, &bodies);
    let load = &client.shared.load;
    load.accepted.fetch_add(accepted, Ordering::Relaxed);
    load.rejected.fetch_add(rejected, Ordering::Relaxed);
}
