use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;

use super::submission;
use crate::client::shared_request::SHARED_PATH;
use crate::client::sharing::*;
use crate::scripted::{NEVER, Scripted, Sent, html, ok, task};
use crate::transport::{Response, SUBMIT_PATH};
use crate::{Call, Client, Error, ErrorKind, Submission, Task, TraceContext};

const ROUND_TRIP: Duration = Duration::from_millis(10);
const TICK: Duration = Duration::from_millis(1);

type Running = JoinHandle<Result<Task, Error>>;

fn items(sent: &Sent) -> &[Value] {
    sent.body["submits"].as_array().unwrap()
}

fn accept(sent: &Sent) -> Response {
    if sent.path == SUBMIT_PATH {
        return ok(task(&sent.body["id"]));
    }
    let result = |item: &Value| json!({ "status": 201, "body": task(&item["task"]["id"]) });
    ok(json!({ "results": Vec::from_iter(items(sent).iter().map(result)) }))
}

async fn start(call: Call<Task>) -> Running {
    let running = tokio::spawn(call);
    yield_now().await;
    running
}

/// Returns a node at which further submits have to wait, because some never get a response.
async fn busy_node(
    mut respond: impl FnMut(&Sent) -> Response + Send + 'static,
) -> (Arc<Scripted>, Client, Vec<Running>) {
    let node = Scripted::new(move |sent| {
        let delay = if sent.body["id"] == "hung" {
            NEVER
        } else {
            ROUND_TRIP
        };
        (delay, respond(sent))
    });
    let client = node.client(&["node"]);
    let mut hung = Vec::new();
    for _ in 0..IN_FLIGHT_MAX {
        hung.push(start(client.submit(submission("hung"))).await);
    }
    (node, client, hung)
}

async fn submit_all(client: &Client, tasks: impl IntoIterator<Item = Submission>) {
    let spawn = |task: Submission| (task.id.clone(), tokio::spawn(client.submit(task)));
    for (id, running) in Vec::from_iter(tasks.into_iter().map(spawn)) {
        assert_eq!(Some(running.await.unwrap().unwrap().id), id);
    }
}

