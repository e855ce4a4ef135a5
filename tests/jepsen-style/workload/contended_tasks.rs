//! Workload: many clients operate on the same few tasks, so that operations race with each other
//! and with the due time.

use serde_json::{Value, json};
use std::sync::{Mutex, PoisonError};

use super::{WorkloadClient, task};
use crate::support::now_ms;

const APP: &str = "hot";
/// Number of contended tasks at any time.
const HOT_TASKS: usize = 4;
/// Maximum number of operations per task, which keeps the linearizability check tractable.
const OPERATIONS_MAX: u32 = 14;

/// The currently contended tasks, shared by all clients.
#[derive(Default)]
pub struct HotTasks(Mutex<Vec<HotTask>>);

struct HotTask {
    id: String,
    body: Value,
    remaining_ops: u32,
}

pub fn run(client: &mut WorkloadClient) {
    let (id, body, is_new) = pick(client);
    let url = client.shared.sink.url("ok");
    // Usually submit a new task first, but sometimes operate on it before it exists.
    let kind = if is_new && client.rng.percent(85) {
        0
    } else {
        client.rng.below(20)
    };
    match kind {
        0..3 => drop(client.submit(&body)),
        3..7 => drop(client.cancel(APP, &id)),
        7..10 => {
            let due = now_ms() + client.rng.below(900);
            client.change(APP, &id, json!({ "due_at": due }));
        }
        10 => {
            let change = json!({ "target": { "http": { "url": url } } });
            client.change(APP, &id, change);
        }
        11 => drop(client.run(APP, &id, false)),
        12 => drop(client.run(APP, &id, true)),
        13 => drop(client.complete(APP, &id, json!({}))),
        14 => {
            let body = json!({ "ok": false, "error": "given up" });
            client.complete(APP, &id, body);
        }
        15 => drop(client.read(APP, &id, true)),
        _ => drop(client.read(APP, &id, false)),
    }
    let pause = client.rng.between(10, 110);
    client.shared.sleep(pause);
}

/// Picks one of the few tasks that all clients contend for. Returns its id, its submit body, and
/// whether this is the first operation on it. A task that has had `OPERATIONS_MAX` operations is
/// replaced by a new one.
fn pick(client: &mut WorkloadClient) -> (String, Value, bool) {
    let hot_tasks = client.hot_tasks.clone();
    let mut hot_tasks = hot_tasks.0.lock().unwrap_or_else(PoisonError::into_inner);
    hot_tasks.retain(|hot| hot.remaining_ops > 0);
    while hot_tasks.len() < HOT_TASKS {
        let id = client.shared.unique_id("h");
        let due = now_ms() + client.rng.between(200, 2_500);
        let script = *client
            .rng
            .pick(&["ok", "ok", "slow/150", "fail/1", "later"]);
        let body = task(APP, &id, due, &client.shared.sink.url(script));
        let remaining_ops = OPERATIONS_MAX;
        hot_tasks.push(HotTask {
            id,
            body,
            remaining_ops,
        });
    }
    let at = client.rng.below(hot_tasks.len() as u64) as usize;
    let is_new = hot_tasks[at].remaining_ops == OPERATIONS_MAX;
    hot_tasks[at].remaining_ops -= 1;
    (hot_tasks[at].id.clone(), hot_tasks[at].body.clone(), is_new)
}
