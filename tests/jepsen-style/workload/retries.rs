//! Workload: tasks whose receiver fails a few times, always, or permanently (410). Some are then
//! run again, cancelled or read.

use super::{WorkloadClient, task};
use crate::support::now_ms;

const APP: &str = "retry";

pub fn run(client: &mut WorkloadClient) {
    let id = client.shared.unique_id("r");
    let due = now_ms() + client.rng.below(600);
    let script = *client
        .rng
        .pick(&["fail/1", "fail/2", "fail/3", "fail/99", "gone"]);
    let body = task(APP, &id, due, &client.shared.sink.url(script));
    client.submit(&body);
    if client.rng.percent(30) {
        // Act on the task while it is retrying or after it is dead.
        let wait = client.rng.between(300, 2_500);
        client.shared.sleep(wait);
        match client.rng.below(3) {
            0 => client.run(APP, &id, false),
            1 => client.cancel(APP, &id),
            _ => client.read(APP, &id, false),
        };
    }
    let pause = client.rng.between(150, 400);
    client.shared.sleep(pause);
}