/// The time and the number of submits of each shared request.
fn shared(node: &Scripted) -> Vec<(Duration, usize)> {
    node.sent(SHARED_PATH)
        .iter()
        .map(|it| (it.at, items(it).len()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn waiting_submits_leave_when_a_request_finishes() {
    let node = Scripted::new(|sent| (ROUND_TRIP, accept(sent)));
    submit_all(
        &node.client(&["node"]),
        (0..IN_FLIGHT_MAX + 5).map(submission),
    )
    .await;
    assert_eq!(node.sent(SUBMIT_PATH)[IN_FLIGHT_MAX - 1].at, Duration::ZERO);
    assert_eq!(shared(&node), [(ROUND_TRIP, 5)]);
}

#[tokio::test(start_paused = true)]
async fn hung_requests_delay_the_others_only_briefly() {
    let (node, client, _hung) = busy_node(accept).await;
    submit_all(&client, (0..3).map(submission)).await;
    submit_all(&client, [submission("alone")]).await;
    assert_eq!(shared(&node), [(WAIT_MAX, 3)]);
}

#[tokio::test(start_paused = true)]
async fn full_request_leaves_at_once() {
    let (node, client, _hung) = busy_node(accept).await;
    submit_all(&client, (0..SUBMITS_MAX + 2).map(submission)).await;
    assert_eq!(
        shared(&node),
        [(Duration::ZERO, SUBMITS_MAX), (ROUND_TRIP, 2)]
    );

    let (node, client, _hung) = busy_node(accept).await;
    let sized = |bytes| submission(bytes).labels([("padding", "x".repeat(bytes))]);
    let fifth = REQUEST_BYTES_MAX / 5;
    submit_all(
        &client,
        [TASK_BYTES_MAX, fifth, fifth, fifth, fifth, fifth].map(sized),
    )
    .await;
    assert_eq!(shared(&node), [(Duration::ZERO, 4)]);
    assert!(node.sent(SHARED_PATH)[0].bytes <= REQUEST_BYTES_MAX);
}

#[tokio::test(start_paused = true)]
async fn conditional_submit_does_not_wait() {
    let (node, client, _hung) = busy_node(accept).await;
    client
        .submit(submission(1))
        .if_match("\"1\"")
        .await
        .unwrap();
    assert_eq!(node.sent(SUBMIT_PATH)[IN_FLIGHT_MAX].at, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn submit_that_gives_up_while_waiting_is_never_sent() {
    let (node, client, _hung) = busy_node(accept).await;
    start(client.submit(submission("cancelled"))).await.abort();
    let late = start(client.with_timeout(TICK).submit(submission("late"))).await;
    submit_all(&client, (0..2).map(submission)).await;
    assert_eq!(
        late.await.unwrap().unwrap_err().kind(),
        ErrorKind::Unavailable
    );
    assert_eq!(shared(&node), [(WAIT_MAX, 2)]);
}

#[tokio::test(start_paused = true)]
async fn submit_that_gives_up_in_a_shared_request_fails_no_other() {
    let (node, client, _hung) = busy_node(accept).await;
    let cancelled = start(client.submit(submission("cancelled"))).await;
    let late = start(
        client
            .with_timeout(WAIT_MAX + TICK)
            .submit(submission("late")),
    )
    .await;
    let patient = start(client.submit(submission("patient"))).await;
    assert_eq!(late.await.unwrap().unwrap_err().kind(), ErrorKind::Unknown);
    cancelled.abort();
    patient.await.unwrap().unwrap();
    assert_eq!(shared(&node), [(WAIT_MAX, 3)]);
}

#[tokio::test(start_paused = true)]
async fn cancelled_request_frees_its_place() {
    let (node, client, hung) = busy_node(accept).await;
    let waiting = start(client.submit(submission(1))).await;
    hung[0].abort();
    waiting.await.unwrap().unwrap();
    assert_eq!(node.sent(SUBMIT_PATH)[IN_FLIGHT_MAX].at, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn refusal_is_remembered_for_a_while() {
    let node = Scripted::new(|sent| {
        let is_shared = sent.path == SHARED_PATH;
        (ROUND_TRIP, if is_shared { html(405) } else { accept(sent) })
    });
    let client = node.client(&["node"]);
    for (pause, refusals) in [(TICK, 1), (REFUSAL_MEMORY / 2, 1), (REFUSAL_MEMORY / 2, 2)] {
        sleep(pause).await;
        submit_all(&client, (0..9).map(submission)).await;
        assert_eq!(shared(&node).len(), refusals);
    }
    assert_eq!(
        node.sent(SUBMIT_PATH)[8].at,
        TICK + 2 * ROUND_TRIP,
        "there is no backoff"
    );
}

#[tokio::test(start_paused = true)]
async fn failure_of_a_shared_request_is_retried_with_the_same_headers() {
    for failure in [
        html(408),
        html(429),
        html(502),
        ok(json!({ "results": [] })),
    ] {
        let mut failure = Some(failure);
        let respond = move |sent: &Sent| {
            let failure = failure.take_if(|_| sent.path == SHARED_PATH);
            failure.unwrap_or_else(|| accept(sent))
        };
        let (node, client, _hung) = busy_node(respond).await;
        let trace = TraceContext::new(format!("00-{}-00f067aa0ba902b7-01", "1".repeat(32)));
        let upserts = (0..9).map(|id| submission(id).replace(crate::model::Replace::Always));
        trace
            .unwrap()
            .with_tracestate("a=b")
            .scope(submit_all(&client, upserts))
            .await;
        let sent = node.sent(SHARED_PATH);
        let repeated = &items(&sent[1])[0];
        assert!(items(&sent[0]).contains(repeated));
        assert!(repeated["idempotency_key"].is_string() && repeated["tracestate"] == "a=b");
    }
}
