//! Workload: linearizable and local reads, on every node, of tasks that other clients submitted.

use super::WorkloadClient;

pub fn run(client: &mut WorkloadClient) {
    let shared = client.shared.clone();
    if let Some((app, id)) = shared.random_recent_task(&mut client.rng) {
        let local = client.rng.percent(25);
        client.read(&app, &id, local);
    }
    let pause = client.rng.between(60, 180);
    shared.sleep(pause);
}
