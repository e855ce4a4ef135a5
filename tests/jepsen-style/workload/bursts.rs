//! Workload: thundering herds. Many tasks are submitted in one batch and fall due in the same
//! millisecond.

use serde_json::{Value, json};

use super::recording_http_client::{Request, classify};
use super::{WorkloadClient, task};
use crate::history_recorder::{Completion, OpInfo};
use crate::support::http_client::HttpResponse;
use crate::support::now_ms;

const APP: &str = "herd";
/// First Jepsen process id for tasks submitted in a batch. Each task is a separate operation with
/// its own process id.
const FIRST_PROCESS: u64 = 1_000_000_000;

pub fn run(client: &mut WorkloadClient) {
    let (min, max) = if client.shared.is_overloaded() {
        (60, 200)
    } else {
        (10, 60)
    };
    let count = client.rng.between(min, max);
    let due = now_ms() + client.rng.between(300, 2_000);
    let url = client.shared.sink.url("ok");
    let ids: Vec<String> = (0..count).map(|_| client.shared.unique_id("g")).collect();
    let bodies: Vec<Value> = ids.iter().map(|id| task(APP, id, due, &url)).collect();
    submit_batch(client, APP, &ids, &bodies);
    let pause = client.rng.between(1_500, 3_000);
    client.shared.sleep(pause);
}

/// Submits tasks of one application in one request. Returns how many were accepted and how many
/// were definitely rejected.
pub fn submit_batch(
    client: &mut WorkloadClient,
    app: &str,
    ids: &[String],
    bodies: &[Value],
) -> (u64, u64) {
    let shared = client.shared.clone();
    let (node, endpoint) = client.random_endpoint();
    let op = |id: &String| OpInfo {
        process: FIRST_PROCESS + id[2..].parse::<u64>().unwrap_or(0),
        node,
        f: "submit",
        app: Some(app.into()),
        id: Some(id.clone()),
    };
    let ops: Vec<OpInfo> = ids.iter().map(op).collect();
    let invoke = |(op, body): (&OpInfo, &Value)| shared.history.invoke(op, body);
    let numbers: Vec<u64> = ops.iter().zip(bodies).map(invoke).collect();
    let request = Request::new("POST", "/v1/tasks/batch").lines(bodies);
    let received = client.exchange(endpoint, &request);
    let is_success = |response: &HttpResponse| response.status == 200;
    let lines = match &received {
        Ok(response) if is_success(response) => response.lines(),
        _ => Vec::new(),
    };
    let mut accepted = 0;
    let mut rejected = 0;
    for (n, (op, number)) in ops.iter().zip(numbers).enumerate() {
        let (end, value) = match (lines.get(n), &received) {
            (Some(line), _) => classify_line(line),
            (None, Ok(response)) if !is_success(response) => {
                let (end, value, _) = classify(Ok(response.clone()));
                (end, value)
            }
            _ => (
                Completion::Unknown,
                json!({ "error": "the response has no line for this task" }),
            ),
        };
        accepted += u64::from(end == Completion::Ok);
        rejected += u64::from(end == Completion::Fail);
        shared.history.end(number, op, end, &value);
    }
    (accepted, rejected)
}

/// Classifies the result for one task in a batch response as ok, fail or unknown, in the same way
/// as the response to a single submit.
fn classify_line(line: &Value) -> (Completion, Value) {
    let Some(status) = line["status"].as_u64() else {
        return (Completion::Unknown, json!({ "error": "no status" }));
    };
    let (end, value, _) = classify(Ok(HttpResponse {
        status: status as u16,
        headers: Default::default(),
        body: line.to_string().into_bytes(),
    }));
    (end, value)
}
